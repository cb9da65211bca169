package authz

import (
	"context"
	"strings"
	"time"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/graph/impact"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/store"
)

// A Change is a difference between two schemas, and a ChangeKind classifies it.
type (
	Change     = schema.Change
	ChangeKind = schema.ChangeKind
)

// The kinds of change.
const (
	Added    = schema.Added
	Removed  = schema.Removed
	Widened  = schema.Widened
	Narrowed = schema.Narrowed
	Changed  = schema.Changed
)

// A SchemaDiff describes the effect that writing a schema would have.
type SchemaDiff struct {
	Changes []Change
	// Orphans describes the tuples that must be deleted or rewritten before the schema is written.
	Orphans  []Orphans
	Warnings []Warning
	Text     string // human-readable list of changes
	Token    string
	// Impact is set only if DiffSchemaRequest.Impact asks for it.
	Impact Impact
}

// A DiffSchemaRequest asks for a comparison of the schema in Source with the schema in force.
type DiffSchemaRequest struct {
	Tenant      string
	Source      string
	Consistency Consistency
	// Impact is the time to spend on finding who gains or loses access. Zero skips that search.
	Impact time.Duration
}

// DiffSchema compares a schema with the one in force at a view that satisfies
// r.Consistency.
func (s *Service) DiffSchema(ctx context.Context, r DiffSchemaRequest) (*SchemaDiff, error) {
	v, err := s.view(ctx, r.Tenant, r.Consistency)
	if err != nil {
		return nil, err
	}
	compiled, err := s.compileStandalone(ctx, r.Source, schema.MaxSource)
	if err != nil {
		return nil, err
	}
	defer compiled.release()
	next := compiled.graph
	d := &SchemaDiff{Warnings: warningsOf(compiled.warnings), Token: s.token(v)}

	// A tenant without a schema is compared as if its schema were empty.
	old := &schema.Schema{}
	var current *graph.Graph
	change := &schemaChange{}
	if _, _, written := v.Record(store.SchemaRecord); written {
		current, _, err = s.graphOf(ctx, v)
		if err != nil {
			return nil, err
		}
		old = current.Schema()
		change, err = s.schemaChangeOf(ctx, current, next, false)
		if err != nil {
			return nil, err
		}
	}
	t, err := s.acquireSlot(ctx)
	if err != nil {
		return nil, err
	}
	defer t.release()
	d.Orphans, _, err = change.orphans(ctx, t, v, s.reliableTime(s.timeOf(v)))
	if err != nil {
		return nil, err
	}
	d.Changes, err = schema.Diff(func() error { return t.Pause(ctx) }, old, next.Schema())
	if err != nil {
		return nil, contextError(err)
	}
	var text strings.Builder
	if err := schema.WriteChanges(&text, d.Changes); err != nil {
		return nil, internal(err)
	}
	d.Text = text.String()
	// A tenant without a schema has no tuples, so nobody's access changes.
	if r.Impact > 0 && current != nil {
		d.Impact, err = s.compare(ctx, v, t, r.Impact, impact.Question{Old: current, New: next, Changes: d.Changes})
		if err != nil {
			return nil, err
		}
	}
	return d, nil
}

// beforeDeadline shortens d, if necessary, to nine tenths of the time until the deadline of ctx.
// The last tenth is left for sending the response.
func beforeDeadline(ctx context.Context, d time.Duration) time.Duration {
	if end, ok := ctx.Deadline(); ok {
		return min(d, time.Until(end)*9/10)
	}
	return d
}
