package graph

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// ListSubjects calls yield once for each subject of the requested type that Check would not deny, until yield
// returns false. The order depends only on the view, the time and the Choices. An error that concerns one
// subject is reported in Listed.Err.
//
// If a wildcard gives access to the subjects that no tuple names, the list contains the ID "*". It then also
// contains the subjects that are denied in spite of the wildcard. A subject that is not listed has the
// decision of "*", or is denied if "*" is not listed. Lists of usersets never contain "*".
func (g *Graph) ListSubjects(ctx context.Context, v store.View, q *SubjectsQuery, yield func(Listed) bool) (Cost, error) {
	l := subjectLists.Get().(*subjectList)
	wanted := selection{prefix: q.Prefix, skip: q.Skip, choices: q.Choices, noIDs: q.NoIDs, progress: q.Progress}
	cost, err := l.run(ctx, g, v, q, wanted, yield)
	if err == nil && l.held.isYielded && l.held.hasLaterResults {
		// The first pass continued after "*" only to find its exceptions. Resume there, as the next page would.
		wanted.skip = l.held.Position
		wanted.choices = l.held.Choices
		var more Cost
		more, err = l.run(ctx, g, v, q, wanted, yield)
		cost.Steps += more.Steps
		cost.Reads += more.Reads
	}
	l.held = heldWildcard{}
	subjectLists.Put(l)
	return cost, err
}

// run makes one pass over the list. If it holds back "*", it yields nothing after "*".
func (l *subjectList) run(ctx context.Context, g *Graph, v store.View, q *SubjectsQuery, wanted selection, yield func(Listed) bool) (Cost, error) {
	if err := l.resolve(ctx, g, v, q); err != nil {
		l.r = Resolved{}
		return Cost{}, err
	}

	l.begin(ctx, g, v, yield, wanted)
	l.current = certain
	l.wildcard = false
	l.wildcardListed = false
	l.exceptions = q.Exceptions || q.AttachExceptions
	l.attachesExceptions = q.AttachExceptions
	l.omitsConditional = q.OmitsConditional

	l.runSubjects()
	l.yieldHeld()

	a, err := l.end(&l.unnamed, &l.named)
	cost := Cost{Steps: a.Steps, Reads: a.Reads}
	l.common = decisionKey{}
	l.operands = nil
	for i := range l.todo {
		l.todo[i].reset()
	}

	if err != nil {
		return cost, fmt.Errorf("list subjects: %w", err)
	}
	return cost, nil
}

// resolve resolves q into l.r. The resolved subject is a placeholder with an empty ID, which stands for all
// subjects that no tuple names.
func (l *subjectList) resolve(ctx context.Context, g *Graph, v store.View, q *SubjectsQuery) error {
	r := Resolved{Context: q.Context, Now: q.Now, Scheduler: q.Scheduler, limits: q.Limits.withDefaults()}
	query := Query{Object: q.Object, Permission: q.Permission, Contextual: q.Contextual, Overrides: q.Overrides, Shared: q.Shared}
	if err := g.resolveObject(ctx, v, &query, &r); err != nil {
		return g.withSwapHint(err, q.Object.ID, tuple.Subject{Type: q.Type, Relation: q.Relation})
	}

	s, err := g.resolveKind(q.Type, q.Relation)
	if err != nil {
		return err
	}
	if s.Program < 0 {
		s.wildcardID = g.wildcardID(v, s.Type, &r)
	}
	s.ID = r.local(tuple.Object{Type: q.Type})
	r.addSubject(s)

	l.r = r
	l.typ = s.Type
	l.program = s.Program
	return nil
}

var subjectLists = sync.Pool{New: func() any { return new(subjectList) }}

// subjectList implements ListSubjects by following tuples from the object. It works in three phases:
//
//   - It lists the subjects that it reaches through unions and unconditional tuples alone. These need no
//     check.
//   - It checks a placeholder, which stands for all subjects that no tuple names. Only a wildcard can allow
//     the placeholder.
//   - It checks the remaining subjects that tuples name, including those on the right side of an exclusion.
//     No other subject can have a different decision than the placeholder.
type subjectList struct {
	list
	// typ and program are the type and the relation of the subjects to list. program is -1 for plain subjects.
	typ, program int32
	// todo has one queue for each certainty, and current is the certainty that is being processed.
	todo    [3]queue[task]
	current certainty
	// The first decider checks the placeholder subject. The second checks the subjects that appear in tuples.
	unnamed decider
	named   decider
	// wildcard is set once a tuple with a wildcard has been found.
	wildcard bool
	// wildcardListed is set if "*" is one of the results.
	wildcardListed bool
	// exceptions is true if the list must report exceptions to the wildcard. runSubjects clears it if "*" is
	// not listed, or if the permission involves no exclusion.
	exceptions bool
	// attachesExceptions and omitsConditional are copied from the SubjectsQuery.
	attachesExceptions, omitsConditional bool
	// held is used only if attachesExceptions is true. It is the only state that outlives a pass.
	held heldWildcard
	// common is the decision for the subjects that no tuple names.
	common decisionKey
	// operands is nil until the list meets an intersection.
	operands *operandChooser
}

// certainty describes what a path proves about the subjects at its end. Smaller values are more certain. Each
// state remembers its best certainty so far (plus one, in state.mark), and is revisited only by a more
// certain path.
type certainty uint8

const (
	// certain means that the subjects are allowed.
	certain certainty = iota
	// possible means that the path may give the subjects access.
	possible
	// negated means that the path may revoke the subjects' access.
	negated
)

// A task is a unit of queued work for a subjectList. It either follows a rewrite on an object or lists a
// subject.
type task struct {
	// state is the index of the state that the task belongs to, or -1 if there is none.
	state int32
	// rewrite is the rewrite to follow. If it is -1, the task lists a subject, whose ID is in the object
	// field.
	rewrite int32
	object  store.ObjectID
	steps
}

// decisionKey is the result of a check, reduced to the parts that a list compares.
type decisionKey struct {
	decision Decision
	missing  []string
	err      error
}

// equal reports whether two decisions are equal.
func (k decisionKey) equal(key decisionKey) bool {
	return k.decision == key.decision && slices.Equal(k.missing, key.missing) && (k.err != nil) == (key.err != nil)
}

// runSubjects lists the certain subjects, then the wildcard, and then the subjects that need a check.
func (l *subjectList) runSubjects() {
	l.call(l.r.Program, l.r.Object, certain, steps{})
	l.runTasks(certain)
	if !l.wildcard && len(l.todo[possible].items) == 0 {
		// All subjects were certain, and have been listed.
		return
	}
	// Create the placeholder's walk now. Later, decideNamed overwrites the placeholder in l.r.
	l.walkFor(&l.unnamed)
	l.decideUnnamed()
	l.exceptions = l.exceptions && l.wildcardListed && l.g.canExclude(l.r.Program)
	l.runTasks(possible)
	l.runTasks(negated)
}

// runTasks processes the queued tasks that have the certainty c.
func (l *subjectList) runTasks(c certainty) {
	l.current = c
	for l.canContinue() {
		t, ok := l.todo[c].pop()
		if !ok {
			return
		}
		if t.state >= 0 && l.states.entries[t.state].mark != uint8(c)+1 {
			// A more certain path has already reached this state.
			continue
		}
		if t.rewrite < 0 {
			l.listSubject(t.object, c)
		} else {
			l.followRewrite(t.rewrite, t.object, c, t.steps)
		}
	}
}

// markState records that a path with certainty c has reached a program on the object. It returns the index
// of the state, and whether this path is more certain than all earlier ones.
func (l *subjectList) markState(program int32, object store.ObjectID, c certainty) (index int32, isChanged bool) {
	index = l.states.findOrAdd(program, object)
	s := &l.states.entries[index]
	if s.mark != 0 && s.mark <= uint8(c)+1 {
		return index, false
	}
	s.mark = uint8(c) + 1
	return index, true
}

// call queues the body of a program on the object, unless an equally certain path has already done so.
func (l *subjectList) call(program int32, object store.ObjectID, c certainty, s steps) {
	if program == l.program {
		l.addCandidate(object, c) // a userset is a member of itself
	}
	body := l.g.programs[program].body
	if !l.reader.reaches(body) {
		return
	}
	if c == certain && !s.isWithin(&l.r.limits) {
		c = possible
	}
	if at, isChanged := l.markState(program, object, c); isChanged {
		l.steps++
		l.todo[c].push(task{state: at, rewrite: body, object: object, steps: s})
	}
}

// addCandidate handles a subject that the list has reached with certainty c. It lists the subject immediately
// if the queue for c is being processed, and queues it otherwise.
func (l *subjectList) addCandidate(subject store.ObjectID, c certainty) {
	switch {
	case !l.canContinue() || l.listed.contains(subject):
		// There is nothing left to do for this subject.
	case c != l.current:
		l.todo[c].push(task{state: -1, rewrite: -1, object: subject})
	default:
		l.listSubject(subject, c)
	}
}

// listSubject lists the subject if it is certain, and otherwise checks it. Each subject is handled only once.
func (l *subjectList) listSubject(subject store.ObjectID, c certainty) {
	if !l.listed.add(subject) {
		return
	}
	if c == certain {
		l.emitAllowed(subject)
	} else {
		l.decideNamed(subject, c)
	}
}

// followRewrite follows rewrite i on the object.
func (l *subjectList) followRewrite(i int32, object store.ObjectID, c certainty, s steps) {
	r := l.g.rewrites[i]
	if !l.canContinue() || !l.reader.reaches(i) {
		return
	}

	switch r.op {
	case opSelf:
		if l.program < 0 && r.from == l.typ {
			l.addCandidate(object, c)
		}
	case opMember:
		if r.from == l.program {
			l.addCandidate(object, c)
		}
	case opProbe:
		l.probe(r.span, object, c)
	case opMembers:
		for j := r.from; j < r.to; j++ {
			l.followTupleSet(j, l.g.shapes[j].program, object, c, s)
		}
	case opCall:
		l.call(r.from, object, c, s.deeper(0, 1))
	case opUnion:
		for _, k := range l.g.children[r.from:r.to] {
			l.followRewrite(k, object, c, s)
		}
	case opArrow:
		l.arrow(r.span, object, c, s)
	default:
		l.followGuarded(i, object, c, s)
	}
}

// followGuarded follows an intersection, an exclusion or .all(). Every subject below these operators needs a
// check.
//
// The right side of an exclusion can usually be skipped. It matters only for subjects that the base allows.
// Unless a wildcard is involved, all of those are named in the base's tuples, and are found there.
func (l *subjectList) followGuarded(i int32, object store.ObjectID, c certainty, s steps) {
	if c == certain {
		l.todo[possible].push(task{state: -1, rewrite: i, object: object, steps: s})
		return
	}
	switch r := l.g.rewrites[i]; r.op {
	case opIntersection:
		l.intersection(i, object, c, s)
	case opExclusion:
		l.followRewrite(r.from, object, c, s)
		if l.reader.reaches(r.to) && (l.g.cyclic[i] || l.hasUnnamed(r.from, object, s)) {
			l.todo[negated].push(task{state: -1, rewrite: r.to, object: object, steps: s})
		}
	case opAll:
		l.arrow(r.span, object, c, s)
	}
}

// intersection follows the operands of intersection i. One operand is normally enough, because an allowed
// subject must appear in all of them. It prefers the operand with the fewest subjects, but passes over
// operands that allow subjects through a wildcard, since their tuples do not name everybody. If no operand
// qualifies, or if the intersection can depend on its own negation, it follows all operands.
func (l *subjectList) intersection(i int32, object store.ObjectID, c certainty, s steps) {
	operands := l.g.operandsOf(i)
	for _, k := range operands {
		if !l.reader.reaches(k) {
			return
		}
	}

	if !l.g.cyclic[i] {
		first := slices.Index(operands, l.narrowOperand(i, object))
		for j := range operands {
			if k := operands[(first+j)%len(operands)]; !l.hasUnnamed(k, object, s) {
				l.followRewrite(k, object, c, s)
				return
			}
		}
	}

	for _, k := range operands {
		l.followRewrite(k, object, c, s)
	}
}

// narrowOperand returns the operand of intersection i that leads to the fewest subjects, and records new choices.
func (l *subjectList) narrowOperand(i int32, object store.ObjectID) int32 {
	if l.operands == nil {
		l.operands = newOperandChooser(l.reader, l.g.thresholds.MaxEstimateReads, l.choices)
	}
	before := l.operands.estimates
	operand := l.operands.fromObject(i, object)
	if l.operands.estimates != before {
		l.choices = l.operands.choices()
		l.reader.narrowing.memory.release()
	}
	return operand
}

// probe adds the subjects that tuples of the object name directly.
func (l *subjectList) probe(shapes span, object store.ObjectID, c certainty) {
	for i := shapes.from; i < shapes.to; i++ {
		sh := &l.g.shapes[i]
		if sh.typ != l.typ || l.program >= 0 || l.reader.isAbsent(object, sh) {
			continue
		}

		for set := l.reader.tupleSet(object, sh); l.canContinue() && l.reader.next(&set); {
			switch {
			case set.value.truth == denied:
				// The tuple does not count.
			case sh.form == wildcard:
				l.wildcard = true
			case set.value.truth == allowed:
				l.addCandidate(set.subject, c)
			default:
				l.addCandidate(set.subject, max(c, possible))
			}
		}
	}
}

func (l *subjectList) arrow(hops span, object store.ObjectID, c certainty, s steps) {
	for _, h := range l.g.hops[hops.from:hops.to] {
		if h.target >= 0 {
			l.followTupleSet(h.shape, h.target, object, c, s)
		}
	}
}

// followTupleSet reads the tuples of the object that have the given shape, and queues the given program on each
// tuple's subject.
func (l *subjectList) followTupleSet(shape, program int32, object store.ObjectID, c certainty, s steps) {
	sh := &l.g.shapes[shape]
	if !l.reader.canGrant(program) || l.reader.isAbsent(object, sh) {
		return
	}
	for set := l.reader.tupleSet(object, sh); l.canContinue() && l.reader.next(&set); {
		switch set.value.truth {
		case denied:
			// The tuple does not count.
		case allowed:
			l.call(program, set.subject, c, s.deeper(1, 1))
		default:
			l.call(program, set.subject, max(c, possible), s.deeper(1, 1))
		}
	}
}

// decideUnnamed checks the permission for a subject that no tuple names. Unless that subject is denied, it
// lists the wildcard.
func (l *subjectList) decideUnnamed() {
	// A wildcard does not match usersets.
	if l.program >= 0 || !l.canContinue() {
		return
	}

	a, err := l.decide(&l.unnamed, l.r.Program, l.r.Object, 0)
	l.common = decisionKey{decision: a.Decision, missing: a.Missing, err: err}
	l.wildcardListed = err != nil || a.Decision != Denied
	if !l.wildcardListed || !l.canContinue() {
		return
	}

	l.flush()
	l.position++
	if l.position <= l.skip || l.stopped {
		return
	}

	result := Listed{ID: tuple.Wildcard, Decision: a.Decision, Missing: a.Missing, Err: err}
	if isOmitted := l.omitsConditional && err == nil && a.Decision == Conditional; !l.attachesExceptions || isOmitted {
		l.emit(result)
		return
	}

	result.Position = l.position
	result.Choices = l.choices
	l.held = heldWildcard{Listed: result, isCollecting: true}
	l.held.excluded.reset()
}

// A heldWildcard is the result "*" while the list collects its exceptions, which come after it. The other
// results after "*" are not buffered, because there can be any number of them. A second pass yields them.
type heldWildcard struct {
	Listed
	// isCollecting is true from the time that the first pass reaches "*" until that pass ends.
	isCollecting bool
	// excluded holds the subjects in Listed.Excluded.
	excluded objectSet
	// hasLaterResults is set if the first pass has dropped a result.
	hasLaterResults bool
	// isYielded is set once the caller has received "*" and asked for more results.
	isYielded bool
}

// covers reports whether the first pass has shown that the subject is allowed, so that it needs no second check.
func (h *heldWildcard) covers(subject store.ObjectID) bool {
	return h.isYielded && h.Err == nil && h.Decision == Allowed && !h.excluded.contains(subject)
}

// excludedBytes estimates the size of an exception to the wildcard, excluding the ID string.
const excludedBytes = 24

// exclude adds the subject to the exceptions of the held wildcard.
func (l *subjectList) exclude(subject store.ObjectID) {
	id := ""
	if !l.noIDs {
		id = l.reader.object(subject).ID
	}
	l.held.Excluded = append(l.held.Excluded, id)
	l.held.excluded.add(subject)
	l.reader.memory.kept += excludedBytes + len(id)
}

// yieldHeld yields the held wildcard, if there is one. If the list has failed, it drops the wildcard, because
// its exceptions may be incomplete.
func (l *subjectList) yieldHeld() {
	if !l.held.isCollecting || !l.canContinue() {
		return
	}
	l.position = l.held.Position
	l.choices = l.held.Choices
	l.emit(l.held.Listed)
	l.held.isCollecting = false
	l.held.isYielded = !l.stopped
	l.held.Excluded = nil
}

// hasUnnamed reports whether rewrite i on the object might allow a subject that no tuple names.
func (l *subjectList) hasUnnamed(i int32, object store.ObjectID, s steps) bool {
	w := l.walkFor(&l.unnamed)
	w.nextDecision(int(s.depth))
	v := w.eval(i, object)
	l.finishDecision(&l.unnamed)
	return v.truth != denied
}

// decideNamed checks the subject and lists it if necessary.
//
// If "*" is not in the list, the subject is listed unless it is denied. If "*" is in the list, the subject is
// listed unless "*" already covers it. That requires all of the following:
//
//   - The subject was reached only through a negation.
//   - It has the same decision as "*".
//   - It is not an exception.
func (l *subjectList) decideNamed(subject store.ObjectID, c certainty) {
	id := ""
	isRequested := true
	if !l.held.isCollecting {
		id, isRequested = l.candidate(subject)
	}
	if !isRequested {
		return
	}

	got := l.common
	if !l.held.covers(subject) {
		got = l.checkNamed(subject)
	}

	// Even if both are conditional, some context may allow "*" but deny the subject. This holds however the
	// subject was reached, because another tuple may revoke what that path grants.
	isException := l.exceptions && l.common.decision != Denied && got.decision != Allowed
	isCoveredByWildcard := c == negated && got.equal(l.common) && !isException
	if !l.canContinue() || (l.wildcardListed && isCoveredByWildcard) {
		return
	}

	if l.held.isCollecting && (got.err != nil || got.decision != Allowed) {
		l.exclude(subject)
	}
	switch isDenied := got.err == nil && got.decision == Denied; {
	case isDenied && (!l.wildcardListed || l.attachesExceptions):
		// The subject is not a result.
	case l.held.isCollecting:
		l.held.hasLaterResults = true
	default:
		l.emit(Listed{ID: id, Decision: got.decision, Missing: got.missing, Err: got.err, IsException: isException, IsNegated: l.exceptions && c == negated})
	}
}

// checkNamed checks the permission for the subject.
func (l *subjectList) checkNamed(subject store.ObjectID) decisionKey {
	l.r.inline[0].ID = subject
	w := l.walkFor(&l.named)
	// If a reverse search paid off for one subject, it probably will for the next, so start it immediately.
	isEager := w.narrowing.isEager || w.narrowing.hasCompleted
	w.begin(l.ctx, l.g, &l.view, &l.r)
	w.narrowing.isEager = isEager
	a, err := l.decide(&l.named, l.r.Program, l.r.Object, 0)
	return decisionKey{decision: a.Decision, missing: a.Missing, err: err}
}

// canExclude reports whether the given program depends on an exclusion.
func (g *Graph) canExclude(root int32) (found bool) {
	// Mark -1 as seen, so that hops without a target program are skipped.
	seen := map[int32]bool{-1: true}
	todo := []int32{root}
	for len(todo) > 0 && !found {
		p := todo[len(todo)-1]
		todo = todo[:len(todo)-1]
		if seen[p] {
			continue
		}
		seen[p] = true

		g.eachPart(g.programs[p].body, false, func(_ int32, r rewrite) {
			switch r.op {
			case opExclusion:
				found = true
			case opCall:
				todo = append(todo, r.from)
			case opMembers:
				for _, sh := range g.shapes[r.from:r.to] {
					todo = append(todo, sh.program)
				}
			case opArrow, opAll:
				for _, h := range g.hops[r.from:r.to] {
					todo = append(todo, h.target)
				}
			}
		})
	}
	return found
}
