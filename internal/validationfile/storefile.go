package validationfile

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"regexp"
	"strings"

	"go.yaml.in/yaml/v3"
)

// A storeFile is an OpenFGA store file (*.fga.yaml), which has a model, tuples and tests. The format
// is described at openfga.dev/docs/modeling/store-file-format.
type storeFile struct {
	Name       string
	Model      located[string]
	ModelFile  located[string] `yaml:"model_file"`
	Tuples     []located[storeTuple]
	TupleFile  located[string]   `yaml:"tuple_file"`
	TupleFiles []located[string] `yaml:"tuple_files"`
	Tests      []storeTest
}

type storeTest struct {
	Name, Description string
	Tuples            []located[storeTuple]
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

// A located is a value with its position in a file. The line of an absent or null value is 0.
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

// UnmarshalYAML decodes the value and its position. It has the YAML library's older signature,
// because only with that signature does the decoder keep refusing unknown keys.
func (l *located[T]) UnmarshalYAML(decode func(any) error) error {
	if err := decode(&l.position); err != nil {
		return err
	}
	return decode(&l.value)
}

var storeKey = regexp.MustCompile(`(?m)^(model|model_file|tests):`)

// IsStoreFile reports whether a YAML file is a store file of OpenFGA.
func IsStoreFile(name string, data []byte) bool {
	return strings.HasSuffix(name, ".fga.yaml") || strings.HasSuffix(name, ".fga.yml") || storeKey.Match(data)
}

// These patterns match the parts of the decoder's messages that name Go types, which mean nothing to
// users.
var (
	unknownField = regexp.MustCompile(`field (\S+) not found in type .*`)
	wrongType    = regexp.MustCompile(`cannot unmarshal !!(\w+)(.*?) into .*`)
)

// decodeStrictly decodes a file that has a single YAML or JSON document. It refuses unknown keys.
func decodeStrictly(name string, data []byte, target any) *Error {
	decoder := yaml.NewDecoder(bytes.NewReader(data))
	decoder.KnownFields(true)
	err := decoder.Decode(target)
	// Read on to the end. Further documents are allowed only if they are empty.
	for err == nil {
		var next yaml.Node
		err = decoder.Decode(&next)
		if err == nil && next.Content[0].Tag != "!!null" {
			return &Error{Name: name, Line: next.Line, Text: "there is more than one YAML document; use a file for each"}
		}
	}
	if e := new(yaml.TypeError); errors.As(err, &e) {
		message := unknownField.ReplaceAllString(e.Errors[0], `unknown key "$1"`)
		return yamlError(name, "", wrongType.ReplaceAllString(message, "a value of the type $1$2 does not belong here"))
	}
	if !errors.Is(err, io.EOF) {
		return yamlError(name, "not YAML: ", err.Error())
	}
	return nil
}

// A ModelReader converts an OpenFGA model to the text of a pemba schema. For the positions of errors,
// it is told that data begins at line firstLine of the named file.
type ModelReader func(name string, data []byte, firstLine int) (string, *Error)

// schemaText converts the model of the store file, which may be inline or in another file.
func (f *storeFile) schemaText(name string, read ModelReader) (string, *Error) {
	switch model, file := f.Model, f.ModelFile; {
	case model.value != "" && file.value != "":
		return "", &Error{Name: name, Line: max(model.line, file.line), Text: "use only one of model and model_file"}
	case model.value != "" && model.isBlock:
		return read(name, []byte(model.value), model.line+1)
	case model.value != "":
		return read(name, []byte(model.value), model.line)
	case file.value == "":
		return "", &Error{Name: name, Line: 1, Text: "the file has no model; add it with the key model or model_file"}
	}
	path, data, err := readBeside(name, f.ModelFile.value)
	if err != nil {
		return "", &Error{Name: name, Line: f.ModelFile.line, Text: fmt.Sprintf("read model_file %s: %v", f.ModelFile.value, err)}
	}
	return read(path, data, 1)
}
