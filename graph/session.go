package graph

import (
	"context"

	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// A Session answers many checks that differ only in object, permission and subject. Consecutive
// checks of one subject share their work, like the decisions of a list. It is for one goroutine, and
// for names that stored or contextual tuples have: it remembers all others.
type Session struct {
	ctx     context.Context
	g       *Graph
	view    store.View
	r       Resolved
	walk    *walk
	subject tuple.Subject // of walk; zero = none yet
}

// OpenSession returns a session for checks like q, whose object, permission and subjects it
// ignores. The error is that of a contextual tuple.
func (g *Graph) OpenSession(ctx context.Context, v store.View, q *Question) (*Session, error) {
	s := &Session{ctx: ctx, g: g, view: v, r: Resolved{Context: q.Context, Now: q.Now, Scheduler: q.Scheduler, limits: q.Limits.withDefaults()}}
	if q.hasContextual() {
		if err := g.resolveContextual(v, q, &s.r); err != nil {
			return nil, err
		}
	}
	s.walk = walks.Get().(*walk)
	return s, nil
}

// Check returns the decision or the error of Graph.Check, and the number of reads.
func (s *Session) Check(o tuple.Object, permission string, subject tuple.Subject) (d Decision, reads int, err error) {
	w := s.walk
	typ, err := s.g.resolvePermission(o.Type, permission, &s.r)
	if err != nil {
		return Denied, 0, err
	}
	if subject != s.subject {
		resolved, err := s.g.resolveSubject(s.view, &subject, &s.r)
		if err != nil {
			return Denied, 0, err
		}
		s.subject, s.r.inline[0], s.r.n = subject, resolved, 1
		w.reset()
		w.begin(s.ctx, s.g, &s.view, &s.r)
		w.reusesMemo = true
	}
	object := s.r.node(s.view, s.g.types[typ].sym, o)
	w.locals = s.r.locals
	w.nextDecision(0)
	var a Answer
	err = w.answer(s.r.Program, object, &a)
	if !w.isReusable() {
		w.reset()
	}
	return a.Decision, w.reads, err
}

// Close ends the session.
func (s *Session) Close() {
	s.walk.end()
	walks.Put(s.walk)
	s.walk = nil
}
