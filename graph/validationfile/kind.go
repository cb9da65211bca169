package validationfile

import (
	"bufio"
	"encoding/json"
	"io"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"
)

// A Kind identifies what a file contains.
type Kind uint8

// The kinds of files.
const (
	// ValidationFile is YAML in SpiceDB's format. It may consist of tuples alone, without a schema.
	ValidationFile Kind = iota
	// SchemaFile is a schema in pemba's language.
	SchemaFile
	// TupleFile has one tuple on each line, as text or JSON. A file without content is a TupleFile.
	TupleFile
	// ModelFile is an OpenFGA model: in OpenFGA's language, in JSON, or as a list of modules.
	ModelFile
	// OpenFGAStoreFile is a *.fga.yaml file, which has a model, tuples and tests.
	OpenFGAStoreFile
	// OpenFGATupleFile has OpenFGA's tuples in YAML, JSON, JSON lines or CSV.
	OpenFGATupleFile
)

// String returns the name of the kind with its article, such as "a validation file".
func (k Kind) String() string {
	return [...]string{
		ValidationFile:   "a validation file",
		SchemaFile:       "a schema",
		TupleFile:        "a file of tuples",
		ModelFile:        "an OpenFGA model",
		OpenFGAStoreFile: "an OpenFGA store file",
		OpenFGATupleFile: "a file of OpenFGA's tuples",
	}[k]
}

// A format identifies both the kind of a file and its syntax.
type format struct {
	kind   Kind
	syntax syntax
}

// A syntax distinguishes the ways to write a ModelFile or an OpenFGATupleFile.
type syntax uint8

const (
	// usualSyntax is the default syntax: OpenFGA's modeling language for a model, or a YAML or JSON list for
	// tuples.
	usualSyntax syntax = iota
	jsonModel
	moduleList
	jsonLines
	csvTable
)

const (
	byteOrderMark = "\ufeff"
	// maxFirstLine limits how many bytes of a line are examined to recognize a file's kind.
	maxFirstLine = 1 << 20
)

// These patterns identify a file by its first line, ignoring blank lines and comments.
var (
	schemaStart = regexp.MustCompile(`^(/\*|;|(definition|caveat|partial|use|import)(\s|/[/*]|$))`)
	modelStart  = regexp.MustCompile(`^(model|module)(\s+[^\s:]|$)`)
	listStart   = regexp.MustCompile(`^(\[|-(\s|$))`)
	yamlStart   = regexp.MustCompile(`^([%{]|---|["']?\w+["']?\s*:(\s|$))`)
	tableStart  = regexp.MustCompile(`^[\w\s,"]*\buser_type\b[\w\s,"]*$`)
	tupleStart  = regexp.MustCompile(`^\S*[:#@]`)
)

// formatOfExtension maps a file extension to a format. It is used only if the content is not recognized.
var formatOfExtension = map[string]format{
	".zed":     {kind: SchemaFile},
	".yaml":    {kind: ValidationFile},
	".yml":     {kind: ValidationFile},
	".fga":     {kind: ModelFile},
	".openfga": {kind: ModelFile},
	".mod":     {ModelFile, moduleList},
	".csv":     {OpenFGATupleFile, csvTable},
}

// Recognize returns the kind of a file. It judges by the content, so that it also works for standard input.
// The name is used only if the content is not recognized, to choose which parser will report the syntax
// error.
func Recognize(name string, data *io.SectionReader) Kind { return recognize(name, data).kind }

func recognize(name string, data *io.SectionReader) format {
	line := firstLine(data)
	// Detect JSON tuples from the first line alone. They are also valid YAML, but a tuple file may be too
	// large to parse as a document.
	keys := jsonKeys([]byte(line))

	switch {
	case schemaStart.MatchString(line):
		return format{kind: SchemaFile}
	case modelStart.MatchString(line):
		return format{kind: ModelFile}
	case tableStart.MatchString(line):
		return format{OpenFGATupleFile, csvTable}
	case listStart.MatchString(line):
		return format{kind: OpenFGATupleFile}
	case containsAny(keys, "user"):
		return format{OpenFGATupleFile, jsonLines}
	case containsAny(keys, "object", "relation", "subject"):
		return format{kind: TupleFile}
	case yamlStart.MatchString(line):
		return recognizeDocument(name, data)
	case tupleStart.MatchString(line) && strings.Contains(line, "@"):
		return format{kind: TupleFile}
	}
	return guessFormat(name, line)
}

// guessFormat returns the most likely format for a file whose content was not recognized.
func guessFormat(name, line string) format {
	byExtension, isKnown := formatOfExtension[filepath.Ext(name)]
	switch {
	case strings.HasSuffix(name, ".fga.yaml") || strings.HasSuffix(name, ".fga.yml"):
		return format{kind: OpenFGAStoreFile}
	case isKnown:
		return byExtension
	case yamlStart.MatchString(line):
		return format{kind: ValidationFile}
	case line == "" || tupleStart.MatchString(line) || filepath.Ext(name) == ".tuples":
		return format{kind: TupleFile}
	}
	return format{kind: SchemaFile}
}

// recognizeDocument tells the formats in YAML and JSON apart by their top-level keys.
func recognizeDocument(name string, data *io.SectionReader) format {
	// Ignore a read error here, because Read reports it.
	text, _ := readAll(data)
	keys := jsonKeys(text)
	var root yaml.Node
	if keys == nil && yaml.Unmarshal(text, &root) == nil && len(root.Content) > 0 {
		if root.Content[0].Kind == yaml.SequenceNode {
			return format{kind: OpenFGATupleFile}
		}
		for key := range pairs(root.Content[0]) {
			keys = append(keys, key.Value)
		}
	}

	switch {
	case containsAny(keys, "type_definitions", "typeDefinitions", "schema_version", "schemaVersion"):
		return format{ModelFile, jsonModel}
	case containsAny(keys, "contents"):
		return format{ModelFile, moduleList}
	case containsAny(keys, "schema", "schemaFile", "relationships"):
		return format{kind: ValidationFile}
	case containsAny(keys, "model", "model_file", "tests", "tuples", "tuple_file", "tuple_files"):
		return format{kind: OpenFGAStoreFile}
	}
	return guessFormat(name, firstLine(data))
}

// firstLine returns the first line that is neither empty nor a comment, without the spaces around it. It
// returns "" if there is none.
func firstLine(data *io.SectionReader) string {
	lines := bufio.NewReaderSize(io.NewSectionReader(data, 0, data.Size()), int(min(data.Size()+1, maxFirstLine)))
	for {
		text, err := lines.ReadSlice('\n')
		line := strings.TrimSpace(strings.TrimPrefix(string(text), byteOrderMark))
		if line != "" && !strings.HasPrefix(line, "//") && !strings.HasPrefix(line, "#") {
			return line
		}
		if err != nil {
			return ""
		}
	}
}

// jsonKeys returns the keys of a JSON object, or nil if text is something else.
func jsonKeys(text []byte) []string {
	var object map[string]json.RawMessage
	if json.Unmarshal(text, &object) != nil {
		return nil
	}
	return slices.Collect(maps.Keys(object))
}

func containsAny(keys []string, wanted ...string) bool {
	return slices.ContainsFunc(keys, func(key string) bool { return slices.Contains(wanted, key) })
}
