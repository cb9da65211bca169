package authz

import (
	"context"
	"fmt"
	"slices"

	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// A Migration describes where a tenant's data was copied from, and which migration run may continue to update
// it.
type Migration struct {
	// Source is the RestoreRequest.Source of the tenant. It is empty if no restore has created the tenant.
	Source string
	// RunID identifies the only migration run that may call WriteMigration. It is empty if the tenant was not
	// created by a migration, or if another client has since written to the tenant.
	RunID string
	// Token is the consistency token of the view that was read.
	Token string
}

// Migration returns the latest state of the tenant's migration.
func (tn *Tenant) Migration(ctx context.Context) (Migration, error) {
	v, err := tn.view(ctx, Consistency{Mode: Latest})
	if err != nil {
		return Migration{}, err
	}
	source, _, _ := v.Record(restoreRecord)
	runID, _, _ := v.Record(store.MigrationRecord)
	return Migration{Source: string(source), RunID: string(runID), Token: tn.log.token(v)}, nil
}

// isMigrating reports whether a migration may still write to v's tenant.
//
// If so, a deletion must be proposed even if it matches no tuples. The migration might otherwise copy those
// tuples later, and undo the revocation. Proposing the deletion prevents that, because any write by another
// client ends the migration.
func isMigrating(v store.View) bool {
	_, _, hasMarker := v.Record(store.MigrationRecord)
	return hasMarker
}

// A MigrationWrite applies another server's changes to a migrated tenant. Its parts are written in the order
// of the fields.
type MigrationWrite struct {
	// RunID must equal Migration.RunID, unless TakeOver is set. It has the same form as an import ID.
	RunID string
	// TakeOver replaces the previous run, whose writes fail from then on.
	TakeOver bool
	// Schema, if set, replaces the tenant's schema. It is not valid for an OpenFGA store.
	Schema string
	// Model, if set, is added to an OpenFGA store together with Assertions. See OpenFGAImportRequest.
	Model      *Model
	Assertions []byte
	// Writes and Deletes are applied atomically. They are validated as in a restore.
	Writes  []tuple.Tuple
	Deletes []tuple.Key
}

// WriteMigration writes to a tenant that was created with RestoreRequest.MigrationRunID. It is safe to retry.
//
// The parts of the write are applied separately. A part fails with the case "restore_conflict" if another client has
// written to the tenant by then, or if another run has taken over.
func (tn *Tenant) WriteMigration(ctx context.Context, by Caller, write MigrationWrite) error {
	if err := checkRunID("run_id", write.RunID); err != nil {
		return err
	}

	v, err := tn.view(ctx, Consistency{Mode: Latest})
	if err != nil {
		return err
	}
	current, _, hasMarker := v.Record(store.MigrationRecord)
	if !hasMarker || (string(current) != write.RunID && !write.TakeOver) {
		return migrationEnded(tn.name.shown)
	}

	fenced := tn.Retrying()
	if string(current) != write.RunID {
		// Take over from the other run. This write is fenced with that run's ID.
		fenced.log.migrationRunID = string(current)
		_, err := fenced.log.propose(ctx, store.Command{
			Kind:        store.KindWrite,
			Tenant:      tn.name.stored,
			Incarnation: v.Incarnation(),
			Actor:       by.Name,
			Address:     by.Address,
			Reason:      by.Reason,
			Records:     []store.RecordUpdate{{Key: store.MigrationRecord, Value: []byte(write.RunID)}},
		})
		if err != nil {
			return err
		}
	}
	fenced.log.migrationRunID = write.RunID

	if write.Schema != "" {
		if _, _, err := fenced.Schemas().Write(ctx, by, WriteSchemaRequest{Source: write.Schema, SkipUnchanged: true, AllowUnusedValues: true}); err != nil {
			return err
		}
	}

	switch {
	case isOpenFGAStore(v):
		st := OpenFGAStore{fenced}
		_, err = st.importPart(ctx, by, OpenFGAImportRequest{Model: write.Model, Assertions: write.Assertions, Writes: write.Writes, Deletes: write.Deletes})
		return err
	case write.Model != nil:
		return &Error{Reason: apierr.InvalidField, Field: "model", Message: "the tenant is not an OpenFGA store", Fix: "send a schema instead"}
	case len(write.Writes)+len(write.Deletes) == 0:
		return nil
	}
	_, err = fenced.Write(ctx, by, WriteRequest{Updates: updatesOf(write.Deletes, write.Writes, Touch)})
	return openFGAWriteError(err, len(write.Deletes))
}

// replicateForMigration is like replicate, but adds the precondition that the tenant's store.MigrationRecord
// still holds l.migrationRunID.
func (l *openLog) replicateForMigration(ctx context.Context, c store.Command) (store.Outcome, error) {
	marker := store.Precondition{Kind: store.PreRecordEquals, Record: store.MigrationRecord, Value: []byte(l.migrationRunID)}
	c.Preconditions = append(slices.Clip(c.Preconditions), marker)
	out, err := l.replicateOrPreview(ctx, c)
	if err == nil && out.Code == store.CodePrecondition && out.Index == len(c.Preconditions)-1 {
		return store.Outcome{}, migrationEnded(c.Tenant)
	}
	return out, err
}

func checkRunID(field, id string) error {
	if id != "" && validImportID(id) {
		return nil
	}
	return &Error{
		Reason:  apierr.InvalidField,
		Field:   field,
		Value:   truncate(id),
		Message: "invalid run ID",
		Fix:     fmt.Sprintf("use 1 to %d letters, digits, '-', '_', '.' and ':'", maxImportID),
	}
}

func migrationEnded(tenant string) *Error {
	return &Error{
		Reason:  apierr.InvalidState,
		Detail:  apierr.Case("restore_conflict"),
		Field:   "tenant",
		Value:   tenant,
		Message: fmt.Sprintf("another client or migration has written to tenant %q", truncate(tenant)),
		Fix:     "stop this migration",
	}
}
