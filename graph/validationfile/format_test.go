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

// The text must be exact, because the server accepts new constraints only together with the unchanged text of
// the schema.
func TestPrint_KeepsTheExactSchemaAndConstraints(t *testing.T) {
	want := constraint.Set{Single: []string{"doc#parent"}, Never: []string{"doc: `a-b` & c for doc#d, doc#e", "doc: a // why\n - b"}}
	for _, text := range []string{"definition a {}", "\n  definition a {}  \n\n", "\tdefinition a {}\r\n// é\u2028x\r\n", " a\n\tb\n", "\n\ta\n", "\ta\n"} {
		printed := harness.Must(Print(text, want))
		f, err := Options{}.Parse("-", []byte(printed))
		if err != nil || f.Schema.Text != text || !f.Constraints().Equal(want) {
			t.Errorf("got %+v and %v from %q, want %q and %q", f, err, printed, text, want)
		}
	}
}

// The printed schema must stay readable, because somebody may have to edit it in an emergency.
func TestPrint_KeepsTheLinesOfTheSchema(t *testing.T) {
	for text, want := range map[string]string{
		"a \n\n// \U0001F512\n": "schema: |\n  a \n\n  // \U0001F512\n",
		"\ta\n\tb":              "schema: |2-\n  \ta\n  \tb\n",
		"\n  a\n\n":             "schema: |2+\n\n    a\n\n",
	} {
		if got := harness.Must(Print(text, constraint.Set{})); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestPrint_ChangesNoStoredInvariant(t *testing.T) {
	stored := constraint.Set{Never: []string{"doc:a // why\n - b\n", " doc:\ta // why", "doc:a  &  b"}}.Normalized()
	f := harness.Must(Options{}.Parse("-", []byte(harness.Must(Print("definition doc {}", stored)))))
	if got := f.Constraints().Normalized(); !got.Equal(stored) {
		t.Errorf("got %q, want %q", got, stored)
	}
}

func TestFormat_ChangesOnlyABlockOfLines(t *testing.T) {
	for text, want := range map[string]string{
		"schema: |\r\n  definition  a {}\r\nnever:\r\n": "schema: |\r\n  definition a {}\r\nnever:\r\n",
		"schema: |-\n definition  a {}":                 "schema: |-\n definition a {}\n",
		"schema: |\nnever:\n":                           "schema: |\nnever:\n",
		"schemaFile:   a.zed\n":                         "schemaFile:   a.zed\n",
		"schema: 'definition  a {}'\n":                  "f.yaml:1: only a schema in lines",
		"\nschema: |\n  definition a {\n  x }\n":        "f.yaml:4:",
	} {
		got, err := Format("f.yaml", []byte(text))
		if (err == nil && got != want) || (err != nil && !strings.HasPrefix(err.Error(), want)) {
			t.Errorf("%q: got %q and %v, want %q", text, got, err, want)
		}
	}
}

func TestRead_ReachesOnlySchemasInTheRepository(t *testing.T) {
	// The repository is behind a symbolic link, like every temporary directory on macOS.
	top := filepath.Join(t.TempDir(), "link")
	harness.NoError(t, os.Symlink(t.TempDir(), top))
	names := []string{"outside.zed", "repo/.git/config", "repo/model/a.zed", "repo/model/a.txt", "repo/tests/inside.txt", "plain/tests/x", "plain/a.zed"}
	for _, name := range names {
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
		{"repo", "../none/none.zed", os.ErrNotExist},
		{"repo", "../model/a.txt", errExternalFile}, {"repo", "../model/secret.zed", errExternalFile}, {"repo", "../model/out.zed", errExternalFile},
		{"repo", "../../outside.zed", errExternalFile}, {"repo", "../../none.zed", errExternalFile}, {"plain", "../a.zed", errExternalFile},
	} {
		dir := filepath.Join(top, c.dir, "tests")
		if _, _, err := (directory{path: dir}).read(filepath.Join(dir, "policy.yaml"), c.path); !errors.Is(err, c.want) {
			t.Errorf("%s in %s: got %v, want %v", c.path, c.dir, err, c.want)
		}
	}
}

// The system cannot resolve a very long path as a whole, although os.Root can follow it step by step.
func TestRead_RejectsALinkThatItCannotResolve(t *testing.T) {
	top := t.TempDir()
	root := harness.Must(os.OpenRoot(top))
	defer root.Close()
	deep := strings.Repeat(strings.Repeat("d", 200)+"/", 4)
	for _, dir := range []string{".git", "tests", strings.Repeat(deep, 6)} {
		harness.NoError(t, root.MkdirAll(dir, 0o700))
	}
	harness.NoError(t, root.WriteFile(".git/config", []byte("secret"), 0o600))
	for i := range 6 {
		harness.NoError(t, root.Symlink(deep+"a.zed", strings.Repeat(deep, i)+"a.zed"))
	}
	harness.NoError(t, root.Symlink(strings.Repeat("../", 24)+".git/config", strings.Repeat(deep, 6)+"a.zed"))
	dir := filepath.Join(top, "tests")
	if _, data, err := (directory{path: dir}).read(filepath.Join(dir, "policy.yaml"), "../a.zed"); !errors.Is(err, errExternalFile) {
		t.Errorf("got %q and %v, want %v", data, err, errExternalFile)
	}
}
