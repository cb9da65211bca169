package graph

import (
	"cmp"
	"slices"

	"github.com/pemba-authz/pemba/store"
)

// A reverseSearch follows tuples backward from the subjects of a walk, breadth first, and collects the
// objects on which its goal could allow them. It ignores caveats and exclusions, and follows only one operand
// of each intersection. So it may find objects that are denied, but never misses an allowed object.
// search_bidirectional.go explains how the walk uses it.
//
// The search advances in small steps. Their number and order depend only on the view and the time, and are
// the same on every cluster node. That matters because the positions in a list may depend on the search's
// progress.
type reverseSearch struct {
	index *reverseIndex
	// table finds a state by its program number and object.
	table  table
	states []foundState
	// objects lists the objects that were found for the goal.
	objects []store.ObjectID

	// starts holds the edges from the subjects that have yet to be followed.
	starts []searchStart
	// These fields hold the search's position. It is following the edges that start at the object in the
	// "from" field, and the slice holds the edges that remain. current is the index of the corresponding
	// state, or -1 if the edges start at a subject.
	current int32
	from    store.ObjectID
	edges   []reverseEdge
	// edge is the edge being followed. The next two fields hold its remaining tuples.
	edge       *reverseEdge
	contextual []*contextualTuple
	stored     store.Iter

	// isEstimate is true if the search only estimates a size. In that mode, it skips reading the last tuple
	// set on each path, and just adds its length.
	isEstimate bool
	progress   estimate
}

// foundState is a (program, object) pair that a reverseSearch has reached.
type foundState struct {
	number int32
	object store.ObjectID
	// These fields record how the state was reached: the index of the previous state (or -1), and the shape
	// of the connecting edge.
	previous, shape int32
}

// foundStateBytes estimates the size of a foundState, including hash table and slice overhead.
const foundStateBytes = 80

// searchStart is a starting point of a reverse search: a subject or wildcard, and its outgoing edges.
type searchStart struct {
	id    store.ObjectID
	edges []reverseEdge
}

// begin starts or restarts the search at the subjects of w.
func (s *reverseSearch) begin(w *walk, index *reverseIndex) {
	s.end()
	s.table.reset()
	s.index = index
	s.current = -1

	for _, subject := range w.subjectsByName() {
		if subject.Program >= 0 {
			if number, ok := index.numbers[subject.Program]; ok {
				s.add(w, foundState{number: number, object: subject.ID, previous: -1, shape: -1})
			}
			s.starts = append(s.starts, searchStart{subject.ID, index.usersets[subject.Program]})
			continue
		}

		edges := index.subjects[subject.Type]
		for i, edge := range edges {
			id := subject.ID
			if edge.shape >= 0 {
				id = subject.idForShape(&w.g.shapes[edge.shape])
			}
			if id != 0 {
				s.starts = append(s.starts, searchStart{id, edges[i : i+1]})
			}
		}
	}

	slices.Reverse(s.starts)
}

// end drops the references to the view and the graph, and keeps small tables for another search.
func (s *reverseSearch) end() {
	const maxPooled = 1024
	if len(s.states) > maxPooled || cap(s.starts) > maxPooled {
		*s = reverseSearch{}
		return
	}
	clear(s.starts[:cap(s.starts)])
	*s = reverseSearch{table: s.table, states: s.states[:0], objects: s.objects[:0], starts: s.starts[:0]}
}

// subjectsByName returns the subjects in an order that is the same on all cluster nodes. Sorting by ObjectID
// would not work, because IDs differ between nodes.
func (w *walk) subjectsByName() []ResolvedSubject {
	if len(w.subjects) == 1 {
		return w.subjects
	}
	nameOf := func(object store.ObjectID) string {
		if object == 0 {
			return ""
		}
		return w.object(object).ID
	}
	return slices.SortedFunc(slices.Values(w.subjects), func(a, b ResolvedSubject) int {
		return cmp.Or(cmp.Compare(a.Type, b.Type), cmp.Compare(a.Program, b.Program), cmp.Compare(nameOf(a.ID), nameOf(b.ID)))
	})
}

// has reports whether s has found the object for its goal.
func (s *reverseSearch) has(object store.ObjectID) bool {
	_, ok := s.table.find(0, object)
	return ok
}

func (s *reverseSearch) estimate() estimate { return s.progress }

// advance performs one read, or marks s as complete if nothing is left to read. If the walk ends during the
// call, s becomes unusable.
func (s *reverseSearch) advance(w *walk) {
	switch {
	case len(s.contextual) > 0:
		s.addObject(w, s.contextual[0].object)
		s.contextual = s.contextual[1:]
	case w.step(&s.stored):
		// isUnexpired has the side effect of narrowing the result's validity interval, so call it only for
		// expired tuples, which the search drops. An unexpired tuple matters only if the walk uses it, and
		// the walk then narrows the interval itself.
		if f := s.stored.Version(); f.Expires == 0 || f.Expires > w.now || s.index.isForNearMisses || w.isUnexpired(f.Expires) {
			s.addObject(w, f.Object)
		}
	case w.hasEnded():
		return
	case s.nextEdge():
		s.openTupleSet(w)
	default:
		s.progress.isComplete = true
		return
	}
	w.chargeSearchRead()
}

// nextEdge moves to the next edge, and reports whether there is one.
func (s *reverseSearch) nextEdge() bool {
	for len(s.edges) == 0 {
		switch last := len(s.starts) - 1; {
		case last >= 0:
			s.from = s.starts[last].id
			s.edges = s.starts[last].edges
			s.starts = s.starts[:last]
		case int(s.current)+1 < len(s.states):
			s.current++
			state := s.states[s.current]
			s.from = state.object
			s.edges = s.index.viaTuples[state.number]
		default:
			return false
		}
	}
	s.edge, s.edges = &s.edges[0], s.edges[1:]
	return true
}

// openTupleSet starts iterating over the tuples of the current edge.
func (s *reverseSearch) openTupleSet(w *walk) {
	if s.edge.shape < 0 {
		s.progress.size++
		s.addObject(w, s.from)
		return
	}
	shape := w.g.shapes[s.edge.shape].id
	s.contextual = w.contextual.naming(s.from, shape)
	if !isLocal(s.from) {
		s.stored = w.view.Reverse(s.from, shape)
	}
	s.progress.size += len(s.contextual) + s.stored.MaxLen()
	if s.isEstimate && !s.index.hasEdges(s.edge.target) {
		s.contextual = nil
		s.stored = store.Iter{}
	}
}

// addObject records that the current edge has led to the object.
func (s *reverseSearch) addObject(w *walk, object store.ObjectID) {
	s.add(w, foundState{number: s.edge.target, object: object, previous: s.current, shape: s.edge.shape})
}

// add records a state if it is new, along with all states that it leads to on the same object.
func (s *reverseSearch) add(w *walk, state foundState) {
	if state.object == 0 {
		// No tuple names this subject.
		return
	}
	at := len(s.states)
	for s.record(w, state); at < len(s.states); at++ {
		for _, edge := range s.index.sameObject[s.states[at].number] {
			s.record(w, foundState{number: edge.target, object: state.object, previous: int32(at), shape: -1})
		}
	}
}

// record appends a state, unless it is known.
func (s *reverseSearch) record(w *walk, state foundState) {
	if _, isNew := s.table.add(state.number, state.object); !isNew {
		return
	}
	s.states = append(s.states, state)
	w.narrowing.bytes += foundStateBytes
	if state.number == 0 {
		s.objects = append(s.objects, state.object)
	}
}

// pathTo returns the path along which s reached the object. For each tuple set on the path, the map gives the
// next object in the direction of the subjects.
func (s *reverseSearch) pathTo(g *Graph, object store.ObjectID) map[tupleSetID]store.ObjectID {
	path := map[tupleSetID]store.ObjectID{}
	at, _ := s.table.find(0, object)
	for state := s.states[at]; state.previous >= 0; state = s.states[state.previous] {
		if state.shape >= 0 {
			path[tupleSetID{state.object, g.shapes[state.shape].id}] = s.states[state.previous].object
		}
	}
	return path
}
