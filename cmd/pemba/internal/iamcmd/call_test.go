package iamcmd

import (
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
)

func TestValues_CannotForgeLines(t *testing.T) {
	var out strings.Builder
	env := &cli.Env{IO: &cli.IO{Out: &out}}
	if err := printFields(env.IO, nil, "description", "a\nowner\tyou"); err != nil {
		t.Fatal(err)
	}
	if strings.Count(out.String(), "\n") != 1 {
		t.Errorf("want one line: %q", &out)
	}
}
