package authz

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"time"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/graph/constraint"
	"github.com/pemba-authz/pemba/graph/impact"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/store"
)

// A Change is a difference between two schemas, and a ChangeKind classifies it.
type (
	Change     = schema.Change
	ChangeKind = schema.ChangeKind
)

// A SchemaDiff describes the effect that writing a schema would have.
type SchemaDiff struct {
	Changes []Change
	// Effects describes how the changes affect existing types, relations and permissions. See
	// schema.Summarize.
	Effects []schema.Effect
	// Rejection is the error that Schemas.Write would return for the schema, or nil if the write would
	// succeed.
	Rejection *Error
	// HasSchema and HasTuples report whether the tenant currently has a schema and any tuples.
	HasSchema, HasTuples bool
	// Orphans describes the tuples that must be deleted or rewritten before the schema is written.
	Orphans []Orphans
	// Constraints holds a result for each constraint that would apply after the write, followed by the
	// constraints that the write would remove.
	Constraints []ConstraintResult
	Warnings    []Warning
	Text        string // human-readable list of changes
	Token       string
	// Impact is set only if DiffSchemaRequest.ImpactTimeout is positive.
	Impact Impact
}

// A DiffSchemaRequest asks for a comparison of the schema in Source with the tenant's current schema.
type DiffSchemaRequest struct {
	Source      string
	Consistency Consistency
	// ImpactTimeout limits the time spent finding out who gains or loses access. Zero skips that analysis.
	ImpactTimeout time.Duration
	// PrivatePermission optionally names a private permission, as TYPE#NAME, to include in the impact
	// analysis.
	PrivatePermission string
	// Constraints and AllowUnusedValues have the same meaning as in WriteSchemaRequest.
	Constraints       *Constraints
	AllowUnusedValues bool
}

// Diff compares request.Source with the tenant's schema at a view that satisfies request.Consistency.
func (s Schemas) Diff(ctx context.Context, request DiffSchemaRequest) (*SchemaDiff, error) {
	tn := s.tenant
	view, err := tn.view(ctx, request.Consistency)
	if err != nil {
		return nil, err
	}

	constraints, err := constraintChangeAt(view, request.Constraints)
	if err != nil {
		return nil, err
	}
	compiled, err := tn.service.compiler.compileCandidate(ctx, request.Source, constraints.next)
	if err != nil {
		return nil, err
	}
	defer compiled.release()

	next := compiled.graph
	diff := &SchemaDiff{Warnings: compiled.warnings, Token: tn.log.token(view)}
	diff.Constraints = constraint.Compare(constraints.old, constraints.next, compiled.results)

	// A tenant without a schema is compared as if its schema were empty.
	old := &schema.Schema{}
	var current *graph.Graph
	change := &schemaChange{}
	_, _, diff.HasSchema = view.Record(store.SchemaRecord)
	if diff.HasSchema {
		current, _, err = tn.graphOf(ctx, view)
		if err != nil {
			return nil, err
		}
		old = current.Schema()
		change, err = s.changeOf(ctx, current, next, request.AllowUnusedValues)
		if err != nil {
			return nil, err
		}
	}

	for range view.Shapes() {
		diff.HasTuples = true
		break
	}
	diff.Rejection, err = s.rejection(ctx, view, &request, compiled, constraints)
	if err != nil {
		return nil, err
	}

	t, err := acquireSlot(ctx, tn.service.scheduler)
	if err != nil {
		return nil, err
	}
	defer t.release()
	now, err := tn.log.readClock(ctx)
	if err != nil {
		return nil, err
	}

	diff.Orphans, _, err = change.orphans(ctx, t, view, now.Watermark.Time)
	if err != nil {
		return nil, err
	}
	if diff.Rejection == nil && len(diff.Orphans) > 0 {
		diff.Rejection = orphansError(ctx, diff.Orphans)
	}

	diff.Changes, err = schema.Diff(func() error { return t.Pause(ctx) }, old, next.Schema())
	if err != nil {
		return nil, contextError(err)
	}
	diff.Effects = schema.Summarize(old, next.Schema(), diff.Changes)
	var text strings.Builder
	if err := schema.WriteChanges(&text, diff.Changes); err != nil {
		return nil, internal(err)
	}
	diff.Text = text.String()

	// A tenant without a schema has no tuples, so nobody's access changes.
	if request.ImpactTimeout > 0 && current != nil {
		private, err := privateMember(request.PrivatePermission, current, next)
		if err != nil {
			return nil, err
		}
		diff.Impact, err = tn.compare(ctx, view, t, request.ImpactTimeout, impact.Query{Old: current, New: next, Changes: diff.Changes, Relation: private})
		if err != nil {
			return nil, err
		}
	}
	return diff, nil
}

// rejection predicts whether writing the new schema would be rejected for a reason other than stored tuples,
// such as a violated constraint or an exceeded quota. The first result is the predicted error, or nil. The
// second result is non-nil if the prediction itself failed.
func (s Schemas) rejection(
	ctx context.Context, v store.View, r *DiffSchemaRequest, next *candidateSchema, constraints constraintChange,
) (rejection *Error, err error) {
	tn := s.tenant
	if rejection := cmp.Or(rejectForOpenFGAStore(v, r.Source, r.Constraints), brokenConstraint(next.results)); rejection != nil {
		return rejection, nil
	}

	limit, err := tn.service.quotaOf(v.Tenant())
	if err != nil || limit.MaxSize == NoQuota {
		return nil, err
	}

	records, err := s.records(ctx, v, Caller{}, r.Source, constraints)
	if err != nil {
		return nil, err
	}
	err = tn.log.previewQuota(ctx, &store.Command{Tenant: v.Tenant(), Records: records, CompiledSize: next.graph.Size()})
	if errors.As(err, &rejection) {
		return rejection, nil
	}
	return nil, err
}

// beforeDeadline caps d at 90% of the time left until ctx's deadline. The remaining time is for sending the
// response.
func beforeDeadline(ctx context.Context, d time.Duration) time.Duration {
	if end, ok := ctx.Deadline(); ok {
		return min(d, time.Until(end)*9/10)
	}
	return d
}
