package graph

import (
	"context"
	"fmt"
	"math"
	"slices"

	"github.com/pemba-authz/pemba/store"
)

// A Grant is one way in which the subjects of a query have access, expressed as paths of tuples.
type Grant struct {
	// Paths holds the paths that together give access, one for each operand of an intersection. A path is a
	// chain of childless StepTuple steps from the subject to the object. It is empty if the subject is the
	// object itself. If the grant depends on a failed evaluation, its path may begin at the failure instead
	// of the subject. Paths share their Step values.
	Paths [][]*Step
	// Excluded holds the paths that might revoke this grant through an exclusion. Each path depends on an
	// undecided caveat or on a failed evaluation.
	Excluded [][]*Step
	// IsConditional is set if the grant depends on a caveat whose context is missing.
	IsConditional bool
	// Truncated is set if a limit has left out paths, or the beginning of a path. Paths may then be empty.
	Truncated bool
}

// Grants is a decision with the grants that lead to it.
type Grants struct {
	Decision Decision
	// List holds the grants. Unconditional grants come first, and ties are broken by length. Only the first
	// grant can be truncated or depend on a failure.
	//
	// Redundant grants are omitted. A grant is redundant if it passes twice through the same relation of an
	// object, or if it includes all the paths of an equally or more certain grant.
	List []Grant
	// HasMore is true if grants may be missing, because a limit was reached or a branch failed. If the read
	// limit is reached before the first grant is found, List is empty even though the subjects have access.
	HasMore bool
	// Reads counts the reads of both the check and the search for grants. Building a grant is also charged as
	// a read, because a few tuples can combine into a huge number of grants.
	Reads int
}

// Grants evaluates q like Check, and returns up to limit ways in which the subjects have access. limit must
// be at least 1. If the check fails, Grants returns its error, and only Reads is set in the result.
//
// q.Limits apply to the check and again to the search for grants, which sets HasMore if it exceeds them.
func (g *Graph) Grants(ctx context.Context, v store.View, q *Query, limit int) (Grants, error) {
	r, err := g.resolve(ctx, v, q)
	if err != nil {
		return Grants{}, err
	}
	a, err := g.CheckResolved(ctx, v, &r)
	if err != nil || a.Decision == Denied {
		return Grants{Reads: a.Reads}, err
	}

	x := newExplainer(ctx, g, v, &r, q.Subjects)
	defer x.end()
	// The check succeeded, so the depth limit did not affect it. Lift the limit so that it hides no grants.
	x.w.limits.Depth = math.MaxInt32

	out := x.grants(atom{r.Program, r.Object}, a.Decision, limit)
	reads := a.Reads + x.reads()
	if x.err != nil {
		return Grants{Reads: reads}, fmt.Errorf("find grants: %w", x.err)
	}
	out.Reads = reads
	return out, nil
}

// grants returns at most limit grants for the root atom, whose decision is already known.
func (x *explainer) grants(root atom, decision Decision, limit int) Grants {
	out := Grants{Decision: decision, HasMore: true}
	first := x.derive(x.definition(root), 0, decision.outcome())
	if first == nil || (decision == Allowed && !first.isCertain()) {
		return out
	}

	var list []*derivation
	list, out.HasMore = x.deriveAll(x.definition(root), first, limit)

	tuples := 0
	for i, d := range list {
		isDoubtful := d.doubt&byFailure != 0 || d.isTruncated
		if i > 0 && isDoubtful {
			out.HasMore = true
			continue
		}

		grant := x.grantOf(d)
		for _, path := range slices.Concat(grant.Paths, grant.Excluded) {
			tuples += len(path)
		}
		if i > 0 && (grant.Truncated || tuples > x.w.g.thresholds.MaxGrantsTuples) {
			out.HasMore = true
			break
		}

		out.HasMore = out.HasMore || isDoubtful || grant.Truncated
		out.List = append(out.List, *grant)
	}
	return out
}

// grantOf returns the grant of d. If d is nil, the grant is truncated and has no paths.
func (x *explainer) grantOf(d *derivation) *Grant {
	if d == nil {
		return &Grant{Truncated: true}
	}

	grant := &Grant{IsConditional: d.doubt&byContext != 0, Truncated: d.isTruncated}
	var excluded []*link
	for _, b := range d.bans {
		banned := x.derive(b.part, b.depth, b.outcome)
		grant.Truncated = grant.Truncated || banned == nil || banned.isTruncated
		if banned != nil {
			excluded = appendNew(excluded, banned.paths, x.w.g.thresholds.MaxGrantPaths, &grant.Truncated)
		}
	}

	for _, path := range slices.Concat(d.paths, excluded) {
		grant.Truncated = grant.Truncated || path.len() > x.w.g.thresholds.MaxPathTuples
	}
	grant.Paths = x.stepsOf(d.paths)
	grant.Excluded = x.stepsOf(excluded)
	return grant
}

// stepsOf converts each path to a chain of steps from the subject to the object. If a path has more than
// MaxPathTuples tuples, it drops the tuples nearest to the subject.
func (x *explainer) stepsOf(paths []*link) (chains [][]*Step) {
	for _, path := range paths {
		var chain []*Step
		for ; path != nil && len(chain) < x.w.g.thresholds.MaxPathTuples; path = path.rest {
			t := path.tuple
			if x.pathSteps[t.key()] == nil {
				x.pathSteps[t.key()] = x.tupleStep(t.atom, &t.edge, exactly(t.edge.tuple.value))
			}
			x.work++
			x.scan()
			chain = append(chain, x.pathSteps[t.key()])
		}
		slices.Reverse(chain)
		chains = append(chains, chain)
	}
	return chains
}
