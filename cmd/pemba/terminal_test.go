package main

import (
	"os"
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
)

func TestRun_EscapesOnlyForCharacterDevices(t *testing.T) {
	device, err := os.OpenFile(os.DevNull, os.O_WRONLY, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer device.Close()
	var pipe strings.Builder
	env := &cli.Env{IO: &cli.IO{Out: device, Err: &pipe}}
	execute(t.Context(), env, []string{"validate", "a\u202e.yaml"})
	if _, ok := env.Out.(*cli.Terminal); !ok || !strings.Contains(pipe.String(), "a\u202e.yaml") {
		t.Errorf("standard output is a %T, standard error has %q", env.Out, &pipe)
	}
	env = &cli.Env{IO: &cli.IO{Out: &pipe, Err: device}}
	execute(t.Context(), env, []string{"version"})
	if _, ok := env.Err.(*cli.Terminal); !ok {
		t.Errorf("standard error is a %T", env.Err)
	}
}
