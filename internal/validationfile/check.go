package validationfile

import (
	"fmt"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// Check returns all tuples of the file and the warnings of its schema. It fails if the schema is invalid or does not
// allow a tuple.
func (f *File) Check() (tuples []tuple.Tuple, warnings Errors, err error) {
	parsed, warnings, errs := f.Schema.Check()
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
