package iamcmd

import (
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
)

func TestReadBindings_RefusesATruncatedLine(t *testing.T) {
	env := &cli.Env{IO: &cli.IO{In: strings.NewReader("viewer userAccount:aje0123456789abcdefg")}}
	if found, _, err := readBindings(func(_, name string) (string, error) { return name, nil }, env.IO, "-"); err == nil || len(found) > 0 {
		t.Errorf("%v, %v", found, err)
	}
}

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
