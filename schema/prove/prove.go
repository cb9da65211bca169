// Package prove decides whether an invariant of a schema holds, whatever tuples are stored. It either proves
// the invariant, finds a counterexample, or reports that it cannot decide. DESIGN.md explains how.
// This package is not part of the supported API and may change in any version.
package prove

import (
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/pemba-authz/pemba/internal/system/pace"
	"github.com/pemba-authz/pemba/schema"
)

// A Verdict is the outcome of trying to prove an invariant.
type Verdict uint8

const (
	// Undecided means that there is neither a proof nor a confirmed counterexample.
	Undecided Verdict = iota
	// Violated means that there is a confirmed counterexample.
	Violated
	// ProvedWithoutCycles means that the invariant holds as long as the tuples form no cycle through usersets
	// and arrows.
	ProvedWithoutCycles
	// Proved means that the invariant holds for all tuples.
	Proved
)

func (v Verdict) String() string {
	return [...]string{"undecided", "violated", "proved for data without cycles", "proved"}[v]
}

// IsProved reports whether v is Proved or ProvedWithoutCycles.
func (v Verdict) IsProved() bool { return v == Proved || v == ProvedWithoutCycles }

// A Result is the outcome of Prove.
type Result struct {
	Verdict Verdict
	// Counterexample is set if the verdict is Violated. It is minimal, so none of its tuples can be removed.
	Counterexample *Counterexample
	// Reason says why the verdict is Undecided.
	Reason string
	// Cyclic is set if the verdict is ProvedWithoutCycles. It lists the relevant relations whose tuples could
	// form a cycle. The invariant holds as long as there is no cycle through any combination of these
	// relations.
	Cyclic []schema.RelationName
}

// A Confirm function verifies a counterexample by running a real check. It reports whether the invariant's
// expression grants c.Subject on c.Object, given only c.Tuples. It must not modify c. An error aborts the
// proof.
type Confirm func(c *Counterexample) (bool, error)

// An EmptyError reports that a relation in an invariant's "for" clause can never have a subject. A proof of
// such an invariant would be vacuous.
type EmptyError struct {
	Relation schema.RelationName
}

func (e *EmptyError) Error() string {
	return fmt.Sprintf(`nobody can hold %s through the relations after "for" alone, so the proof would be empty`, e.Relation)
}

// Prove tries to prove or disprove an invariant. The schema must be valid, and the invariant must come from
// ParseInvariant. A proof covers checks for any plain subject, with any caveat values and at any time. It
// does not cover checks whose subject is a userset.
//
// Prove is deterministic, takes a limited number of steps, and is safe for concurrent use. It calls the pause
// function regularly (see schema.Pauser). An error is an *EmptyError, or comes from one of the two callbacks.
func Prove(pause schema.Pauser, s *schema.Schema, invariant *schema.Invariant, confirm Confirm) (Result, error) {
	return defaultSettings.prove(pause, s, invariant, confirm)
}

// Dependencies returns the relations and permissions of s whose expressions can affect the result of Prove
// for the invariant. It takes time proportional to the size of s.
func Dependencies(s *schema.Schema, invariant *schema.Invariant) map[*schema.Relation]bool {
	dependencies := map[*schema.Relation]bool{}
	// Omit the Single field. It would make newProblem copy those relations, but the result must point into s.
	general := &schema.Invariant{Type: invariant.Type, Expr: invariant.Expr, For: invariant.For}
	for _, r := range newProblem(&budget{pacer: pace.Unpaced(), left: math.MaxInt}, s, general).explored {
		dependencies[r] = true
	}
	return dependencies
}

// settings holds the parameters of the prover that tests override.
type settings struct {
	maxSteps int
	// editClause is applied to each clause before the solver gets it. Tests use it to inject bugs.
	editClause func(c clause) clause
}

var defaultSettings = settings{maxSteps: maxSteps, editClause: func(c clause) clause { return c }}

// A prover holds the state of one call of Prove.
type prover struct {
	settings
	invariant *schema.Invariant
	confirm   Confirm
	problem   *problem
	// isCut is true if a search has used induction to prune a repeated demand. If so, the absence of a
	// counterexample proves the invariant only within that search's scope.
	isCut bool
}

func (set settings) prove(pause schema.Pauser, s *schema.Schema, invariant *schema.Invariant, confirm Confirm) (Result, error) {
	p := &prover{settings: set, invariant: invariant, confirm: confirm}
	var found *Counterexample
	err := withBudget(pause, p.maxSteps, func(b *budget) (err error) {
		p.problem = newProblem(b, s, invariant)
		if err := p.requireHolders(b); err != nil {
			return err
		}
		found, err = p.refute(b, acyclicData)
		return err
	})
	reason, isUndecided := errors.AsType[undecidedError](err)
	switch {
	case isUndecided:
		return Result{Verdict: Undecided, Reason: string(reason)}, nil
	case err != nil:
		return Result{}, err
	case found != nil:
		return Result{Verdict: Violated, Counterexample: found}, nil
	case p.problem.hasNegativeCycle:
		return Result{Verdict: ProvedWithoutCycles, Cyclic: p.problem.cyclic}, nil
	case !p.isCut:
		return Result{Verdict: Proved}, nil
	}
	return p.extendToCycles(pause)
}

// extendToCycles is the second phase of a proof. The invariant has been proved for acyclic data, and this
// phase tries to prove or refute it for all data.
func (p *prover) extendToCycles(pause schema.Pauser) (Result, error) {
	var found *Counterexample
	err := withBudget(pause, p.maxSteps, func(b *budget) (err error) {
		found, err = p.refute(b, allData)
		return err
	})
	_, isUndecided := errors.AsType[undecidedError](err)
	switch {
	case isUndecided:
		return Result{Verdict: ProvedWithoutCycles, Cyclic: p.problem.cyclic}, nil
	case err != nil:
		return Result{}, err
	case found != nil:
		return Result{Verdict: Violated, Counterexample: found}, nil
	}
	return Result{Verdict: Proved}, nil
}

func (p *prover) newSearch(b *budget, subjectType string, scope scope) *search {
	return &search{settings: p.settings, problem: p.problem, budget: b, subjectType: subjectType, scope: scope, known: map[string]*object{}}
}

// requireHolders returns an *EmptyError if a relation in the "for" clause can never have a subject.
func (p *prover) requireHolders(b *budget) error {
	for _, relation := range p.invariant.For {
		isHeld := false
		for _, typ := range p.problem.subjectTypes {
			isHeld = isHeld || p.newSearch(b, typ, acyclicData).grant(p.problem.members[relation]) != nil
		}
		if !isHeld {
			return &EmptyError{Relation: relation}
		}
	}
	return nil
}

// refute searches the given scope for a counterexample, trying each subject type. It returns a confirmed
// counterexample, or nil if none exists. If it finds only counterexamples that a real check rejects, it
// returns an undecidedError.
func (p *prover) refute(b *budget, scope scope) (*Counterexample, error) {
	confirm := func(c *Counterexample) (bool, error) {
		b.spend(allocationSteps * (10 + len(c.Tuples)))
		// Reject a counterexample that has two tuples in a single relation. That can happen because all
		// occurrences of the subject are merged into one object.
		if slices.ContainsFunc(c.Doubled(), func(r schema.RelationName) bool { return p.problem.members[r].isSingle }) {
			return false, nil
		}
		return p.confirm(c)
	}

	var undecided error
	for _, typ := range p.problem.subjectTypes {
		s := p.newSearch(b, typ, scope)
		root := s.grant(p.problem.member(p.invariant.Type, goal))
		p.isCut = p.isCut || s.isCut
		if root == nil {
			continue
		}

		c := newCounterexample(b, root, typ)
		isConfirmed, err := confirm(c)
		if err != nil {
			return nil, err
		}
		if isConfirmed {
			return c, c.minimize(confirm)
		}
		undecided = undecidedError("the evaluator does not confirm a possible counterexample for a subject of type " + typ)
	}
	return nil, undecided
}
