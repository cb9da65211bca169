package main

import (
	"log/slog"
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/opscmd"
)

func TestLogLevel_NamesTheAllowedValues(t *testing.T) {
	for text, want := range map[string]slog.Level{"debug": -4, "info": 0, "WARN": 4, "error": 8} {
		var l opscmd.LogLevel
		if err := l.Set(text); err != nil || l.Level() != want || l.String() != strings.ToLower(text) {
			t.Errorf("%s: %v, %v", text, l, err)
		}
	}
	for _, text := range []string{"loud", "info+2"} {
		root := newRoot(&cli.Env{IO: &cli.IO{}})
		root.SetArgs([]string{"serve", "--log-level", text})
		err := root.Execute()
		if err == nil || !strings.Contains(err.Error(), "debug, info, warn or error") || strings.Contains(err.Error(), "slog") {
			t.Errorf("%q: %v", text, err)
		}
	}
}
