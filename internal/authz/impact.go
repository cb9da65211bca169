package authz

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/graph/impact"
	"github.com/pemba-authz/pemba/internal/apierr"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// Impact says who gains and who loses access by a change.
type (
	Impact       = impact.Result
	AccessChange = impact.Access
)

const maxImpactExamples = 20 // of each permission and direction

// WritePreview is what a write would change.
type WritePreview struct {
	Impact    Impact // without the permissions that are known not to change
	Unchanged []int  // indexes of the updates without effect
	Token     string
}

// PreviewWrite validates updates like Write, and compares for up to limit who has access with and
// without them, at the latest view. It writes nothing.
func (s *Service) PreviewWrite(ctx context.Context, tenant string, updates []Update, limit time.Duration) (*WritePreview, error) {
	v, err := s.view(ctx, tenant, Consistency{Mode: Latest})
	if err != nil {
		return nil, err
	}
	g, _, err := s.graphOf(ctx, v)
	if err != nil {
		return nil, err
	}
	if err := checkUpdates(g, updates); err != nil {
		return nil, err
	}
	out, q, now := &WritePreview{Token: s.token(v)}, impact.Question{Old: g, New: g}, s.timeOf(v)
	for i, u := range updates {
		t := u.Tuple
		switch _, exists := liveTuple(v, t.Key(), now); {
		case u.Op == Replace:
			return nil, &Error{Reason: apierr.InvalidField, Field: fmt.Sprintf("updates[%d].operation", i),
				Message: "a replacement has no preview", Fix: "send the new tuple, and deletions of the others"}
		case u.Op == Create && exists:
			return nil, outcomeError(store.Outcome{Code: store.CodeAlreadyExists, Index: i, Detail: t.Key().String()}, &store.Command{})
		case u.Op == Delete:
			t = tuple.Tuple{Object: t.Object, Relation: t.Relation, Subject: t.Subject, Expires: graph.Hidden}
		}
		if q.Tuples = append(q.Tuples, t); impact.IsNoop(v, t, now) {
			out.Unchanged = append(out.Unchanged, i)
		}
	}
	t := &task{scheduler: s.scheduler}
	defer t.release()
	if out.Impact, err = s.compare(ctx, v, t, limit, q); err != nil {
		return nil, err
	}
	out.Impact.Permissions = slices.DeleteFunc(out.Impact.Permissions, func(p impact.Permission) bool { return p.IsUnchanged() })
	return out, nil
}

// compare finds the impact of the change in q, for up to limit.
func (s *Service) compare(ctx context.Context, v store.View, t *task, limit time.Duration, q impact.Question) (Impact, error) {
	q.Now, q.Limits, q.Scheduler, q.Examples = s.timeOf(v), s.opts.Limits, t, maxImpactExamples
	q.Time = max(beforeDeadline(ctx, limit), 1) // 0 would be no limit
	result, err := impact.CompareOverTime(ctx, v, q)
	spendReads(ctx, result.Reads)
	if err != nil {
		return Impact{}, questionError(err)
	}
	return *result, nil
}
