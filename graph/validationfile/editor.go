package validationfile

import (
	"errors"
	"path/filepath"

	"go.yaml.in/yaml/v3"
)

// This file exports the individual steps of Read. The language server needs them, because it must also work
// with files that Read rejects.

// ReferenceName resolves a path that appears in the file named by referrer, and returns the resulting file
// name. It does not check whether that file may be read.
func ReferenceName(referrer, path string) string { return resolve(referrer, path) }

// ReadReference reads a file that another file refers to. The path is relative to the referring file. The
// root argument names the file that the user has opened, and its directory determines which files may be
// read. See Options.AllowExternalFiles.
func (o Options) ReadReference(root, referrer, path string) (name string, data []byte, err error) {
	return directory{path: filepath.Dir(root), Options: o}.read(referrer, path)
}

// CheckSchema parses and validates a schema, together with the files that it imports. The source begins at
// the given line of the named file.
func (o Options) CheckSchema(name, source string, firstLine int) (warnings, errs Errors) {
	if invalid, ok := errors.AsType[*Error](requirePlainText(name, []byte(source))); ok {
		invalid.Line += firstLine - 1
		return nil, Errors{invalid}
	}
	s := NewSchema(name, source, firstLine)
	if invalid, ok := errors.AsType[*Error](s.resolveImports(directory{path: filepath.Dir(name), Options: o})); ok {
		return nil, Errors{invalid}
	}
	_, warnings, errs = s.Check()
	return warnings, errs
}

// FindSchema returns the values of the top-level keys "schema" and "schemaFile" in a YAML document. A result
// is nil if the key is missing or its value is not a scalar. FindSchema checks only the YAML syntax.
func FindSchema(name string, data []byte) (inline, path *yaml.Node, invalid *Error) {
	var root yaml.Node
	if invalid := decodeStrictly(name, data, &root); invalid != nil {
		return nil, nil, invalid
	}
	if len(root.Content) == 0 || root.Content[0].Kind != yaml.MappingNode {
		return nil, nil, nil
	}

	for key, value := range pairs(root.Content[0]) {
		switch {
		case value.Kind != yaml.ScalarNode:
			// Skip the value. Read will report it as an error.
		case key.Value == "schema":
			inline = value
		case key.Value == "schemaFile":
			path = value
		}
	}
	return inline, path, nil
}
