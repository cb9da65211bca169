package validationfile

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/graph/reason"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// A Result is the outcome of validating a file.
type Result struct {
	// IsSchemaValid is false if the schema has errors. Nothing else is checked in that case.
	IsSchemaValid bool

	// Tuples holds the valid tuples of the file.
	Tuples []tuple.Tuple

	// Errors holds the invalid parts of the file, the failed assertions and the unproved invariants, sorted
	// by line.
	Errors Errors

	// Warnings holds the warnings about tests and invariants. An assertion gets one if it uses an ID that
	// appears in no tuple. An invariant gets one if it mixes operators without parentheses, or if it would
	// hold for any schema.
	Warnings Errors

	// SchemaWarnings holds the warnings about the schema of a validation file.
	SchemaWarnings Errors

	// Proofs has an entry for each valid invariant, in the order of the file.
	Proofs []Proof

	// Passed lists the lines of the assertions and expected subjects that hold.
	Passed []int

	// Store counts the tuples and tests of an OpenFGA store file. It is zero for other files.
	Store OpenFGACounts
}

// Validate checks the schema and the tuples, runs the assertions and expectations, and proves the invariants.
// Errors in the file and failed tests are reported in the result. The returned error is for other failures,
// such as the cancellation of ctx.
func (f *File) Validate(ctx context.Context) (*Result, error) {
	return f.ValidateScheduled(ctx, unscheduled{})
}

// unscheduled is a graph.Scheduler that never waits, for programs that need not share the CPU.
type unscheduled struct{}

func (unscheduled) Pause(ctx context.Context) error   { return context.Cause(ctx) }
func (unscheduled) Acquire(ctx context.Context) error { return context.Cause(ctx) }

// ValidateScheduled works like Validate, but uses scheduler to share the CPU with other work. If the
// scheduler fails, ValidateScheduled returns its error.
func (f *File) ValidateScheduled(ctx context.Context, scheduler graph.Scheduler) (*Result, error) {
	if err := f.RequireSchema(); err != nil {
		return nil, err
	}

	pause := schema.Pauser(func() error { return scheduler.Pause(ctx) })
	parsed, schemaWarnings, errs := f.Schema.check(pause)
	if err := pause(); err != nil {
		return nil, err
	}
	if len(errs) > 0 {
		return &Result{Errors: errs}, nil
	}

	symbols := store.New(store.Options{}).Symbols()
	g, err := graph.CompileWithPauses(pause, parsed, symbols)
	if err != nil {
		return nil, err
	}

	r := &Result{IsSchemaValid: true}
	if f.Kind != OpenFGAStoreFile {
		// The schema of an OpenFGA store file is generated, so the file's author cannot act on its warnings.
		r.SchemaWarnings = schemaWarnings
	}
	r.Tuples, r.Errors = f.checkTuples(pause, g)
	if err := pause(); err != nil {
		return nil, err
	}

	ev, err := newEvaluator(symbols, g, r.Tuples)
	if err != nil {
		return nil, err
	}
	ev.scheduler = scheduler
	if err := f.runTests(ctx, pause, ev, r); err != nil {
		return nil, err
	}
	if err := f.checkConstraints(ctx, pause, parsed, r); err != nil {
		return nil, err
	}
	if err := pause(); err != nil {
		return nil, err
	}

	f.finishResult(r)
	return r, nil
}

// finishResult sorts the errors of r, drops silenced and repeated warnings, and removes the lines that have
// an error from r.Passed.
func (f *File) finishResult(r *Result) {
	slices.SortStableFunc(r.Errors, func(a, b *Error) int { return cmp.Compare(f.rankOf(a), f.rankOf(b)) })
	r.Warnings = slices.DeleteFunc(r.Warnings, func(w *Error) bool { return f.isSilenced[w.Line] })

	// Warn only once about each ID.
	warned := map[string]bool{}
	r.Warnings = slices.DeleteFunc(r.Warnings, func(w *Error) bool {
		isDuplicate := warned[w.Text]
		warned[w.Text] = true
		return isDuplicate
	})

	failed := map[int]bool{}
	for _, m := range r.Errors {
		failed[m.Line] = true
	}
	r.Passed = slices.DeleteFunc(r.Passed, func(line int) bool { return failed[line] })
}

// rankOf returns the sort key of an error, which is its line. Errors in other files, such as an included
// tuple file, come last.
func (f *File) rankOf(e *Error) int {
	if e.Name != f.Name {
		return math.MaxInt
	}
	return e.Line
}

// runTests runs the file's tests, and adds their failures and warnings to r. It adds the lines of all tests
// to r.Passed, so the caller must remove the lines that failed. The evaluator must hold the file's valid
// tuples.
func (f *File) runTests(ctx context.Context, pause schema.Pauser, base *evaluator, r *Result) error {
	var groups []testGroup
	groups, r.Store = f.testGroups()
	if f.Kind == OpenFGAStoreFile && len(r.Errors) > 0 {
		// The file's tuples have errors. Skip the tests, because each test group that adds tuples would
		// report the same errors again.
		return nil
	}

	for _, group := range groups {
		ev, errs, err := f.evaluatorOf(group, base)
		if err != nil {
			return err
		}
		r.Errors = append(r.Errors, errs...)

		for i := 0; ev != nil && i < len(group.tests); i++ {
			if err := pause(); err != nil {
				return err
			}
			t := group.tests[i]
			failures := t.run(ctx, ev)
			r.Errors = append(r.Errors, failures...)
			r.Passed = append(r.Passed, t.lines...)
			if t.warn != nil {
				r.Warnings = append(r.Warnings, t.warn(ctx, ev, failures)...)
			}
		}
	}
	return nil
}

// warnOfUnknownIDs returns a warning for each ID in q that appears in no tuple. With a misspelled ID,
// an assertFalse would pass without testing anything.
func (ev *evaluator) warnOfUnknownIDs(ctx context.Context, file string, line int, q *graph.Query) (warnings Errors) {
	for _, u := range reason.FindUnknown(ctx, ev.view, q) {
		warnings = append(warnings, &Error{Name: file, Line: line, Text: fmt.Sprintf("warning: %s (%s)", u, unknownIDWarning)})
	}
	return warnings
}

// expectedDecisions maps each kind of assertion to the decision that it expects.
var expectedDecisions = map[string]graph.Decision{
	"assertTrue":     graph.Allowed,
	"assertCaveated": graph.Conditional,
	"assertFalse":    graph.Denied,
}

// assert evaluates an assertion. It returns nil if the assertion holds.
func (ev *evaluator) assert(ctx context.Context, file string, a Assertion) Errors {
	failure := func(format string, args ...any) Errors {
		return Errors{{Name: file, Line: a.Line, Text: fmt.Sprintf("%s %s: ", a.Kind, a.Text) + fmt.Sprintf(format, args...)}}
	}

	q, caveatContext, err := a.Query()
	if err != nil {
		return failure("%v", err)
	}
	result, err := ev.check(ctx, q, caveatContext)
	if err != nil {
		return failure("%v", err)
	}

	if want := expectedDecisions[a.Kind]; result.Decision != want {
		missing := ""
		if len(result.Missing) > 0 {
			missing = " on " + strings.Join(result.Missing, ", ")
		}
		failed := failure("%s%s, not %s", result.Decision, missing, want)
		failed[0].Reason = ev.explain(ctx, ev.query(q, caveatContext))
		return failed
	}
	return nil
}

// Query parses the assertion's text, which is object#permission@subject, optionally followed by
// "with" and a caveat context in JSON. As in SpiceDB, an expiration is ignored, so that a stored tuple can be
// copied into an assertion.
func (a Assertion) Query() (q tuple.Key, caveatContext map[string]any, err error) {
	query, withContext, ok := strings.Cut(a.Text, " with ")
	if ok {
		caveatContext, err = tuple.DecodeContext([]byte(withContext))
		if err != nil {
			return tuple.Key{}, nil, err
		}
	}
	t, err := tuple.ParseTuple(strings.TrimSpace(query))
	if err != nil {
		return tuple.Key{}, nil, err
	}
	if t.Caveat != "" {
		return tuple.Key{}, nil, errors.New(`an assertion cannot have a caveat; add context as: with {"key": "value"}`)
	}
	return t.Key(), caveatContext, nil
}
