package validationfile

import (
	"cmp"
	"fmt"
	"path/filepath"
	"strings"

	"go.yaml.in/yaml/v3"
)

// An openFGAStoreFile is a decoded OpenFGA store file (*.fga.yaml), which has a model, tuples and tests. The
// format is described at openfga.dev/docs/modeling/store-file-format.
type openFGAStoreFile struct {
	Name       string
	Model      located[string]
	ModelFile  located[string] `yaml:"model_file"`
	Tuples     []located[openFGATuple]
	TupleFile  located[string]   `yaml:"tuple_file"`
	TupleFiles []located[string] `yaml:"tuple_files"`
	Tests      []openFGATest
}

type openFGATest struct {
	Name, Description string
	Tuples            []located[openFGATuple]
	TupleFile         located[string] `yaml:"tuple_file"`
	Check             []located[checkTest]
	ListObjects       []located[objectsTest] `yaml:"list_objects"`
	ListUsers         []located[usersTest]   `yaml:"list_users"`
}

type checkTest struct {
	User, Object   string
	Users, Objects []string
	Context        map[string]any
	Assertions     map[string]located[bool]
}

type objectsTest struct {
	User, Type string
	Context    map[string]any
	Assertions map[string]located[[]string]
}

type usersTest struct {
	Object     string
	UserFilter []struct{ Type, Relation string } `yaml:"user_filter"`
	Context    map[string]any
	Assertions map[string]located[struct{ Users []string }]
}

// A located value is a decoded YAML value together with its position in the file. The line of an absent or
// null value is 0.
type located[T any] struct {
	value T
	position
}

type position struct {
	line int
	// isBlock is set for a block scalar, whose text begins on the following line.
	isBlock bool
}

// UnmarshalYAML records the position of n and ignores its value.
func (p *position) UnmarshalYAML(n *yaml.Node) error {
	*p = position{line: n.Line, isBlock: n.Style&(yaml.LiteralStyle|yaml.FoldedStyle) != 0}
	return nil
}

// UnmarshalYAML decodes the value and its position. It uses the YAML library's older signature, because the
// newer one would stop the decoder from rejecting unknown keys.
func (l *located[T]) UnmarshalYAML(decode func(any) error) error {
	if err := decode(&l.position); err != nil {
		return err
	}
	return decode(&l.value)
}

// parseOpenFGAStore parses an OpenFGA store file into f. The error is an *Error.
func (f *File) parseOpenFGAStore(data []byte) error {
	var s openFGAStoreFile
	if invalid := decodeStrictly(f.Name, data, &s); invalid != nil {
		return invalid
	}
	if err := f.setOpenFGAStoreModel(s.Model, s.ModelFile); err != nil {
		return err
	}
	baseName, _, _ := strings.Cut(filepath.Base(f.Name), ".")
	f.StoreName = cmp.Or(s.Name, baseName, "store")
	f.openFGATests = s.Tests
	var err error
	f.Tuples, err = f.readTuples(s.Tuples, append([]located[string]{s.TupleFile}, s.TupleFiles...)...)
	return err
}

// setOpenFGAStoreModel converts the model of an OpenFGA store file to the schema of f. The model is either
// inline or in another file.
func (f *File) setOpenFGAStoreModel(inline, file located[string]) error {
	switch {
	case inline.value != "" && file.value != "":
		return &Error{Name: f.Name, Line: max(inline.line, file.line), Text: "use only one of model and model_file"}
	case inline.value != "" && inline.isBlock:
		return f.setModel(f.Name, []byte(inline.value), inline.line+1)
	case inline.value != "":
		return f.setModel(f.Name, []byte(inline.value), inline.line)
	case file.value == "":
		return &Error{Name: f.Name, Line: 1, Text: "the file has no model; add it with the key model or model_file"}
	}
	path, data, err := f.files.read(f.Name, file.value)
	if err != nil {
		return &Error{Name: f.Name, Line: file.line, Text: fmt.Sprintf("read model_file %s: %v", file.value, err)}
	}
	return f.setModel(path, data, 1)
}
