package main

import (
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/cmd/pemba/commands"
)

func TestLogLevel_NamesTheAllowedValues(t *testing.T) {
	for _, text := range []string{"loud", "info+2"} {
		root := commands.Describe()
		root.SetArgs([]string{"serve", "--log-level", text})
		err := root.Execute()
		if err == nil || !strings.Contains(err.Error(), "debug, info, warn or error") || strings.Contains(err.Error(), "slog") {
			t.Errorf("--log-level %s: got error %v, want one that lists the levels", text, err)
		}
	}
}
