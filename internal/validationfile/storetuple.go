package validationfile

import (
	"bytes"
	"encoding/csv"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"

	"github.com/pemba-authz/pemba/tuple"
)

// A storeTuple is a tuple in the form that OpenFGA's files use.
type storeTuple struct {
	User, Relation, Object string
	Condition              struct {
		Name    string
		Context map[string]any
	}
	// file is the name of the file that contains the tuple.
	file string
}

// parse converts s to a tuple and validates it.
func (s storeTuple) parse() (t tuple.Tuple, err error) {
	t.Relation = s.Relation
	t.Caveat = s.Condition.Name
	t.Object, err = tuple.ParseObject(s.Object)
	if err != nil {
		return t, err
	}
	t.Subject, err = tuple.ParseSubject(s.User)
	if err != nil {
		return t, err
	}
	t.Context, err = contextText(s.Condition.Context)
	if err != nil {
		return t, err
	}
	return t, t.Validate()
}

// contextText returns a context as canonical JSON. It returns "" for an empty context.
func contextText(values map[string]any) (string, error) {
	if len(values) == 0 {
		return "", nil
	}
	text, err := json.Marshal(values)
	if err != nil {
		return "", fmt.Errorf("the context is not JSON: %w", err)
	}
	return tuple.CanonicalContext(text)
}

// readTuples returns the inline tuples of the store file name, followed by the tuples in the given
// files. It records in each tuple which file it comes from.
func readTuples(name string, inline []located[storeTuple], files ...located[string]) ([]located[storeTuple], *Error) {
	var all []located[storeTuple]
	add := func(file string, tuples []located[storeTuple]) {
		for _, t := range tuples {
			t.value.file = file
			all = append(all, t)
		}
	}
	add(name, inline)
	for _, file := range files {
		if file.value == "" {
			continue
		}
		path, data, err := readBeside(name, file.value)
		parse := tupleFormats[filepath.Ext(path)]
		if parse == nil {
			err = errors.New("the name must end with .yaml, .yml, .json, .jsonl or .csv")
		}
		if err != nil {
			return nil, &Error{Name: name, Line: file.line, Text: fmt.Sprintf("read tuple file %s: %v", file.value, err)}
		}
		tuples, invalid := parse(path, data)
		if invalid != nil {
			return nil, invalid
		}
		add(path, tuples)
	}
	return all, nil
}

// tupleFormats maps the extension of a tuple file to its parser.
var tupleFormats = map[string]func(name string, data []byte) ([]located[storeTuple], *Error){
	".yaml": parseTupleList, ".yml": parseTupleList, ".json": parseTupleList, ".jsonl": parseTupleLines, ".csv": parseTupleTable,
}

// parseTupleList reads a list of tuples in YAML or JSON.
func parseTupleList(name string, data []byte) (tuples []located[storeTuple], err *Error) {
	err = decodeStrictly(name, data, &tuples)
	if err == nil && len(tuples) == 0 {
		err = &Error{Name: name, Line: 1, Text: "the file has no tuples"}
	}
	return tuples, err
}

// parseTupleLines reads one tuple in JSON from each line.
func parseTupleLines(name string, data []byte) (tuples []located[storeTuple], err *Error) {
	for i, line := range bytes.Split(data, []byte("\n")) {
		if len(bytes.TrimSpace(line)) == 0 {
			continue
		}
		t := located[storeTuple]{position: position{line: i + 1}}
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
func parseTupleTable(name string, data []byte) (tuples []located[storeTuple], _ *Error) {
	r := csv.NewReader(bytes.NewReader(data))
	header, err := r.Read()
	if err != nil {
		return nil, &Error{Name: name, Line: 1, Text: "the first line must name the columns: " + strings.Join(tupleColumns, ",")}
	}
	for i, column := range header {
		header[i] = strings.TrimSpace(column)
		if !slices.Contains(tupleColumns, header[i]) || slices.Contains(header[:i], header[i]) {
			return nil, &Error{Name: name, Line: 1, Text: fmt.Sprintf("unknown or repeated column %q; the columns are %s", column, strings.Join(tupleColumns, ","))}
		}
	}
	for {
		record, err := r.Read()
		if errors.Is(err, io.EOF) {
			return tuples, nil
		}
		// The data is in memory, so Read cannot fail in any other way.
		if e := new(csv.ParseError); errors.As(err, &e) {
			return nil, &Error{Name: name, Line: e.Line, Text: "not CSV: " + e.Err.Error()}
		}
		cell := map[string]string{}
		for i, column := range header {
			cell[column] = record[i]
		}
		t := storeTuple{User: cell["user_type"] + ":" + cell["user_id"], Relation: cell["relation"], Object: cell["object_type"] + ":" + cell["object_id"]}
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
		tuples = append(tuples, located[storeTuple]{t, position{line: line}})
	}
}
