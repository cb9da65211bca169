package authz

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/pemba-authz/pemba/internal/tenantname"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/store"
)

// Restoring a tenant takes many writes, and the tuples loaded so far could grant access that the remaining
// tuples deny. So the data is loaded into a reserved tenant named "_restoring.NAME", and the last command
// renames it. No node serves queries from the partial data, not even a node that lags.

const (
	// restoreRecord is the key of the record that holds RestoreRequest.Source. It stays in the tenant after
	// the restore, so that FinishRestore can be retried.
	restoreRecord = "restore"
	// maxRestoring is the maximum number of tenants that Restoring returns.
	maxRestoring = 100
)

// A RestoreRequest begins the restore of a tenant.
type RestoreRequest struct {
	// Tenant is the name of the new tenant. No tenant may have it yet.
	Tenant string
	// Source identifies the data that is restored. It has the same form as an import ID.
	Source string
	// Schema is the text of the schema. It is empty if the tenant has none.
	Schema string
	// Constraints are the constraints of Schema. For an OpenFGA store, send them with the newest model
	// instead.
	Constraints Constraints
	// Tokens holds the original tenant's newest consistency tokens, as returned by NewestTokens. They keep
	// its older tokens valid in the restored tenant.
	Tokens []string
	// OpenFGAStore is set if the tenant is an OpenFGA store. In that case, Schema is replaced when
	// OpenFGAStores.Import adds the models.
	OpenFGAStore *OpenFGAStoreInfo
	// Syncs holds the original tenant's syncs, as returned by SyncsAt. They keep their ages, but must
	// register again.
	Syncs []Sync
	// MigrationRunID, if set, lets the migration run with this ID call Tenant.WriteMigration after the
	// restore has finished.
	MigrationRunID string
}

// BeginRestore creates a tenant that stays closed to normal requests until FinishRestore is called. A closed
// tenant can only be deleted, or filled by Import or OpenFGAStores.Import with Restoring set. After an
// interruption, BeginRestore can be retried with the same source.
func (s *Service) BeginRestore(ctx context.Context, by Caller, request RestoreRequest) error {
	tn, err := s.openNew(ctx, request.Tenant)
	switch {
	case err != nil:
		return err
	case request.Source == "" || !validImportID(request.Source):
		return &Error{
			Reason:  apierr.InvalidField,
			Field:   "source",
			Value:   request.Source,
			Message: "invalid source",
			Fix:     fmt.Sprintf("use 1 to %d letters, digits, '-', '_', '.' and ':'", maxImportID),
		}
	case !request.Constraints.IsEmpty() && (request.Schema == "" || request.OpenFGAStore != nil):
		return &Error{
			Reason:  apierr.InvalidField,
			Field:   "constraints",
			Message: "constraints need a schema, and a tenant that is not a store",
			Fix:     "send the constraints of a store with its newest model",
		}
	}

	records, err := tn.restoredRecords(ctx, by, &request)
	if err != nil {
		return err
	}

	// Create the closed tenant, unless an earlier call has done so, and write the records.
	if err := tn.log.catchUp(ctx); err != nil {
		return err
	}
	if _, exists := tn.log.Store().Tenant(tn.name.stored); exists {
		return outcomeError(store.Outcome{Code: store.CodeTenantExists}, &store.Command{Tenant: tn.name.stored})
	}

	closed := tn.restoring()
	_, err = closed.log.propose(ctx, store.Command{
		Kind:    store.KindCreateTenant,
		Tenant:  closed.name.stored,
		Actor:   by.Name,
		Address: by.Address,
		Reason:  by.Reason,
	})
	if err != nil && !hasReason(err, apierr.TenantAlreadyExists) {
		return err
	}

	_, err = closed.log.propose(ctx, store.Command{
		Kind:    store.KindWrite,
		Tenant:  closed.name.stored,
		Actor:   by.Name,
		Address: by.Address,
		Reason:  by.Reason,
		Records: records,
		// Without a value, this precondition requires that the record does not exist.
		Preconditions: []store.Precondition{{Kind: store.PreRecordEquals, Record: restoreRecord}},
	})
	if hasReason(err, apierr.PreconditionFailed) {
		// An earlier call has begun the restore. It must have had the same source.
		_, err = closed.restoredView(ctx, request.Source)
	}
	return err
}

// restoredRecords returns the records that a restored tenant starts with. If the request has a schema, it also checks that
// the schema compiles, and that the tenant would stay within its quota.
func (tn *Tenant) restoredRecords(ctx context.Context, by Caller, request *RestoreRequest) ([]store.RecordUpdate, error) {
	records := []store.RecordUpdate{{Key: restoreRecord, Value: []byte(request.Source)}}
	if request.MigrationRunID != "" {
		if err := checkRunID("migration_run_id", request.MigrationRunID); err != nil {
			return nil, err
		}
		records = append(records, store.RecordUpdate{Key: store.MigrationRecord, Value: []byte(request.MigrationRunID)})
	}

	if len(request.Tokens) > 0 {
		record, err := predecessorsOf(request.Tokens)
		if err != nil {
			return nil, err
		}
		records = append(records, store.RecordUpdate{Key: store.PredecessorsRecord, Value: record})
	}

	if request.OpenFGAStore != nil {
		record, err := request.OpenFGAStore.record()
		if err != nil {
			return nil, err
		}
		records = append(records, record)
	}

	if len(request.Syncs) > 0 {
		syncs, err := restoredSyncRecords(request.Syncs, tn.service.now())
		if err != nil {
			return nil, err
		}
		records = append(records, syncs...)
	}

	if request.Schema == "" {
		return records, nil
	}
	constraints, err := newConstraintChange(Constraints{}, &request.Constraints)
	if err != nil {
		return nil, err
	}
	size, err := tn.service.compiler.compiledSize(ctx, request.Schema, constraints.next)
	if err != nil {
		return nil, err
	}

	records = append(records, store.RecordUpdate{Key: store.SchemaRecord, Value: []byte(request.Schema)})
	records = append(records, constraints.records()...)
	if request.OpenFGAStore == nil {
		first, err := tn.Schemas().versionRecord(ctx, 1, by, request.Schema, constraints.next)
		if err != nil {
			return nil, err
		}
		records = append(records, first)
	}

	if err := tn.log.previewQuota(ctx, &store.Command{Tenant: tn.name.stored, Records: records, CompiledSize: size}); err != nil {
		return nil, err
	}
	return records, nil
}

// restoredSyncRecords returns the records that recreate the given syncs in a restored tenant. The records
// preserve each sync's age. A restored tenant lacks the revocations made since the backup, and a sync's age
// is the only sign of that.
func restoredSyncRecords(syncs []Sync, now int64) ([]store.RecordUpdate, error) {
	table := syncTable{}
	var records []store.RecordUpdate
	for i, entry := range syncs {
		field := fmt.Sprintf("syncs[%d]", i)
		if _, isDuplicate := table[entry.Name]; isDuplicate || !store.ValidTenant(entry.Name) {
			return nil, &Error{
				Reason:  apierr.InvalidField,
				Field:   field + ".name",
				Value:   truncate(entry.Name),
				Message: "the name of a sync is invalid or duplicated",
				Fix:     "send each sync as ListSyncs returns it",
			}
		}
		if err := validateSync(entry); err != nil {
			return nil, err.underField(field)
		}

		entry.Shapes = sortedSet(entry.Shapes)
		entry.release(entry.ReleasedShapes)
		if err := table.manage(entry.Name, entry); err != nil {
			return nil, err
		}

		if len(entry.Shapes) > 0 {
			fault := fmt.Sprintf(`the tenant was restored; run "pemba sync bind %s", or "pemba sync remove %[1]s" if the tenant is only a copy`, entry.Name)
			report := syncReport{CompleteAt: now - int64(entry.Health.Age), ReportedAt: now, Faults: []string{fault}}
			records = append(records, report.update(entry.Name))
		}
	}

	value, err := json.Marshal(table)
	if err != nil {
		return nil, internal(err)
	}
	return append(records, store.RecordUpdate{Key: syncTableRecord, Value: value}, store.RecordUpdate{Key: store.SyncsRecord, Value: table.managers()}), nil
}

// A RestoreEnd is the request for FinishRestore. It states what the restored tenant must contain.
type RestoreEnd struct {
	Tenant string
	// Source must equal RestoreRequest.Source.
	Source string
	// Tuples is the number of tuples, including expired ones.
	Tuples int64
}

// FinishRestore opens a restored tenant for all calls, and returns the token of its first view. It is safe to
// retry after an unknown outcome.
func (s *Service) FinishRestore(ctx context.Context, by Caller, r RestoreEnd) (token string, err error) {
	tn, err := s.openNew(ctx, r.Tenant)
	if err != nil {
		return "", err
	}
	for {
		token, err = tn.verifyAndOpen(ctx, by, r)
		if !hasReason(err, apierr.PreconditionFailed) {
			return token, err
		}
	}
}

// verifyAndOpen makes one attempt to finish a restore. It fails with PreconditionFailed if the tenant changes
// during the verification, for example because an import batch arrives late.
func (tn *Tenant) verifyAndOpen(ctx context.Context, by Caller, r RestoreEnd) (token string, err error) {
	closed := tn.restoring()
	v, err := closed.restoredView(ctx, r.Source)
	if hasReason(err, apierr.TenantNotFound) {
		// An earlier call may have finished the restore already.
		v, err = tn.restoredView(ctx, r.Source)
		if err == nil {
			return tn.log.tokenAt(v.Incarnation(), v.Incarnation()), nil
		}
	}
	if err != nil {
		return "", err
	}

	var tuples int64
	for _, n := range v.Shapes() {
		tuples += n
	}
	if tuples != r.Tuples {
		return "", &Error{
			Reason:  apierr.InvalidState,
			Detail:  apierr.Case("restore_incomplete"),
			Field:   "tuple_count",
			Value:   fmt.Sprint(r.Tuples),
			Message: fmt.Sprintf("the restored tenant has %d tuples instead of %d", tuples, r.Tuples),
			Fix:     "import all tuples, then finish the restore",
		}
	}
	if err := closed.requireNoCycles(ctx, v); err != nil {
		return "", err
	}

	out, err := tn.log.propose(ctx, store.Command{
		Kind:        store.KindOpenTenant,
		Tenant:      tn.name.stored,
		Incarnation: v.Incarnation(),
		VerifiedAt:  v.Revision(),
		Actor:       by.Name,
		Address:     by.Address,
		Reason:      by.Reason,
	})
	if err != nil {
		return "", err
	}
	return tn.log.tokenAt(out.Revision, out.Revision), nil
}

// restoredView returns the latest view. It fails unless the tenant was restored from source.
func (tn *Tenant) restoredView(ctx context.Context, source string) (store.View, error) {
	v, err := tn.view(ctx, Consistency{Mode: Latest})
	if err != nil {
		return v, err
	}
	if from, _, _ := v.Record(restoreRecord); string(from) != source {
		return v, &Error{
			Reason:  apierr.InvalidState,
			Detail:  apierr.Case("restore_conflict"),
			Field:   "tenant",
			Value:   tn.name.shown,
			Message: fmt.Sprintf("tenant %q was created from other data", truncate(tn.name.shown)),
			Fix:     "delete it first, or use another name",
		}
	}
	return v, nil
}

// Restoring returns the names of up to 100 tenants that are being restored, without catching up.
// It omits the tenants that the caller may not use.
func (s *Service) Restoring(ctx context.Context) ([]string, error) {
	tenants, err := s.opts.Directory.List(ctx, tenantname.RestoringPrefix, maxRestoring)
	if err != nil {
		return nil, nodeError(err)
	}
	var names []string
	for _, t := range tenants {
		if name := tenantname.Name(t.Name).Final(); name != t.Name && PrivilegesOf(ctx).MayUse(name) {
			names = append(names, name)
		}
	}
	return names, nil
}

// hasReason reports whether err is or wraps an *Error with this reason.
func hasReason(err error, reason apierr.Reason) bool {
	var e *Error
	return errors.As(err, &e) && e.Reason == reason
}
