package reason

import (
	"context"
	"fmt"
	"slices"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/graph/impact"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// Kept is an access that a deleted tuple grants, and that its subject keeps in other ways.
type Kept struct {
	Object     tuple.Object
	Permission string
	Subject    tuple.Subject
	// Grants holds the ways that remain.
	Grants
	isRelation bool
}

// maxKept limits the result of FindKept.
const maxKept = 10

// FindKept looks at each tuple that q.Overrides delete, and returns the permissions on its object that it gives
// its subject and that the subject still has after all the overrides. It ignores the object, the permission and
// the subjects of q. The search stops at maxKept results or maxFindReads reads, so an empty result proves nothing.
// It returns the number of reads, and fails only if ctx or the scheduler ends it.
func FindKept(ctx context.Context, g *graph.Graph, v store.View, q graph.Question) (kept []Kept, reads int, err error) {
	changes := q.Overrides
	q.Overrides = nil
	s := &search{ctx: ctx, graph: g, view: v, question: &q, budget: maxFindReads}
	for _, deleted := range changes {
		definition := g.Schema().Definition(deleted.Object.Type)
		if deleted.Effect != graph.EffectHide || deleted.Subject.IsWildcard() || definition == nil {
			continue
		}
		hasPermissions := slices.ContainsFunc(definition.Relations, isComputed)
		for _, relation := range definition.Relations {
			k := Kept{Object: deleted.Object, Permission: relation.Name, Subject: deleted.Subject, isRelation: !relation.IsPermission()}
			if s.budget <= 0 || len(kept) == maxKept || hasPermissions && !isComputed(relation) || slices.ContainsFunc(kept, k.isSameAccess) {
				continue
			}
			q.Object, q.Permission, q.Subjects = k.Object, k.Permission, []tuple.Subject{k.Subject}
			if before := s.grants(nil); !before.uses(deleted.Key()) {
				continue
			}
			k.Grants = s.grants(changes)
			if len(k.Access) > 0 {
				kept = append(kept, k)
			}
		}
	}
	return kept, s.reads, s.err
}

func isComputed(r *schema.Relation) bool { return r.Rewrite != nil }

func (k *Kept) isSameAccess(other Kept) bool {
	return k.Object == other.Object && k.Permission == other.Permission && k.Subject == other.Subject
}

// grants returns the ways of access after the changes. It returns none if the question fails.
func (s *search) grants(changes []graph.Override) Grants {
	grants, err := FindGrants(s.ctx, s.graph, s.view, s.changed(changes), MaxGrants)
	s.charge(grants.Reads, err)
	return grants
}

// uses reports whether the tuple with the key is on a granting path.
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

// groups returns the number of groups that the ways begin with, or 0 if a way does not begin with a membership.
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
