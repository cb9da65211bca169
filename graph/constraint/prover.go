package constraint

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/schema/prove"
	"github.com/pemba-authz/pemba/tuple"
)

// A Result reports whether a constraint holds for a schema.
type Result struct {
	// Constraint is the constraint on one line, such as "single project#organization" or "never project: edit - view".
	Constraint string
	// Change is set by Compare. If it is Removed, the fields below are not set.
	Change Change

	// ErrorText explains why the constraint is invalid for the schema, for example because it uses an unknown
	// name. It is empty for a valid constraint.
	ErrorText string
	// IsRelation is true for a "single" or "acyclic" constraint, and false for an invariant. The fields below
	// are set only for an invariant.
	IsRelation bool

	Verdict prove.Verdict
	// Reason explains why the verdict is prove.Undecided.
	Reason string
	// Unlisted is set only for the verdict prove.ProvedWithoutCycles. It lists the relations that the proof
	// assumes to be acyclic, but that are not declared acyclic.
	Unlisted []string
	// Counterexample is set if the verdict is prove.Violated. It is also set if the invariant is undecided
	// because no suitable context was found for one of the counterexample's caveats.
	Counterexample *Counterexample
	// Invariant is the parsed invariant. It is nil if ErrorText is set.
	Invariant *schema.Invariant
}

// Fails reports whether the constraint is invalid or unproved, which prevents the schema from being written.
func (r Result) Fails() bool {
	return r.Change != Removed && (r.ErrorText != "" || (!r.IsRelation && !r.Verdict.IsProved()) || len(r.Unlisted) > 0)
}

// Outcome describes the result in a few words, such as "enforced" or "proved". It omits the text of the
// constraint and the tuples of a counterexample.
func (r Result) Outcome() string {
	switch {
	case r.Change == Removed || r.ErrorText != "":
		return r.ErrorText
	case r.IsRelation:
		return "enforced"
	case len(r.Unlisted) > 0:
		return fmt.Sprintf(`%s, but "acyclic" does not list %s`, r.Verdict, strings.Join(r.Unlisted, ", "))
	case r.Verdict == prove.Undecided:
		return fmt.Sprintf("%s: %s", r.Verdict, r.Reason)
	case r.Verdict == prove.Violated:
		return fmt.Sprintf("%s by %s on %s", r.Verdict, r.Counterexample.Subject, r.Counterexample.Object)
	}
	return r.Verdict.String()
}

// String returns the constraint and its outcome on one line.
func (r Result) String() string { return r.Constraint + ": " + r.Outcome() }

// Lines returns the lines of the counterexample, if there is one.
func (r Result) Lines() []string {
	if r.Counterexample == nil {
		return nil
	}
	return r.Counterexample.Lines
}

// Check verifies a set of constraints against the schema s, which must be valid. It returns one result per
// constraint, in the order Single, Acyclic, Never. The last argument lists objects that counterexamples must
// not use. Check fails only if the Pauser returns an error.
func Check(ctx context.Context, pause schema.Pauser, s *schema.Schema, set Set, taken []tuple.Object) ([]Result, error) {
	var results []Result
	var single []schema.RelationName
	for _, text := range set.Single {
		if err := pause(); err != nil {
			return nil, err
		}

		name, err := pause.ParseSingle(s, text)
		r := Result{Constraint: "single " + oneLine(text), IsRelation: true, ErrorText: errorTextOf(err)}
		switch {
		case err == nil:
			single = append(single, name)
		case r.ErrorText == "":
			return nil, err
		}
		results = append(results, r)
	}

	for _, text := range set.Acyclic {
		r := Result{Constraint: "acyclic " + oneLine(text), IsRelation: true}
		if !slices.Contains(set.Single, text) {
			r.ErrorText = `only a single relation can be acyclic; add it to the list "single", too`
		}
		results = append(results, r)
	}

	names := newNamer(taken)
	contexts := &contextGuesser{pause: pause, schema: s, known: map[caveatValue]guess{}}
	for _, text := range set.Never {
		r, found, err := decide(ctx, pause, s, single, set, text)
		if err != nil {
			return nil, err
		}

		if found != nil {
			lacking, err := contexts.addContexts(found.Tuples)
			if err != nil {
				return nil, err
			}
			if len(lacking) > 0 {
				r.Verdict = prove.Undecided
				r.Reason = fmt.Sprintf("these tuples violate it if the caveat %s can be %t, but no such context was found", lacking[0].caveat, lacking[0].value)
			}
			r.Counterexample = newCounterexample(found, s, r.Invariant, names)
		}
		results = append(results, r)
	}
	return results, nil
}

// decide parses an invariant and tries to prove it. If the prover finds a counterexample, decide returns it
// separately, and leaves it to the caller to set Result.Counterexample.
func decide(
	ctx context.Context, pause schema.Pauser, s *schema.Schema, single []schema.RelationName, set Set, text string,
) (Result, *prove.Counterexample, error) {
	r := Result{Constraint: "never " + oneLine(text)}
	if err := pause(); err != nil {
		return r, nil, err
	}

	typ, expression, _ := strings.Cut(text, ":")
	invariant, err := pause.ParseInvariant(s, typ, expression)
	var result prove.Result
	if err == nil {
		invariant.Single = single
		c := &confirmer{pause: pause, schema: s, invariant: invariant, relations: set.Relations()}
		result, err = prove.Prove(pause, s, invariant, func(found *prove.Counterexample) (bool, error) { return c.confirm(ctx, found) })
	}
	r.ErrorText = errorTextOf(err)
	if r.ErrorText != "" {
		return r, nil, nil
	}

	r.Invariant = invariant
	r.Verdict = result.Verdict
	r.Reason = result.Reason
	for _, relation := range result.Cyclic {
		if !slices.Contains(set.Acyclic, relation.String()) {
			r.Unlisted = append(r.Unlisted, relation.String())
		}
	}
	return r, result.Counterexample, err
}

// errorTextOf returns the message of an error that reports an invalid constraint. For any other error, it
// returns "". The message omits the line and column, because they do not refer to a file.
func errorTextOf(err error) string {
	if empty, isEmpty := errors.AsType[*prove.EmptyError](err); isEmpty {
		return empty.Error()
	}
	schemaErr, isSchemaErr := errors.AsType[*schema.Error](err)
	if !isSchemaErr {
		return ""
	}
	bare := *schemaErr
	bare.Line, bare.Column = 0, 0
	return bare.Error()
}
