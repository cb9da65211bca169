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

	// Head holds the comments that appear above the schema and tuple sections.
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

	root, lines, err := parseLines(data)
	if err != nil {
		return nil, err
	}
	s := &Sections{Name: name, Schema: f.Schema.Text}

	// begin returns the index of a key's first line, including the comments and empty lines above it.
	begin := func(key *yaml.Node) int {
		first := key.Line - 1
		for first > 0 && (strings.TrimSpace(lines[first-1]) == "" || lines[first-1][0] == '#') {
			first--
		}
		return first
	}

	// The content of a mapping alternates between keys and values.
	nodes := root.Content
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

// lineBreaks converts every YAML line terminator to "\n".
var lineBreaks = strings.NewReplacer("\r\n", "\n", "\r", "\n", "\u0085", "\n", "\u2028", "\n", "\u2029", "\n")

// parseLines parses a validation file that is known to be valid. It returns the top-level YAML mapping and
// the source lines. A file in flow style, such as JSON, is first rewritten in block style so that each key
// begins a line. Node positions then refer to the rewritten lines.
func parseLines(data []byte) (mapping *yaml.Node, lines []string, err error) {
	var root yaml.Node
	if err := yaml.Unmarshal(data, &root); err != nil {
		return nil, nil, err
	}
	mapping = root.Content[0]
	// An empty mapping cannot be written in block style, so leave it as it is.
	if mapping.Style&yaml.FlowStyle == 0 || len(mapping.Content) == 0 {
		text := strings.TrimPrefix(string(data), byteOrderMark)
		return mapping, strings.SplitAfter(lineBreaks.Replace(text), "\n"), nil
	}
	useBlockStyle(mapping)
	rewritten, err := yaml.Marshal(mapping)
	if err != nil {
		return nil, nil, err
	}
	return parseLines(rewritten)
}

// convertedSections presents the schema and tuples of f as the sections of a new validation file.
func (f *File) convertedSections() *Sections {
	// The playground offers the file for download under this name. Make it differ from the original, so that
	// the original is not overwritten.
	baseName, _, _ := strings.Cut(filepath.Base(f.Name), ".")
	s := &Sections{Name: baseName + "-playground.yaml", Schema: f.Schema.Text, Rest: "assertions:\n  assertTrue:\n  assertFalse:"}
	var tuples []string
	for _, t := range f.Tuples {
		tuples = append(tuples, t.Text)
	}
	s.Tuples = strings.Join(tuples, "\n")
	if len(f.openFGATests) > 0 {
		s.Rest = "# The tests of the store file are not shown here. Run them with \"pemba validate\".\n" + s.Rest
	}
	return s
}
