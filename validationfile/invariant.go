package validationfile

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/schema/prove"
)

// An Invariant is an entry of the list "never": an expression that must grant nobody on any object of a type.
type Invariant struct {
	// Part holds the expression, and the "for" after it.
	Part
	Type string
}

// String returns the invariant as the file has it, on one line.
func (i Invariant) String() string { return i.Type + ": " + strings.Join(strings.Fields(i.Text), " ") }

// A Proof is the outcome of trying to prove a valid invariant.
type Proof struct {
	Invariant Invariant
	Verdict   prove.Verdict
	// Reason says why the verdict is prove.Undecided.
	Reason string
	// Counterexample is set if the verdict is prove.Violated. It is also set if the invariant is undecided
	// only because no context was found for a caveat of the counterexample.
	Counterexample *Counterexample
}

// IsProved reports whether the invariant lets its file pass.
func (p Proof) IsProved() bool { return p.Verdict.IsProved() }

// ExcludesCycles reports whether the invariant is proved only for data without cycles.
func (p Proof) ExcludesCycles() bool { return p.Verdict == prove.ProvedWithoutCycles }

// String returns the invariant and its verdict on one line, without the tuples of a counterexample.
func (p Proof) String() string {
	text := fmt.Sprintf("never %s: %s", p.Invariant, p.Verdict)
	switch p.Verdict {
	case prove.Undecided:
		return text + ": " + p.Reason
	case prove.Violated:
		return fmt.Sprintf("%s by %s on %s", text, p.Counterexample.Subject, p.Counterexample.Object)
	}
	return text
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

// proveInvariants adds the proofs of the file's invariants to r, with their warnings, and an error for each
// invariant that is invalid or not proved.
func (f *File) proveInvariants(ctx context.Context, scheduler graph.Scheduler, s *schema.Schema, r *Result) error {
	names := newNamer(f, r.Tuples)
	contexts := &contextGuesser{pause: func() error { return scheduler.Pause(ctx) }, schema: s, known: map[caveatValue]guess{}}
	for _, invariant := range f.Invariants {
		parsed, result, err := proveInvariant(ctx, scheduler, s, invariant)
		if isInvalidInvariant(err) {
			r.Errors = append(r.Errors, &Error{Name: f.Name, Line: invariant.Line, Text: fmt.Sprintf("never %s: %v", invariant, withoutPosition(err))})
			continue
		}
		if err != nil {
			return err
		}
		if warning := parsed.Warning(); warning != "" {
			r.Warnings = append(r.Warnings, &Error{Name: f.Name, Line: invariant.Line, Text: fmt.Sprintf("warning: never %s: %s", invariant, warning)})
		}
		proof := Proof{Invariant: invariant, Verdict: result.Verdict, Reason: result.Reason}
		tuples := ""
		if result.Verdict == prove.Violated {
			lacking, err := contexts.addContexts(result.Counterexample.Tuples)
			if err != nil {
				return err
			}
			if len(lacking) > 0 {
				proof.Verdict = prove.Undecided
				proof.Reason = fmt.Sprintf("these tuples violate it if the caveat %s can be %t, but no such context was found", lacking[0].caveat, lacking[0].value)
			}
			proof.Counterexample = newCounterexample(result.Counterexample, parsed, names)
			tuples = strings.Join(proof.Counterexample.Lines, "\n")
		}
		r.Proofs = append(r.Proofs, proof)
		if !proof.IsProved() {
			r.Errors = append(r.Errors, &Error{Name: f.Name, Line: invariant.Line, Text: proof.String(), Reason: tuples, Counterexample: proof.Counterexample})
		}
	}
	return nil
}

// proveInvariant parses and decides an invariant of the valid schema s. Use isInvalidInvariant to tell a
// mistake in the invariant from an error of the scheduler.
func proveInvariant(ctx context.Context, scheduler graph.Scheduler, s *schema.Schema, invariant Invariant) (*schema.Invariant, prove.Result, error) {
	pause := schema.Pauser(func() error { return scheduler.Pause(ctx) })
	if err := pause(); err != nil {
		return nil, prove.Result{}, err
	}
	parsed, err := pause.ParseInvariant(s, invariant.Type, invariant.Text)
	if err != nil {
		return nil, prove.Result{}, err
	}
	c := &confirmer{scheduler: scheduler, schema: s, invariant: parsed}
	result, err := prove.Prove(pause, s, parsed, func(found *prove.Counterexample) (bool, error) { return c.confirm(ctx, found) })
	return parsed, result, err
}

func isInvalidInvariant(err error) bool {
	_, isWrong := errors.AsType[*schema.Error](err)
	_, isEmpty := errors.AsType[*prove.EmptyError](err)
	return isWrong || isEmpty
}

// withoutPosition removes the position from an error of package schema, because it does not refer to the file.
func withoutPosition(err error) error {
	mistake, hasPosition := errors.AsType[*schema.Error](err)
	if !hasPosition {
		return err
	}
	bare := *mistake
	bare.Line, bare.Col = 0, 0
	return &bare
}
