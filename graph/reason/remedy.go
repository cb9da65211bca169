package reason

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// Remedy is a set of changes after which the question has the opposite answer.
type Remedy struct {
	// Changes are the tuples to write, which have graph.EffectWrite, and the tuples to delete,
	// which have graph.EffectHide.
	Changes []graph.Override
	Effects
}

const (
	maxTuples      = 3              // of a Remedy
	maxRemedies    = 6              // of a Reason
	maxFound       = 12             // sets of changes of which the effects are compared
	maxCandidates  = 40             // tuples that are tried in one place
	maxAccessPaths = 3              // Access of an allowed subject
	maxFindReads   = 600_000        // for finding sets of changes; see search.budget
	maxEffectReads = 6_000_000      // for the effects of all of them
	newTupleTTL    = 24 * time.Hour // how long a new tuple is valid if it must expire
)

// FindRemedies adds minimal sets of tuples, up to three each, whose addition or deletion gives q
// the opposite answer, with what else they change. The smallest effect comes first, and effects
// that are not known completely come last. The evaluator confirms each at v. r is the result of
// Explain for the same arguments; to an allowed subject, FindRemedies also adds further Access that
// it finds. An error is that of the context or the scheduler.
func (r *Reason) FindRemedies(ctx context.Context, g *graph.Graph, v store.View, q *graph.Question) error {
	if r.Err != "" {
		return nil
	}
	s := &search{ctx: ctx, graph: g, view: v, question: q, budget: maxFindReads, tried: map[string]bool{}}
	found := s.find(r)
	r.Truncated = s.budget <= 0 || len(found) > maxRemedies
	slices.SortStableFunc(found, func(a, b []graph.Override) int { return cmp.Compare(s.breadth(a), s.breadth(b)) })
	found = found[:min(len(found), maxFound)]
	if end, ok := ctx.Deadline(); ok { // remedies with a warning are better than a timeout
		s.end = end.Add(-max(time.Until(end), 0) / 5)
	}
	s.budget = maxEffectReads // most sets need little of their share, and the widest come last
	for i := 0; i < len(found) && s.err == nil; i++ {
		s.withShare(min(len(found)-i, 3), func() { r.Remedies = append(r.Remedies, Remedy{found[i], s.effects(found[i])}) })
	}
	slices.SortStableFunc(r.Remedies, func(a, b Remedy) int { return cmp.Compare(a.size(), b.size()) })
	r.Remedies = r.Remedies[:min(len(r.Remedies), maxRemedies)]
	if r.TotalReads += s.reads; s.err != nil {
		r.Remedies = nil
	}
	return s.err
}

// breadth estimates how far changes reach: 0 if all name both the subject and the object, 1 if all
// name the subject, 2 if all name the object, and otherwise 3.
func (s *search) breadth(changes []graph.Override) int {
	n := 0
	if !s.nameSubject(changes...) {
		n += 2
	}
	if slices.ContainsFunc(changes, func(t graph.Override) bool { return t.Object != s.question.Object }) {
		n++
	}
	return n
}

// nameSubject reports whether all tuples name the question's subject.
func (s *search) nameSubject(tuples ...graph.Override) bool {
	return !slices.ContainsFunc(tuples, func(t graph.Override) bool { return t.Subject != s.question.Subjects[0] })
}

// search looks for changes and their effects.
type search struct {
	ctx      context.Context
	graph    *graph.Graph
	view     store.View
	question *graph.Question
	budget   int             // tuples that it may still read; one question counts as perQuestion more
	reads    int             // that it has spent
	end      time.Time       // of the comparison of effects; zero = none
	tried    map[string]bool // sets of changes
	err      error           // why the search has ended; then nothing is left
}

// perQuestion is about what a question costs beside its reads.
const perQuestion = 20

// withShare lets f use one of several equal shares of what is left.
func (s *search) withShare(shares int, f func()) {
	rest := s.budget - s.budget/shares
	s.budget -= rest
	if f(); s.err == nil {
		s.budget = max(s.budget, 0) + rest
	}
}

// charge accounts for a question and reports whether it has an answer.
func (s *search) charge(reads int, err error) bool {
	s.budget, s.reads = s.budget-reads-perQuestion, s.reads+reads+perQuestion
	if err != nil && !isResult(err) {
		s.budget, s.err = 0, err
	}
	return err == nil
}

// changed returns the question with some changes.
func (s *search) changed(changes []graph.Override) *graph.Question {
	q := with(s.question, changes)
	if q.Limits.Reads == 0 || q.Limits.Reads > s.budget {
		q.Limits.Reads = max(s.budget, 1)
	}
	return q
}

// find returns minimal sets of changes, breadth first. Beside the smallest ones, it looks for larger
// ones that name only the subject: two memberships may be better to delete than the grant of a group.
// A ban does not end the search, because it leaves the grants in place.
func (s *search) find(r *Reason) (found [][]graph.Override) {
	wanted := graph.Allowed
	if r.Decision == graph.Allowed {
		wanted = graph.Denied
	}
	sets, hasAny, hasPersonal := [][]graph.Override{nil}, false, false
	for size := 0; size < maxTuples && !hasPersonal; size++ {
		var next [][]graph.Override
		onlyPersonal := hasAny
		for _, set := range sets {
			if onlyPersonal && !s.nameSubject(set...) {
				continue
			}
			for _, t := range s.candidates(r, set) {
				changes := append(slices.Clip(set), t)
				if s.budget <= 0 || onlyPersonal && !s.nameSubject(t) || containsAny(changes, found) || !s.isNew(changes) {
					continue
				}
				a, err := s.graph.Check(s.ctx, s.view, s.changed(changes))
				switch {
				case !s.charge(a.Reads, err):
				case a.Decision != wanted:
					next = append(next, changes)
				default:
					found = append(found, changes)
					if wanted == graph.Allowed || slices.ContainsFunc(changes, func(t graph.Override) bool { return t.Effect == graph.EffectHide }) {
						hasAny, hasPersonal = true, hasPersonal || s.nameSubject(changes...)
					}
				}
			}
		}
		sets = next
	}
	return found
}

// containsAny reports whether changes contain one of the sets.
func containsAny(changes []graph.Override, sets [][]graph.Override) bool {
	return slices.ContainsFunc(sets, func(set []graph.Override) bool {
		return !slices.ContainsFunc(set, func(t graph.Override) bool { return !slices.Contains(changes, t) })
	})
}

// isNew reports whether changes are of different tuples and have not been tried in any order.
func (s *search) isNew(changes []graph.Override) bool {
	keys := make([]string, len(changes))
	for i, t := range changes {
		keys[i] = t.Key().String()
	}
	slices.Sort(keys)
	all := strings.Join(keys, " ")
	isNew := !s.tried[all] && len(slices.Compact(keys)) == len(changes)
	s.tried[all] = true
	return isNew
}

// candidates returns tuples whose change may help beside that of set.
func (s *search) candidates(r *Reason, set []graph.Override) []graph.Override {
	e := r.Explanation
	if len(set) > 0 {
		if s.budget <= 0 {
			return nil
		}
		var err error
		if e, err = s.graph.Explain(s.ctx, s.view, s.changed(set)); !s.charge(e.TotalReads, err) {
			return nil
		}
	}
	c := candidates{search: s, finder: &finder{root: e.Root}}
	if r.Decision != graph.Allowed {
		c.toAllow(e.Root)
		return c.tuples
	}
	way := accessOf(e, nil)
	c.hide(way.Paths)
	c.toExclude(e.Root)
	if text := way.key(); len(r.Access) < maxAccessPaths && !slices.ContainsFunc(r.Access, func(a Access) bool { return a.key() == text }) {
		r.Access = append(r.Access, way)
	}
	return c.tuples
}

// key identifies the paths of a.
func (a *Access) key() string {
	all := ""
	for _, p := range a.Paths {
		for _, s := range p {
			all += s.Tuple.Key().String() + " "
		}
		all += "\n"
	}
	return all
}

// candidates are tuples to try, the nearest to the question's object first.
type candidates struct {
	*search
	*finder
	tuples []graph.Override
}

// add adds t. A later tuple with the same key is more specific. Tuples that name both the subject
// and the object have room of their own.
func (c *candidates) add(t graph.Override) {
	if i := slices.IndexFunc(c.tuples, func(own graph.Override) bool { return own.Key() == t.Key() }); i >= 0 {
		c.tuples[i] = t
	} else if len(c.tuples) < maxCandidates || c.breadth([]graph.Override{t}) == 0 && len(c.tuples) < 2*maxCandidates {
		c.tuples = append(c.tuples, t)
	}
}

// hide adds the deletion of the stored tuples of some paths.
func (c *candidates) hide(paths []Path) {
	for _, p := range paths {
		for _, s := range p {
			if k := s.Tuple.Key(); !s.Contextual {
				c.add(graph.Hide(k))
			}
		}
	}
}

// toAllow adds what may allow root: the subject in relations that lack it, expired tuples, and
// the deletion of what an exclusion subtracts.
func (c *candidates) toAllow(root *graph.Step) {
	for queue := []*graph.Step{root}; len(queue) > 0; queue = queue[1:] {
		s := queue[0]
		if s.Outcome == graph.OutcomeAllowed {
			continue
		}
		steps := s.Children
		switch s.Kind {
		case graph.StepRelation:
			c.grant(tuple.Tuple{Object: s.Object, Relation: s.Relation, Subject: c.question.Subjects[0]})
		case graph.StepTuple:
			if s.Expired && !s.Contextual && !s.Tuple.Subject.IsWildcard() {
				c.grant(*s.Tuple)
			}
		case graph.StepExclusion:
			if steps = steps[:1]; s.Children[1].Outcome > graph.OutcomeDenied {
				var minus Access
				c.follow(&minus, s.Children[1], nil)
				c.hide(minus.Paths)
			}
		}
		queue = append(queue, steps...)
	}
}

// toExclude adds what may give the subject the right side of an exclusion below root, which is allowed.
func (c *candidates) toExclude(root *graph.Step) {
	for queue := []*graph.Step{root}; len(queue) > 0; queue = queue[1:] {
		s := queue[0]
		if s.Outcome != graph.OutcomeAllowed {
			continue
		}
		if s.Kind == graph.StepExclusion {
			c.toAllow(c.firstMention(s.Children[1]))
		}
		queue = append(queue, s.Children...)
	}
}

// grant adds a tuple that the schema allows, with an expiry if it had or needs one.
func (c *candidates) grant(t tuple.Tuple) {
	soon := time.Unix(0, c.question.Now).Add(newTupleTTL).Truncate(time.Second).UnixNano()
	if t.Expires != 0 {
		t.Expires = soon
	}
	if c.graph.CheckTuple(t) != nil {
		t.Expires = soon
	}
	if c.graph.CheckTuple(t) == nil && t.Validate() == nil {
		c.add(graph.Override{Tuple: t, Effect: graph.EffectWrite})
	}
}
