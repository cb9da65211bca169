package reason

import (
	"fmt"
	"slices"
	"time"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/graph/impact"
	"github.com/pemba-authz/pemba/internal/numfmt"
	"github.com/pemba-authz/pemba/tuple"
)

// Effects are the side effects of a remedy: the changes in access other than the intended one and the
// remedy's own tuples. They are computed without the query's caveat context and contextual tuples.
type Effects struct {
	// Impact holds all side effects. It omits the permissions that are known not to change.
	Impact impact.Result

	// OtherSubjects and OtherObjects count the subjects and objects in Impact, excluding the queried subject
	// and object. A wildcard counts as impact.Everybody. If Impact is incomplete, they are lower bounds.
	OtherSubjects, OtherObjects int

	// These are short descriptions of the affected subjects and objects, such as "user:ann" and "12 objects".
	subjects, objects string
	// exceedsCount is true if counting stopped at the threshold MaxCountedObjects.
	exceedsCount bool
	// reach is the number of permissions that the changes can affect according to the schema.
	reach int
}

// maxExamples limits the examples for each permission in Effects.Impact.
const maxExamples = 20

// size returns the number of changed accesses.
func (e *Effects) size() int {
	n := 0
	for _, p := range e.Impact.Permissions {
		n += p.Gained.Count + p.Lost.Count + p.Uncertain.Count
	}
	return n
}

// effects computes the side effects of changes, within the remaining budget.
func (s *search) effects(changes []graph.Override) (effects Effects) {
	query := s.query
	queried := impact.Member{Type: query.Object.Type, Name: query.Permission}
	subject := query.Subjects[0]
	if subject.Relation == tuple.NonUserset {
		subject.Relation = ""
	}

	subjects := map[tuple.Subject]bool{}
	objects := map[tuple.Object]bool{}
	hasWildcard := false
	maxObjects := s.graph.Thresholds().MaxCountedObjects
	var timeLimit time.Duration
	if !s.end.IsZero() {
		timeLimit = max(time.Until(s.end), 1)
	}

	result, err := impact.Compare(s.ctx, s.view, &impact.Query{
		Old:       s.graph,
		New:       s.graph,
		Tuples:    changes,
		Now:       query.Now,
		Limits:    query.Limits,
		Scheduler: query.Scheduler,
		Time:      timeLimit,
		Reads:     max(s.budget, 1),
		Examples:  maxExamples,
		Relation:  queried,
		Subject:   subject,
		// Add one, because the queried object may be counted too.
		Objects: maxObjects + 1,
		Include: func(a impact.Access) bool {
			key := tuple.Key{Object: a.Object, Relation: a.Permission, Subject: a.Subject}
			isObject := a.Object == query.Object
			isPermission := a.Permission == query.Permission
			isSubject := a.Subject == subject
			switch {
			case isObject && isPermission && isSubject:
				// This is the intended effect.
				return false
			case !a.Subject.IsWildcard() && slices.ContainsFunc(changes, func(override graph.Override) bool { return override.Key() == key }):
				// This access is one of the remedy's own tuples.
				return false
			}

			subjects[a.Subject] = true
			objects[a.Object] = true
			hasWildcard = hasWildcard || (!isSubject && a.Subject.IsWildcard())
			return true
		},
	})
	s.charge(result.Reads, err)

	effects.subjects = describe(subjects, "subjects")
	effects.objects = describe(objects, "objects")
	effects.reach = len(result.Permissions)
	delete(subjects, subject)
	delete(objects, query.Object)
	effects.OtherSubjects, effects.OtherObjects = len(subjects), len(objects)

	if !result.IsComplete() && effects.OtherObjects > maxObjects {
		effects.exceedsCount = true
		effects.objects = "more than " + numfmt.Thousands(maxObjects) + " objects"
		if effects.OtherSubjects > 1 {
			effects.subjects = "at least " + effects.subjects
		} else if effects.OtherSubjects > 0 || !s.allNameSubject(changes...) {
			effects.subjects += " and possibly others"
		}
	}
	if hasWildcard {
		effects.OtherSubjects = impact.Everybody
		effects.subjects = "everybody"
	}

	effects.Impact.Permissions = slices.DeleteFunc(result.Permissions, func(p impact.Permission) bool { return p.IsUnchanged() })
	return effects
}

// describe summarizes a set as text, such as "12 objects". A set with one element is described by that
// element.
func describe[T comparable](set map[T]bool, plural string) string {
	for only := range set {
		if len(set) == 1 {
			return fmt.Sprint(only)
		}
	}
	return numfmt.Thousands(len(set)) + " " + plural
}
