package graph

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// ListSubjects calls yield for each subject of q's kind for which Check would not answer
// "denied", once, until yield returns false. Order and errors are as in ListObjects.
//
// The ID "*" means all subjects that no tuple names, if Relation is "" and they would not
// be denied. Then subjects that are denied are listed as well, as exceptions. So a subject
// that is not listed has the decision of "*", and is denied if "*" is not listed.
func (g *Graph) ListSubjects(ctx context.Context, v store.View, q *SubjectsQuestion, yield func(Listed) bool) (Cost, error) {
	l := subjectLists.Get().(*subjectList)
	if err := l.resolve(g, v, q); err != nil {
		l.r = Resolved{}
		subjectLists.Put(l)
		return Cost{}, err
	}
	l.begin(ctx, g, v, yield, selection{prefix: q.Prefix, skip: q.Skip, noIDs: q.NoIDs, progress: q.Progress})
	l.current, l.wildcard, l.wildcardListed = certain, false, false
	l.exceptions = q.Exceptions && g.canExclude(l.r.Program)
	l.runSubjects()
	a, err := l.end(&l.unnamed, &l.named)
	cost := Cost{a.Steps, a.Reads}
	l.common = decisionKey{}
	for i := range l.todo {
		l.todo[i].reset()
	}
	subjectLists.Put(l)
	if err != nil {
		return cost, fmt.Errorf("list subjects: %w", err)
	}
	return cost, nil
}

// resolve resolves q. The subject of the question has a name that no tuple can have.
func (l *subjectList) resolve(g *Graph, v store.View, q *SubjectsQuestion) error {
	r := Resolved{Context: q.Context, Now: q.Now, Scheduler: q.Scheduler, limits: q.Limits.withDefaults()}
	asked := Question{Object: q.Object, Permission: q.Permission, Contextual: q.Contextual, Overrides: q.Overrides}
	if err := g.resolveObject(v, &asked, &r); err != nil {
		return err
	}
	s, err := g.resolveKind(q.Type, q.Relation)
	if err != nil {
		return err
	}
	if s.Program < 0 {
		s.wildcardNode = g.wildcardNode(v, s.Type, &r)
	}
	s.ID = r.local(tuple.Object{Type: q.Type})
	r.addSubject(s)
	l.r, l.typ, l.program = r, s.Type, s.Program
	return nil
}

var subjectLists = sync.Pool{New: func() any { return new(subjectList) }}

// subjectList follows tuples from the object and collects the subjects that they name. It
// first lists those that are certain: reached over unions and valid tuples. The others are
// evaluated one by one. A subject that no tuple names gets access only from wildcards. Other
// subjects can differ from it only where a tuple names them, if necessary on the right side of
// an exclusion.
type subjectList struct {
	list
	typ, program   int32 // of the subjects to list; program -1 = no usersets
	todo           [3]queue[task]
	current        certainty
	unnamed        decider // for a subject that no tuple names
	named          decider // for the named subjects, one after the other
	wildcard       bool    // some tuple names a wildcard
	wildcardListed bool    // "*" is listed
	exceptions     bool    // they are requested and possible
	common         decisionKey
}

// certainty says what is known of a subject from the path to it, the most certain first.
// Nothing is visited again with less certainty. The mark of a state is its certainty plus one.
type certainty uint8

const (
	certain  certainty = iota // it is allowed
	possible                  // named where that can grant access
	negated                   // named where that can remove access
)

// task is a part of a program on an object, or a subject, that waits.
type task struct {
	at      int32 // state; -1 = none
	rewrite int32 // -1 = a subject
	node    store.ObjectID
	steps
}

// decisionKey is a decision in a comparable form.
type decisionKey struct {
	decision Decision
	missing  []string
	err      error
}

// same reports whether two decisions are equal.
func (a decisionKey) same(b decisionKey) bool {
	return a.decision == b.decision && slices.Equal(a.missing, b.missing) && (a.err != nil) == (b.err != nil)
}

func (l *subjectList) runSubjects() {
	l.call(l.r.Program, l.r.Object, certain, steps{})
	l.runTasks(certain)
	if !l.wildcard && len(l.todo[possible].all) == 0 {
		return // all are certain
	}
	l.walkFor(&l.unnamed) // before the subject of the question changes
	l.decideUnnamed()
	l.runTasks(possible)
	l.runTasks(negated)
}

// runTasks processes the tasks of one level of certainty.
func (l *subjectList) runTasks(c certainty) {
	l.current = c
	for l.canContinue() {
		t, ok := l.todo[c].pop()
		if !ok {
			return
		}
		if t.at >= 0 && l.states.all[t.at].mark != uint8(c)+1 {
			continue // already processed with more certainty
		}
		if t.rewrite < 0 {
			l.name(t.node, c)
		} else {
			l.part(t.rewrite, t.node, c, t.steps)
		}
	}
}

// markState marks a state and reports whether it was not known with the same certainty.
func (l *subjectList) markState(program int32, n store.ObjectID, c certainty) (at int32, isChanged bool) {
	at = l.states.at(program, n)
	s := &l.states.all[at]
	if s.mark != 0 && s.mark <= uint8(c)+1 {
		return at, false
	}
	s.mark = uint8(c) + 1
	return at, true
}

// call continues with a program on object n.
func (l *subjectList) call(program int32, n store.ObjectID, c certainty, s steps) {
	if program == l.program {
		l.addCandidate(n, c) // a userset is a member of itself
	}
	body := l.g.programs[program].body
	if !l.rows.reaches(body) {
		return
	}
	if c == certain && !s.within(&l.r.limits) {
		c = possible
	}
	if at, isChanged := l.markState(program, n, c); isChanged {
		l.steps++
		l.todo[c].push(task{at, body, n, s})
	}
}

// addCandidate adds subject n, which a tuple names. It is listed or evaluated immediately if its
// level is being processed.
func (l *subjectList) addCandidate(n store.ObjectID, c certainty) {
	switch {
	case !l.canContinue() || l.listed.has(n):
	case c != l.current:
		l.todo[c].push(task{at: -1, rewrite: -1, node: n})
	default:
		l.name(n, c)
	}
}

// name lists or evaluates a subject.
func (l *subjectList) name(n store.ObjectID, c certainty) {
	if !l.listed.add(n) {
		return
	}
	if c == certain {
		l.emitAllowed(n)
	} else {
		l.decideNamed(n, c)
	}
}

// part continues with rewrite i on object n.
func (l *subjectList) part(i int32, n store.ObjectID, c certainty, s steps) {
	r := l.g.rewrites[i]
	if !l.canContinue() || !l.rows.reaches(i) {
		return
	}
	switch r.op {
	case opSelf:
		if l.program < 0 && r.from == l.typ {
			l.addCandidate(n, c)
		}
	case opMember:
		if r.from == l.program {
			l.addCandidate(n, c)
		}
	case opProbe:
		l.probe(r.span, n, c)
	case opMembers:
		for j := r.from; j < r.to; j++ {
			l.row(j, l.g.shapes[j].program, n, c, s)
		}
	case opCall:
		l.call(r.from, n, c, s.deeper(0, 1))
	case opUnion:
		for _, k := range l.g.children[r.from:r.to] {
			l.part(k, n, c, s)
		}
	case opArrow:
		l.arrow(r.span, n, c, s)
	default:
		l.guarded(i, n, c, s)
	}
}

// guarded continues with the parts of an intersection or exclusion. A named subject can differ
// from an unnamed one on an intersection only if it differs on every side that denies the
// unnamed one, so one such side is enough. On an exclusion whose base denies the unnamed
// subject, only the base matters.
func (l *subjectList) guarded(i int32, n store.ObjectID, c certainty, s steps) {
	if c == certain {
		l.todo[possible].push(task{-1, i, n, s})
		return
	}
	switch r := l.g.rewrites[i]; r.op {
	case opIntersection:
		l.intersection(r.span, n, c, s, !l.g.cyclic[i])
	case opExclusion:
		l.part(r.from, n, c, s)
		if l.rows.reaches(r.to) && (l.g.cyclic[i] || l.hasUnnamed(r.from, n, s)) {
			l.todo[negated].push(task{-1, r.to, n, s})
		}
	case opAll:
		l.arrow(r.span, n, c, s)
	}
}

func (l *subjectList) intersection(at span, n store.ObjectID, c certainty, s steps, anySuffices bool) {
	children := l.g.children[at.from:at.to]
	for _, k := range children {
		if !l.rows.reaches(k) {
			return
		}
	}
	for _, k := range children {
		if anySuffices && !l.hasUnnamed(k, n, s) {
			l.part(k, n, c, s)
			return
		}
	}
	for _, k := range children {
		l.part(k, n, c, s)
	}
}

// probe adds the subjects that tuples of n name directly.
func (l *subjectList) probe(shapes span, n store.ObjectID, c certainty) {
	for i := shapes.from; i < shapes.to; i++ {
		sh := &l.g.shapes[i]
		if sh.typ != l.typ || l.program >= 0 || l.rows.isAbsent(n, sh) {
			continue
		}
		for row := l.rows.row(n, sh); l.canContinue() && l.rows.next(&row); {
			switch {
			case row.value.truth == denied:
			case sh.form == wildcard:
				l.wildcard = true
			case row.value.truth == allowed:
				l.addCandidate(row.subject, c)
			default:
				l.addCandidate(row.subject, max(c, possible))
			}
		}
	}
}

func (l *subjectList) arrow(hops span, n store.ObjectID, c certainty, s steps) {
	for _, h := range l.g.hops[hops.from:hops.to] {
		if h.target >= 0 {
			l.row(h.shape, h.target, n, c, s)
		}
	}
}

// row continues with a program on the subjects of n's tuples of one shape.
func (l *subjectList) row(shape, program int32, n store.ObjectID, c certainty, s steps) {
	sh := &l.g.shapes[shape]
	if !l.rows.canGrant(program) || l.rows.isAbsent(n, sh) {
		return
	}
	for row := l.rows.row(n, sh); l.canContinue() && l.rows.next(&row); {
		switch row.value.truth {
		case denied:
		case allowed:
			l.call(program, row.subject, c, s.deeper(1, 1))
		default:
			l.call(program, row.subject, max(c, possible), s.deeper(1, 1))
		}
	}
}

// decideUnnamed evaluates the question for a subject that no tuple names, and lists the
// wildcard.
func (l *subjectList) decideUnnamed() {
	if l.program >= 0 || !l.canContinue() {
		return // wildcards grant no usersets
	}
	a, err := l.decide(&l.unnamed, l.r.Program, l.r.Object, 0)
	l.common = decisionKey{a.Decision, a.Missing, err}
	l.wildcardListed = err != nil || a.Decision != Denied
	if !l.wildcardListed || !l.canContinue() {
		return
	}
	l.flush()
	if l.position++; l.position > l.skip && !l.stopped {
		l.emit(Listed{ID: tuple.Wildcard, Decision: a.Decision, Missing: a.Missing, Err: err})
	}
}

// hasUnnamed reports whether rewrite i on n may not deny a subject that no tuple names.
func (l *subjectList) hasUnnamed(i int32, n store.ObjectID, s steps) bool {
	w := l.walkFor(&l.unnamed)
	w.nextDecision(int(s.depth))
	v := w.eval(i, n)
	l.release(&l.unnamed)
	return v.truth != denied
}

// decideNamed evaluates the question for subject n and lists it if its decision differs from
// that of "*", or if a path that can grant access leads to it.
func (l *subjectList) decideNamed(n store.ObjectID, c certainty) {
	id, isRequested := l.candidate(n)
	if !isRequested {
		return
	}
	l.r.inline[0].ID = n
	l.walkFor(&l.named).begin(l.ctx, l.g, &l.view, &l.r)
	a, err := l.decide(&l.named, l.r.Program, l.r.Object, 0)
	got := decisionKey{a.Decision, a.Missing, err}
	// Of two conditional decisions, either can be the worse one. A subject that may gain by one tuple can
	// lose by another, so its certainty does not tell.
	isException := l.exceptions && l.common.decision != Denied && a.Decision != Allowed
	switch {
	case !l.canContinue():
	case !l.wildcardListed && err == nil && a.Decision == Denied:
	case l.wildcardListed && c == negated && got.same(l.common) && !isException:
	default:
		l.emit(Listed{ID: id, Decision: a.Decision, Missing: a.Missing, Err: err, IsException: isException, IsNegated: l.exceptions && c == negated})
	}
}

// canExclude reports whether an exclusion can take part in the decision of a program.
func (g *Graph) canExclude(root int32) (found bool) {
	seen, todo := map[int32]bool{-1: true}, []int32{root}
	for len(todo) > 0 && !found {
		p := todo[len(todo)-1]
		if todo = todo[:len(todo)-1]; seen[p] {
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
