// Package validationfile reads validation files in SpiceDB's format: a schema, tuples, and what
// must follow from them. "pemba validate", "pemba import", "pemba serve --load" and "pemba play"
// use it. It also runs the tests of OpenFGA's store files.
package validationfile

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"
)

// A File is a parsed validation file. Its tuples and assertions are not checked yet.
type File struct {
	Name       string
	Schema     Schema
	Tuples     []Part
	Assertions []Assertion
	Expected   []Expectation

	isText bool // see ParseText
}

// A Part is a piece of text and the line of the file on which it begins.
type Part struct {
	Text string
	Line int
}

// An Assertion says how a question must be answered. Kind is assertTrue, assertCaveated or
// assertFalse.
type Assertion struct {
	Part
	Kind string
}

// An Expectation lists the subjects that have a permission, each in the form
// "[subject] is <object#relation>/...".
type Expectation struct {
	Target   Part // object#permission
	Subjects []Part
}

// An Error is a mistake in a line of a file.
type Error struct {
	Name   string
	Line   int
	Column int // 0 = unknown
	Text   string
	Reason string // of a failed assertion: why the decision is another one, in several lines
}

func (e *Error) Error() string {
	if e.Column > 0 {
		return fmt.Sprintf("%s:%d:%d: %s", e.Name, e.Line, e.Column, e.Text)
	}
	return fmt.Sprintf("%s:%d: %s", e.Name, e.Line, e.Text)
}

// Errors are several mistakes in a file.
type Errors []*Error

func (e Errors) Error() string {
	texts := make([]string, len(e))
	for i, one := range e {
		texts[i] = one.Error()
	}
	return strings.Join(texts, "; ")
}

var yamlLine = regexp.MustCompile(`^(?:yaml: )?line (\d+): `)

// yamlError converts a message of the YAML decoder.
func yamlError(name, prefix, message string) *Error {
	line := 1
	if m := yamlLine.FindStringSubmatch(message); m != nil {
		fmt.Sscan(m[1], &line)
	}
	return &Error{Name: name, Line: line, Text: prefix + yamlLine.ReplaceAllString(strings.ReplaceAll(strings.TrimSpace(message), "\n", "; "), "")}
}

// Parse reads the parts of a file with a name, which errors begin with. A mistake is an *Error.
func Parse(name string, data []byte) (*File, error) { return parse(&File{Name: name}, data) }

// ParseText is Parse for a text from elsewhere, which cannot name files to read.
func ParseText(data []byte) (*File, error) { return parse(&File{isText: true}, data) }

func parse(f *File, data []byte) (*File, error) {
	var root yaml.Node
	documents := yaml.NewDecoder(bytes.NewReader(data))
	err := documents.Decode(&root)
	for err == nil {
		var next yaml.Node
		if err = documents.Decode(&next); err == nil && next.Content[0].Tag != "!!null" {
			return nil, f.errorAt(&next, "there is more than one YAML document; use a file for each")
		}
	}
	if !errors.Is(err, io.EOF) {
		return nil, yamlError(f.Name, "not YAML: ", err.Error())
	}
	if len(root.Content) == 0 || root.Content[0].Kind != yaml.MappingNode {
		return nil, &Error{Name: f.Name, Line: 1, Text: "a validation file must be a mapping with the keys schema, relationships, assertions and validation"}
	}
	if IsStoreFile(f.Name, data) {
		return nil, &Error{Name: f.Name, Line: 1, Text: `this is a store file of OpenFGA; test it with "pemba validate", or load it with "fga store import"`}
	}
	seen := map[string]int{}
	for key, value := range pairs(root.Content[0]) {
		if first := seen[key.Value]; first > 0 {
			return nil, f.errorAt(key, "duplicate key %q; the first is in line %d", key.Value, first)
		}
		if seen[key.Value] = key.Line; seen["schema"] > 0 && seen["schemaFile"] > 0 {
			return nil, f.errorAt(key, "use only one of schema and schemaFile")
		}
		if err := f.part(key, value); err != nil {
			return nil, err
		}
	}
	if f.Schema.Text == "" {
		return nil, &Error{Name: f.Name, Line: 1, Text: "the file has no schema; add it with the key schema"}
	}
	return f, nil
}

// pairs yields the keys and values of a mapping.
func pairs(n *yaml.Node) func(yield func(key, value *yaml.Node) bool) {
	return func(yield func(key, value *yaml.Node) bool) {
		for i := 0; i+1 < len(n.Content); i += 2 {
			if !yield(n.Content[i], n.Content[i+1]) {
				return
			}
		}
	}
}

func (f *File) part(key, value *yaml.Node) error {
	switch key.Value {
	case "schema":
		return f.schema(value)
	case "schemaFile":
		return f.schemaFile(value)
	case "relationships":
		return f.relationships(value)
	case "assertions":
		return f.assertions(value)
	case "validation":
		return f.validation(value)
	}
	return f.errorAt(key, "unknown key %q; the keys are schema, schemaFile, relationships, assertions and validation", key.Value)
}

func (f *File) errorAt(at *yaml.Node, format string, args ...any) error {
	return &Error{Name: f.Name, Line: at.Line, Text: fmt.Sprintf(format, args...)}
}

// text reads a scalar; the text of a block begins on the line after its "|".
func (f *File) text(n *yaml.Node, to *Part) error {
	if n.Kind != yaml.ScalarNode {
		return f.errorAt(n, "expected text here")
	}
	*to = Part{n.Value, n.Line}
	if n.Style&(yaml.LiteralStyle|yaml.FoldedStyle) != 0 {
		to.Line++
	}
	return nil
}

func (f *File) schema(n *yaml.Node) error {
	var text Part
	err := f.text(n, &text)
	if f.Schema = NewSchema(f.Name, text.Text, text.Line); err != nil || f.isText {
		return err
	}
	return f.Schema.ResolveImports()
}

func (f *File) schemaFile(n *yaml.Node) error {
	var at Part
	if err := f.text(n, &at); err != nil {
		return err
	}
	if f.isText {
		return f.errorAt(n, "schemaFile works only in files; write the schema itself, with the key schema")
	}
	name, data, err := readBeside(f.Name, at.Text)
	if err != nil {
		return f.errorAt(n, "read schemaFile %s: %v", at.Text, err)
	}
	f.Schema = NewSchema(name, string(data), 1)
	return f.Schema.ResolveImports()
}

// readBeside reads the file at a path that is relative to the file from. The error omits the name.
func readBeside(from, path string) (name string, data []byte, err error) {
	name = filepath.Join(filepath.Dir(from), path)
	data, err = os.ReadFile(name)
	if e := new(os.PathError); errors.As(err, &e) {
		err = e.Err
	}
	return name, data, err
}

func (f *File) relationships(n *yaml.Node) error {
	var block Part
	if err := f.text(n, &block); err != nil {
		return err
	}
	for i, text := range strings.Split(block.Text, "\n") {
		text = strings.TrimSpace(text)
		if text != "" && !strings.HasPrefix(text, "//") {
			f.Tuples = append(f.Tuples, Part{text, block.Line + i})
		}
	}
	return nil
}

func (f *File) assertions(n *yaml.Node) error {
	kinds := []string{"assertTrue", "assertCaveated", "assertFalse"}
	if n.Kind != yaml.MappingNode && n.Tag != "!!null" {
		return f.errorAt(n, "assertions must be a mapping with the keys %s", strings.Join(kinds, ", "))
	}
	for key, value := range pairs(n) {
		if !slices.Contains(kinds, key.Value) {
			return f.errorAt(key, "unknown key %q in assertions; the keys are %s", key.Value, strings.Join(kinds, ", "))
		}
		lines, err := f.list(value)
		if err != nil {
			return err
		}
		for _, l := range lines {
			f.Assertions = append(f.Assertions, Assertion{l, key.Value})
		}
	}
	return nil
}

func (f *File) validation(n *yaml.Node) error {
	if n.Kind != yaml.MappingNode && n.Tag != "!!null" {
		return f.errorAt(n, `validation must be a mapping from object#permission to a list of "[subject] is <object#relation>"`)
	}
	for key, value := range pairs(n) {
		subjects, err := f.list(value)
		if err != nil {
			return err
		}
		f.Expected = append(f.Expected, Expectation{Part{key.Value, key.Line}, subjects})
	}
	return nil
}

// list reads a list of texts; nothing at all is an empty one.
func (f *File) list(n *yaml.Node) ([]Part, error) {
	if n.Tag == "!!null" {
		return nil, nil
	}
	if n.Kind != yaml.SequenceNode {
		return nil, f.errorAt(n, "expected a list here")
	}
	out := make([]Part, len(n.Content))
	for i, item := range n.Content {
		if err := f.text(item, &out[i]); err != nil {
			return nil, err
		}
	}
	return out, nil
}
