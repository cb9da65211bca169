// Package validationfile reads every kind of file that contains a schema or tuples, and runs the tests in
// them. A validation file, in SpiceDB's format, has a schema, tuples, and assertions about the resulting
// permissions. Plain schemas are read into the same form, and so are OpenFGA's models, store files and tuple
// files.
// This package is not part of the supported API and may change in any version.
//
// It is used by "pemba validate", "pemba import", "pemba schema", "pemba lsp", "pemba serve --load" and
// "pemba play".
package validationfile

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/pemba-authz/pemba/graph/constraint"
)

// A File is a parsed file of any kind. Parsing does not check the schema, the tuples or the
// assertions. Call Check or Validate for that.
type File struct {
	Name       string
	Kind       Kind
	Schema     Schema
	Tuples     []TupleLine
	Assertions []Assertion
	Expected   []Expectation
	// Single, Acyclic and Invariants are the constraints. Each relation has the form TYPE#RELATION.
	Single     []Part
	Acyclic    []Part
	Invariants []Invariant

	// isSilenced is the set of line numbers on which a comment suppresses the warning about unknown IDs.
	isSilenced map[int]bool

	// Model is the OpenFGA model that Schema was converted from, in the protobuf encoding that an OpenFGA
	// store uses. It is nil for other schemas.
	Model []byte

	// StoreName is the name of the OpenFGA store that an OpenFGAStoreFile describes. openFGATests holds the
	// file's tests.
	StoreName    string
	openFGATests []openFGATest

	// files is used to read the files that this file refers to.
	files directory

	// isText is true if the file came from ParseText, and so must not read other files.
	isText bool
}

// A Part is a piece of text and the line of the file on which it begins.
type Part struct {
	Text string
	Line int
}

// A TupleLine is the text form of a tuple, and where it was written.
type TupleLine struct {
	Part
	// File is the name of the file that contains the tuple. An OpenFGA store file can include tuples from
	// other files.
	File string
}

// An Assertion is a check with its expected decision. Kind is "assertTrue", "assertCaveated" or
// "assertFalse".
type Assertion struct {
	Part
	Kind string
}

// An Expectation lists the subjects that have a permission, each in the form
// "[subject] is <object#relation>/...".
type Expectation struct {
	// Target has the form object#permission.
	Target   Part
	Subjects []Part
}

// An Error is an error, a failed test or a warning, together with its position in a file.
type Error struct {
	// Name is the name of the file.
	Name string
	Line int
	// Column is 0 if the column is not known.
	Column int
	Text   string
	// Reason holds details on several lines. For a failed assertion, it explains the actual decision. For a
	// violated invariant, it lists the tuples of the counterexample.
	Reason string
	// Counterexample is set if the error is about an invariant for which a counterexample was found.
	Counterexample *constraint.Counterexample
	// Found and Expected are set if a schema has an unexpected token. Found is that token, and Expected describes
	// what the grammar requires instead, followed by any hint. See [schema.Error].
	Found, Expected string
}

func (e *Error) Error() string {
	if e.Column > 0 {
		return fmt.Sprintf("%s:%d:%d: %s", e.Name, e.Line, e.Column, e.Text)
	}
	return fmt.Sprintf("%s:%d: %s", e.Name, e.Line, e.Text)
}

// Errors is a list of errors in one or more files.
type Errors []*Error

func (e Errors) Error() string {
	texts := make([]string, len(e))
	for i, err := range e {
		texts[i] = err.Error()
	}
	return strings.Join(texts, "; ")
}

// parse parses a validation file into f.
func parse(f *File, data []byte) (*File, error) {
	var root yaml.Node
	if invalid := decodeStrictly(f.Name, data, &root); invalid != nil {
		return nil, invalid
	}
	if n := findNode(&root, isAliasOrTagged); n != nil {
		return nil, f.errorAt(n, "a validation file cannot use YAML's aliases (*name) and tags (!name); write the value itself")
	}
	if len(root.Content) == 0 || root.Content[0].Kind != yaml.MappingNode {
		return nil, &Error{Name: f.Name, Line: 1, Text: "a validation file must be a mapping with the keys schema, relationships, assertions and validation"}
	}

	f.isSilenced = silencedLines(data)
	seen := map[string]int{}
	for key, value := range pairs(root.Content[0]) {
		if first := seen[key.Value]; first > 0 {
			return nil, f.errorAt(key, "duplicate key %q; the first is in line %d", key.Value, first)
		}
		seen[key.Value] = key.Line
		if seen["schema"] > 0 && seen["schemaFile"] > 0 {
			return nil, f.errorAt(key, "use only one of schema and schemaFile")
		}

		if err := f.parseSection(key, value); err != nil {
			return nil, err
		}
	}

	hasOnlyTuples := len(seen) == 1 && len(f.Tuples) > 0
	if !f.HasSchema() && !hasOnlyTuples {
		return nil, &Error{Name: f.Name, Line: 1, Text: "the file has no schema; add it with the key schema"}
	}
	return f, nil
}

// isAliasOrTagged reports whether n is a YAML alias or has an explicit tag. Validation files allow neither: a
// tag such as !!null could hide a list of tests, and aliases could make a small file very expensive to
// process.
func isAliasOrTagged(n *yaml.Node) bool {
	return n.Kind == yaml.AliasNode || n.Style&yaml.TaggedStyle != 0
}

// parseSection parses one top-level key of the file.
func (f *File) parseSection(key, value *yaml.Node) error {
	switch key.Value {
	case "schema":
		return f.parseSchema(value)
	case "schemaFile":
		return f.parseSchemaFile(value)
	case "relationships":
		return f.parseRelationships(value)
	case "assertions":
		return f.parseAssertions(value)
	case "validation":
		return f.parseValidation(value)
	case "single":
		var err error
		f.Single, err = f.parseList(value)
		return err
	case "acyclic":
		var err error
		f.Acyclic, err = f.parseList(value)
		return err
	case "never":
		return f.parseInvariants(value)
	}
	return f.errorAt(key, "unknown key %q; the keys are schema, schemaFile, relationships, assertions, validation, single, acyclic and never", key.Value)
}

func (f *File) errorAt(node *yaml.Node, format string, args ...any) error {
	return &Error{Name: f.Name, Line: node.Line, Text: fmt.Sprintf(format, args...)}
}

// parseScalar stores the text and line number of the YAML scalar n in *part. For a block scalar, the line
// number is that of the line after the "|".
func (f *File) parseScalar(n *yaml.Node, part *Part) error {
	if n.Kind != yaml.ScalarNode {
		return f.errorAt(n, "expected text here")
	}
	*part = Part{n.Value, n.Line}
	if n.Style&(yaml.LiteralStyle|yaml.FoldedStyle) != 0 {
		part.Line++
	}
	return nil
}

func (f *File) parseSchema(n *yaml.Node) error {
	var text Part
	if err := f.parseScalar(n, &text); err != nil {
		return err
	}
	f.Schema = NewSchema(f.Name, text.Text, text.Line)
	if f.isText {
		return nil
	}
	return f.Schema.resolveImports(f.files)
}

func (f *File) parseSchemaFile(n *yaml.Node) error {
	var path Part
	if err := f.parseScalar(n, &path); err != nil {
		return err
	}
	if f.isText {
		return f.errorAt(n, "schemaFile works only in files; write the schema itself, with the key schema")
	}
	name, data, err := f.files.read(f.Name, path.Text)
	if err != nil {
		return f.errorAt(n, "read schemaFile %s: %v", path.Text, err)
	}
	return f.setSchema(name, data)
}

// tupleInComment matches a comment that has a tuple after its first word.
var tupleInComment = regexp.MustCompile(`^//\s*\S.*\s\S+:\S+#\S+@\S+:\S`)

func (f *File) parseRelationships(n *yaml.Node) error {
	var block Part
	if err := f.parseScalar(n, &block); err != nil {
		return err
	}
	// Determine whether YAML may have joined lines, which it does in every style except "|". Trust
	// double-quoted strings too, because they usually come from JSON, where line breaks are written as "\n".
	joinsLines := n.Style&(yaml.LiteralStyle|yaml.DoubleQuotedStyle) == 0
	for i, text := range strings.Split(block.Text, "\n") {
		text = strings.TrimSpace(text)
		if joinsLines && tupleInComment.MatchString(text) {
			return f.errorAt(n, `YAML joins these lines, so a tuple has become part of the comment above it; write "relationships: |-"`)
		}
		if text != "" && !strings.HasPrefix(text, "//") {
			f.Tuples = append(f.Tuples, TupleLine{Part{text, block.Line + i}, f.Name})
		}
	}
	return nil
}

func (f *File) parseAssertions(n *yaml.Node) error {
	kinds := []string{"assertTrue", "assertCaveated", "assertFalse"}
	if n.Kind != yaml.MappingNode && n.Tag != "!!null" {
		return f.errorAt(n, "assertions must be a mapping with the keys %s", strings.Join(kinds, ", "))
	}
	for key, value := range pairs(n) {
		if !slices.Contains(kinds, key.Value) {
			return f.errorAt(key, "unknown key %q in assertions; the keys are %s", key.Value, strings.Join(kinds, ", "))
		}
		lines, err := f.parseList(value)
		if err != nil {
			return err
		}
		for _, l := range lines {
			f.Assertions = append(f.Assertions, Assertion{l, key.Value})
		}
	}
	return nil
}

func (f *File) parseValidation(n *yaml.Node) error {
	if n.Kind != yaml.MappingNode && n.Tag != "!!null" {
		return f.errorAt(n, `validation must be a mapping from object#permission to a list of "[subject] is <object#relation>"`)
	}
	for key, value := range pairs(n) {
		subjects, err := f.parseList(value)
		if err != nil {
			return err
		}
		f.Expected = append(f.Expected, Expectation{Part{key.Value, key.Line}, subjects})
	}
	return nil
}

// parseList parses a list of strings. A null value counts as an empty list.
func (f *File) parseList(n *yaml.Node) ([]Part, error) {
	if n.Tag == "!!null" {
		return nil, nil
	}
	if n.Kind != yaml.SequenceNode {
		return nil, f.errorAt(n, "expected a list here")
	}
	out := make([]Part, len(n.Content))
	for i, item := range n.Content {
		if err := f.parseScalar(item, &out[i]); err != nil {
			return nil, err
		}
	}
	return out, nil
}
