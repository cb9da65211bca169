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

// These patterns match YAML decoder messages that mention Go types. Such messages are reworded, because the
// types mean nothing to users.
var (
	unknownField = regexp.MustCompile(`field (\S+) not found in type .*`)
	wrongType    = regexp.MustCompile(`cannot unmarshal !!(\w+)(.*?) into .*`)
)

// decodeStrictly decodes a file that has a single YAML or JSON document. It rejects unknown keys.
func decodeStrictly(name string, data []byte, target any) *Error {
	decoder := yaml.NewDecoder(bytes.NewReader(data))
	decoder.KnownFields(true)
	err := decoder.Decode(target)

	// Read to the end of the file. Additional documents are allowed only if they are empty.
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

var yamlLine = regexp.MustCompile(`^(?:yaml: )?line (\d+): `)

// yamlError converts a message of the YAML decoder to an Error at the line that the message names.
func yamlError(name, prefix, message string) *Error {
	line := 1
	if m := yamlLine.FindStringSubmatch(message); m != nil {
		_, _ = fmt.Sscan(m[1], &line)
	}
	return &Error{Name: name, Line: line, Text: prefix + yamlLine.ReplaceAllString(strings.ReplaceAll(strings.TrimSpace(message), "\n", "; "), "")}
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

// findNode returns the first node in the tree rooted at n that satisfies the predicate, or nil.
func findNode(n *yaml.Node, isWanted func(*yaml.Node) bool) *yaml.Node {
	if isWanted(n) {
		return n
	}
	for _, child := range n.Content {
		if found := findNode(child, isWanted); found != nil {
			return found
		}
	}
	return nil
}

// useBlockStyle makes the encoder write the tree n without braces, brackets and needless quotes.
func useBlockStyle(n *yaml.Node) {
	n.Style = 0
	for _, child := range n.Content {
		useBlockStyle(child)
	}
}
