package reason

import (
	"math"
	"slices"
	"time"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/graph/impact"
	"github.com/pemba-authz/pemba/tuple"
)

// Effects are what a remedy changes beside the answer and its own tuples. They are those on stored
// data: they do not depend on the question's context and contextual tuples.
type Effects struct {
	Impact impact.Result // without the permissions that are known not to change

	// Parts of Impact:

	Permissions Effect // names of other permissions that the subject has on the object
	Objects     Effect // IDs of other objects of the type on which the subject has the permission
	Subjects    Effect // IDs of other subjects of the type that have the permission on the object; "*" means all that no tuple names
}

// Effect is who or what gains and loses access.
type Effect struct {
	Gained, Lost Names
	Truncated    bool // nothing is known
}

// Names are counted names.
type Names struct {
	Count int
	First []string // the first maxNames
}

const maxNames = 20

// size orders remedies. What is incomplete comes last, and what concerns everybody before it.
func (e *Effects) size() int {
	if !e.Impact.IsComplete() {
		return math.MaxInt
	}
	n := 0
	for _, p := range e.Impact.Permissions {
		if p.Gained.HasWildcard || p.Lost.HasWildcard || p.Uncertain.HasWildcard {
			return math.MaxInt - 1
		}
		n += p.Gained.Count + p.Lost.Count + p.Uncertain.Count
	}
	return n
}

func (e *Effect) add(name string, direction int) {
	if direction == 0 {
		return
	}
	names := &e.Gained
	if direction < 0 {
		names = &e.Lost
	}
	if names.Count++; len(names.First) < maxNames {
		names.First = append(names.First, name)
	}
}

// effects compares everything that the changes can reach, with what is left of the budget.
func (s *search) effects(changes []graph.Override) (e Effects) {
	q := s.question
	asked, subject := impact.Member{Type: q.Object.Type, Name: q.Permission}, q.Subjects[0]
	if subject.Relation == tuple.Plain {
		subject.Relation = ""
	}
	var left time.Duration // 0 = no limit
	if !s.end.IsZero() {
		left = max(time.Until(s.end), 1)
	}
	result, err := impact.Compare(s.ctx, s.view, &impact.Question{
		Old: s.graph, New: s.graph, Tuples: changes, Now: q.Now, Limits: q.Limits, Scheduler: q.Scheduler,
		Time: left, Reads: max(s.budget, 1), Examples: maxNames, Relation: asked, Subject: subject,
		Counts: func(a impact.Access) bool {
			key := tuple.Key{Object: a.Object, Relation: a.Permission, Subject: a.Subject}
			switch isObject, isPermission, isSubject := a.Object == q.Object, a.Permission == q.Permission, a.Subject == subject; {
			case isObject && isPermission && isSubject:
				return false
			case !a.Subject.IsWildcard() && slices.ContainsFunc(changes, func(t graph.Override) bool { return t.Key() == key }):
				return false
			case isObject && isSubject:
				e.Permissions.add(a.Permission, a.Direction())
			case isPermission && isSubject && a.Object.Type == q.Object.Type:
				e.Objects.add(a.Object.ID, a.Direction())
			case isObject && isPermission && a.Subject.Type == subject.Type && subject.Relation == "":
				e.Subjects.add(a.Subject.ID, a.Direction())
			}
			return true
		},
	})
	s.charge(result.Reads, err)
	e.Impact.Permissions = slices.DeleteFunc(result.Permissions, func(p impact.Permission) bool { return p.IsUnchanged() })
	for _, p := range e.Impact.Permissions {
		switch {
		case p.IsComplete:
		case p.Member == asked:
			e.Objects, e.Subjects = Effect{Truncated: true}, Effect{Truncated: true}
		case p.Type == asked.Type:
			e.Permissions = Effect{Truncated: true}
		}
	}
	e.Subjects.Truncated = e.Subjects.Truncated || subject.Relation != "" // other usersets are not compared
	return e
}
