package validationfile

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/graph/reason"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// A Result is the outcome of validating a file.
type Result struct {
	IsSchemaValid bool          // otherwise nothing else was checked
	Tuples        []tuple.Tuple // that the schema allows
	Errors        Errors        // in the order of the file
	Warnings      Errors        // about IDs that appear in no tuple, where that is not an error yet
	Passed        []int         // the lines of assertions and expected subjects without an error
}

// Validate checks schema and tuples, and what must follow from them. Its error is not the
// file's fault.
func (f *File) Validate(ctx context.Context) (*Result, error) {
	parsed, _, errs := f.Schema.Check()
	if len(errs) > 0 {
		return &Result{Errors: errs}, nil
	}
	s := store.New(store.Options{})
	g, err := graph.Compile(parsed, s.Symbols())
	if err != nil {
		return nil, err
	}
	r := &Result{IsSchemaValid: true}
	r.Tuples, r.Errors = f.CheckTuples(g)
	w, err := newEvaluator(s, g, r.Tuples)
	if err != nil {
		return nil, err
	}
	var lines []int
	for _, a := range f.Assertions {
		errs := w.assert(ctx, f.Name, a)
		if q, _, err := a.Question(); err == nil && errs == nil { // otherwise the reason says it
			r.Warnings = append(r.Warnings, w.unknown(ctx, f.Name, a.Line, w.question(q, nil))...)
		}
		r.Errors = append(r.Errors, errs...)
		lines = append(lines, a.Line)
	}
	for _, e := range f.Expected {
		r.Errors = append(r.Errors, w.expect(ctx, f.Name, e)...)
		object, _, _ := strings.Cut(e.Target.Text, "#")
		if o, err := tuple.ParseObject(object); err == nil {
			r.Warnings = append(r.Warnings, w.unknown(ctx, f.Name, e.Target.Line, &graph.Question{Object: o})...)
		}
		for _, subject := range e.Subjects {
			lines = append(lines, subject.Line)
		}
	}
	if err := context.Cause(ctx); err != nil {
		return nil, err
	}
	slices.SortStableFunc(r.Errors, func(a, b *Error) int { return a.Line - b.Line })
	warned := map[string]bool{}
	r.Warnings = slices.DeleteFunc(r.Warnings, func(w *Error) bool { // once for each ID
		isDuplicate := warned[w.Text]
		warned[w.Text] = true
		return isDuplicate
	})
	failed := map[int]bool{}
	for _, m := range r.Errors {
		failed[m.Line] = true
	}
	r.Passed = slices.DeleteFunc(lines, func(line int) bool { return failed[line] })
	return r, nil
}

// unknown warns of IDs that appear in no tuple: with a misspelled one, an assertFalse tests nothing.
func (w *evaluator) unknown(ctx context.Context, file string, line int, q *graph.Question) (warnings Errors) {
	for _, u := range reason.FindUnknown(ctx, w.view, q) {
		warnings = append(warnings, &Error{Name: file, Line: line, Text: "warning: " + u.String()})
	}
	return warnings
}

var asserted = map[string]graph.Decision{
	"assertTrue": graph.Allowed, "assertCaveated": graph.Conditional, "assertFalse": graph.Denied,
}

// assert returns nothing when the assertion holds.
func (w *evaluator) assert(ctx context.Context, file string, a Assertion) Errors {
	failure := func(format string, args ...any) Errors {
		return Errors{{Name: file, Line: a.Line, Text: fmt.Sprintf("%s %s: ", a.Kind, a.Text) + fmt.Sprintf(format, args...)}}
	}
	q, caveatContext, err := a.Question()
	if err != nil {
		return failure("%v", err)
	}
	answer, err := w.ask(ctx, q, caveatContext)
	if err != nil {
		return failure("%v", err)
	}
	if want := asserted[a.Kind]; answer.Decision != want {
		missing := ""
		if len(answer.Missing) > 0 {
			missing = " on " + strings.Join(answer.Missing, ", ")
		}
		failed := failure("%s%s, not %s", answer.Decision, missing, want)
		if why, _ := reason.Explain(ctx, w.graph, w.view, w.question(q, caveatContext)); why.Root != nil {
			failed[0].Reason = why.String()
		}
		return failed
	}
	return nil
}

// Question reads object#permission@subject, optionally "with {json}".
func (a Assertion) Question() (q tuple.Key, caveatContext map[string]any, err error) {
	question, withContext, ok := strings.Cut(a.Text, " with ")
	if ok {
		if caveatContext, err = tuple.DecodeContext([]byte(withContext)); err != nil {
			return tuple.Key{}, nil, err
		}
	}
	t, err := tuple.ParseTuple(strings.TrimSpace(question))
	if err != nil {
		return tuple.Key{}, nil, err
	}
	if t.Caveat != "" || t.Expires != 0 {
		return tuple.Key{}, nil, errors.New(`an assertion cannot have a caveat; add context as: with {"key": "value"}`)
	}
	return t.Key(), caveatContext, nil
}
