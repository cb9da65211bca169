package reason

import (
	"context"
	"slices"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// MaxGrants limits the length of Reason.Access for a subject that is not denied.
const MaxGrants = 20

// Grants holds a decision, and the ways in which the subject has access.
type Grants struct {
	Decision graph.Decision
	// Access lists the ways in which the subject has access. Unconditional ways come first, and ties are
	// broken by length. It is empty if the subject is denied, or if the read limit is reached before any way
	// is found.
	Access []Access
	// HasMore is true if there may be more ways than Access lists.
	HasMore bool
	Reads   int
}

// FindGrants evaluates q and returns the ways in which the subject has access, up to the given limit, which
// must be at least 1. It usually costs as much as a few checks. If the check fails, FindGrants returns that
// error, and only Reads is set.
func FindGrants(ctx context.Context, g *graph.Graph, v store.View, q *graph.Query, limit int) (Grants, error) {
	found, err := g.Grants(ctx, v, q, limit)
	out := Grants{Decision: found.Decision, HasMore: found.HasMore, Reads: found.Reads}
	for _, grant := range found.List {
		a := Access{Paths: pathsOf(grant.Paths), Excluded: pathsOf(grant.Excluded), IsConditional: grant.IsConditional, Truncated: grant.Truncated}
		out.Access = append(out.Access, a)
	}
	return out, err
}

func pathsOf(chains [][]*graph.Step) []Path {
	var paths []Path
	for _, chain := range chains {
		paths = append(paths, chain)
	}
	return paths
}

// FindAllAccess replaces r.Access, which has one granting path, with up to MaxGrants ways in which the
// subject has access. It also sets r.HasMore. It does nothing if the subject is denied or the check has
// failed.
//
// r must be the result of Explain for the same arguments. FindAllAccess fails only if ctx is canceled or the
// scheduler fails.
func (r *Reason) FindAllAccess(ctx context.Context, g *graph.Graph, v store.View, q *graph.Query) error {
	if r.Err != "" || r.Decision == graph.Denied {
		return nil
	}

	r.HasMore = true
	grants, err := FindGrants(ctx, g, v, q, MaxGrants)
	if err != nil || len(grants.Access) == 0 {
		return unlessQueryError(err)
	}
	r.Access = grants.Access
	r.HasMore = grants.HasMore

	needsNoTuple := func(a Access) bool { return a.length() == 0 }
	if r.HasMore || slices.ContainsFunc(r.Access, needsNoTuple) {
		return nil
	}

	// Verify that deleting all listed paths would revoke access. It might not, because a deleted tuple may
	// also have been blocking another path through an exclusion.
	a, err := g.Check(ctx, v, withoutPaths(q, r.Access))
	r.HasMore = err != nil || a.Decision != graph.Denied
	return unlessQueryError(err)
}

// withoutPaths returns a copy of q that hides all tuples on the given paths, whether stored or contextual.
func withoutPaths(q *graph.Query, ways []Access) *graph.Query {
	changed := *q
	changed.Contextual = slices.Clone(q.Contextual)
	changed.Overrides = slices.Clone(q.Overrides)
	for _, a := range ways {
		for _, s := range slices.Concat(a.Paths...) {
			key := s.Tuple.Key()
			changed.Contextual = slices.DeleteFunc(changed.Contextual, func(t tuple.Tuple) bool { return t.Key() == key })
			changed.Overrides = slices.DeleteFunc(changed.Overrides, func(o graph.Override) bool { return o.Key() == key })
			changed.Overrides = append(changed.Overrides, graph.Hide(key))
		}
	}
	return &changed
}

// unlessQueryError returns nil if IsQueryError(err) is true, and otherwise err.
func unlessQueryError(err error) error {
	if IsQueryError(err) {
		return nil
	}
	return err
}
