package validationfile

import (
	"fmt"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/internal/system/pace"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// Check validates the file's schema and tuples, without running its assertions. It returns the
// tuples and the warnings about the schema. It fails if the schema is invalid, or if a tuple is
// invalid or duplicated.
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

// CheckTuples checks the file's tuples against the compiled schema g. It returns the valid tuples,
// and an error for each invalid or duplicate tuple.
func (f *File) CheckTuples(g *graph.Graph) (tuples []tuple.Tuple, errs Errors) {
	return f.checkTuples(pace.Never, g)
}

// checkTuples implements CheckTuples. It stops early if pause fails.
func (f *File) checkTuples(pause schema.Pauser, g *graph.Graph) (tuples []tuple.Tuple, errs Errors) {
	lineOf := make(map[tuple.Key]int)
	for _, source := range f.Tuples {
		if pause() != nil {
			break
		}
		t, err := tuple.ParseTuple(source.Text)
		if err == nil {
			err = g.CheckTuple(t)
		}
		if line, isDuplicate := lineOf[t.Key()]; err == nil && isDuplicate {
			err = fmt.Errorf("%s is a duplicate of line %d", t.Key(), line)
		}
		if err != nil {
			errs = append(errs, &Error{Name: f.Name, Line: source.Line, Text: err.Error()})
			continue
		}
		lineOf[t.Key()] = source.Line
		tuples = append(tuples, t)
	}
	return tuples, errs
}
