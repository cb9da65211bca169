package graph

import (
	"context"
	"fmt"
	"sync"

	"github.com/pemba-authz/pemba/store"
)

// ListObjects calls yield once for each object of q's type that Check would not deny, until yield returns
// false. The order depends only on the view, the time and the Choices. Objects that are unreachable from the
// subjects are never listed, even if checking them would fail with a depth error.
//
// An error that concerns one object is reported in Listed.Err. ListObjects itself fails if the query is
// invalid, the list as a whole exceeds a limit, or ctx ends. Any results yielded before such an error are
// correct.
func (g *Graph) ListObjects(ctx context.Context, v store.View, q *ObjectsQuery, yield func(Listed) bool) (Cost, error) {
	r, err := g.resolveObjects(ctx, v, q)
	if err != nil {
		return Cost{}, err
	}
	a, err := g.listObjects(ctx, v, r, selection{prefix: q.Prefix, skip: q.Skip, choices: q.Choices, noIDs: q.NoIDs, progress: q.Progress}, yield)
	if err != nil {
		err = fmt.Errorf("list objects: %w", err)
	}
	return Cost{Steps: a.Steps, Reads: a.Reads}, err
}

// listObjects implements ListObjects for a resolved query. The returned Result holds the list's cost and
// validity interval, but no decision.
func (g *Graph) listObjects(ctx context.Context, v store.View, r Resolved, s selection, yield func(Listed) bool) (Result, error) {
	l := objectLists.Get().(*objectList)
	l.r = r
	l.begin(ctx, g, v, yield, s)
	if l.index == nil {
		l.chooseIndex()
	}
	l.halfDepth = min(r.limits.Depth/2, maxNested/2)
	l.runObjects()
	a, err := l.end(&l.inner, &l.target)
	l.certain.reset()
	l.open.reset()
	l.undecided.reset()
	objectLists.Put(l)
	return a, err
}

func (g *Graph) resolveObjects(ctx context.Context, v store.View, q *ObjectsQuery) (Resolved, error) {
	r := Resolved{Context: q.Context, Now: q.Now, Scheduler: q.Scheduler, limits: q.Limits.withDefaults()}
	if _, err := g.resolvePermission(q.Type, q.Permission, &r); err != nil {
		return r, g.withSwapHint(err, "", q.Subjects...)
	}
	if len(q.Contextual) > 0 || len(q.Overrides) > 0 {
		if err := g.resolveContextual(ctx, v, &Query{Contextual: q.Contextual, Overrides: q.Overrides}, &r); err != nil {
			return r, err
		}
	}
	return r, g.resolveSubjects(v, q.Subjects, &r)
}

var objectLists = sync.Pool{New: func() any { return new(objectList) }}

// objectList implements ListObjects by following tuples backward from the subjects. Each (program, object)
// pair that it reaches is a state, and there are two kinds:
//
//   - A certain state was reached through unions and unconditional tuples alone. The subjects are allowed
//     there, and no check is needed.
//   - An open state was reached by a path that is conditional, failed or too deep. Its object must be
//     checked before it is listed.
//
// Certain states are processed first. At an intersection, an exclusion or .all(), the list checks the state
// before it continues.
type objectList struct {
	list
	// These queues hold the indexes of the certain and open states whose edges have yet to be followed.
	certain queue[int32]
	open    queue[int32]
	// undecided holds objects that need a check and have no outgoing edges.
	undecided queue[store.ObjectID]
	// The inner decider checks intermediate states. The target decider checks the objects to be listed.
	inner  decider
	target decider
	// halfDepth is the depth limit for checks of intermediate states.
	halfDepth int
}

// These are the values of state.mark in an objectList.
const (
	// isNew marks a state that has just been reached.
	isNew uint8 = iota
	// isOpen marks a state that waits in the queue of open states.
	isOpen
	// isCertain marks a state in which the subjects are allowed.
	isCertain
	// isClosed marks a state that is denied, or that was open and has been processed.
	isClosed
)

// origin describes the path by which the list has reached a state.
type origin struct {
	// certain is set if the path proves that the subjects are allowed.
	certain bool
	steps
}

// chooseIndex sets l.index to a reverse index for the requested permission. In each intersection, the index
// follows the operand that is estimated to match the fewest objects.
func (l *objectList) chooseIndex() {
	l.index = l.g.reverseIndexOf(goal(l.r.Program))
	if l.index.hasChoices {
		reads := l.g.thresholds.MaxEstimateReads
		if l.maxEstimateReads > 0 {
			reads = min(reads, l.maxEstimateReads)
		}
		c := newOperandChooser(l.reader, reads, l.choices)
		l.index = l.g.buildReverseIndex(goal(l.r.Program), c.fromSubjects)
		l.choices = c.choices()
		l.reader.narrowing.memory.release()
	}
}

// runObjects runs the list. It follows the edges from every subject, and then adds the objects that may be in
// a cycle through .all().
func (l *objectList) runObjects() {
	subjects := l.reader.subjectsByName()
	for i := range subjects {
		isFirst := i == 0 || subjects[i-1].Type != subjects[i].Type
		l.fromSubject(&subjects[i], isFirst)
	}
	l.advance()
	l.fromCycles()
	l.advance()
}

// advance processes the queues until they are empty or the list has ended.
func (l *objectList) advance() {
	for l.canContinue() {
		if index, ok := l.certain.pop(); ok {
			s := l.states.entries[index]
			l.follow(l.index.viaTuples[s.program], s.object, origin{certain: true, steps: s.steps})
		} else if n, ok := l.undecided.pop(); ok {
			if l.listed.add(n) {
				l.decideObject(n)
			}
		} else if index, ok := l.open.pop(); ok {
			l.processOpen(index)
		} else {
			return
		}
	}
}

// fromSubject follows the tuples that name s. If the wildcards flag is set, it also follows the tuples that
// name the wildcard of the subject's type.
func (l *objectList) fromSubject(s *ResolvedSubject, wildcards bool) {
	from := origin{certain: true}
	if s.Program >= 0 {
		if n, ok := l.index.numbers[s.Program]; ok {
			l.addState(&reverseEdge{target: n}, s.ID, from)
		}
		l.follow(l.index.usersets[s.Program], s.ID, from)
		return
	}

	edges := l.index.subjects[s.Type]
	for i := range edges {
		edge := &edges[i]
		switch {
		case edge.shape < 0 || l.g.shapes[edge.shape].form == plain:
			l.step(edge, s.ID, from)
		case wildcards && s.wildcardID != 0:
			l.step(edge, s.wildcardID, from)
		}
	}
}

// follow follows each of the edges from the object.
func (l *objectList) follow(edges []reverseEdge, object store.ObjectID, from origin) {
	for i := range edges {
		if !l.canContinue() {
			return
		}
		l.step(&edges[i], object, from)
	}
}

// step follows one edge from the object, and adds the states that it leads to.
func (l *objectList) step(edge *reverseEdge, object store.ObjectID, from origin) {
	if object == 0 {
		// No tuple names this subject.
		return
	}

	from.steps = from.deeper(0, 1)
	if edge.hop {
		from.steps = from.deeper(1, 0)
	}
	if edge.shape < 0 {
		if l.canContinue() {
			l.addState(edge, object, from)
		}
		return
	}

	sh := &l.g.shapes[edge.shape]
	reader := l.reader
	if !l.canContinue() || !reader.chargeRead() {
		return
	}
	if !l.stepContextual(edge, sh, object, from) || isLocal(object) {
		return
	}

	it := l.view.Reverse(object, sh.id)
	for reader.step(&it) {
		if !reader.chargeRead() {
			return
		}
		f := it.Version()
		if reader.contextual != nil && reader.contextual.find(f.Object, sh.id, object) != nil {
			continue
		}
		v, _ := reader.evalTuple(sh, &f)
		if !l.followTuple(edge, f.Object, v, from) {
			return
		}
	}
}

// stepContextual follows an edge over the contextual tuples that name the object. It reports whether the list continues.
func (l *objectList) stepContextual(edge *reverseEdge, sh *shape, object store.ObjectID, from origin) bool {
	for _, f := range l.reader.contextual.naming(object, sh.id) {
		if !l.reader.chargeRead() {
			return false
		}
		v, _ := l.reader.evalContextual(sh, f)
		if !l.followTuple(edge, f.object, v, from) {
			return false
		}
	}
	return true
}

// followTuple follows a tuple with value v to its object. It reports whether the list continues.
func (l *objectList) followTuple(edge *reverseEdge, object store.ObjectID, v value, from origin) bool {
	switch v.truth {
	case denied:
		return true
	case aborted:
		return false
	}
	from.certain = from.certain && v.truth == allowed
	l.addState(edge, object, from)
	return l.canContinue()
}

// addState records that an edge has led to the object. A state is normally processed only once. The exception
// is an open state that becomes certain.
func (l *objectList) addState(edge *reverseEdge, object store.ObjectID, from origin) {
	from.certain = from.certain && from.isWithin(&l.r.limits)
	if edge.target == 0 && !l.index.hasEdges(0) {
		l.addFinal(object, edge.guarded, from.certain)
		return
	}

	index := l.states.findOrAdd(edge.target, object)
	s := &l.states.entries[index]
	switch {
	case s.mark == isNew && edge.guarded && from.nest < maxNested:
		// Check the state immediately. This may recurse, so states nested deeper than maxNested are queued
		// instead.
		l.steps++
		s.nest = from.nest
		l.evalGuarded(index)
		return
	case s.mark == isNew:
		l.steps++
	case s.mark != isOpen || !from.certain || edge.guarded:
		return
	}

	s.steps = from.steps
	if from.certain {
		l.allow(index)
		return
	}
	s.mark = isOpen
	l.open.push(index)
}

// addFinal is a shortcut for addState when the edge leads to the requested program and no edges lead on from
// there. The traversal ends at the object, so no state needs to be stored.
func (l *objectList) addFinal(object store.ObjectID, isGuarded, isCertain bool) {
	switch {
	case !isGuarded && !isCertain:
		if !l.listed.contains(object) {
			l.undecided.push(object)
		}
	case !l.listed.add(object):
		// The object has been handled already.
	case isGuarded:
		l.decideObject(object)
	default:
		l.emitAllowed(object)
	}
}

// allow marks a state as certain, and lists its object if the state belongs to the requested program.
// Edges on the same object are followed at once, so that the first results come early. Edges over tuples
// are queued, so that each object is reached by its shortest path.
func (l *objectList) allow(index int32) {
	s := &l.states.entries[index]
	s.mark = isCertain
	program := s.program
	n := s.object
	from := origin{certain: true, steps: s.steps}
	if program == 0 {
		l.emitAllowed(n)
	}
	l.follow(l.index.sameObject[program], n, from)
	if len(l.index.viaTuples[program]) > 0 {
		l.certain.push(index)
	}
}

// evalGuarded checks a state that was reached through an intersection, an exclusion or .all(). The check
// may use half of the depth limit, which leaves the other half for the path from this state onward.
func (l *objectList) evalGuarded(index int32) {
	s := &l.states.entries[index]
	a, err := l.decide(&l.inner, l.index.programs[s.program], s.object, l.r.limits.Depth-l.halfDepth)
	switch {
	case err != nil || a.Decision == Conditional:
		s.mark = isOpen
		l.open.push(index)
	case a.Decision == Denied:
		s.mark = isClosed
	default:
		s.depth = uint16(l.halfDepth)
		l.allow(index)
	}
}

// processOpen follows the edges of an open state, and checks its object if the state belongs to the
// requested program. It does nothing if the state has become certain in the meantime.
func (l *objectList) processOpen(index int32) {
	s := &l.states.entries[index]
	if s.mark != isOpen {
		return
	}
	s.mark = isClosed
	program := s.program
	n := s.object
	from := origin{steps: s.steps}
	if program == 0 {
		l.decideObject(n)
	}
	l.follow(l.index.sameObject[program], n, from)
	l.follow(l.index.viaTuples[program], n, from)
}

// decideObject checks the requested permission on the object, and lists the object unless it is denied.
func (l *objectList) decideObject(object store.ObjectID) {
	if l.visit != nil {
		l.stopped = l.stopped || !l.visit(object)
		return
	}
	id, isRequested := l.candidate(object)
	if !isRequested {
		return
	}
	a, err := l.decide(&l.target, l.r.Program, object, 0)
	if l.reader.err == nil && (err != nil || a.Decision != Denied) {
		l.emit(Listed{ID: id, Decision: a.Decision, Missing: a.Missing, Err: err})
	}
}
