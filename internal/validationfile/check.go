package validationfile

import (
	"errors"
	"fmt"
	"slices"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// CheckSchema parses a schema whose first line is line first of the named file.
func CheckSchema(name, source string, first int) (parsed *schema.Schema, warnings, errs Errors) {
	parsed, err := schema.Parse(source)
	var found []schema.Warning
	if err == nil {
		found, err = schema.Validate(parsed)
	}
	at := func(line, column int, text string) *Error {
		return &Error{Name: name, Line: first + max(line, 1) - 1, Column: column, Text: text}
	}
	for _, w := range found {
		warnings = append(warnings, at(w.Pos.Line, w.Pos.Col, "warning: "+w.Text()))
	}
	var list schema.Errors
	switch {
	case err == nil:
		return parsed, warnings, nil
	case !errors.As(err, &list):
		return nil, nil, Errors{at(1, 0, err.Error())}
	}
	for _, m := range list {
		bare := *m
		bare.Line, bare.Col = 0, 0
		errs = append(errs, at(m.Line, m.Col, bare.Error()))
	}
	return nil, nil, slices.CompactFunc(errs, func(a, b *Error) bool { return *a == *b })
}

// Check returns all tuples of the file and the warnings of its schema. It fails if the schema is invalid or does not
// allow a tuple.
func (f *File) Check() (tuples []tuple.Tuple, warnings Errors, err error) {
	parsed, warnings, errs := CheckSchema(f.Name, f.Schema.Text, f.Schema.Line)
	if len(errs) > 0 {
		return nil, nil, errs
	}
	g, err := graph.Compile(parsed, store.New(store.Options{}).Symbols())
	if err != nil {
		return nil, nil, fmt.Errorf("%s: %w", f.Name, err)
	}
	tuples, errs = f.CheckTuples(g)
	if len(errs) > 0 {
		return nil, nil, errs[0]
	}
	return tuples, warnings, nil
}

// CheckTuples returns the tuples that the schema behind g allows, and what is wrong with the
// others.
func (f *File) CheckTuples(g *graph.Graph) (tuples []tuple.Tuple, errs Errors) {
	seen := make(map[tuple.Key]int) // the line
	for _, at := range f.Tuples {
		t, err := tuple.ParseTuple(at.Text)
		if err == nil {
			err = g.CheckTuple(t)
		}
		if line, isDuplicate := seen[t.Key()]; err == nil && isDuplicate {
			err = fmt.Errorf("%s is a duplicate of line %d", t.Key(), line)
		}
		if err != nil {
			errs = append(errs, &Error{Name: f.Name, Line: at.Line, Text: err.Error()})
			continue
		}
		seen[t.Key()] = at.Line
		tuples = append(tuples, t)
	}
	return tuples, errs
}
