package validationfile

import (
	"path/filepath"
	"strings"

	"go.yaml.in/yaml/v3"
)

// Sections holds the parts of a validation file that the playground shows in separate editors.
type Sections struct {
	// Name is the name of the file, for display.
	Name string `json:"name"`

	// Head holds the comments that precede the keys of the schema and the tuples.
	Head string `json:"head"`

	// Schema and Tuples are plain text, without YAML's keys and indentation.
	Schema string `json:"schema"`
	Tuples string `json:"tuples"`

	// Rest holds the other keys, such as the assertions, exactly as the file has them.
	Rest string `json:"rest"`
}

// Cut parses a file that has a schema, and divides it into sections.
func Cut(name string, data []byte, o Options) (*Sections, error) {
	f, err := o.Parse(name, data)
	if err != nil {
		return nil, err
	}
	if f.Kind != ValidationFile {
		return f.convertedSections(), nil
	}
	var root yaml.Node
	if err := yaml.Unmarshal(data, &root); err != nil {
		return nil, err
	}
	if root.Content[0].Style&yaml.FlowStyle != 0 {
		return nil, &Error{Name: name, Line: 1, Text: "write each key on a line of its own, without braces"}
	}
	s := &Sections{Name: name, Schema: f.Schema.Text}
	lines := strings.SplitAfter(strings.ReplaceAll(string(data), "\r\n", "\n"), "\n")
	// begin returns the index of a key's first line, including the comments and empty lines above it.
	begin := func(key *yaml.Node) int {
		first := key.Line - 1
		for first > 0 && (strings.TrimSpace(lines[first-1]) == "" || lines[first-1][0] == '#') {
			first--
		}
		return first
	}
	// The content of a mapping alternates between keys and values.
	nodes := root.Content[0].Content
	for i := 0; i < len(nodes); i += 2 {
		key, value := nodes[i], nodes[i+1]
		from, to := begin(key), len(lines)
		if i+2 < len(nodes) {
			to = begin(nodes[i+2])
		}
		switch key.Value {
		case "relationships":
			s.Tuples = value.Value
			fallthrough
		case "schema", "schemaFile":
			s.Head += strings.Join(lines[from:key.Line-1], "")
		default:
			s.Rest += strings.Join(lines[from:to], "")
		}
	}
	s.Head = strings.TrimLeft(s.Head, "\n")
	s.Rest = strings.Trim(s.Rest, "\n")
	return s, nil
}

// convertedSections returns the sections of a validation file that has the schema and the tuples of f.
func (f *File) convertedSections() *Sections {
	// The name becomes that of the download, which must not replace the original.
	baseName, _, _ := strings.Cut(filepath.Base(f.Name), ".")
	s := &Sections{Name: baseName + "-playground.yaml", Schema: f.Schema.Text, Rest: "assertions:\n  assertTrue:\n  assertFalse:"}
	var tuples []string
	for _, t := range f.Tuples {
		tuples = append(tuples, t.Text)
	}
	s.Tuples = strings.Join(tuples, "\n")
	if len(f.storeTests) > 0 {
		s.Rest = "# The tests of the store file are not shown here. Run them with \"pemba validate\".\n" + s.Rest
	}
	return s
}
