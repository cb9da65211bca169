package validationfile

import (
	"bytes"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/pemba-authz/pemba/graph/constraint"
	"github.com/pemba-authz/pemba/schema"
)

// Format returns the text of a schema in canonical format. For a validation file, it formats the embedded
// schema and leaves all other lines unchanged. It requires only correct syntax, so an unfinished schema can
// be formatted.
func Format(name string, data []byte) (string, error) {
	data = bytes.TrimPrefix(data, []byte(byteOrderMark))
	switch kind := Recognize(name, inMemory(data)); kind {
	case SchemaFile:
		return formatSchema(NewSchema(name, string(data), 1))
	case ValidationFile:
		return formatWithin(name, data)
	default:
		return "", fmt.Errorf("%s is %s; only schemas and validation files can be formatted", name, kind)
	}
}

func formatSchema(s Schema) (string, error) {
	parsed, err := schema.Parse(s.Text)
	if err != nil {
		return "", s.Errors(err)
	}
	return schema.Print(parsed), nil
}

// formatWithin formats the schema embedded in a validation file, and returns the whole file. If the "schema"
// key is missing or empty, the file is returned unchanged.
func formatWithin(name string, data []byte) (string, error) {
	var root yaml.Node
	if invalid := decodeStrictly(name, data, &root); invalid != nil {
		return "", invalid
	}
	text := string(data)
	if len(root.Content) == 0 {
		return text, nil
	}

	for key, value := range pairs(root.Content[0]) {
		if key.Value != "schema" || strings.Trim(value.Value, "\n") == "" {
			continue
		}

		// The schema text starts on the line after the "|".
		lines := strings.SplitAfter(text, "\n")
		old := strings.Split(strings.TrimRight(value.Value, "\n"), "\n")
		first, end := value.Line, value.Line+len(old)
		if value.Style&yaml.LiteralStyle == 0 || end > len(lines) || !slices.EqualFunc(lines[first:end], old, endsWith) {
			return "", &Error{Name: name, Line: key.Line, Text: `only a schema in lines below "schema: |-" can be formatted`}
		}

		formatted, err := formatSchema(NewSchema(name, value.Value, first+1))
		if err != nil {
			return "", err
		}

		// Keep the file's indentation and line endings.
		last := strings.TrimRight(lines[end-1], "\r\n")
		indent := strings.TrimSuffix(last, old[len(old)-1])
		newline := lines[first-1][len(strings.TrimRight(lines[first-1], "\r\n")):]
		return strings.Join(lines[:first], "") + indentLines(withoutTabs(formatted), indent, newline) + strings.Join(lines[end:], ""), nil
	}
	return text, nil
}

var leadingTabs = regexp.MustCompile(`(?m)^\t+`)

// withoutTabs replaces each leading tab in a formatted schema with two spaces, as is usual in YAML. It keeps
// the tabs if that would change the schema, as it does inside a multiline string.
func withoutTabs(formatted string) string {
	spaced := leadingTabs.ReplaceAllStringFunc(formatted, func(tabs string) string { return strings.Repeat("  ", len(tabs)) })
	if parsed, err := schema.Parse(spaced); err != nil || schema.Print(parsed) != formatted {
		return formatted
	}
	return spaced
}

// endsWith reports whether a line of the file ends with the corresponding line of a YAML block scalar. A
// mismatch means that YAML counts lines differently than we do, which happens with unusual line break
// characters.
func endsWith(line, blockLine string) bool {
	return strings.HasSuffix(strings.TrimRight(line, "\r\n"), blockLine)
}

// indentLines indents each non-empty line of the text, and terminates every line with the given newline
// string.
func indentLines(text, indent, newline string) string {
	var out strings.Builder
	for line := range strings.Lines(text) {
		line = strings.TrimSuffix(line, "\n")
		if line != "" {
			out.WriteString(indent + line)
		}
		out.WriteString(newline)
	}
	return out.String()
}

// Print returns a validation file that contains a schema and its constraints. The text of the schema is
// preserved exactly.
func Print(schemaText string, constraints constraint.Set) (string, error) {
	file := struct {
		Single  []string            `yaml:",omitempty"`
		Acyclic []string            `yaml:",omitempty"`
		Never   []map[string]string `yaml:",omitempty"`
	}{Single: constraints.Single, Acyclic: constraints.Acyclic}
	for _, text := range constraints.Never {
		typ, expression, _ := strings.Cut(text, ": ")
		file.Never = append(file.Never, map[string]string{typ: expression})
	}
	out := bytes.NewBufferString(printSchema(schemaText))
	if constraints.IsEmpty() {
		return out.String(), nil
	}
	encoder := yaml.NewEncoder(out)
	encoder.SetIndent(2)
	err := errors.Join(encoder.Encode(file), encoder.Close())
	return out.String(), err
}

// printSchema returns a YAML "schema" entry for the given schema text. It uses a block scalar if that
// preserves the text exactly, and a quoted string otherwise. It does not use the YAML encoder, which quotes
// any text with trailing spaces, and produces unreadable output if the text begins with a tab.
func printSchema(text string) string {
	for _, indicators := range []string{"", "-", "2", "2-", "2+"} {
		block := "schema: |" + indicators + "\n" + indentLines(text, "  ", "\n")
		var read struct{ Schema string }
		if yaml.Unmarshal([]byte(block), &read) == nil && read.Schema == text {
			return block
		}
	}
	return fmt.Sprintf("schema: %q\n", text)
}
