package validationfile

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/pemba-authz/pemba/graph/constraint"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/schema/prove"
	"github.com/pemba-authz/pemba/tuple"
)

// An Invariant is an entry in the "never" list. It is an expression that must not allow any subject on any
// object of its type.
type Invariant struct {
	// Part holds the expression, including its optional "for" clause.
	Part
	Type string
}

// String returns the invariant as the file has it, on one line.
func (i Invariant) String() string { return i.Type + ": " + strings.Join(strings.Fields(i.Text), " ") }

// A Proof is the outcome of trying to prove a valid invariant.
type Proof struct {
	Invariant Invariant
	constraint.Result
}

// ExcludesCycles reports whether the invariant is proved only for data without cycles.
func (p Proof) ExcludesCycles() bool { return p.Verdict == prove.ProvedWithoutCycles }

// constraintText returns the invariant in the form of constraint.Set.Never.
func (i Invariant) constraintText() string { return i.Type + ": " + i.Text }

// Constraints returns the constraints of the file, in the order in which they are written.
func (f *File) Constraints() (set constraint.Set) {
	for _, relation := range f.Single {
		set.Single = append(set.Single, relation.Text)
	}
	for _, relation := range f.Acyclic {
		set.Acyclic = append(set.Acyclic, relation.Text)
	}
	for _, invariant := range f.Invariants {
		set.Never = append(set.Never, invariant.constraintText())
	}
	return set
}

func (f *File) parseInvariants(n *yaml.Node) error {
	const form = `never must be a list of invariants, each like "- document: edit - view"`
	if n.Kind != yaml.SequenceNode && n.Tag != "!!null" {
		return f.errorAt(n, form)
	}

	for _, item := range n.Content {
		if item.Kind != yaml.MappingNode || len(item.Content) != 2 {
			return f.errorAt(item, form)
		}

		var typ, text Part
		if err := f.parseScalar(item.Content[0], &typ); err != nil {
			return err
		}
		if err := f.parseScalar(item.Content[1], &text); err != nil {
			return err
		}
		f.Invariants = append(f.Invariants, Invariant{Part: Part{text.Text, typ.Line}, Type: typ.Text})
	}
	return nil
}

// checkConstraints verifies the file's constraints against s, and records the results in r. It adds an error
// for each constraint that is invalid or not proved, along with each invariant's proof and warnings.
func (f *File) checkConstraints(ctx context.Context, pause schema.Pauser, s *schema.Schema, r *Result) error {
	set := f.Constraints()
	if err := set.CheckSize(); err != nil {
		r.Errors = append(r.Errors, &Error{Name: f.Name, Line: 1, Text: err.Error()})
		return nil
	}
	results, err := constraint.Check(ctx, pause, s, set, f.namedObjects(r.Tuples))
	if err != nil {
		return err
	}

	relations := slices.Concat(f.Single, f.Acyclic)
	for i, relation := range relations {
		if results[i].Fails() {
			r.Errors = append(r.Errors, &Error{Name: f.Name, Line: relation.Line, Text: results[i].String()})
		}
	}

	for i, result := range results[len(relations):] {
		invariant := f.Invariants[i]
		if result.Fails() {
			reason := strings.Join(result.Lines(), "\n")
			r.Errors = append(r.Errors, &Error{Name: f.Name, Line: invariant.Line, Text: result.String(), Reason: reason, Counterexample: result.Counterexample})
		}
		if result.ErrorText != "" {
			continue
		}

		if warning := result.Invariant.Warning(); warning != "" {
			r.Warnings = append(r.Warnings, &Error{Name: f.Name, Line: invariant.Line, Text: fmt.Sprintf("warning: never %s: %s", invariant, warning)})
		}
		r.Proofs = append(r.Proofs, Proof{invariant, result})
	}
	return nil
}

// namedObjects returns the objects that appear in the given tuples or in the file's tests.
func (f *File) namedObjects(tuples []tuple.Tuple) (objects []tuple.Object) {
	for _, t := range tuples {
		objects = append(objects, t.Object, t.Subject.Object())
	}
	for _, a := range f.Assertions {
		if q, _, err := a.Query(); err == nil {
			objects = append(objects, q.Object, q.Subject.Object())
		}
	}
	for _, e := range f.Expected {
		if o, _, err := e.target(); err == nil {
			objects = append(objects, o)
		}
	}
	return objects
}
