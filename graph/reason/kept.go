package reason

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/graph/impact"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// Kept describes access that survives the deletion of a tuple. The tuple grants the permission, but the
// subject also has it in other ways.
type Kept struct {
	Object     tuple.Object
	Permission string
	Subject    tuple.Subject
	// Grants holds the ways that remain.
	Grants
	isRelation bool
}

const (
	// maxKept is the maximum number of results from FindKept.
	maxKept = 10
)

// FindKept finds access that survives the deletions in q.Overrides. For each deleted tuple, it returns the
// permissions that the tuple grants and that its subject still has after all the overrides. It examines the
// tuple's object and the nearest objects that refer to it, such as the documents shared with a group. It
// ignores q.Object, q.Permission and q.Subjects.
//
// The search is bounded, so an empty result proves nothing. FindKept fails only if ctx is canceled or the
// scheduler fails.
func FindKept(ctx context.Context, g *graph.Graph, v store.View, q graph.Query) (kept []Kept, err error) {
	changes := q.Overrides
	q.Overrides = nil
	s := &search{ctx: ctx, graph: g, view: v, query: &q, budget: g.Thresholds().MaxFindReads}

	examined := 0
	for _, deleted := range changes {
		if deleted.Effect != graph.EffectHide || deleted.Subject.IsWildcard() {
			continue
		}
		for _, k := range s.keptCandidates(deleted.Key()) {
			if s.budget <= 0 || len(kept) == maxKept || examined == g.Thresholds().MaxKeptCandidates {
				return kept, s.err
			}
			if slices.ContainsFunc(kept, k.isSameAccess) {
				continue
			}

			examined++
			q.Object = k.Object
			q.Permission = k.Permission
			q.Subjects = []tuple.Subject{k.Subject}
			k.Grants = s.grants(changes)
			if len(k.Access) == 0 {
				continue
			}

			// Report the access only if the deleted tuple was one of the ways to it. If there are too many
			// ways to list, assume that it was.
			before := s.grants(nil)
			if before.uses(deleted.Key()) || before.HasMore {
				kept = append(kept, k)
			}
		}
	}
	return kept, s.err
}

// keptCandidates returns the accesses that a stored tuple may grant to its subject. Their Grants fields are
// not set. The candidates are the public permissions of nearby objects. For a type without permissions, its
// relations are used instead.
func (s *search) keptCandidates(key tuple.Key) (candidates []Kept) {
	if _, exists := s.view.Stored(key); !exists {
		return nil
	}
	for _, object := range s.referringObjects(key.Object) {
		definition := s.graph.Schema().Definition(object.Type)
		if definition == nil {
			continue
		}
		hasPermissions := slices.ContainsFunc(definition.Relations, isComputed)
		for _, relation := range definition.Relations {
			if (isComputed(relation) && !s.graph.Schema().IsPrivate(relation)) || !hasPermissions {
				candidates = append(candidates, Kept{Object: object, Permission: relation.Name, Subject: key.Subject, isRelation: !relation.IsPermission()})
			}
		}
	}
	return candidates
}

// errBudgetSpent ends a scan when the search has no reads left.
var errBudgetSpent = errors.New("the search has used its budget")

// referringObjects returns the given object and the objects that refer to it, directly or through a chain of
// tuples. The nearest objects come first. It returns at most MaxKeptObjects objects.
func (s *search) referringObjects(start tuple.Object) []tuple.Object {
	objects := []tuple.Object{start}
	canContinue := func() bool { return len(objects) < s.graph.Thresholds().MaxKeptObjects && s.budget > 0 }
	pause := func() error {
		s.charge(store.ScanStep, nil)
		if s.budget <= 0 {
			return errBudgetSpent
		}
		return nil
	}

	for i := 0; i < len(objects) && canContinue(); i++ {
		err := s.view.Scan(tuple.Filter{SubjectType: objects[i].Type, SubjectID: objects[i].ID}, nil, pause, func(t tuple.Tuple) bool {
			s.charge(1, nil)
			if !slices.Contains(objects, t.Object) {
				objects = append(objects, t.Object)
			}
			return canContinue()
		})
		if err != nil {
			break
		}
	}
	return objects
}

func isComputed(r *schema.Relation) bool { return r.Rewrite != nil }

func (k *Kept) isSameAccess(other Kept) bool {
	return k.Object == other.Object && k.Permission == other.Permission && k.Subject == other.Subject
}

// grants returns the ways in which the subject has access once the changes are applied. It returns no ways if
// the query fails.
func (s *search) grants(changes []graph.Override) Grants {
	grants, err := FindGrants(s.ctx, s.graph, s.view, s.changed(changes), MaxGrants)
	s.charge(grants.Reads, err)
	return grants
}

// uses reports whether the given tuple is on a granting path.
func (g *Grants) uses(key tuple.Key) bool {
	return slices.ContainsFunc(g.Access, func(a Access) bool {
		return slices.ContainsFunc(slices.Concat(a.Paths...), func(s *graph.Step) bool { return s.Tuple.Key() == key })
	})
}

// String returns a sentence such as "user:mia keeps the permission view on document:salaries through 2 groups".
func (k *Kept) String() string {
	noun, count := "other path", len(k.Access)
	if groups := k.groups(); groups > 0 {
		noun, count = "group", groups
	}
	through := fmt.Sprintf("%d %s", count, noun)
	if count > 1 {
		through += "s"
	}
	if k.HasMore {
		through = "at least " + through
	}
	if k.Decision == graph.Conditional {
		through += ", if a caveat allows it"
	}
	return fmt.Sprintf("%s keeps %s on %s through %s", k.Subject, impact.Naming(k.isRelation, k.Permission), k.Object, through)
}

// groups returns the number of distinct groups through which the subject keeps access. It returns 0 if any
// remaining path does not begin with a group membership.
func (k *Kept) groups() int {
	groups := map[tuple.Object]bool{}
	for _, a := range k.Access {
		if len(a.Paths) != 1 || len(a.Paths[0]) < 2 || a.Paths[0][1].Tuple.Subject.Relation == "" {
			return 0
		}
		groups[a.Paths[0][0].Tuple.Object] = true
	}
	return len(groups)
}
