package validationfile

import (
	"bytes"
	"encoding/csv"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/pemba-authz/pemba/tuple"
)

// An openFGATuple is a tuple in the form that OpenFGA's files use.
type openFGATuple struct {
	User, Relation, Object string
	Condition              struct {
		Name    string
		Context map[string]any
	}
}

// parse converts ot to a tuple and validates it.
func (ot openFGATuple) parse() (t tuple.Tuple, err error) {
	t.Relation = ot.Relation
	t.Caveat = ot.Condition.Name
	t.Object, err = tuple.ParseObject(ot.Object)
	if err != nil {
		return t, err
	}
	t.Subject, err = tuple.ParseSubject(ot.User)
	if err != nil {
		return t, err
	}
	t.Context, err = tuple.EncodeContext(ot.Condition.Context)
	if err != nil {
		return t, err
	}
	return t, t.Validate()
}

// readTuples returns the inline tuples of an OpenFGA store file, followed by the tuples in the given files.
// The error is an *Error.
func (f *File) readTuples(inline []located[openFGATuple], files ...located[string]) ([]TupleLine, error) {
	all, err := tupleLines(f.Name, inline)
	if err != nil {
		return nil, err
	}

	for _, file := range files {
		if file.value == "" {
			continue
		}

		path, data, err := f.files.read(f.Name, file.value)
		format := recognize(path, inMemory(data))
		if err == nil && format.kind != OpenFGATupleFile {
			err = errors.New("expected tuples with user, relation and object, in YAML, JSON, JSON lines or CSV")
		}
		if err != nil {
			return nil, &Error{Name: f.Name, Line: file.line, Text: fmt.Sprintf("read tuple file %s: %v", file.value, err)}
		}

		tuples, err := parseOpenFGATuples(path, data, format.syntax)
		if err != nil {
			return nil, err
		}
		all = append(all, tuples...)
	}
	return all, nil
}

// parseOpenFGATuples parses an OpenFGATupleFile. The error is an *Error.
func parseOpenFGATuples(name string, data []byte, s syntax) ([]TupleLine, error) {
	parse := parseTupleList
	switch s {
	case jsonLines:
		parse = parseTupleLines
	case csvTable:
		parse = parseTupleTable
	}
	tuples, invalid := parse(name, data)
	if invalid != nil {
		return nil, invalid
	}
	return tupleLines(name, tuples)
}

// tupleLines converts the tuples of the named file to their text form.
func tupleLines(name string, tuples []located[openFGATuple]) ([]TupleLine, error) {
	lines := make([]TupleLine, len(tuples))
	for i, source := range tuples {
		t, err := source.value.parse()
		if err != nil {
			return nil, &Error{Name: name, Line: source.line, Text: err.Error()}
		}
		lines[i] = TupleLine{Part{t.String(), source.line}, name}
	}
	return lines, nil
}

// parseTupleList reads a list of tuples in YAML or JSON.
func parseTupleList(name string, data []byte) (tuples []located[openFGATuple], err *Error) {
	err = decodeStrictly(name, data, &tuples)
	if err == nil && len(tuples) == 0 {
		err = &Error{Name: name, Line: 1, Text: "the file has no tuples"}
	}
	return tuples, err
}

// parseTupleLines reads one tuple in JSON from each line.
func parseTupleLines(name string, data []byte) (tuples []located[openFGATuple], err *Error) {
	for i, line := range bytes.Split(data, []byte("\n")) {
		if len(bytes.TrimSpace(line)) == 0 {
			continue
		}
		t := located[openFGATuple]{position: position{line: i + 1}}
		if err := decodeStrictly(name, line, &t.value); err != nil {
			err.Line = t.line
			return nil, err
		}
		tuples = append(tuples, t)
	}
	if len(tuples) == 0 {
		err = &Error{Name: name, Line: 1, Text: "the file has no tuples"}
	}
	return tuples, err
}

var tupleColumns = []string{"user_type", "user_id", "user_relation", "relation", "object_type", "object_id", "condition_name", "condition_context"}

// parseTupleTable reads CSV whose first line names the columns.
func parseTupleTable(name string, data []byte) (tuples []located[openFGATuple], _ *Error) {
	r := csv.NewReader(bytes.NewReader(data))
	header, err := r.Read()
	if err != nil {
		return nil, &Error{Name: name, Line: 1, Text: "the first line must name the columns: " + strings.Join(tupleColumns, ",")}
	}
	for i, column := range header {
		header[i] = strings.TrimSpace(column)
		if !slices.Contains(tupleColumns, header[i]) || slices.Contains(header[:i], header[i]) {
			return nil, &Error{Name: name, Line: 1, Text: fmt.Sprintf("unknown or duplicate column %q; the columns are %s", column, strings.Join(tupleColumns, ","))}
		}
	}

	for {
		record, err := r.Read()
		if errors.Is(err, io.EOF) {
			return tuples, nil
		}
		// The data is in memory, so a parse error is the only possible failure.
		if e := new(csv.ParseError); errors.As(err, &e) {
			return nil, &Error{Name: name, Line: e.Line, Text: "not CSV: " + e.Err.Error()}
		}

		cell := map[string]string{}
		for i, column := range header {
			cell[column] = record[i]
		}
		t := openFGATuple{User: cell["user_type"] + ":" + cell["user_id"], Relation: cell["relation"], Object: cell["object_type"] + ":" + cell["object_id"]}
		if cell["user_relation"] != "" {
			t.User += "#" + cell["user_relation"]
		}

		line, _ := r.FieldPos(0)
		t.Condition.Name = cell["condition_name"]
		if cell["condition_context"] != "" {
			t.Condition.Context, err = tuple.DecodeContext([]byte(cell["condition_context"]))
			if err != nil {
				return nil, &Error{Name: name, Line: line, Text: err.Error()}
			}
		}
		tuples = append(tuples, located[openFGATuple]{t, position{line: line}})
	}
}
