package reason

import (
	"context"
	"slices"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// finder collects near misses from the steps of an explanation. Their paths are the grants of those steps.
type finder struct {
	root *graph.Step
	// explained maps each relation or permission to the step that explains it in full. firstMention builds it.
	explained map[name]*graph.Step
	// assumed maps each tuple that this explanation assumes to grant access to its original step.
	assumed map[tuple.Key]*graph.Step
	// ignored collects tuples that do not count because they have expired or have a false caveat.
	ignored []*graph.Step
	// excluded collects near misses that fail because of an exclusion or an ignored tuple.
	excluded []Access
	// partial collects near misses that satisfy only some operands of an intersection.
	partial []Access
	// isPartial is set if the explanation leaves out tuples.
	isPartial bool
}

// name is a relation or permission of an object.
type name struct {
	object   tuple.Object
	relation string
}

// firstMention resolves a step that only says "explained above" to the step with the full explanation. It
// returns any other step unchanged.
func (f *finder) firstMention(s *graph.Step) *graph.Step {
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
func accessOf(e *graph.Explanation, assumed map[tuple.Key]*graph.Step) Access {
	a := Access{IsConditional: e.Decision == graph.Conditional && assumed == nil}
	f := finder{assumed: assumed}
	f.add(&a, e.Root.Grant, nil)
	return a
}

// add adds the paths of a grant to a. above holds the tuples that lead from the question's object to the
// object of the grant.
func (f *finder) add(a *Access, grant *graph.Grant, above []*graph.Step) {
	a.Truncated = a.Truncated || grant.Truncated
	for _, chain := range grant.Paths {
		path := f.pathOf(chain, above)
		same := func(x, y *graph.Step) bool { return *x.Tuple == *y.Tuple }
		switch {
		case slices.ContainsFunc(a.Paths, func(p Path) bool { return slices.EqualFunc(p, path, same) }):
			// Another operand needs the same path.
		case len(a.Paths) == graph.MaxGrantPaths:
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

// pathOf returns the path that begins with chain, and continues to the question's object through the tuples in above.
func (f *finder) pathOf(chain, above []*graph.Step) (path Path) {
	for _, s := range chain {
		path = append(path, f.original(s))
	}
	for _, s := range slices.Backward(above) {
		path = append(path, s)
	}
	return path
}

// original returns the step of the stored tuple if s is an assumed tuple, and otherwise s.
func (f *finder) original(s *graph.Step) *graph.Step {
	if stored := f.assumed[s.Tuple.Key()]; stored != nil {
		return stored
	}
	return s
}

// find collects the near misses below s, which is denied. objectName names the object that s belongs
// to. The slice above holds the tuples that lead from the question's object to s.
func (f *finder) find(s *graph.Step, objectName string, above []*graph.Step) {
	if s.Relation != "" {
		objectName = s.Object.String()
	}
	switch s.Kind {
	case graph.StepTuple:
		if s.Expired || s.Caveat != nil && s.Caveat.Outcome == graph.OutcomeDenied {
			f.ignored = append(f.ignored, s)
			return
		}
		above = append(slices.Clip(above), f.original(s))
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
			f.find(s.Children[0], objectName, above)
		}
		return
	case graph.StepIntersection, graph.StepAll:
		f.findPartial(s, objectName, above)
	}
	for _, c := range s.Children {
		// A skipped step hides tuples if it is not explained elsewhere, and either stands for omitted
		// tuples or was evaluated as denied.
		isOmitted := c.Kind == graph.StepSkipped && f.firstMention(c) == c
		if isOmitted && (c.Text == "" || c.Outcome == graph.OutcomeDenied) {
			f.isPartial = true
		}
		if c.Outcome == graph.OutcomeDenied {
			f.find(c, objectName, above)
		}
	}
}

// findPartial records the intersection s as a near miss if the subject satisfies some of its operands but not all.
func (f *finder) findPartial(s *graph.Step, objectName string, above []*graph.Step) {
	var a Access
	for _, c := range s.Children {
		switch {
		case c.Grant != nil:
			f.add(&a, c.Grant, above)
		case c.Outcome > graph.OutcomeDenied && len(c.Children) > 0 && c.Children[0].Grant != nil:
			// This is a tuple of .all().
			f.add(&a, c.Children[0].Grant, append(slices.Clip(above), f.original(c)))
		case c.Kind == graph.StepTuple && len(c.Children) > 0:
			a.Missing = append(a.Missing, nameOf(c.Children[0], objectName))
		case c.Kind == graph.StepTuple:
			a.Missing = append(a.Missing, c.Tuple.Key().String())
		case c.Text != "" || c.Relation != "":
			a.Missing = append(a.Missing, nameOf(c, objectName))
		}
	}
	if (len(a.Paths) > 0 || a.Truncated) && len(a.Missing) > 0 {
		f.partial = append(f.partial, a)
	}
}

// nameOf names a step as "type:id#relation", or as "type:id#(expression)" if it is part of an expression.
func nameOf(s *graph.Step, objectName string) string {
	if s.Relation != "" {
		return s.Object.String() + "#" + s.Relation
	}
	return objectName + "#(" + s.Text + ")"
}

const (
	// maxRounds limits the explanations that assume asks for.
	maxRounds = 3
	// maxAssumed limits the tuples that are assumed to grant access.
	maxAssumed = 100
	// maxSubjectTuples limits the tuples of the subject that findExpired reads.
	maxSubjectTuples = 1000
	// maxExpiredReads is the number of reads after which findExpired makes no more checks.
	maxExpiredReads = 100_000
)

// findExpired adds to f.ignored each expired tuple of the subject that would give access if it were valid.
// It finds tuples that a shortened explanation does not show.
func (f *finder) findExpired(ctx context.Context, g *graph.Graph, v store.View, q *graph.Question) error {
	tuplesLeft, reads := maxSubjectTuples, maxExpiredReads
	for t := range v.Tuples(tuple.Filter{SubjectType: q.Subjects[0].Type, SubjectID: q.Subjects[0].ID}) {
		tuplesLeft--
		if tuplesLeft < 0 || reads < 0 {
			break
		}
		if t.Expires == 0 || t.Expires > q.Now || t.Subject != q.Subjects[0] || g.CheckTuple(t) != nil {
			continue
		}
		a, err := g.Check(ctx, v, withOverrides(q, []graph.Override{graph.Assume(t.Key())}))
		if err != nil && !isQuestionError(err) {
			return err
		}
		reads -= a.Reads + perQuestion
		if err == nil && a.Decision != graph.Denied {
			f.ignored = append(f.ignored, &graph.Step{Kind: graph.StepTuple, Tuple: &t, Expired: true})
		}
	}
	return nil
}

// assume explains q again as if the ignored tuples granted access, to find out whether they lie on a path
// from the subject to the object. If that reveals further ignored tuples, it repeats with those too. If such
// a question fails, f keeps the near misses that it already has.
func (f *finder) assume(ctx context.Context, g *graph.Graph, v store.View, q *graph.Question) error {
	if f.isPartial {
		if err := f.findExpired(ctx, g, v, q); err != nil {
			return err
		}
	}
	var tuples []graph.Override
	assumed := map[tuple.Key]*graph.Step{}
	last := f
	for range maxRounds {
		before := len(tuples)
		for _, s := range last.ignored {
			if key := s.Tuple.Key(); assumed[key] == nil && !s.Contextual && len(tuples) < maxAssumed {
				assumed[key] = s
				tuples = append(tuples, graph.Assume(key))
			}
		}
		if len(tuples) == before {
			return nil
		}
		e, err := g.Explain(ctx, v, withOverrides(q, tuples))
		switch {
		case err != nil && isQuestionError(err):
			return nil
		case err != nil:
			return err
		case e.Decision != graph.Denied:
			f.excluded = append(f.excluded, accessOf(e, assumed))
			return nil
		}
		last = &finder{root: e.Root, assumed: assumed}
		last.find(e.Root, q.Object.String(), nil)
		f.excluded, f.partial = last.excluded, last.partial
	}
	return nil
}
