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
	if err := f.RequireSchema(); err != nil {
		return nil, nil, err
	}
	parsed, warnings, errs := f.Schema.Check()
	if len(errs) > 0 {
		return nil, nil, errs
	}
	g, err := graph.Compile(parsed, store.New(store.Options{}).Symbols())
	if err != nil {
		return nil, nil, fmt.Errorf("%s: %w", f.Name, err)
	}
	tuples, errs = f.checkTuples(pace.Never, g)
	if len(errs) > 0 {
		return nil, nil, errs[0]
	}
	return tuples, warnings, nil
}

// checkTuples checks the file's tuples against the compiled schema g. It returns the valid tuples,
// and an error for each invalid or duplicate tuple. It stops early if pause fails.
func (f *File) checkTuples(pause schema.Pauser, g *graph.Graph) (tuples []tuple.Tuple, errs Errors) {
	seen := make(map[tuple.Key]TupleLine)
	single := f.Constraints().Relations()
	hierarchy := store.NewHierarchy(single, nil)
	isTaken := map[tuple.Key]bool{}

	for _, source := range f.Tuples {
		if pause() != nil {
			break
		}

		t, err := tuple.ParseTuple(source.Text)
		if err == nil {
			err = g.CheckTuple(t)
		}
		if first, isDuplicate := seen[t.Key()]; err == nil && isDuplicate {
			err = fmt.Errorf("%s is a duplicate of %s", t.Key(), f.describeLine(first))
		}

		if tupleSet := (tuple.Key{Object: t.Object, Relation: t.Relation}); err == nil && single.Has(t.Object.Type, t.Relation) {
			_, code := hierarchy.Follow(t)
			if isTaken[tupleSet] || !store.FitsSingle(t) {
				code = store.CodeNotSingle
			}
			if code == store.OK {
				hierarchy.Put(t)
			} else {
				err = graph.ConstraintError(code, t)
			}
			isTaken[tupleSet] = true
		}

		if err != nil {
			errs = append(errs, &Error{Name: source.File, Line: source.Line, Text: err.Error()})
			continue
		}
		seen[t.Key()] = source
		tuples = append(tuples, t)
	}
	return tuples, errs
}

// describeLine returns the position of a tuple for an error message. It includes the file name if the tuples
// of f may come from several files.
func (f *File) describeLine(t TupleLine) string {
	if f.Kind == OpenFGAStoreFile {
		return fmt.Sprintf("%s:%d", t.File, t.Line)
	}
	return fmt.Sprintf("line %d", t.Line)
}
