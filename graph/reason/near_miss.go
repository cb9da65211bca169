package reason

import (
	"context"
	"slices"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/internal/unixnano"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// A finder searches the explanation of a denial for near misses. A near miss is a path that would grant
// access but for an exclusion, an expired tuple, a false caveat or a missing operand of an intersection.
type finder struct {
	root *graph.Step
	// The compiled schema and the queried subject. The subject is needed only by finder.find.
	graph   *graph.Graph
	subject tuple.Subject
	// gaps caches the results of gapOf.
	gaps map[*graph.Step]gap
	// followed counts the steps that gapOf has visited.
	followed int
	// explained maps each relation or permission of an object to the step that explains it in full. fullStep
	// builds it on first use.
	explained map[name]*graph.Step
	// assumed holds the tuples that this explanation treats as valid although they have expired or have a
	// false caveat. Each maps to its step in the earlier explanation, which shows the tuple's real state.
	assumed map[tuple.Key]*graph.Step
	// ignored collects tuples that do not count because they have expired or have a false caveat.
	ignored []*graph.Step
	// excluded collects near misses that fail because of an exclusion or an ignored tuple.
	excluded []Access
	// partial collects near misses that satisfy only some operands of an intersection.
	partial []Access
	// unreached is a fallback for when there is no near miss. It lists the tuples needed to satisfy an
	// intersection on the queried object, when the subject satisfies none of the operands. Only the first
	// such intersection is recorded.
	unreached []Missing
	// isPartial is set if a limit may have hidden near misses.
	isPartial bool
}

// findMisses searches the explanation of a denial for near misses, and returns a finder that holds them.
func findMisses(g *graph.Graph, e *graph.Explanation, assumed map[tuple.Key]*graph.Step) *finder {
	f := &finder{root: e.Root, graph: g, subject: e.Subjects[0], assumed: assumed, isPartial: e.IsPartial}
	if f.subject.Relation == tuple.NonUserset {
		f.subject.Relation = ""
	}
	f.find(e.Root, e.Object, nil)
	return f
}

// nearest returns up to maxMisses near misses. Near misses that involve the subject itself precede those that
// involve only wildcards. Within each class, shorter ones come first.
func (f *finder) nearest() []Access {
	misses := f.excluded
	if !slices.ContainsFunc(misses, Access.isPersonal) {
		misses = append(misses, f.partial...)
	}
	rank := func(a Access) []int {
		if a.isPersonal() {
			return []int{0, a.length()}
		}
		return []int{1, a.length()}
	}
	slices.SortStableFunc(misses, func(a, b Access) int { return slices.Compare(rank(a), rank(b)) })
	if len(f.unreached) > 0 && !slices.ContainsFunc(misses, Access.isPersonal) {
		misses = append(misses, Access{Missing: f.unreached})
	}
	return misses[:min(len(misses), maxMisses)]
}

// A name identifies a relation or permission of one object.
type name struct {
	object   tuple.Object
	relation string
}

// fullStep resolves a back-reference ("explained above") to the step with the full explanation. It returns
// any other step unchanged.
func (f *finder) fullStep(s *graph.Step) *graph.Step {
	if s.Kind != graph.StepSkipped || s.Relation == "" {
		return s
	}
	if f.explained == nil {
		f.explained = map[name]*graph.Step{}
		f.index(f.root)
	}
	if first := f.explained[name{s.Object, s.Relation}]; first != nil {
		return first
	}
	return s
}

// index adds s and the steps below it to f.explained.
func (f *finder) index(s *graph.Step) {
	if s.Kind == graph.StepRelation || s.Kind == graph.StepPermission {
		f.explained[name{s.Object, s.Relation}] = s
	}
	for _, c := range s.Children {
		f.index(c)
	}
}

// accessOf returns the paths that lead to the outcome of e, which must be allowed, conditional or failed.
func accessOf(g *graph.Graph, e *graph.Explanation, assumed map[tuple.Key]*graph.Step) Access {
	a := Access{IsConditional: e.Decision == graph.Conditional && assumed == nil}
	f := finder{graph: g, assumed: assumed}
	f.add(&a, e.Root.Grant, nil)
	return a
}

// add adds the paths of a grant to the access. The last argument holds the tuples from the queried object to
// the grant's object, and is used to complete each path.
func (f *finder) add(a *Access, grant *graph.Grant, above []*graph.Step) {
	a.Truncated = a.Truncated || grant.Truncated
	for _, chain := range grant.Paths {
		path := f.pathOf(chain, above)
		same := func(x, y *graph.Step) bool { return *x.Tuple == *y.Tuple }
		switch {
		case slices.ContainsFunc(a.Paths, func(p Path) bool { return slices.EqualFunc(p, path, same) }):
			// The path is already listed, for another operand.
		case len(a.Paths) == f.graph.Thresholds().MaxGrantPaths:
			a.Truncated = true
		default:
			a.Paths = append(a.Paths, path)
		}
	}
	f.exclude(a, grant.Excluded)
}

// exclude adds paths to a.Excluded.
func (f *finder) exclude(a *Access, chains [][]*graph.Step) {
	for _, chain := range chains {
		a.Excluded = append(a.Excluded, f.pathOf(chain, nil))
	}
}

// pathOf builds a complete path from two parts. The first runs from the subject to some object. The second is
// in reverse order, and runs from the queried object to that same object.
func (f *finder) pathOf(chain, above []*graph.Step) (path Path) {
	for _, s := range chain {
		path = append(path, f.original(s))
	}
	for _, s := range slices.Backward(above) {
		path = append(path, s)
	}
	return path
}

// original returns a step that shows the real state of the tuple in s. This is s itself, unless the tuple is
// only assumed to be valid.
func (f *finder) original(s *graph.Step) *graph.Step {
	if stored := f.assumed[s.Tuple.Key()]; stored != nil {
		return stored
	}
	return s
}

// find collects the near misses below s, a denied step that was evaluated on the given object. The last
// argument holds the tuples that lead from the queried object to s.
func (f *finder) find(s *graph.Step, object tuple.Object, above []*graph.Step) {
	if s.Relation != "" {
		object = s.Object
	}

	switch s.Kind {
	case graph.StepTuple:
		if s.Expired || (s.Caveat != nil && s.Caveat.Outcome == graph.OutcomeDenied) {
			f.ignored = append(f.ignored, s)
			return
		}
		above = append(slices.Clip(above), f.original(s))
		object = s.Tuple.Subject.Object()
	case graph.StepExclusion:
		if s.Children[0].Grant != nil {
			var a Access
			f.add(&a, s.Children[0].Grant, above)
			if ban := s.Children[1].Grant; ban != nil {
				a.Truncated = a.Truncated || ban.Truncated
				f.exclude(&a, ban.Paths)
			}
			f.excluded = append(f.excluded, a)
		} else {
			f.find(s.Children[0], object, above)
		}
		return
	case graph.StepIntersection, graph.StepAll:
		f.findPartial(s, object, above)
		return
	}

	for _, c := range s.Children {
		f.findInChild(c, object, above)
	}
}

// findInChild searches a child step for near misses, if it is denied.
func (f *finder) findInChild(step *graph.Step, object tuple.Object, above []*graph.Step) {
	if step.Outcome == graph.OutcomeDenied {
		f.find(step, object, above)
	}
}

// findPartial collects the near misses of the intersection s. The intersection is itself a near miss if the
// subject satisfies some of its operands, but not all. If an operand contains a near miss, that one is
// reported instead, because it is more specific.
func (f *finder) findPartial(s *graph.Step, object tuple.Object, above []*graph.Step) {
	var access Access
	gaps := make([]gap, len(s.Children))
	for i, c := range s.Children {
		switch {
		case c.Grant != nil:
			f.add(&access, c.Grant, above)
		case c.Outcome > graph.OutcomeDenied && len(c.Children) > 0 && c.Children[0].Grant != nil:
			// The child is one of the tuples that .all() follows.
			f.add(&access, c.Children[0].Grant, append(slices.Clip(above), f.original(c)))
		case c.Kind == graph.StepTuple && len(c.Children) == 0:
			// This tuple of an .all() was not followed, so report the tuple itself as missing.
			gaps[i].tuples = []Missing{{Object: c.Tuple.Object, Relations: []string{c.Tuple.Relation}, Subject: c.Tuple.Subject}}
		default:
			gaps[i] = f.gapOf(c, object)
		}

		// If no missing tuple is known, for example because the explanation was truncated, report the operand
		// itself as missing.
		if len(gaps[i].tuples) == 0 && c.Outcome <= graph.OutcomeDenied && c.Kind == graph.StepSkipped && c.Relation != "" {
			gaps[i].tuples = []Missing{{Object: c.Object, Relations: []string{c.Relation}}}
		}
		access.Missing = appendMissing(access.Missing, gaps[i].tuples)
	}

	// A near miss inside one operand also needs what the other operands are missing.
	firstExcluded, firstPartial := len(f.excluded), len(f.partial)
	for i, c := range s.Children {
		first := len(f.partial)
		f.findInChild(c, object, above)
		for j := 0; j < len(gaps) && first < len(f.partial); j++ {
			for k := first; k < len(f.partial) && j != i; k++ {
				f.partial[k].Missing = appendMissing(f.partial[k].Missing, gaps[j].tuples)
			}
		}
	}

	if !isNear(access, gaps, len(above)) {
		// Drop the near misses below s that consist only of wildcards. They are the same for everybody, so
		// they say nothing about this subject.
		isImpersonal := func(a Access) bool { return !a.isPersonal() }
		f.excluded = append(f.excluded[:firstExcluded], slices.DeleteFunc(f.excluded[firstExcluded:], isImpersonal)...)
		f.partial = append(f.partial[:firstPartial], slices.DeleteFunc(f.partial[firstPartial:], isImpersonal)...)
		if len(above) == 0 && f.unreached == nil && slices.ContainsFunc(access.Missing, Missing.isPersonal) {
			f.unreached = access.Missing
		}
		return
	}

	if len(access.Missing) > 0 && !slices.ContainsFunc(f.partial[firstPartial:], Access.isPersonal) {
		f.partial = append(f.partial, access)
	}
}

// isNear reports whether a partly satisfied intersection is worth showing as a near miss. The access holds
// the paths of the satisfied operands, and the gaps describe the other operands. The distance is the number
// of tuples between the queried object and the intersection.
//
// A path that starts at a wildcard is usually not enough. In "holder & role->can_edit", for example, can_edit
// is a wildcard that acts as an on/off switch, so everybody satisfies it in every other user's role binding.
// A wildcard counts in only two cases:
//
//   - The intersection is on the queried object.
//   - The wildcard is the actual grant, and a more distant switch is off, as in "link &
//     project->share_links".
func isNear(a Access, gaps []gap, distance int) bool {
	switch {
	case a.isPersonal():
		return true
	case len(a.Paths) == 0:
		return false
	case slices.ContainsFunc(a.Missing, Missing.isPersonal):
		return distance == 0
	}
	wildcardDistance := len(a.Paths[0]) - 1 - distance
	return !slices.ContainsFunc(gaps, func(g gap) bool { return len(g.tuples) > 0 && g.distance < wildcardDistance })
}

// findExpired looks for expired tuples of the subject that would give access if they were valid, and adds
// them to f.ignored. It is needed when the explanation was truncated and may not show them.
func (f *finder) findExpired(ctx context.Context, g *graph.Graph, v store.View, q *graph.Query) error {
	tuplesLeft := g.Thresholds().MaxSubjectTuples
	reads := g.Thresholds().MaxExpiredReads
	for t := range v.Tuples(tuple.Filter{SubjectType: q.Subjects[0].Type, SubjectID: q.Subjects[0].ID}) {
		tuplesLeft--
		if tuplesLeft < 0 || reads < 0 {
			break
		}
		if !unixnano.HasPassed(t.ExpireTime, q.Now) || t.Subject != q.Subjects[0] || g.CheckTuple(t) != nil {
			continue
		}

		a, err := g.Check(ctx, v, withOverrides(q, []graph.Override{graph.Assume(t.Key())}))
		if err != nil && !IsQueryError(err) {
			return err
		}
		reads -= a.Reads + readsPerQuery
		if err == nil && a.Decision != graph.Denied {
			f.ignored = append(f.ignored, &graph.Step{Kind: graph.StepTuple, Tuple: &t, Expired: true})
		}
	}
	return nil
}

// assume finds out whether the tuples in f.ignored lie on a path from the subject to the object. It explains
// q again, pretending that these tuples are valid. If that reveals more ignored tuples, it adds them and runs
// another round. If a query fails, f keeps the near misses that it already has.
func (f *finder) assume(ctx context.Context, g *graph.Graph, v store.View, q *graph.Query) error {
	if f.isPartial {
		if err := f.findExpired(ctx, g, v, q); err != nil {
			return err
		}
	}

	var tuples []graph.Override
	assumed := map[tuple.Key]*graph.Step{}
	last := f
	for range g.Thresholds().MaxRounds {
		before := len(tuples)
		for _, s := range last.ignored {
			if key := s.Tuple.Key(); assumed[key] == nil && !s.Contextual && len(tuples) < g.Thresholds().MaxAssumed {
				assumed[key] = s
				tuples = append(tuples, graph.Assume(key))
			}
		}
		f.isPartial = f.isPartial || len(tuples) == g.Thresholds().MaxAssumed
		if len(tuples) == before {
			return nil
		}

		e, err := g.Explain(ctx, v, withOverrides(q, tuples))
		switch {
		case err != nil && IsQueryError(err):
			f.isPartial = true
			return nil
		case err != nil:
			return err
		case e.Decision != graph.Denied:
			f.excluded = append(f.excluded, accessOf(g, e, assumed))
			return nil
		}

		last = findMisses(g, e, assumed)
		f.excluded, f.partial = last.excluded, last.partial
		f.isPartial = f.isPartial || last.isPartial
	}

	// We ran out of rounds. If ignored tuples remain, another round might have found a near miss.
	f.isPartial = f.isPartial || slices.ContainsFunc(last.ignored, func(s *graph.Step) bool { return !s.Contextual })
	return nil
}
