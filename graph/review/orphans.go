package review

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/graph/impact"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// An Orphan is a permission on an object that nobody would have after a change. A permission counts as held
// if any plain subject or wildcard is allowed or conditional.
type Orphan struct {
	Object     tuple.Object
	Permission string
	// IsOnlySubtracted has the same meaning as Row.IsOnlySubtracted.
	IsOnlySubtracted bool
	// HasAccess is true if the orphaned object can itself act as a subject, and still has some permission
	// after the change. An example is a token that still works but that nobody can revoke.
	HasAccess bool
}

// FindOrphans returns the permissions that would lose their last holder if q.Overrides were applied, sorted
// by object. It examines the permissions that package impact reports as changed. It uses q.Permissions only
// to compute Orphan.HasAccess, and ignores q.Scope and q.Target.
//
// If it reaches a limit, the returned orphans are correct, but isComplete is false.
func FindOrphans(ctx context.Context, g *graph.Graph, v store.View, q *Query, lease graph.Lease) (orphans []Orphan, isComplete bool, err error) {
	s := &orphanSearch{builder: newBuilder(ctx, g, v, q, lease)}
	if err := g.PrepareDependencies(func() error { return s.pause(ctx) }); err != nil {
		return nil, false, err
	}

	limited, cancel := context.WithTimeout(ctx, q.Time)
	defer cancel()

	// The comparison finds every lost access, even for subjects that the overrides do not name.
	var stopErr error
	seen := map[Orphan]bool{}
	examine := func(a impact.Access) bool {
		o := Orphan{Object: a.Object, Permission: a.Permission}
		if stopErr == nil && holds(a.Before) && !holds(a.After) && !seen[o] {
			seen[o] = true
			stopErr = s.examine(limited, o)
		}
		return false
	}

	result, err := impact.Compare(limited, v, &impact.Query{
		Old:       g,
		New:       g,
		Tuples:    q.Overrides,
		Now:       q.Now,
		Limits:    q.Limits,
		Scheduler: q.Scheduler,
		Examples:  1,
		Include:   examine,
	})
	err = cmp.Or(stopErr, err)
	isAtLimit := errors.As(err, new(*graph.LimitError)) || (limited.Err() != nil && ctx.Err() == nil)
	if err != nil && !isAtLimit {
		return nil, false, err
	}
	isComplete = err == nil && result.IsComplete()

	err = sortWithPauses(ctx, s.builder, s.orphans, func(x, y Orphan) int {
		return cmp.Or(strings.Compare(x.Object.Type, y.Object.Type), strings.Compare(x.Object.ID, y.Object.ID), strings.Compare(x.Permission, y.Permission))
	})
	return s.orphans, isComplete, err
}

func holds(o graph.Outcome) bool { return o == graph.OutcomeAllowed || o == graph.OutcomeConditional }

// An orphanSearch is the state of FindOrphans.
type orphanSearch struct {
	*builder
	orphans []Orphan
	// lastHolder is the last subject found to hold a permission. It often holds the next permission too, so
	// it is checked first. A check is much cheaper than listing subjects.
	lastHolder tuple.Subject
}

// errHolder is a sentinel that stops a list query as soon as it finds a subject with access.
var errHolder = errors.New("there is a holder")

func (s *orphanSearch) stopAtHolder(row Row) error {
	if !holds(row.Outcome) {
		return nil
	}
	s.lastHolder = row.Subject
	return errHolder
}

// examine adds o to s.orphans if its permission has no holder.
func (s *orphanSearch) examine(ctx context.Context, o Orphan) error {
	if err := s.grow(rowBytes + len(o.Object.ID)); err != nil {
		return err
	}

	if s.lastHolder.ID != "" {
		// If the check fails, fall back to listing the subjects.
		result, err := s.graph.Check(ctx, s.view, s.checkOf(s.lastHolder, o.Permission, o.Object))
		if err == nil && result.Decision != graph.Denied {
			return nil
		}
	}

	object := tuple.Subject{Type: o.Object.Type, ID: o.Object.ID}
	err := s.listSubjects(ctx, Permission{o.Object.Type, o.Permission}, object, s.stopAtHolder)
	if errors.Is(err, errHolder) {
		return nil
	}

	for _, p := range s.Permissions {
		if err == nil && slices.Contains(s.graph.SubjectTypes(p.Type, p.Name), object.Type) {
			err = s.listObjects(ctx, p, object, s.stopAtHolder)
		}
	}
	o.HasAccess = errors.Is(err, errHolder)
	if err != nil && !o.HasAccess {
		return err
	}

	o.IsOnlySubtracted = s.graph.Dependencies().IsOnlySubtracted(o.Object.Type, o.Permission)
	s.orphans = append(s.orphans, o)
	return nil
}
