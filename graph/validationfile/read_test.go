package validationfile

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/test/harness"
)

const (
	userSchema = "definition user {}\n"
	userModel  = "model\n  schema 1.1\ntype user\n  relations\n    define friend: [user]\n"
	userTuples = "- {user: \"user:a\", relation: friend, object: \"user:b\"}\n"
)

func TestRecognize_GoesByTheContent(t *testing.T) {
	for text, want := range map[string]Kind{
		"// Users.\n" + userSchema:                                 SchemaFile,
		"/* Users. */":                                             SchemaFile,
		byteOrderMark + userSchema:                                 SchemaFile,
		"# Users.\nschema: x":                                      ValidationFile,
		"---\nrelationships: x":                                    ValidationFile,
		`{"schema": "x"}`:                                          ValidationFile,
		"schema: |-\n  x\nmodel: y":                                ValidationFile,
		"// Friends.\nuser:a#friend@user:b\n":                      TupleFile,
		"model:a#friend@user:b\n":                                  TupleFile,
		`{"object":"user:a","relation":"f","subject":"user:b"}`:    TupleFile,
		"# Users.\n" + userModel:                                   ModelFile,
		"{\n\t\"schema_version\": \"1.1\"\n}":                      ModelFile,
		"schema: '1.2'\ncontents: [a.fga]":                         ModelFile,
		"name: a\nmodel_file: b":                                   OpenFGAStoreFile,
		`{"name": "a", "model": "b"}`:                              OpenFGAStoreFile,
		userTuples:                                                 OpenFGATupleFile,
		"---\n" + userTuples:                                       OpenFGATupleFile,
		`[{"user": "user:a"}]`:                                     OpenFGATupleFile,
		`{"object":"user:a","relation":"f","user":"user:b"}`:       OpenFGATupleFile,
		"relation,object_type,object_id,user_type,user_id\r\na,b,": OpenFGATupleFile,
	} {
		for _, name := range []string{"-", "f", "f.zed", "f.yaml", "f.fga.yaml", "f.fga", "f.json", "f.csv"} {
			if got := Recognize(name, inMemory([]byte(text))); got != want {
				t.Errorf("%q in %s: got %s, want %s", text, name, got, want)
			}
		}
	}
}

func TestParse_NeverTakesAFileForAnEmptySchema(t *testing.T) {
	for _, name := range []string{"-", "f.zed", "f.yaml", "f.fga.yaml", "f.fga", "f.mod", "f.json", "f.csv"} {
		for _, text := range []string{"", "\n", "// nothing\n", "{}", "[]", "schema:\nrelationships: user:a#friend@user:b\n", userTuples} {
			if err := readAndTest(t, name, text, Options{}); err == nil {
				t.Errorf("%q in %s: got no error", text, name)
			}
		}
	}
}

func TestParse_LosesNoPartOfAFile(t *testing.T) {
	const friends = "schema: 'definition user { relation friend: user }'\n"
	dir := t.TempDir()
	harness.NoError(t, os.WriteFile(filepath.Join(dir, "a.fga"), []byte("module a\ntype user\n"), 0o600))
	harness.NoError(t, os.WriteFile(filepath.Join(dir, "a.zed"), []byte(userSchema+"// Robots.\rdefinition robot {}\n"), 0o600))
	// An empty value means that the file is valid.
	for text, want := range map[string]string{
		friends + "relationships: >-\n  // Friends.\n  user:a#friend@user:b\n":   "f.yaml:2: YAML joins these lines",
		friends + "relationships:\n  // Friends.\n  user:a#friend@user:b\n":      "f.yaml:3: YAML joins these lines",
		friends + "relationships: >-\n  // Friends.\n\n  user:a#friend@user:b\n": "",
		friends + "relationships: >-\n  // user:a#friend@user:b\n":               "",
		friends + "relationships: |-\n  // Not user:a#friend@user:b\n":           "",
		friends + "assertions:\n  assertTrue: !!null [user:a#friend@user:b]\n":   "f.yaml:3: a validation file cannot use",
		friends + "assertions:\n  assertTrue: &a []\n  assertFalse: *a\n":        "f.yaml:4: a validation file cannot use",
		userSchema + "// Robots.\rdefinition robot {}\n":                         "f.yaml:2: a carriage return",
		"schemaFile: a.zed\n":                 "a.zed:2: a carriage return",
		"// Users.\r\ndefinition user {}\r\n": "",
		"\xff\xfes\x00":                       "UTF-16",
		`{"schema_version": "1.1", "type_definition": [{"type": "user"}]}`: `unknown field "type_definition"`,
		"schema: '1.2'\ncontents: [a.fga]\n---\ncontents: [b.fga]\n":       "more than one YAML document",
	} {
		err := readAndTest(t, filepath.Join(dir, "f.yaml"), text, Options{})
		if (err == nil) != (want == "") || (err != nil && !strings.Contains(err.Error(), want)) {
			t.Errorf("%q: got %v, want %q", text, err, want)
		}
	}
}

func TestRead_StaysInTheDirectory(t *testing.T) {
	inlineModel := "model: |\n  " + strings.ReplaceAll(strings.TrimSpace(userModel), "\n", "\n  ") + "\n"
	// Each reference is a file that names PATH, and the content of the file at PATH.
	references := map[string]struct{ text, target string }{
		"schemaFile":      {"schemaFile: PATH\n", userSchema},
		"import":          {"use import\nimport \"PATH\"\n", userSchema},
		"inline import":   {"schema: |-\n  use import\n  import \"PATH\"\n", userSchema},
		"model_file":      {"model_file: PATH\n", userModel},
		"tuple_file":      {inlineModel + "tuple_file: PATH\n", userTuples},
		"tuple_files":     {inlineModel + "tuple_files: [PATH]\n", userTuples},
		"test tuple_file": {inlineModel + "tests:\n  - tuple_file: PATH\n", userTuples},
		"module":          {"schema: '1.2'\ncontents: [PATH]\n", "module core\ntype user\n"},
	}
	for name, reference := range references {
		outside := t.TempDir()
		dir := filepath.Join(outside, "project")
		harness.NoError(t, os.MkdirAll(filepath.Join(dir, "sub"), 0o700))
		harness.NoError(t, os.WriteFile(filepath.Join(outside, "t.fga"), []byte(reference.target), 0o600))
		harness.NoError(t, os.WriteFile(filepath.Join(dir, "sub", "t.fga"), []byte(reference.target), 0o600))
		harness.NoError(t, os.Symlink("sub/t.fga", filepath.Join(dir, "inner.fga")))
		harness.NoError(t, os.Symlink("../t.fga", filepath.Join(dir, "relative.fga")))
		harness.NoError(t, os.Symlink(filepath.Join(outside, "t.fga"), filepath.Join(dir, "absolute.fga")))
		harness.NoError(t, os.Symlink("..", filepath.Join(dir, "up")))
		isExternal := map[string]bool{"sub/t.fga": false, "inner.fga": false, "relative.fga": true, "absolute.fga": true, "up/t.fga": true}
		// OpenFGA's parser of fga.mod rejects these paths even with the option.
		if name != "module" {
			isExternal["../t.fga"] = true
			isExternal["sub/../../t.fga"] = true
			isExternal[filepath.Join(outside, "t.fga")] = true
		}
		for path, wantRejection := range isExternal {
			text := strings.ReplaceAll(reference.text, "PATH", path)
			err := readAndTest(t, filepath.Join(dir, "f"), text, Options{})
			isRejected := err != nil && strings.Contains(err.Error(), "--allow-external-files")
			if isRejected != wantRejection || (!isRejected && err != nil) {
				t.Errorf("%s %s: got %v, want a refusal: %t", name, path, err, wantRejection)
			}
			if err := readAndTest(t, filepath.Join(dir, "f"), text, Options{AllowExternalFiles: true}); err != nil {
				t.Errorf("%s %s with external files: %v", name, path, err)
			}
		}
	}
}

// A file that another file names must not lead out of the first file's directory either.
func TestRead_NestedReferencesStayInTheDirectory(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "project")
	harness.NoError(t, os.MkdirAll(filepath.Join(dir, "sub"), 0o700))
	harness.NoError(t, os.WriteFile(filepath.Join(dir, "..", "users.zed"), []byte(userSchema), 0o600))
	harness.NoError(t, os.WriteFile(filepath.Join(dir, "users.zed"), []byte(userSchema), 0o600))
	for path, wantRejection := range map[string]bool{"../users.zed": false, "../../users.zed": true} {
		harness.NoError(t, os.WriteFile(filepath.Join(dir, "sub", "a.zed"), []byte("use import\nimport \""+path+"\"\n"), 0o600))
		err := readAndTest(t, filepath.Join(dir, "f"), "schemaFile: sub/a.zed\n", Options{})
		if (err != nil) != wantRejection {
			t.Errorf("%s: got %v, want a refusal: %t", path, err, wantRejection)
		}
	}
}

// readAndTest returns the first error in a file, or its first failed test.
func readAndTest(t *testing.T, name, text string, o Options) error {
	t.Helper()
	f, err := o.Parse(name, []byte(text))
	if err != nil {
		return err
	}
	r, err := f.Validate(t.Context())
	harness.NoError(t, err)
	if len(r.Errors) > 0 {
		return r.Errors[0]
	}
	return nil
}
