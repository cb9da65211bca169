package graph

import (
	"context"

	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// A Session runs many checks that differ only in their object, permission and subject. Consecutive checks of
// the same subject share their work. A Session is not safe for concurrent use.
//
// It is meant for objects and subjects that appear in tuples. Any other name is kept in memory until the
// session is closed.
type Session struct {
	ctx  context.Context
	g    *Graph
	view store.View
	r    Resolved
	walk *walk
	// subject is the subject of the most recent check. It is zero before the first check.
	subject tuple.Subject
}

// OpenSession returns a session whose checks use all fields of q except Object, Permission and
// Subjects. It fails if the contextual tuples or overrides are invalid. The caller must close the session.
func (g *Graph) OpenSession(ctx context.Context, v store.View, q *Query) (*Session, error) {
	s := &Session{ctx: ctx, g: g, view: v, r: Resolved{Context: q.Context, Now: q.Now, Scheduler: q.Scheduler, limits: q.Limits.withDefaults()}}
	if q.hasContextual() {
		if err := g.resolveContextual(ctx, v, q, &s.r); err != nil {
			return nil, err
		}
	}
	s.walk = walks.Get().(*walk)
	return s, nil
}

// Check checks whether the subject has the permission on o. It returns the same decision and error as
// Graph.Check would, along with the number of reads.
func (s *Session) Check(o tuple.Object, permission string, subject tuple.Subject) (d Decision, reads int, err error) {
	w := s.walk
	typ, err := s.g.resolvePermission(o.Type, permission, &s.r)
	if err != nil {
		return Denied, 0, s.g.withSwapHint(err, o.ID, subject)
	}

	if subject != s.subject {
		resolved, err := s.g.resolveSubject(s.view, &subject, &s.r)
		if err != nil {
			return Denied, 0, err
		}
		s.subject = subject
		s.r.inline[0] = resolved
		s.r.n = 1
		w.reset()
		w.begin(s.ctx, s.g, &s.view, &s.r)
		w.reusesMemo = true
	}

	object := s.r.idOf(s.view, s.g.types[typ].sym, o)
	w.locals = s.r.locals
	w.nextDecision(0)

	var a Result
	err = w.evalQuery(s.r.Program, object, &a)
	if !w.isReusable() {
		w.reset()
	}
	return a.Decision, w.totalReads(), err
}

// Close ends the session.
func (s *Session) Close() {
	s.walk.end()
	walks.Put(s.walk)
	s.walk = nil
}
