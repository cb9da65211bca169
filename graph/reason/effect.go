package reason

import (
	"slices"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/tuple"
)

// Effects are what a remedy changes beside the answer. Only "allowed" counts as access.
type Effects struct {
	Permissions Effect // names of other permissions that the subject has on the object
	Objects     Effect // IDs of other objects of the type on which the subject has the permission
	Subjects    Effect // IDs of other subjects of the type that have the permission on the object; "*" means all that no tuple names
}

// Effect is who or what gains and loses access.
type Effect struct {
	Gained, Lost Names
	Truncated    bool // there may be more
}

// Names are counted names.
type Names struct {
	Count int
	First []string // the first maxNames
}

const maxNames = 20

// size orders remedies. What is incomplete comes last.
func (e *Effects) size() int {
	n := 0
	for _, part := range []*Effect{&e.Permissions, &e.Objects, &e.Subjects} {
		n += part.Gained.Count + part.Lost.Count
		if part.Truncated || slices.Contains(part.Gained.First, tuple.Wildcard) || slices.Contains(part.Lost.First, tuple.Wildcard) {
			n += 1 << 40
		}
	}
	return n
}

// compare counts a name whose decision may have changed.
func (e *Effect) compare(name string, before, after graph.Decision) {
	names := &e.Gained
	switch {
	case (before == graph.Allowed) == (after == graph.Allowed):
		return
	case before == graph.Allowed:
		names = &e.Lost
	}
	if names.Count++; len(names.First) < maxNames {
		names.First = append(names.First, name)
	}
}

func (s *search) effects(changes []tuple.Tuple) (e Effects) {
	s.withShare(3, func() { e.Permissions = s.permissions(changes) })
	s.withShare(2, func() { e.Objects = s.objects(changes) })
	s.withShare(1, func() { e.Subjects = s.subjects(changes) })
	return e
}

// decide returns the decision about an object, a permission or a subject in place of that of the
// question. An error counts as denied.
func (s *search) decide(changes []tuple.Tuple, replace func(q *graph.Question)) graph.Decision {
	q := s.changed(changes)
	replace(q)
	a, err := s.graph.Check(s.ctx, s.view, q)
	if !s.charge(a.Reads, err) {
		return graph.Denied
	}
	return a.Decision
}

// compareAll compares the decisions without the changes and with them for each name, which ask puts
// into the question.
func (s *search) compareAll(e *Effect, names []string, changes []tuple.Tuple, ask func(name string) func(q *graph.Question)) {
	for _, name := range names {
		before, after := s.decide(nil, ask(name)), s.decide(changes, ask(name))
		if s.budget <= 0 {
			e.Truncated = true
			return
		}
		e.compare(name, before, after)
	}
}

func (s *search) permissions(changes []tuple.Tuple) (e Effect) {
	names := s.graph.Schema().Definition(s.question.Object.Type).Permissions()
	names = slices.DeleteFunc(names, func(name string) bool { return name == s.question.Permission })
	s.compareAll(&e, names, changes, func(name string) func(q *graph.Question) {
		return func(q *graph.Question) { q.Permission = name }
	})
	return e
}

// objects lists the subject's objects with the changes and without, and checks each on the other
// side.
func (s *search) objects(changes []tuple.Tuple) (e Effect) {
	if s.areIsolated(changes) {
		return e
	}
	for _, side := range [][]tuple.Tuple{changes, nil} {
		q := s.changed(side)
		list := graph.ObjectsQuestion{Type: q.Object.Type, Permission: q.Permission, Subjects: q.Subjects, Context: q.Context,
			Contextual: q.Contextual, Hypothetical: true, Now: q.Now, Limits: s.listLimits(q), Scheduler: q.Scheduler}
		cost, err := s.graph.ListObjects(s.ctx, s.view, &list, func(l graph.Listed) bool {
			if l.Decision == graph.Allowed && l.Err == nil && l.ID != q.Object.ID {
				s.compareOtherSide(&e, side, changes, l, func(q *graph.Question) { q.Object.ID = l.ID })
			}
			return s.budget > 0
		})
		e.Truncated = !s.charge(cost.Reads, err) || s.budget <= 0 || e.Truncated
	}
	return e
}

// subjects is like objects. Subjects that are not listed have the decision of the wildcard.
func (s *search) subjects(changes []tuple.Tuple) (e Effect) {
	if s.concernOnlySubject(changes) {
		return e
	}
	if members, ok := s.members(changes, &e); ok {
		s.compareAll(&e, members, changes, asSubject)
		return e
	}
	seen := map[string]bool{s.question.Subjects[0].ID: true}
	for _, side := range [][]tuple.Tuple{changes, nil} {
		isWhole := s.listSubjects(side, s.question.Object, s.question.Permission, func(l graph.Listed) bool {
			if !seen[l.ID] {
				seen[l.ID] = true
				s.compareOtherSide(&e, side, changes, l, asSubject(l.ID))
			}
			return s.budget > 0
		})
		e.Truncated = !isWhole || s.budget <= 0 || e.Truncated
	}
	return e
}

// listSubjects lists the subjects of the question's kind that have a permission. It reports false
// if an error has ended the list.
func (s *search) listSubjects(changes []tuple.Tuple, o tuple.Object, permission string, yield func(l graph.Listed) bool) bool {
	q := s.changed(changes)
	cost, err := s.graph.ListSubjects(s.ctx, s.view, &graph.SubjectsQuestion{
		Object: o, Permission: permission, Type: q.Subjects[0].Type, Relation: q.Subjects[0].Relation,
		Context: q.Context, Contextual: q.Contextual, Hypothetical: true, Now: q.Now, Limits: s.listLimits(q), Scheduler: q.Scheduler,
	}, yield)
	return s.charge(cost.Reads, err)
}

// members returns the other subjects that can depend on a single changed tuple which names a
// group: its members. It reports false if they are too many to name, or if others can depend on
// the tuple, too.
func (s *search) members(changes []tuple.Tuple, e *Effect) (ids []string, ok bool) {
	t := changes[0]
	if len(changes) > 1 || t.Subject.Relation == "" || s.isFollowed(t) {
		return nil, false
	}
	if t.Expires == graph.Hidden {
		changes = nil // with the tuple
	}
	isAll := false
	isWhole := s.listSubjects(changes, t.Subject.Object(), t.Subject.Relation, func(l graph.Listed) bool {
		if isAll = l.ID == tuple.Wildcard; l.ID != s.question.Subjects[0].ID {
			ids = append(ids, l.ID)
		}
		return !isAll
	})
	e.Truncated = !isWhole && !isAll
	return ids, !isAll
}

// asSubject returns a function that replaces the ID of a question's subject.
func asSubject(id string) func(q *graph.Question) {
	if id == tuple.Wildcard {
		id = "\u2400nobody" // no tuple has this ID
	}
	return func(q *graph.Question) {
		subject := q.Subjects[0]
		subject.ID = id
		q.Subjects = []tuple.Subject{subject}
	}
}

// listLimits gives a list half of what is left, so that there is something for the checks.
func (s *search) listLimits(q *graph.Question) graph.Limits {
	limits := q.Limits
	limits.Reads, limits.List = s.question.Limits.Reads, max(s.budget/2, 1)
	return limits
}

// compareOtherSide compares a result of the list for side, which is changes or nil, with the other one.
func (s *search) compareOtherSide(e *Effect, side, changes []tuple.Tuple, l graph.Listed, replace func(q *graph.Question)) {
	before, after := graph.Denied, graph.Denied
	if side == nil {
		if l.Err == nil {
			before = l.Decision
		}
		after = s.decide(changes, replace)
	} else {
		if l.Err == nil {
			after = l.Decision
		}
		before = s.decide(nil, replace)
	}
	if s.budget > 0 {
		e.compare(l.ID, before, after)
	}
}

// areIsolated reports whether no other object can depend on the changed tuples: they all belong to the
// question's object, which is the subject of no tuple.
func (s *search) areIsolated(changes []tuple.Tuple) bool {
	o := s.question.Object
	isSubject := func(t tuple.Tuple) bool { return t.Subject.Object() == o }
	for range s.view.Tuples(tuple.Filter{SubjectType: o.Type, SubjectID: o.ID}) {
		return false
	}
	return !slices.ContainsFunc(changes, func(t tuple.Tuple) bool { return t.Object != o || isSubject(t) }) &&
		!slices.ContainsFunc(s.question.Contextual, isSubject)
}

// concernOnlySubject reports whether no other subject can depend on the changed tuples: they all
// name the question's subject, and no arrow follows them.
func (s *search) concernOnlySubject(changes []tuple.Tuple) bool {
	return !slices.ContainsFunc(changes, func(t tuple.Tuple) bool {
		return t.Subject != s.question.Subjects[0] || t.Subject.Relation != "" || s.isFollowed(t)
	})
}

// isFollowed reports whether an arrow follows the relation of t.
func (s *search) isFollowed(t tuple.Tuple) bool {
	return slices.ContainsFunc(s.graph.Schema().Definition(t.Object.Type).Relations, func(r *schema.Relation) bool {
		return r.Rewrite != nil && follows(r.Rewrite, t.Relation)
	})
}

// follows reports whether an arrow of e follows a relation.
func follows(e schema.Expr, relation string) bool {
	if a, ok := e.(*schema.Arrow); ok {
		return a.Tupleset == relation
	}
	return slices.ContainsFunc(schema.Children(e), func(c schema.Expr) bool { return follows(c, relation) })
}
