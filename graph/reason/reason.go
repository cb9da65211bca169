// Package reason says in a few lines why a question has its answer, and what would change it. It
// reads the explanations of package graph.
//
// This package is not part of the supported API and may change in any version.
package reason

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// Reason is an explanation with its short form.
type Reason struct {
	*graph.Explanation

	// Access says how the subject has access. If it is denied, these are the nearest misses:
	// ways that would allow it but for an exclusion, an expired tuple, a false caveat or the
	// missing side of an intersection. Without any, no path leads from the subject to the object.
	Access []Access

	Unknown []Unknown // of the question

	Remedies  []Remedy // see FindRemedies
	Truncated bool     // there may be more Remedies

	// Written says when and by whom the tuples of Access were written, for those who ask for it.
	Written map[tuple.Key]string

	isRelation bool // the question is about a relation, not a permission
}

// Access is one way in which a subject has access, or would have it.
type Access struct {
	Paths     []Path   // one for each side of an intersection, at most maxPaths
	Excluded  []Path   // that give the subject what an exclusion subtracts
	Missing   []string // what the subject needs as well, as object#permission
	Truncated bool     // there are more paths
}

// Path is a chain of tuples, each a graph.StepTuple, from the subject to the object. It is empty
// if the subject is the object itself.
type Path []*graph.Step

const (
	maxPaths  = 16 // of an Access
	maxMisses = 3  // of a Reason
)

// Explain is g.Explain with a Reason, which has only Spent if the explanation has. A denial that may be due
// to expired tuples or false caveats costs up to maxRounds more explanations.
func Explain(ctx context.Context, g *graph.Graph, v store.View, q *graph.Question) (*Reason, error) {
	e, err := g.Explain(ctx, v, q)
	r := &Reason{Explanation: e}
	if e.Root == nil {
		return r, err
	}
	r.Unknown = FindUnknown(ctx, v, q)
	r.isRelation = !g.Schema().Definition(q.Object.Type).Relation(q.Permission).IsPermission()
	if err != nil || e.Decision != graph.Denied {
		r.Access = []Access{accessOf(e, nil)}
		return r, err
	}
	misses := &finder{root: e.Root}
	misses.find(e.Root, q.Object.String(), nil)
	err = misses.assume(ctx, g, v, q)
	if e.TotalReads += misses.reads; err != nil {
		return &Reason{Explanation: &graph.Explanation{TotalReads: e.TotalReads}}, err
	}
	if r.Access = misses.excluded; len(r.Access) == 0 {
		r.Access = misses.partial
	}
	slices.SortStableFunc(r.Access, func(a, b Access) int { return cmp.Compare(a.length(), b.length()) })
	r.Access = r.Access[:min(len(r.Access), maxMisses)]
	return r, nil
}

// Stored returns the stored tuples of r.Access, each once.
func (r *Reason) Stored() []tuple.Tuple {
	var out []tuple.Tuple
	for _, a := range r.Access {
		for _, s := range slices.Concat(slices.Concat(a.Paths, a.Excluded)...) {
			if !s.Contextual && !slices.Contains(out, *s.Tuple) {
				out = append(out, *s.Tuple)
			}
		}
	}
	return out
}

// LimitContexts applies graph.MaxShownContexts, first to the paths. Afterwards, r is only for display.
func (r *Reason) LimitContexts() {
	size := 0
	var limit func(s *graph.Step, below []*graph.Step)
	limit = func(s *graph.Step, below []*graph.Step) {
		var contexts []*string
		if s.Tuple != nil && s.Tuple.Context != "" {
			contexts = append(contexts, &s.Tuple.Context)
		}
		if s.Caveat != nil {
			contexts = append(contexts, &s.Caveat.Context)
		}
		for _, context := range contexts {
			size += len(*context)
		}
		for i := 0; i < len(contexts) && size > graph.MaxShownContexts; i++ {
			*contexts[i] = tuple.OmittedContext
		}
		for _, child := range below {
			limit(child, child.Children)
		}
	}
	for _, a := range r.Access {
		for _, s := range slices.Concat(slices.Concat(a.Paths, a.Excluded)...) {
			limit(s, nil)
		}
	}
	limit(r.Root, r.Root.Children)
}

// isResult reports whether err is the result of a question. Other errors are those of its context
// or its scheduler, and end everything.
func isResult(err error) bool {
	return errors.As(err, new(*graph.LimitError)) || errors.As(err, new(*graph.CaveatError)) || errors.As(err, new(*graph.NegativeCycleError))
}

// length returns the number of tuples of a.
func (a *Access) length() int {
	n := 0
	for _, p := range slices.Concat(a.Paths, a.Excluded) {
		n += len(p)
	}
	return n
}

// with returns a copy of q with more overrides. It leaves out an override if q already has a
// contextual tuple or an override with the same key.
func with(q *graph.Question, more []graph.Override) *graph.Question {
	changed := *q
	changed.Overrides = slices.Clone(q.Overrides)
	for _, o := range more {
		isTaken := slices.ContainsFunc(q.Contextual, func(t tuple.Tuple) bool { return t.Key() == o.Key() }) ||
			slices.ContainsFunc(q.Overrides, func(t graph.Override) bool { return t.Key() == o.Key() })
		if !isTaken {
			changed.Overrides = append(changed.Overrides, o)
		}
	}
	return &changed
}
