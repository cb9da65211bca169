package graph

import (
	"math/rand/v2"
	"slices"

	"github.com/pemba-authz/pemba/internal/system/faulty"
	"github.com/pemba-authz/pemba/store"
)

// search is the plan for a program that is a union wherever it leads: it allows the subjects
// that tuples of an object name, directly or through a group, and those of all objects that
// arrows lead to. For such a question it is enough to look for a few nodes, the subject and
// its groups, in the rows of a few objects: nearest first, each once, for all relations
// together. The walk gives the same answers.
//
// If several programs lead from one object to another, they share one search there.
type search struct {
	programs []int32 // of one type, with those that they refer to on the same object
	roles    roles
	reach    []uint64

	families []int32 // group relations whose groups can match

	masks *store.KindMasks // of the shapes that matter, if there are few

	// Shapes whose tuples can name a subject, name a group, and lead to other objects.
	names, groups, arrows store.ShapeMask
}

// visit is a search to be made on an object.
type visit struct {
	search int32
	node   store.ObjectID
	depth  int32
}

// visits are the objects of one search, each once, in the order of their depths.
type visits struct {
	list  []visit
	table table // has the first of them; see add
}

// maxSmallVisits is the number of visits up to which a scan finds duplicates faster than the table.
const maxSmallVisits = 16

func (q *visits) reset() {
	const limit = 1 << 16
	if len(q.table.slots) > limit {
		*q = visits{}
	}
	q.list = q.list[:0]
	q.table.reset()
}

func (q *visits) add(v visit) {
	if len(q.list) < maxSmallVisits {
		for i := range q.list {
			if o := &q.list[i]; o.node == v.node && o.search == v.search {
				return
			}
		}
	} else {
		for _, o := range q.list[q.table.n:] {
			q.table.add(o.search, o.node)
		}
		if _, isNew := q.table.add(v.search, v.node); !isNew {
			return
		}
	}
	q.list = append(q.list, v)
}

// unionSearch is the state that the searches of a question share.
type unionSearch struct {
	targets    store.Targets // the subjects, and their groups as far as they are known
	hasTargets bool          // targets has the subjects
	visits     visits
	rows       store.Rows // of the visit at hand
	mode       SearchMode
	isOff      bool // a subject is in too many groups
}

// SearchMode says when a Graph searches instead of walking. Answers are always the same, so
// only tests change it.
type SearchMode int32

const (
	SearchAlways SearchMode = iota // where it can
	SearchNever
	SearchRandomly // half of the time
)

// SetSearchMode changes the mode for questions that begin later.
func (g *Graph) SetSearchMode(m SearchMode) { g.searchMode.Store(int32(m)) }

// maySearch reports whether a search can answer: the subjects are not usersets, there are no
// contextual tuples, and the memo is not used for several decisions, to which a search would
// add nothing.
func (w *walk) maySearch() bool {
	return w.contextual == nil && !w.usersets && !w.reusesMemo && !w.shortcut.isOff && (w.shortcut.mode == SearchAlways || w.shortcut.mode == SearchRandomly && rand.Uint32()&1 == 0)
}

// search decides a program that has a search. It declines, with ok = false, where a subject
// is in too many groups.
func (w *walk) search(s int32, n store.ObjectID) (out value, ok bool) {
	if faulty.SearchDenies && rand.Uint32()%10_000 == 0 {
		return value{truth: denied}, true
	}
	depth, q := w.depth, &w.shortcut.visits
	out = value{truth: denied}
	q.reset()
	q.add(visit{s, n, int32(depth)})
	for i := 0; i < len(q.list) && !out.isSettled(); i++ {
		if i == 1 {
			w.view.PrefetchRows(q.list[1].node)
		}
		at := q.list[i]
		if w.depth = int(at.depth); w.depth > w.limits.Depth {
			out = or(out, w.tooDeep())
			break // all others are as deep
		}
		w.steps++
		v, ok := w.searchObject(at)
		if !ok {
			w.depth = depth
			return value{}, false
		}
		out = or(out, v)
	}
	w.depth = depth
	return out, true
}

// searchObject looks for the subjects in the tuples of an object, and adds the objects to which they
// lead to the visits. Its ok is that of search.
func (w *walk) searchObject(at visit) (out value, ok bool) {
	s, out := &w.g.searches[at.search], value{truth: denied}
	if isLocal(at.node) {
		return out, true
	}
	rows := &w.shortcut.rows
	rows.Open(&w.view, at.node)
	seek := (s.names | s.groups) & rows.Mask()
	if seek != 0 {
		w.targetSubjects()
	}
	if seek&s.groups != 0 && !w.targetGroups(s.families) {
		return value{}, false
	}
	for rows.Next(s.masks, &w.shortcut.targets, seek, s.arrows) {
		r := s.roles.of(rows.Shape())
		if r.id == 0 {
			continue // it shares its bit with a shape that matters
		}
		sh := &w.g.shapes[r.shape]
		if found, plain := rows.Hit(); found != 0 && r.names {
			if out = or(out, w.evalHit(at.node, sh, found, plain)); out.isSettled() {
				break
			}
		}
		if r.next >= 0 && w.anyKind(w.g.searches[r.next].reach) && !w.enqueueRow(rows, sh, visit{r.next, 0, at.depth + 1}) {
			return value{truth: aborted}, true
		}
	}
	if !w.chargeReads(rows.Lookups()) {
		return value{truth: aborted}, true
	}
	return out, true
}

// targetGroups adds the groups that contain a subject to the targets. It reports false if
// there are too many.
func (w *walk) targetGroups(families []int32) bool {
	for _, p := range families {
		if !w.canGrant(p) {
			continue
		}
		c, ok := w.groupsOf(p)
		if !ok {
			w.shortcut.isOff = true
			return false
		}
		if c.isTarget {
			continue
		}
		c.isTarget = true
		for _, m := range w.groups.all[c.from:c.to] {
			if kind := w.g.programs[m.program].kind; kind >= 0 {
				w.shortcut.targets.Add(kind, m.node, every)
			}
		}
	}
	return true
}

// evalHit returns the value of the tuples of object n and shape sh, of which one names a node
// that is a target. plain says that this tuple has neither caveat nor expiry. If it does not
// decide by itself, all tuples that could count are looked up.
func (w *walk) evalHit(n store.ObjectID, sh *shape, found store.ObjectID, plain bool) value {
	if plain && sh.bare && w.isTarget(sh, found) {
		return value{truth: allowed}
	}
	if sh.form != userset {
		return w.probeShape(n, sh)
	}
	out := value{truth: denied}
	c, _ := w.groupsOf(sh.program)
	for _, m := range w.groups.all[c.from:c.to] {
		if m.program != sh.program {
			continue
		}
		if out = or(out, w.find(n, sh, m.node)); out.isSettled() {
			break
		}
	}
	return out
}

// isTarget reports whether m, which a tuple of shape sh names, is a subject or a group that
// contains one.
func (w *walk) isTarget(sh *shape, m store.ObjectID) bool {
	if sh.form == userset {
		c, _ := w.groupsOf(sh.program)
		return w.isIn(c.from, sh.program, m)
	}
	return slices.ContainsFunc(w.subjects, func(s ResolvedSubject) bool {
		return s.Type == sh.typ && m == s.named(sh)
	})
}

// enqueueRow adds a visit of each object that a row leads to. It reports whether the question may
// continue.
func (w *walk) enqueueRow(rows *store.Rows, sh *shape, to visit) bool {
	if !w.chargeRead() {
		return false
	}
	if to.node = rows.Only(); to.node != 0 {
		w.view.Prefetch(to.node)
		w.reads++
		if sh.bare {
			w.shortcut.visits.add(to)
		}
		return true
	}
	for it := rows.Iter(); w.step(&it); {
		f := it.Version()
		if !w.chargeRead() {
			return false
		}
		if v, visible := w.evalTuple(sh, &f); visible && v.truth == allowed {
			to.node = f.Subject
			w.shortcut.visits.add(to)
		}
	}
	return !w.hasEnded()
}
