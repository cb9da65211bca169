package graph

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"

	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/store"
)

// A Grant is one way in which the subjects of a question have access.
type Grant struct {
	// Paths holds the paths that are needed together: one for each operand of an intersection. A path
	// is a chain of StepTuple steps without children, from the subject to the object. It is empty if the
	// subject is the object itself. Paths share their steps.
	Paths [][]*Step
	// Excluded holds paths that put the subjects on the right side of an exclusion if a caveat is true.
	Excluded [][]*Step
	// IsConditional is set if the grant depends on a caveat whose context is missing.
	IsConditional bool
}

// Grants is a decision with the grants that lead to it.
type Grants struct {
	Decision Decision
	// List holds the unconditional grants first, and the shortest first among equals. No grant passes twice
	// through the same relation of an object, or needs all paths of another grant that is as certain.
	List []Grant
	// HasMore is set if grants may be missing, because a limit was reached or a branch has failed. List may
	// then be empty although the subjects have access.
	HasMore bool
	// Reads counts the reads of both the check and the search for grants. Building a grant counts as a read,
	// because a few tuples can form very many paths.
	Reads int
}

const (
	// MaxGrantPaths limits the paths of one grant, and maxGrantTuples the tuples on them.
	MaxGrantPaths  = 16
	maxGrantTuples = 500
	// maxGrantWork limits the work of one search. Looking at a tuple costs 1, and building a grant costs grantWork.
	maxGrantWork = 1_000_000
	grantWork    = 20
)

// Grants answers q as Check does, and returns up to limit grants. limit must be at least 1. If the check
// fails, Grants returns its error, and only Reads is set in the result.
//
// q.Limits apply to the check and again to the search for grants, which sets HasMore if it exceeds them.
func (g *Graph) Grants(ctx context.Context, v store.View, q *Question, limit int) (Grants, error) {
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
	// The depth limit did not matter to the decision, so it must not hide grants.
	x.w.limits.Depth = math.MaxInt32
	s := &grantSearch{explainer: x, limit: limit, lists: map[atom][]Grant{}, steps: map[grantTuple]*Step{}}
	list := s.ofAtom(atom{r.Program, r.Object})
	s.hasMore = s.hasMore || !x.canContinue()
	reads := a.Reads + x.w.reads + s.work/grantWork
	if x.err != nil {
		return Grants{Reads: reads}, fmt.Errorf("find grants: %w", x.err)
	}
	return Grants{Decision: a.Decision, List: list, HasMore: s.hasMore, Reads: reads}, nil
}

// grantSearch collects grants depth first. It decides nothing itself: it descends only into the atoms
// that the walk does not deny, and keeps the best grants of each.
type grantSearch struct {
	*explainer
	limit int
	// lists holds the grants of each finished atom that leads into no cycle. The grants of other atoms
	// depend on the atoms in progress, so they are searched again.
	lists map[atom][]Grant
	// cycles counts how often the search has met an atom in progress.
	cycles int
	// steps holds the one step of each tuple, so that paths can be compared by pointers.
	steps   map[grantTuple]*Step
	work    int
	hasMore bool
}

// grantTuple identifies a tuple.
type grantTuple struct {
	rowKey
	subject store.ObjectID
}

// selfGrant is the grant that needs no tuple.
var selfGrant = Grant{Paths: [][]*Step{nil}}

// spend accounts for work and reports whether the search may continue.
func (s *grantSearch) spend(work int) bool {
	s.work += work
	ok := s.work <= maxGrantWork && s.canContinue()
	s.hasMore = s.hasMore || !ok
	return ok
}

// counts reports whether a tuple or a negation with the value b can be part of a grant.
func (s *grantSearch) counts(b bounds) bool {
	outcome := s.outcome(b)
	s.hasMore = s.hasMore || outcome == OutcomeFailed || outcome == OutcomeSkipped
	return outcome == OutcomeAllowed || outcome == OutcomeConditional
}

// ofAtom returns the grants of a. The caller must not change them.
func (s *grantSearch) ofAtom(a atom) []Grant {
	if list, known := s.lists[a]; known {
		return list
	}
	switch {
	case s.w.member(a.program, a.object).truth == allowed:
		return []Grant{selfGrant}
	case s.inProgress[a]:
		s.cycles++
		return nil
	case !s.spend(1) || !s.w.canGrant(a.program) || s.decide(a, 0).isDenied():
		return nil
	case len(s.inProgress) >= maxNesting:
		s.hasMore = true
		return nil
	}
	cycles := s.cycles
	s.inProgress[a] = true
	list := s.ofPart(a, s.w.g.programs[a.program].source.Rewrite)
	delete(s.inProgress, a)
	if s.cycles == cycles {
		s.lists[a] = list
	}
	return list
}

// ofPart returns the grants of an expression in the definition of a.
func (s *grantSearch) ofPart(a atom, e schema.Expr) (list []Grant) {
	switch e := e.(type) {
	case *schema.Ref:
		return s.ofAtom(s.resolveRef(a, e))
	case *schema.Nil, *schema.Self:
		if s.evaluate(a, e, 0).isAllowed() {
			list = []Grant{selfGrant}
		}
	case *schema.Union:
		for _, child := range e.Children {
			list = s.add(list, s.ofPart(a, child)...)
		}
	case *schema.Intersection:
		if s.evaluate(a, e, 0).isDenied() {
			return nil
		}
		list = []Grant{{}}
		for _, child := range e.Children {
			list = s.product(list, s.ofPart(a, child))
		}
	case *schema.Exclusion:
		return s.ofExclusion(a, e)
	case *schema.Arrow:
		return s.ofArrow(a, e)
	default: // *schema.This or nil
		return s.ofRelation(a)
	}
	return list
}

// ofExclusion returns the grants of the base of e, unless the right side cancels them.
func (s *grantSearch) ofExclusion(a atom, e *schema.Exclusion) []Grant {
	base := s.ofPart(a, e.Base)
	if len(base) == 0 {
		return nil
	}
	spared := s.evaluate(a, e.Minus, 0).not()
	switch {
	case spared.isAllowed():
		return base
	case !s.counts(spared):
		return nil
	}
	condition := Grant{IsConditional: true}
	if bans := s.ofPart(a, e.Minus); len(bans) > 0 {
		condition.Excluded = bans[0].Paths
	}
	return s.product(base, []Grant{condition})
}

// ofArrow returns the grants over any tuple of e, or for .all() over all of them together.
func (s *grantSearch) ofArrow(a atom, e *schema.Arrow) (list []Grant) {
	if !e.All {
		s.eachArrow(a, e, 0, func(f edge) { list = s.add(list, s.ofTuple(a, f)...) })
		return list
	}
	if s.evaluate(a, e, 0).isDenied() {
		return nil
	}
	list = []Grant{{}}
	s.eachArrow(a, e, 0, func(f edge) { list = s.product(list, s.ofTuple(a, f)) })
	return list
}

// ofRelation returns the grants over the tuples of a.
func (s *grantSearch) ofRelation(a atom) (list []Grant) {
	add := func(f edge) { list = s.add(list, s.ofTuple(a, f)...) }
	shapes := s.w.g.programs[a.program].shapes
	for i := shapes.from; i < shapes.to && s.spend(1); i++ {
		switch sh := &s.w.g.shapes[i]; {
		case sh.form != userset:
			s.eachNamed(a, i, add)
		case s.w.canGrant(sh.program):
			s.findMember(a, i, 0, func(f edge) bool {
				add(f)
				return !s.spend(1)
			})
		}
	}
	return list
}

// ofTuple returns the grants whose paths end with f, a tuple of a's object.
func (s *grantSearch) ofTuple(a atom, f edge) []Grant {
	if !s.spend(1) || f.bounds.isDenied() {
		return nil
	}
	below := []Grant{selfGrant}
	if f.to.program >= 0 {
		below = s.ofAtom(f.to)
	}
	own := exactly(f.rowTuple.value)
	if len(below) == 0 || !s.counts(own) {
		return nil
	}
	key := grantTuple{rowKey{a.object, f.shape}, f.rowTuple.subject}
	if s.steps[key] == nil {
		s.steps[key] = s.tupleStep(a, &f, own)
	}
	list := slices.Clone(below)
	for i := range list {
		grant := &list[i]
		grant.IsConditional = grant.IsConditional || !own.isAllowed()
		grant.Paths = slices.Clone(grant.Paths)
		for j, path := range grant.Paths {
			grant.Paths[j] = append(slices.Clip(path), s.steps[key])
		}
		s.work += grant.length() / grantWork
	}
	return list
}

// product returns the grants that combine one grant of each list.
func (s *grantSearch) product(left, right []Grant) (list []Grant) {
	for _, l := range left {
		for _, r := range right {
			if !s.spend(1) {
				return list
			}
			both := Grant{Paths: joinPaths(l.Paths, r.Paths), Excluded: joinPaths(l.Excluded, r.Excluded), IsConditional: l.IsConditional || r.IsConditional}
			list = s.add(list, both)
		}
	}
	return list
}

// add inserts grants into a sorted list that the caller owns, and keeps the best s.limit of them.
func (s *grantSearch) add(list []Grant, grants ...Grant) []Grant {
	for _, grant := range grants {
		s.work += grantWork * len(grant.Paths)
		s.scan()
		if slices.ContainsFunc(list, grant.implies) {
			continue
		}
		if len(grant.Paths) > MaxGrantPaths || len(grant.Excluded) > MaxGrantPaths || grant.length() > maxGrantTuples {
			s.hasMore = true
			continue
		}
		list = slices.DeleteFunc(list, func(other Grant) bool { return other.implies(grant) })
		list = append(list, grant)
		slices.SortStableFunc(list, compareGrants)
		if len(list) > s.limit {
			list, s.hasMore = list[:s.limit], true
		}
	}
	return list
}

// implies reports whether g adds nothing to other: it needs every path of other, and is no more certain.
func (g Grant) implies(other Grant) bool {
	isMissing := func(path []*Step) bool { return !hasPath(g.Paths, path) }
	return (g.IsConditional || !other.IsConditional) && !slices.ContainsFunc(other.Paths, isMissing)
}

// length returns the number of tuples on the paths of g.
func (g Grant) length() int {
	n := 0
	for _, path := range g.Paths {
		n += len(path)
	}
	return n
}

func compareGrants(a, b Grant) int {
	switch {
	case a.IsConditional == b.IsConditional:
		return cmp.Compare(a.length(), b.length())
	case a.IsConditional:
		return 1
	}
	return -1
}

func hasPath(paths [][]*Step, path []*Step) bool {
	return slices.ContainsFunc(paths, func(other []*Step) bool { return slices.Equal(other, path) })
}

// joinPaths returns the paths of both lists, each once.
func joinPaths(a, b [][]*Step) [][]*Step {
	a = slices.Clip(a)
	for _, path := range b {
		if !hasPath(a, path) {
			a = append(a, path)
		}
	}
	return a
}
