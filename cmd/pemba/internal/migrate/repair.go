package migrate

import (
	"context"

	"github.com/pemba-authz/pemba/client/bulk"
	internalpb "github.com/pemba-authz/pemba/proto/pemba/internalapi/v1"
	"github.com/pemba-authz/pemba/proto/tuplepb"
)

// repair fixes the differences in c, so that the tenant matches the snapshot.
func (m *tenantMigration) repair(ctx context.Context, state *snapshot, c comparison) error {
	// An OpenFGA store needs no schema write. Its schema is its newest model, which the caller has already
	// copied.
	writesSchema := c.hasOtherSchema && state.store == nil
	var beforeSchema, updates []bulk.Update
	for _, d := range c.differences {
		wanted, stored := d.Old, d.New
		switch {
		case stored != nil && writesSchema:
			// Delete the stored tuple before writing the new schema, which may not allow it.
			beforeSchema = append(beforeSchema, bulk.Update{Op: bulk.OpDelete, Tuple: *stored})
		case wanted == nil:
			updates = append(updates, bulk.Update{Op: bulk.OpDelete, Tuple: *stored})
		}
		if wanted != nil {
			updates = append(updates, bulk.Update{Op: bulk.OpTouch, Tuple: *wanted})
		}
	}

	reporter := m.migration.config.Reporter
	if writesSchema {
		if len(c.differences) > 0 {
			reporter.Unsafe([]bulk.Hazard{{Kind: bulk.SchemaChange}})
		}
		if err := m.writeUpdates(ctx, beforeSchema); err != nil {
			return err
		}
		if err := m.write(ctx, &internalpb.WriteMigrationRequest{Schema: state.schema}); err != nil {
			return err
		}
	}

	if err := m.writeUpdates(ctx, updates); err != nil {
		return err
	}
	reporter.Repaired(m.tenant, len(c.differences))
	return nil
}

// writeUpdates applies a set of updates, at most one per tuple. A set that fits into one write is atomic. A
// larger set is split into several writes, ordered so that no intermediate state grants unintended access. If
// there is no such order, writeUpdates calls Reporter.Unsafe and proceeds, since the source has already made
// the changes.
func (m *tenantMigration) writeUpdates(ctx context.Context, updates []bulk.Update) error {
	g := m.migration
	config := bulk.Config{Tenant: m.tenant, AllowOlderModels: true, AllowEpochExpiry: true}
	plan, err := bulk.NewPlan(ctx, g.client, bulk.Updates(updates...), config)
	if isRejection(err) {
		// The server cannot plan a safe order if a tuple is not allowed by any model. Such tuples must still
		// be copied, so fall back to unordered writes.
		plan, err = bulk.NewUnorderedPlan(g.client, bulk.Updates(updates...), config)
	}
	if err != nil {
		return err
	}
	if hazards := plan.Hazards(); len(hazards) > 0 {
		g.config.Reporter.Unsafe(hazards)
	}

	for batch, err := range plan.Batches(ctx) {
		if err != nil {
			return err
		}
		request := &internalpb.WriteMigrationRequest{}
		for _, u := range batch {
			if u.Op == bulk.OpDelete {
				request.Deletes = append(request.Deletes, tuplepb.Tuple(u.Tuple))
			} else {
				request.Writes = append(request.Writes, tuplepb.Tuple(u.Tuple))
			}
		}

		if err := m.write(ctx, request); err != nil {
			return err
		}
		g.counters.written.Add(int64(len(batch)))
	}
	return nil
}
