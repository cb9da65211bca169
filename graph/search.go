package graph

import (
	"math/rand/v2"
	"slices"

	"github.com/pemba-authz/pemba/store"
)

// search is the compiled plan of a union search. A union search is a fast way to evaluate a program that uses
// only unions, as do all the programs that it depends on.
//
// Such a program allows a subject if some reachable object has a tuple that names the subject or one of its
// groups. So it is enough to visit each object once, breadth first, and to look for those few IDs in all
// relevant relations at the same time. The walk would reach the same decisions.
type search struct {
	// programs lists the programs that the search evaluates together. They all belong to one type. If one of
	// them calls another program on the same object, that program is listed too.
	programs []int32
	roles    shapeRoles
	// reach is the set of subject kinds that the programs can allow.
	reach []uint64

	// families lists the group relations that may appear as subjects in the searched tuples.
	families []int32

	// masks lets the store skip the tuple sets that this search ignores. It is set only if the search reads
	// few shapes.
	masks *store.KindMasks

	// These masks classify the shapes that the search reads, by whether their tuples name a subject, name a
	// group, or lead to other objects.
	names, groups, arrows store.ShapeMask
}

// visit is a queued step of a union search: one search plan to run on one object.
type visit struct {
	search int32
	object store.ObjectID
	depth  int32
}

// visits is the breadth-first queue of a search. It holds each visit only once.
type visits struct {
	list []visit
	// table detects duplicates once the queue has MaxSmallVisits elements. Shorter queues are scanned
	// instead.
	table table
}

func (vs *visits) reset() {
	const limit = 1 << 16
	if len(vs.table.slots) > limit {
		*vs = visits{}
	}
	vs.list = vs.list[:0]
	vs.table.reset()
}

// add appends v to the queue, unless it already has a visit with the same search and object. It finds
// duplicates by a linear scan while the queue is shorter than maxScanned, and with a hash table after that.
func (vs *visits) add(v visit, maxScanned int) {
	if len(vs.list) < maxScanned {
		for i := range vs.list {
			if o := &vs.list[i]; o.object == v.object && o.search == v.search {
				return
			}
		}
	} else {
		for _, o := range vs.list[vs.table.n:] {
			vs.table.add(o.search, o.object)
		}
		if _, isNew := vs.table.add(v.search, v.object); !isNew {
			return
		}
	}
	vs.list = append(vs.list, v)
}

// unionSearch is the state that the searches of a query share.
type unionSearch struct {
	// targets holds the IDs to look for: the subjects, and the groups that have been collected so far.
	targets store.Targets
	// hasTargets is true once the query's subjects have been added to the targets.
	hasTargets bool
	visits     visits
	// sets reads the tuple sets of the object that is being visited.
	sets store.TupleSets
	mode SearchMode
	// isOff is set once the subjects have turned out to be in too many groups.
	isOff bool
}

// SearchMode controls when a Graph uses its two optimizations, the union search and reverse searches. The
// optimizations never change a decision, but they may let a query succeed that would otherwise exceed a
// limit. Only tests set a mode.
type SearchMode int32

const (
	// SearchAlways uses the optimizations wherever they help. It is the default.
	SearchAlways SearchMode = iota
	// SearchNever uses only the walk.
	SearchNever
	// SearchRandomly skips the union search half of the time, and starts reverse searches at the first tuple
	// that the walk follows.
	SearchRandomly
	// SearchForced runs each reverse search to completion at the first tuple that the walk follows.
	SearchForced
)

// SetSearchMode changes the mode for queries that begin later.
func (g *Graph) SetSearchMode(m SearchMode) { g.searchMode.Store(int32(m)) }

// canUseSearch reports whether this query may use the union search. That search supports neither contextual
// tuples nor usersets as subjects. It also does not fill the memo, so lists and sessions do not use it.
func (w *walk) canUseSearch() bool {
	return w.contextual == nil && !w.usersets && !w.reusesMemo && !w.shortcut.isOff &&
		w.shortcut.mode != SearchNever && (w.shortcut.mode != SearchRandomly || rand.Uint32()&1 == 0)
}

// search runs the union search with index s, starting at the object. It returns false if the subjects are in
// too many groups. The caller must then fall back to the walk.
func (w *walk) search(s int32, object store.ObjectID) (out value, ok bool) {
	depth := w.depth
	q := &w.shortcut.visits
	out = value{truth: denied}
	q.reset()
	q.add(visit{search: s, object: object, depth: int32(depth)}, w.g.thresholds.MaxSmallVisits)

	for i := 0; i < len(q.list) && !out.isSettled(); i++ {
		if i == 1 {
			w.view.PrefetchTupleSets(q.list[1].object)
		}
		current := q.list[i]
		if w.narrowing.hasCompleted && w.isRuledOut(w.g.goalOfSearch(current.search), current.object) {
			continue
		}

		w.depth = int(current.depth)
		if w.depth > w.limits.Depth {
			// The queue is in order of depth, so all remaining visits are too deep as well.
			out = or(out, w.tooDeep())
			break
		}

		w.steps++
		v, ok := w.searchObject(current)
		if !ok {
			w.depth = depth
			return value{}, false
		}
		out = or(out, v)
	}

	w.depth = depth
	return out, true
}

// searchObject looks for the subjects and their groups in the tuples of one object, and queues the
// objects that its tuples lead to. ok is false if the subjects are in too many groups.
func (w *walk) searchObject(v visit) (out value, ok bool) {
	s := &w.g.searches[v.search]
	out = value{truth: denied}
	if isLocal(v.object) {
		return out, true
	}

	sets := &w.shortcut.sets
	sets.Open(&w.view, v.object)
	seek := (s.names | s.groups) & sets.Mask()
	if seek != 0 {
		w.targetSubjects()
	}
	if seek&s.groups != 0 && !w.targetGroups(s.families) {
		return value{}, false
	}

	for sets.Next(s.masks, &w.shortcut.targets, seek, s.arrows) {
		r := s.roles.lookup(sets.Shape())
		if r.id == 0 {
			// The search ignores this shape. It only matched because it shares a mask bit with a relevant
			// shape.
			continue
		}

		sh := &w.g.shapes[r.shape]
		if found, plain := sets.Hit(); found != 0 && r.names {
			out = or(out, w.evalHit(v.object, sh, found, plain))
			if out.isSettled() {
				break
			}
		}

		leadsToSubjects := r.next >= 0 && w.anyKind(w.g.searches[r.next].reach)
		if leadsToSubjects && !w.enqueueTupleSet(sets, v.object, sh, visit{search: r.next, depth: v.depth + 1}) {
			return value{truth: aborted}, true
		}
	}

	if !w.chargeReads(sets.Lookups()) {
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
				w.shortcut.targets.Add(kind, m.object, everyShape)
			}
		}
	}
	return true
}

// evalHit returns the value of the object's tuple set of shape sh. It is called when the search has
// found a candidate tuple in the set. The last two arguments give that tuple's subject, and tell whether it
// is free of caveats and expiries. If the candidate alone does not prove access, evalHit looks up every tuple
// in the set that could match.
func (w *walk) evalHit(object store.ObjectID, sh *shape, found store.ObjectID, plain bool) value {
	if plain && sh.bare && w.isTarget(sh, found) {
		return value{truth: allowed}
	}
	if sh.form != userset {
		return w.probeShape(object, sh)
	}

	out := value{truth: denied}
	c, _ := w.groupsOf(sh.program)
	for _, m := range w.groups.all[c.from:c.to] {
		if m.program != sh.program {
			continue
		}
		out = or(out, w.find(object, sh, m.object))
		if out.isSettled() {
			break
		}
	}
	return out
}

// isTarget reports whether a tuple with shape sh and the given subject ID names one of the query's subjects,
// or a group that contains one.
func (w *walk) isTarget(sh *shape, id store.ObjectID) bool {
	if sh.form == userset {
		c, _ := w.groupsOf(sh.program)
		return w.closureContains(c.from, sh.program, id)
	}
	return slices.ContainsFunc(w.subjects, func(s ResolvedSubject) bool {
		return s.Type == sh.typ && id == s.idForShape(sh)
	})
}

// enqueueTupleSet queues a visit to each object that the current tuple set leads to. The last argument is the
// template for these visits. enqueueTupleSet reports whether the walk may continue.
func (w *walk) enqueueTupleSet(sets *store.TupleSets, object store.ObjectID, sh *shape, next visit) bool {
	if !w.chargeRead() {
		return false
	}

	next.object = sets.Only()
	if next.object != 0 && w.narrowing.idle > 0 {
		w.narrowing.idle--
		w.view.Prefetch(next.object)
		w.reads++
		if sh.bare {
			w.shortcut.visits.add(next, w.g.thresholds.MaxSmallVisits)
		}
		return true
	}

	for it, read := sets.Iter(), 0; w.step(&it); read++ {
		f := it.Version()
		if !w.chargeRead() {
			return false
		}

		if !w.narrowing.isIdle() {
			if s := w.narrow(w.g.goalOfSearch(next.search)); s != nil && read >= len(s.objects) {
				return w.enqueueAmong(object, sh, next, s.objects)
			}
		}

		if v, visible := w.evalTuple(sh, &f); visible && v.truth == allowed {
			next.object = f.Subject
			w.shortcut.visits.add(next, w.g.thresholds.MaxSmallVisits)
		}
	}
	return !w.hasEnded()
}

// enqueueAmong is like enqueueTupleSet, but considers only tuples that name one of the given subjects.
func (w *walk) enqueueAmong(object store.ObjectID, sh *shape, next visit, subjects []store.ObjectID) bool {
	for i := 0; i < len(subjects) && !w.hasEnded(); i++ {
		if w.find(object, sh, subjects[i]).truth == allowed {
			next.object = subjects[i]
			w.shortcut.visits.add(next, w.g.thresholds.MaxSmallVisits)
		}
	}
	return !w.hasEnded()
}
