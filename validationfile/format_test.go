package validationfile

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/graph/constraint"
	"github.com/pemba-authz/pemba/test/harness"
)

// A store accepts new constraints only with exactly the text of its schema.
func TestPrint_KeepsTheExactSchemaAndConstraints(t *testing.T) {
	want := constraint.Set{Single: []string{"doc#parent"}, Never: []string{"doc: `a-b` & c for doc#d, doc#e", "doc: a // why\n - b"}}
	for _, text := range []string{"definition a {}", "\n  definition a {}  \n\n", "\tdefinition a {}\r\n// é\u2028x\r\n", " a\n\tb\n", "\n\ta\n"} {
		printed := harness.Must(Print(text, want))
		f, err := Options{}.Parse("-", []byte(printed))
		if err != nil || f.Schema.Text != text || !f.Constraints().Equal(want) {
			t.Errorf("got %+v and %v from %q, want %q and %q", f, err, printed, text, want)
		}
	}
}

func TestFormat_ChangesOnlyABlockOfLines(t *testing.T) {
	for text, want := range map[string]string{
		"schema: |\r\n  definition  a {}\r\nnever:\r\n": "schema: |\r\n  definition a {}\r\nnever:\r\n",
		"schema: |-\n definition  a {}":                 "schema: |-\n definition a {}\n",
		"schemaFile:   a.zed\n":                         "schemaFile:   a.zed\n",
		"schema: 'definition  a {}'\n":                  "f.yaml:1: only a schema in lines",
		"\nschema: |\n  definition a {\n  x }\n":        "f.yaml:4:",
	} {
		got, err := Format("f.yaml", []byte(text))
		if err == nil && got != want || err != nil && !strings.HasPrefix(err.Error(), want) {
			t.Errorf("%q: got %q and %v, want %q", text, got, err, want)
		}
	}
}

func TestRead_ReachesOnlySchemasInTheRepository(t *testing.T) {
	top := t.TempDir()
	for _, name := range []string{"outside.zed", "repo/.git/config", "repo/model/a.zed", "repo/model/a.txt", "repo/tests/inside.txt", "plain/tests/x", "plain/a.zed"} {
		harness.NoError(t, os.MkdirAll(filepath.Join(top, filepath.Dir(name)), 0o700))
		harness.NoError(t, os.WriteFile(filepath.Join(top, name), []byte("definition user {}"), 0o600))
	}
	harness.NoError(t, os.Symlink("../.git/config", filepath.Join(top, "repo/model/secret.zed")))
	harness.NoError(t, os.Symlink("../../outside.zed", filepath.Join(top, "repo/model/out.zed")))
	for _, c := range []struct {
		dir, path string
		want      error
	}{
		{"repo", "../model/a.zed", nil}, {"repo", "inside.txt", nil}, {"repo", "../model/none.zed", os.ErrNotExist},
		{"repo", "../model/a.txt", errExternalFile}, {"repo", "../model/secret.zed", errExternalFile}, {"repo", "../model/out.zed", errExternalFile},
		{"repo", "../../outside.zed", errExternalFile}, {"repo", "../../none.zed", errExternalFile}, {"plain", "../a.zed", errExternalFile},
	} {
		dir := filepath.Join(top, c.dir, "tests")
		if _, _, err := (directory{path: dir}).read(filepath.Join(dir, "policy.yaml"), c.path); !errors.Is(err, c.want) {
			t.Errorf("%s in %s: got %v, want %v", c.path, c.dir, err, c.want)
		}
	}
}
