// Package reason summarizes why a check has its decision, and suggests tuple changes that would reverse it.
// It works from the full explanations that package graph produces.
// This package is not part of the supported API and may change in any version.
package reason

import (
	"context"
	"errors"
	"slices"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// A Reason is the full explanation of a check, together with a summary.
type Reason struct {
	*graph.Explanation

	// Access describes how the subject has access.
	//
	// If the subject is denied, it holds the closest near misses instead. A near miss is a path that fails
	// only because of an exclusion, an expired tuple, a false caveat or a missing operand of an intersection.
	// If no near miss involves the subject's own tuples, there may be a final element without paths, which
	// just lists the tuples that an intersection requires.
	Access []Access
	// HasMore is set by FindAllAccess if the subject may have access in other ways than Access lists. If
	// FindAllAccess leaves it false, deleting the tuples on the listed paths revokes the access.
	HasMore bool
	// HasMoreMisses is set if the subject is denied, and a limit may have hidden near misses.
	HasMoreMisses bool

	// Unknown lists the query's object and subjects if they appear in no tuple, which may indicate a typo.
	Unknown []Unknown

	// Remedies is filled by FindRemedies. Truncated is true if there may be more remedies.
	Remedies  []Remedy
	Truncated bool

	// Written optionally describes when and by whom the tuples in Access were written. If the caller sets it,
	// String includes these descriptions.
	Written map[tuple.Key]string

	// isRelation is true if the query checks a relation instead of a permission.
	isRelation bool
}

// Access is one way in which a subject has access, or would have it.
type Access struct {
	// Paths holds the paths that are needed together: one for each operand of an intersection.
	Paths []Path
	// Excluded holds the paths that put the subject on the right side of an exclusion.
	Excluded []Path
	// Missing holds the additional tuples that the subject would need.
	Missing []Missing
	// IsConditional is true if this access depends on a caveat whose context is missing.
	IsConditional bool
	// Truncated is set if paths or parts of them are left out.
	Truncated bool
}

// Path is a chain of tuples, each a graph.StepTuple, from the subject to the object. It is empty
// if the subject is the object itself.
type Path []*graph.Step

// maxMisses limits the near misses in Reason.Access.
const maxMisses = 3

// Explain explains the check q and summarizes the explanation. If the check fails in a way that cannot be
// explained, the result's Root is nil. If a denial may be due to expired tuples or false caveats, Explain
// runs up to MaxRounds additional explanations to find out.
func Explain(ctx context.Context, g *graph.Graph, v store.View, q *graph.Query) (*Reason, error) {
	e, err := g.Explain(ctx, v, q)
	r := &Reason{Explanation: e}
	if e.Root == nil {
		return r, err
	}

	r.Unknown = FindUnknown(ctx, v, q)
	r.isRelation = !g.Schema().Definition(q.Object.Type).Relation(q.Permission).IsPermission()
	if err != nil || e.Decision != graph.Denied {
		r.Access = []Access{accessOf(g, e, nil)}
		return r, err
	}

	// The subject is denied, so look for near misses and keep the shortest.
	misses := findMisses(g, e, nil)
	if err := misses.assume(ctx, g, v, q); err != nil {
		return &Reason{Explanation: &graph.Explanation{}}, err
	}
	r.Access = misses.nearest()
	r.HasMoreMisses = misses.isPartial
	return r, nil
}

// steps returns the steps of all paths of r.Access, including the excluded paths.
func (r *Reason) steps() []*graph.Step {
	var paths []Path
	for _, a := range r.Access {
		paths = slices.Concat(paths, a.Paths, a.Excluded)
	}
	return slices.Concat(paths...)
}

// Stored returns the stored tuples that appear in r.Access, without duplicates.
func (r *Reason) Stored() []tuple.Tuple {
	var out []tuple.Tuple
	for _, s := range r.steps() {
		if !s.Contextual && !slices.Contains(out, *s.Tuple) {
			out = append(out, *s.Tuple)
		}
	}
	return out
}

// LimitContexts bounds the size of r for display. Once the total size of its caveat contexts exceeds
// graph.MaxShownContexts, it replaces the remaining contexts with tuple.OmittedContext. The contexts on the
// paths have priority. Afterward, r must be used only for display.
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
		if size > graph.MaxShownContexts {
			for _, context := range contexts {
				*context = tuple.OmittedContext
			}
		}

		for _, child := range below {
			limit(child, child.Children)
		}
	}

	for _, s := range r.steps() {
		limit(s, nil)
	}
	limit(r.Root, r.Root.Children)
}

// IsQueryError reports whether err affects only one query, such as an exceeded limit or a failed caveat. Any
// other error comes from the context or the scheduler, and the caller must stop all work.
func IsQueryError(err error) bool {
	return errors.As(err, new(*graph.LimitError)) || errors.As(err, new(*graph.CaveatError)) || errors.As(err, new(*graph.NegativeCycleError))
}

// StartsAtWildcard reports whether the first tuple of p has a wildcard as its subject.
func (p Path) StartsAtWildcard() bool { return len(p) > 0 && p[0].Tuple.Subject.IsWildcard() }

// isPersonal reports whether the access may be specific to the subject, as opposed to relying only on
// wildcards.
func (a Access) isPersonal() bool {
	return a.Truncated || slices.ContainsFunc(slices.Concat(a.Paths, a.Excluded), func(p Path) bool { return !p.StartsAtWildcard() })
}

// length returns the total number of tuples on the access's paths.
func (a Access) length() int {
	n := 0
	for _, p := range slices.Concat(a.Paths, a.Excluded) {
		n += len(p)
	}
	return n
}

// withOverrides returns a copy of q with additional overrides. It skips an override if q already has a
// contextual tuple or an override with the same key.
func withOverrides(q *graph.Query, overrides []graph.Override) *graph.Query {
	changed := *q
	changed.Overrides = slices.Clone(q.Overrides)
	for _, o := range overrides {
		isTaken := slices.ContainsFunc(q.Contextual, func(t tuple.Tuple) bool { return t.Key() == o.Key() }) ||
			slices.ContainsFunc(q.Overrides, func(override graph.Override) bool { return override.Key() == o.Key() })
		if !isTaken {
			changed.Overrides = append(changed.Overrides, o)
		}
	}
	return &changed
}
