package authz

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/schema/syncquery"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// requireSyncsFit returns an error if the schema change would break a sync. It ignores shapes that are
// already incompatible with the old schema, so that a broken sync does not block schema changes. The caller
// must make its command fail if the syncs change after v.
func (tn *Tenant) requireSyncsFit(ctx context.Context, v store.View, old, next *graph.Graph) error {
	if managersOf(v).isEmpty() {
		return nil
	}
	table, err := syncsOf(v)
	if err != nil {
		return err
	}

	t := &task{scheduler: tn.service.scheduler}
	defer t.release()
	pause := t.pauser(ctx)
	if !next.HasDependencies() {
		if err := next.PrepareDependencies(pause); err != nil {
			return err
		}
	}

	for _, name := range slices.Sorted(maps.Keys(table)) {
		entry := table[name]
		if entry.IsReleased {
			continue
		}

		for _, shape := range entry.Shapes {
			if err := pause(); err != nil {
				return err
			}
			if misfit := entry.requireFit(next, shape); misfit != nil && entry.requireFit(old, shape) == nil {
				return &Error{
					Reason:   apierr.SchemaBreaksSync,
					Field:    "schema",
					Metadata: map[string]string{"sync": name, "shape": shape},
					Message:  fmt.Sprintf("this schema would break the sync %q: %v", name, misfit),
					Fix: fmt.Sprintf(`first apply a file that fits both schemas, or release the relation from the sync with "pemba sync release %s --relation '%s'"`,
						name, shape),
				}
			}
		}
	}
	return nil
}

// requireFit checks that the schema g is compatible with one of the sync's shapes, given as text. If the
// sync's query for that shape is known, g must be compatible with the query too.
func (s Sync) requireFit(g *graph.Graph, text string) error {
	shape, err := tuple.ParseShape(text)
	if err != nil {
		return err
	}
	if columns, isKnown := s.Queries[text]; isKnown {
		return syncquery.RequireColumns(g.Schema(), g.Dependencies(), shape, columns)
	}
	return syncquery.RequireShape(g.Schema(), shape)
}

// requireSyncsFitModel is like requireSyncsFit, but takes the schema text of a new OpenFGA model.
func (tn *Tenant) requireSyncsFitModel(ctx context.Context, v store.View, source string) error {
	if _, _, hasModel := v.Record(store.SchemaRecord); !hasModel || managersOf(v).isEmpty() {
		return nil
	}
	old, _, err := tn.graphOf(ctx, v)
	if err != nil {
		return err
	}
	next, err := tn.service.compiler.compileCandidate(ctx, source, Constraints{})
	if err != nil {
		return err
	}
	defer next.release()
	return tn.requireSyncsFit(ctx, v, old, next.graph)
}
