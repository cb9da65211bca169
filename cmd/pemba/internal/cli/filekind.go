package cli

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"iter"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/pemba-authz/pemba/internal/system"
)

// A FileKind says what a file for "pemba validate" or "pemba import" contains.
type FileKind uint8

// The kinds of files.
const (
	TupleFile FileKind = iota
	SchemaFile
	ValidationFile
)

// FileKindHelp describes the rules of DetectFileKind in the help of a command.
const FileKindHelp = `Files named *.yaml or *.yml are validation files, and *.zed schemas. Other files, and
standard input for "-", are recognized by their first line that is not a comment.`

var (
	// schemaStart and yamlStart match the first line of a schema and of a YAML document.
	schemaStart = regexp.MustCompile(`^(/\*|;|(definition|caveat|partial|use|import)(\s|/[/*]|$))`)
	yamlStart   = regexp.MustCompile(`^([#%{]|---|["']?\w+["']?\s*:(\s|$))`)
)

// DetectFileKind returns the kind of a file, judging by its extension or else by its first line. A
// file that is neither a schema nor YAML counts as a TupleFile, whose parser then reports the errors.
func DetectFileKind(name string, data *io.SectionReader) FileKind {
	switch filepath.Ext(name) {
	case ".yaml", ".yml":
		return ValidationFile
	case ".zed":
		return SchemaFile
	}
	lines := bufio.NewScanner(io.NewSectionReader(data, 0, data.Size()))
	lines.Buffer(nil, MaxLine)
	for lines.Scan() {
		var t TupleJSON
		switch line := strings.TrimSpace(strings.TrimPrefix(lines.Text(), "\ufeff")); {
		case line == "" || strings.HasPrefix(line, "//"):
			// Skip empty lines and comments.
		case schemaStart.MatchString(line):
			return SchemaFile
		case json.Unmarshal([]byte(line), &t) == nil && t.Object+t.Relation+t.Subject != "":
			// A tuple in JSON is valid YAML too, so it has to be recognized first.
			return TupleFile
		case yamlStart.MatchString(line):
			return ValidationFile
		default:
			return TupleFile
		}
	}
	return TupleFile
}

// OpenRereadable opens a file, or standard input for "-", so that it can be read several times.
// Input that is not a regular file is read to its end first. Call release when done with data.
func (stdio *IO) OpenRereadable(ctx context.Context, name string) (data *io.SectionReader, release func(), err error) {
	if name == "-" {
		data, release, err = system.Spool(ctx, stdio.In)
		if err != nil {
			return nil, nil, fmt.Errorf("read standard input: %w", err)
		}
		return data, release, nil
	}
	file, err := os.Open(name)
	if err == nil {
		if info, err := file.Stat(); err == nil && info.Mode().IsRegular() {
			return io.NewSectionReader(file, 0, info.Size()), func() { file.Close() }, nil
		}
		defer file.Close()
		data, release, err = system.Spool(ctx, file)
	}
	if err != nil {
		return nil, nil, fmt.Errorf("read %s: %w", name, system.RootCause(err))
	}
	return data, release, nil
}

// ReadAll returns the whole content of a file that OpenRereadable has opened.
func ReadAll(name string, data *io.SectionReader) ([]byte, error) {
	text, err := io.ReadAll(io.NewSectionReader(data, 0, data.Size()))
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", name, system.RootCause(err))
	}
	return text, nil
}

// FileLines yields the lines of a file that OpenRereadable has opened, by the rules of ReadLines.
// Each iteration starts at the first line. Errors begin with name, which is empty for standard input.
func FileLines(ctx context.Context, data *io.SectionReader, name string) iter.Seq2[Input, error] {
	return func(yield func(Input, error) bool) {
		err := ReadLines(io.NewSectionReader(data, 0, data.Size()), name, func(in Input) bool {
			if err := ctx.Err(); err != nil {
				yield(Input{}, err)
				return false
			}
			return yield(in, nil)
		})
		if err != nil {
			yield(Input{}, err)
		}
	}
}
