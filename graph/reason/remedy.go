package reason

import (
	"cmp"
	"context"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/internal/unixnano"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// A Remedy is a set of tuple changes that would reverse the decision of a check.
type Remedy struct {
	// Changes holds the tuple changes: graph.EffectWrite for a write, and graph.EffectHide for a deletion.
	Changes []graph.Override
	Effects
}

const (
	// maxTuples is the maximum number of changes in a remedy found by search.find.
	maxTuples = 3
	// maxRemedies is the maximum length of Reason.Remedies.
	maxRemedies = 6
	// newTupleTTL is the lifetime that a remedy proposes for a new tuple that requires an expiry.
	newTupleTTL = 24 * time.Hour
)

// FindRemedies fills r.Remedies with minimal sets of tuple writes and deletions that would reverse the
// decision of q. Each remedy is confirmed by a check. A remedy normally has at most three changes, but one
// that deletes the subject's own tuples may have more. Remedies are sorted by the number of other subjects
// that they affect, and then by the number of other objects.
//
// r must be the result of Explain for the same arguments. FindRemedies fails only if ctx is canceled or the
// scheduler fails.
func (r *Reason) FindRemedies(ctx context.Context, g *graph.Graph, v store.View, q *graph.Query) error {
	if r.Err != "" {
		return nil
	}

	s := &search{ctx: ctx, graph: g, view: v, query: q, budget: g.Thresholds().MaxFindReads, tried: map[string]bool{}}
	s.distances = map[tuple.Object]int{q.Object: 0}
	var own []graph.Override
	if r.Decision == graph.Allowed {
		s.withShare(2, func() { own = s.findOwn() })
	}
	found := s.find(r)
	if len(own) > 0 && !containsAny(own, found) {
		found = slices.Insert(found, 0, own)
	}

	r.Truncated = s.budget <= 0 || len(found) > min(maxRemedies, g.Thresholds().MaxFound)
	slices.SortStableFunc(found, func(a, b []graph.Override) int { return cmp.Compare(s.breadth(a), s.breadth(b)) })
	found = found[:min(len(found), g.Thresholds().MaxFound)]

	// Stop computing effects when a fifth of the remaining time is left. Remedies with incomplete effects are
	// better than a timeout.
	if end, ok := ctx.Deadline(); ok {
		s.end = end.Add(-max(time.Until(end), 0) / 5)
	}

	// Let each remedy use at least a third of the remaining budget. This rarely starves later remedies: most
	// need far less, and the expensive ones are sorted last.
	s.budget = g.Thresholds().MaxEffectReads
	for i := 0; i < len(found) && s.err == nil; i++ {
		s.withShare(min(len(found)-i, 3), func() { r.Remedies = append(r.Remedies, Remedy{found[i], s.effects(found[i])}) })
	}

	s.sortByHarm(r.Remedies, r.Decision == graph.Allowed)
	r.Remedies = r.Remedies[:min(len(r.Remedies), maxRemedies)]
	if s.err != nil {
		r.Remedies = nil
	}
	return s.err
}

// sortByHarm sorts remedies from least to most disruptive. The criteria are, in order:
//
//   - The number of other subjects affected.
//   - When revoking access, whether the remedy changes only the subject's own tuples. That is preferred,
//     because a change to a group also affects its future members.
//   - The number of other objects affected. All counts above MaxCountedObjects are treated as equal, and so
//     are incomplete counts.
//   - The number of changed accesses, if known.
//   - The distance from the queried object. For example, a role in its organization precedes a role on the
//     whole platform.
//   - For a very large change to the subject's own tuples, the number of permissions that it can affect.
func (s *search) sortByHarm(remedies []Remedy, removesAccess bool) {
	wide := s.graph.Thresholds().MaxCountedObjects + 1
	harm := func(r Remedy) []int {
		subjects := r.OtherSubjects
		objects := r.OtherObjects
		size := r.size()
		isOwn := s.allNameSubject(r.Changes...)

		// If the comparison is incomplete, assume that many subjects are affected. The exception is a change
		// to the subject's own tuples, which rarely affects anybody else, unless the comparison has already
		// found somebody.
		if !r.Impact.IsComplete() && (subjects > 0 || !isOwn) {
			subjects = math.MaxInt
		}

		reach := 0
		if !r.Impact.IsComplete() || objects >= wide {
			objects = wide
			size = 0
			if isOwn {
				reach = r.reach
			}
		}

		changesGroup := 0
		distance := s.distance(r.Changes)
		if removesAccess && !isOwn {
			// Ignore the distance, so that these remedies keep their order along the path. That order is
			// better, because a deletion nearer to the subject affects fewer other subjects.
			changesGroup = 1
			distance = 0
		}
		return []int{subjects, changesGroup, objects, size, distance, reach, len(r.Changes)}
	}

	slices.SortStableFunc(remedies, func(a, b Remedy) int { return slices.Compare(harm(a), harm(b)) })
}

// measure records in s.distances how far each object in an explanation is from the queried object.
func (s *search) measure(root *graph.Step) {
	type visit struct {
		step     *graph.Step
		distance int
	}
	for queue := []visit{{root, 0}}; len(queue) > 0; queue = queue[1:] {
		step, distance := queue[0].step, queue[0].distance
		if step.Kind == graph.StepTuple {
			distance++
			object := step.Tuple.Subject.Object()
			if known, ok := s.distances[object]; !ok || distance < known {
				s.distances[object] = distance
			}
		}
		for _, child := range step.Children {
			queue = append(queue, visit{child, distance})
		}
	}
}

// distance returns how far the changes are from the queried object, measured in tuples. If they modify
// several objects, the farthest one counts. It returns math.MaxInt if one of the objects has not appeared in
// any explanation.
func (s *search) distance(changes []graph.Override) (furthest int) {
	for _, t := range changes {
		distance, ok := s.distances[t.Object]
		if !ok {
			return math.MaxInt
		}
		furthest = max(furthest, distance)
	}
	return furthest
}

// findOwn searches for a remedy that revokes access by deleting the subject's own tuples. If that is not
// enough, it also deletes wildcard tuples that cover the subject. The result is minimal unless the budget
// runs out. It is nil if no such remedy is found.
func (s *search) findOwn() (changes []graph.Override) {
	for {
		grants, err := FindGrants(s.ctx, s.graph, s.view, s.changed(changes), MaxGrants)
		if !s.charge(grants.Reads, err) {
			return nil
		}
		if grants.Decision == graph.Denied {
			break
		}

		before := len(changes)
		for _, a := range grants.Access {
			for _, p := range a.Paths {
				if len(p) > 0 && !p[0].Contextual && !slices.Contains(changes, graph.Hide(p[0].Tuple.Key())) {
					changes = append(changes, graph.Hide(p[0].Tuple.Key()))
				}
			}
		}
		if len(changes) == before || len(changes) > s.graph.Thresholds().MaxOwnTuples || s.budget <= 0 {
			return nil
		}
	}

	// Drop unnecessary deletions, since breaking one operand of an intersection is enough. Try to drop the
	// broadest deletions first.
	slices.SortStableFunc(changes, func(a, b graph.Override) int {
		return cmp.Compare(s.breadth([]graph.Override{a}), s.breadth([]graph.Override{b}))
	})
	for i := len(changes) - 1; i >= 0 && s.budget > 0; i-- {
		fewer := slices.Delete(slices.Clone(changes), i, i+1)
		a, err := s.graph.Check(s.ctx, s.view, s.changed(fewer))
		if s.charge(a.Reads, err) && a.Decision == graph.Denied {
			changes = fewer
		}
	}
	return changes
}

// breadth estimates how much access the changes affect, on a scale from 0 to 3:
//
//   - 0: every tuple names both the queried subject and the queried object.
//   - 1: every tuple names the subject.
//   - 2: every tuple names the object.
//   - 3: anything else.
func (s *search) breadth(changes []graph.Override) int {
	n := 0
	if !s.allNameSubject(changes...) {
		n += 2
	}
	if slices.ContainsFunc(changes, func(override graph.Override) bool { return override.Object != s.query.Object }) {
		n++
	}
	return n
}

// allNameSubject reports whether the subject of every tuple is the queried subject.
func (s *search) allNameSubject(tuples ...graph.Override) bool {
	return !slices.ContainsFunc(tuples, func(override graph.Override) bool { return override.Subject != s.query.Subjects[0] })
}

// A search holds the state for finding remedies and computing their side effects, within a budget of reads.
type search struct {
	ctx   context.Context
	graph *graph.Graph
	view  store.View
	query *graph.Query
	// budget is the number of reads that the search may still spend.
	budget int
	// end is the time at which the computation of effects must stop. It is zero if there is no deadline.
	end time.Time
	// tried holds the sets of changes that have been checked.
	tried map[string]bool
	// distances maps each object seen in an explanation to the smallest number of tuples between it and the
	// queried object.
	distances map[tuple.Object]int
	// err is set when the search has failed. The budget is then 0.
	err error
}

// readsPerQuery is the fixed cost of a query, counted in reads.
const readsPerQuery = 20

// withShare runs f with only 1/shares of the remaining budget. Whatever f does not spend returns to the
// budget.
func (s *search) withShare(shares int, f func()) {
	rest := s.budget - s.budget/shares
	s.budget -= rest
	f()
	if s.err == nil {
		s.budget = max(s.budget, 0) + rest
	}
}

// charge subtracts the cost of a finished query from the budget, and reports whether the query succeeded. An
// error from the context or the scheduler stops the search.
func (s *search) charge(reads int, err error) bool {
	s.budget -= reads + readsPerQuery
	if err != nil && !IsQueryError(err) {
		s.budget = 0
		s.err = err
	}
	return err == nil
}

// changed returns a copy of the query with the changes applied as overrides, and with its reads limited to
// the remaining budget.
func (s *search) changed(changes []graph.Override) *graph.Query {
	q := withOverrides(s.query, changes)
	if q.Limits.Reads == 0 || q.Limits.Reads > s.budget {
		q.Limits.Reads = max(s.budget, 1)
	}
	return q
}

// find returns minimal sets of changes that reverse the decision. It tries sets of one tuple, then of two,
// and so on.
//
// Once it has found a remedy, it considers a larger set only if all its tuples name the subject. Such a set
// can still be better: deleting two memberships may do less harm than deleting the grant of a whole group. A
// remedy that only adds bans does not trigger this restriction, because it leaves the grants in place.
func (s *search) find(r *Reason) (found [][]graph.Override) {
	wanted := graph.Allowed
	if r.Decision == graph.Allowed {
		wanted = graph.Denied
	}

	// The candidate sets of the current size that do not yet reverse the decision.
	sets := [][]graph.Override{nil}
	hasAny, hasPersonal := false, false
	for size := 0; size < maxTuples && !hasPersonal; size++ {
		var next [][]graph.Override
		onlyPersonal := hasAny
		for _, set := range sets {
			if onlyPersonal && !s.allNameSubject(set...) {
				continue
			}

			for _, t := range s.candidates(r, set) {
				changes := append(slices.Clip(set), t)
				if s.budget <= 0 || (onlyPersonal && !s.allNameSubject(t)) || containsAny(changes, found) || !s.isNew(changes) {
					continue
				}

				a, err := s.graph.Check(s.ctx, s.view, s.changed(changes))
				switch {
				case !s.charge(a.Reads, err):
					// The check has failed, so the set is dropped.
				case a.Decision != wanted, s.isRejected(changes):
					next = append(next, changes)
				default:
					found = append(found, changes)
					if wanted == graph.Allowed || slices.ContainsFunc(changes, func(override graph.Override) bool { return override.Effect == graph.EffectHide }) {
						hasAny = true
						hasPersonal = hasPersonal || s.allNameSubject(changes...)
					}
				}
			}
		}
		sets = next
	}
	return found
}

// isRejected reports whether writing the changes would violate a "single" or "acyclic" constraint.
func (s *search) isRejected(changes []graph.Override) bool {
	_, code, err := graph.CheckConstraints(s.ctx, s.view, changes, s.query.Scheduler)
	if err != nil {
		s.charge(0, err)
	}
	return err != nil || code != store.OK
}

// containsAny reports whether changes is a superset of one of the sets.
func containsAny(changes []graph.Override, sets [][]graph.Override) bool {
	return slices.ContainsFunc(sets, func(set []graph.Override) bool {
		return !slices.ContainsFunc(set, func(override graph.Override) bool { return !slices.Contains(changes, override) })
	})
}

// isNew reports whether the changes have distinct keys and have not been tried before, in any order. It
// records them as tried.
func (s *search) isNew(changes []graph.Override) bool {
	keys := make([]string, len(changes))
	for i, t := range changes {
		keys[i] = t.Key().String()
	}
	slices.Sort(keys)
	setKey := strings.Join(keys, " ")
	isNew := !s.tried[setKey] && len(slices.Compact(keys)) == len(changes)
	s.tried[setKey] = true
	return isNew
}

// candidates returns additional changes that may help to reverse the decision, assuming that the given set
// has been applied.
func (s *search) candidates(r *Reason, set []graph.Override) []graph.Override {
	e := r.Explanation
	if len(set) > 0 {
		if s.budget <= 0 {
			return nil
		}
		var err error
		e, err = s.graph.Explain(s.ctx, s.view, s.changed(set))
		if !s.charge(e.TotalReads, err) {
			return nil
		}
	}

	s.measure(e.Root)
	c := candidates{search: s, finder: &finder{root: e.Root}}
	if r.Decision != graph.Allowed {
		c.addWildcards(r.Access)
		c.toAllow(e.Root)
		return c.tuples
	}

	if e.Root.Grant != nil {
		c.hide(e.Root.Grant.Paths)
	}
	c.toExclude(e.Root)
	return c.tuples
}

// candidates collects the tuple changes that are worth trying in a remedy. Changes nearest to the queried
// object come first.
type candidates struct {
	*search
	*finder
	tuples []graph.Override
}

// add adds a candidate. It replaces any earlier candidate with the same key, because later candidates
// are more specific. The list is normally limited to MaxCandidates. The limit is doubled for tuples that name
// both the queried subject and the queried object.
func (c *candidates) add(override graph.Override) {
	if i := slices.IndexFunc(c.tuples, func(other graph.Override) bool { return other.Key() == override.Key() }); i >= 0 {
		c.tuples[i] = override
	} else if limit := c.search.graph.Thresholds().MaxCandidates; len(c.tuples) < limit ||
		(c.breadth([]graph.Override{override}) == 0 && len(c.tuples) < 2*limit) {
		c.tuples = append(c.tuples, override)
	}
}

// hide adds a deletion for each stored tuple on the paths.
func (c *candidates) hide(paths [][]*graph.Step) {
	for _, p := range paths {
		for _, s := range p {
			if k := s.Tuple.Key(); !s.Contextual {
				c.add(graph.Hide(k))
			}
		}
	}
}

// addWildcards adds a write for each wildcard tuple that a near miss lacks, such as the tuple that enables a
// permission in the subject's role.
func (c *candidates) addWildcards(misses []Access) {
	for _, a := range misses {
		for _, m := range a.Missing {
			if m.Subject.IsWildcard() {
				c.grant(tuple.Tuple{Object: m.Object, Relation: m.Relations[0], Subject: m.Subject})
			}
		}
	}
}

// toAllow adds changes that may make the given step allow the subject. It considers adding the subject to a
// relation, renewing an expired tuple, and deleting a tuple that excludes the subject.
func (c *candidates) toAllow(root *graph.Step) {
	for queue := []*graph.Step{root}; len(queue) > 0; queue = queue[1:] {
		s := queue[0]
		if s.Outcome == graph.OutcomeAllowed {
			continue
		}

		steps := s.Children
		switch s.Kind {
		case graph.StepRelation:
			c.grant(tuple.Tuple{Object: s.Object, Relation: s.Relation, Subject: c.query.Subjects[0]})
		case graph.StepTuple:
			if s.Expired && !s.Contextual && !s.Tuple.Subject.IsWildcard() {
				c.grant(*s.Tuple)
			}
		case graph.StepExclusion:
			steps = steps[:1]
			if ban := s.Children[1].Grant; ban != nil {
				c.hide(ban.Paths)
			}
		}
		queue = append(queue, steps...)
	}
}

// toExclude adds changes that may ban the subject. It looks for exclusions below the given allowed step, and
// tries to put the subject on their right side.
func (c *candidates) toExclude(root *graph.Step) {
	for queue := []*graph.Step{root}; len(queue) > 0; queue = queue[1:] {
		s := queue[0]
		if s.Outcome != graph.OutcomeAllowed {
			continue
		}
		if s.Kind == graph.StepExclusion {
			c.toAllow(c.fullStep(s.Children[1]))
		}
		queue = append(queue, s.Children...)
	}
}

// grant adds a write of t as a candidate, if the schema allows the tuple. The tuple gets a new expiry if it
// already had one, or if the schema requires one.
func (c *candidates) grant(t tuple.Tuple) {
	soon := time.Unix(0, c.query.Now).Add(newTupleTTL).Truncate(time.Second).UnixNano()
	if !t.ExpireTime.IsZero() {
		t.ExpireTime = unixnano.Expiry(soon)
	}
	if c.search.graph.CheckTuple(t) != nil {
		t.ExpireTime = unixnano.Expiry(soon)
	}
	if c.search.graph.CheckTuple(t) == nil && t.Validate() == nil {
		c.add(graph.Override{Tuple: t, Effect: graph.EffectWrite})
	}
}
