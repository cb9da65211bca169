package datacmd

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/internal/system"
)

// A fileKind is what a file for "pemba validate" or "pemba import" contains.
type fileKind uint8

const (
	tupleFile fileKind = iota
	schemaFile
	validationFile
)

const fileKindHelp = `Files named *.yaml or *.yml are validation files, and *.zed schemas. Other files, and
standard input for "-", are recognized by their first line that is not a comment.`

var (
	schemaStart = regexp.MustCompile(`^(/\*|;|(definition|caveat|partial|use|import)(\s|/[/*]|$))`)
	yamlStart   = regexp.MustCompile(`^([#%{]|---|["']?\w+["']?\s*:(\s|$))`)
)

// kindOf returns the kind of a file. What is neither a schema nor YAML counts as tuples, whose parser
// then reports errors.
func kindOf(name string, data *io.SectionReader) fileKind {
	switch filepath.Ext(name) {
	case ".yaml", ".yml":
		return validationFile
	case ".zed":
		return schemaFile
	}
	lines := bufio.NewScanner(io.NewSectionReader(data, 0, data.Size()))
	lines.Buffer(nil, cli.MaxLine)
	for lines.Scan() {
		var t cli.TupleJSON
		switch line := strings.TrimSpace(strings.TrimPrefix(lines.Text(), "\ufeff")); {
		case line == "" || strings.HasPrefix(line, "//"):
		case schemaStart.MatchString(line):
			return schemaFile
		case json.Unmarshal([]byte(line), &t) == nil && t.Object+t.Relation+t.Subject != "":
			return tupleFile
		case yamlStart.MatchString(line):
			return validationFile
		default:
			return tupleFile
		}
	}
	return tupleFile
}

// readAll returns the content of a file from openInput.
func readAll(name string, data *io.SectionReader) ([]byte, error) {
	text, err := io.ReadAll(io.NewSectionReader(data, 0, data.Size()))
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", name, system.RootCause(err))
	}
	return text, nil
}
