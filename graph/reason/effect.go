package reason

import (
	"slices"
	"time"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/graph/impact"
	"github.com/pemba-authz/pemba/tuple"
)

// Effects are the side effects of a remedy: the accesses that it changes, other than the one in question and
// the remedy's own tuples. They are computed without the question's context and contextual tuples.
type Effects struct {
	// Impact holds all side effects. It omits the permissions that are known not to change.
	Impact impact.Result

	// OtherSubjects and OtherObjects count the subjects and the objects in Impact, apart from those of the
	// question. A wildcard counts as impact.Everybody. If Impact is incomplete, they are lower bounds.
	OtherSubjects, OtherObjects int

	// Permissions, Objects and Subjects are the parts of Impact that differ from the question in one respect.

	// Permissions names the other permissions that the subject gains or loses on the object.
	Permissions Effect
	// Objects holds the IDs of other objects of the same type on which the subject gains or loses the permission.
	Objects Effect
	// Subjects holds the IDs of other subjects of the same type that gain or lose the permission on the
	// object. "*" stands for all subjects that no tuple names.
	Subjects Effect
}

// Effect lists the permissions, objects or subjects for which access is gained and lost.
type Effect struct {
	Gained, Lost Names
	// Truncated means that the comparison was incomplete, so the effect is unknown.
	Truncated bool
}

// Names is a number of names, of which only the first few are kept.
type Names struct {
	Count int
	// First holds at most maxNames of the names.
	First []string
}

const maxNames = 20

// size returns the number of changed accesses.
func (e *Effects) size() int {
	n := 0
	for _, p := range e.Impact.Permissions {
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
	names.Count++
	if len(names.First) < maxNames {
		names.First = append(names.First, name)
	}
}

// effects computes the side effects of changes, within the remaining budget.
func (s *search) effects(changes []graph.Override) (e Effects) {
	q := s.question
	asked, subject := impact.Member{Type: q.Object.Type, Name: q.Permission}, q.Subjects[0]
	if subject.Relation == tuple.Plain {
		subject.Relation = ""
	}
	subjects, objects := map[tuple.Subject]bool{}, map[tuple.Object]bool{}
	hasWildcard := false
	var timeLimit time.Duration
	if !s.end.IsZero() {
		timeLimit = max(time.Until(s.end), 1)
	}
	result, err := impact.Compare(s.ctx, s.view, &impact.Question{
		Old: s.graph, New: s.graph, Tuples: changes, Now: q.Now, Limits: q.Limits, Scheduler: q.Scheduler,
		Time: timeLimit, Reads: max(s.budget, 1), Examples: maxNames, Relation: asked, Subject: subject,
		Counts: func(a impact.Access) bool {
			key := tuple.Key{Object: a.Object, Relation: a.Permission, Subject: a.Subject}
			isObject := a.Object == q.Object
			isPermission := a.Permission == q.Permission
			isSubject := a.Subject == subject
			switch {
			case isObject && isPermission && isSubject:
				// This is the intended effect.
				return false
			case !a.Subject.IsWildcard() && slices.ContainsFunc(changes, func(t graph.Override) bool { return t.Key() == key }):
				// This access is one of the remedy's own tuples.
				return false
			case isObject && isSubject:
				e.Permissions.add(a.Permission, a.Direction())
			case isPermission && isSubject && a.Object.Type == q.Object.Type:
				e.Objects.add(a.Object.ID, a.Direction())
			case isObject && isPermission && a.Subject.Type == subject.Type && subject.Relation == "":
				e.Subjects.add(a.Subject.ID, a.Direction())
			}
			if !isSubject {
				subjects[a.Subject] = true
				hasWildcard = hasWildcard || a.Subject.IsWildcard()
			}
			if !isObject {
				objects[a.Object] = true
			}
			return true
		},
	})
	s.charge(result.Reads, err)
	e.OtherSubjects, e.OtherObjects = len(subjects), len(objects)
	if hasWildcard {
		e.OtherSubjects = impact.Everybody
	}
	e.Impact.Permissions = slices.DeleteFunc(result.Permissions, func(p impact.Permission) bool { return p.IsUnchanged() })
	// An incomplete comparison makes the corresponding lists unknown.
	for _, p := range e.Impact.Permissions {
		switch {
		case p.IsComplete:
			// Nothing is missing.
		case p.Member == asked:
			e.Objects, e.Subjects = Effect{Truncated: true}, Effect{Truncated: true}
		case p.Type == asked.Type:
			e.Permissions = Effect{Truncated: true}
		}
	}
	// If the subject is a userset, the effect on other usersets is unknown, because they are not compared.
	e.Subjects.Truncated = e.Subjects.Truncated || subject.Relation != ""
	return e
}
