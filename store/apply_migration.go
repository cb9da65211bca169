package store

import (
	"slices"

	"github.com/pemba-authz/pemba/internal/tenantname"
)

// MigrationRecord is the key of a marker record that keeps a migration from overwriting other clients' data.
// Each of the migration's writes has a PreRecordEquals precondition on the marker. A successful write by any
// other client deletes the marker, and the migration's later writes then fail.
const MigrationRecord = "migration"

// endMigration deletes the MigrationRecord if the successful write c ends the migration.
func (a *applier) endMigration(g *generation, c *Command) {
	if a.endsMigration(g, c) {
		a.writeRecord(g, RecordUpdate{Key: MigrationRecord, Delete: true}, c.Organization)
	}
}

// endsMigration reports whether c is a write by another client to a tenant that is being migrated. Even a
// write with no effect counts: it may be an attempt to revoke a grant that the migration has not copied yet.
func (a *applier) endsMigration(g *generation, c *Command) bool {
	if g.records.at(MigrationRecord, a.rev) == nil || tenantname.Name(c.Tenant).IsRestoring() || c.onlyDeletesExpired() {
		return false
	}
	requiresMarker := func(p Precondition) bool { return p.Kind == PreRecordEquals && p.Record == MigrationRecord }
	return !slices.ContainsFunc(c.Preconditions, requiresMarker)
}

// onlyDeletesExpired reports whether c is the server's own cleanup of expired tuples. See DeleteExpired.
func (c *Command) onlyDeletesExpired() bool {
	// Clients' commands are always validated against the schema or the syncs. The cleanup is not, which tells
	// them apart.
	isValidated := c.SchemaRevision != 0 || c.SyncsCheckedAt != 0
	if isValidated || len(c.Records) > 0 || len(c.Updates) != len(c.Preconditions) {
		return false
	}
	for i, u := range c.Updates {
		if p := &c.Preconditions[i]; u.Op != OpDelete || p.Kind != PreTuplesAbsent || p.Filter != u.Tuple.Key().Filter() {
			return false
		}
	}
	return true
}
