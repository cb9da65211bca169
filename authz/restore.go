package authz

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/pemba-authz/pemba/internal/apierr"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/store"
)

// Restoring a tenant takes many writes, and some of its tuples could grant access that the remaining
// tuples deny. So until the tenant is complete, its name has the reserved prefix
// store.RestoringPrefix. No node answers questions about it, not even a node that lags.

const (
	// restoreRecord is the key of the record that holds RestoreRequest.Source. It stays in
	// the restored tenant, so that FinishRestore can be repeated.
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
	// Tokens holds the newest consistency tokens that the data contains. See NewestTokens.
	Tokens []string
	// Store is set if the tenant is an OpenFGA store. The models that ImportStore adds later replace
	// Schema.
	Store *FGAStore
}

// BeginRestore creates a closed tenant. The tenant accepts only FinishRestore, DeleteTenant, and calls
// of Import and ImportStore that set Restoring. After an interruption, BeginRestore can be repeated
// with the same source.
func (s *Service) BeginRestore(ctx context.Context, by Caller, r RestoreRequest) error {
	s, name, err := s.openNew(ctx, r.Tenant)
	switch {
	case err != nil:
		return err
	case r.Source == "" || !validImportID(r.Source):
		return &Error{Reason: apierr.InvalidField, Field: "source", Value: r.Source,
			Message: "invalid source", Fix: fmt.Sprintf("use 1 to %d letters, digits, '-', '_', '.' and ':'", maxImportID)}
	}

	// Build the records that the tenant starts with.
	records := []store.RecordUpdate{{Key: restoreRecord, Value: []byte(r.Source)}}
	if len(r.Tokens) > 0 {
		record, err := predecessorsOf(r.Tokens)
		if err != nil {
			return err
		}
		records = append(records, store.RecordUpdate{Key: store.PredecessorsRecord, Value: record})
	}
	if r.Store != nil {
		record, err := r.Store.record()
		if err != nil {
			return err
		}
		records = append(records, record)
	}
	if r.Schema != "" {
		size, err := s.compiledSize(ctx, r.Schema, schema.MaxSource)
		if err != nil {
			return err
		}
		records = append(records, store.RecordUpdate{Key: store.SchemaRecord, Value: []byte(r.Schema)})
		if r.Store == nil {
			first, err := s.schemaVersionRecord(ctx, 1, s.now(), by, r.Schema)
			if err != nil {
				return err
			}
			records = append(records, first)
		}
		if err := s.previewLimit(&store.Command{Tenant: name, Records: records, CompiledSize: size}); err != nil {
			return err
		}
	}

	// Create the closed tenant, unless an earlier call has done so, and write the records.
	if err := s.catchUp(ctx); err != nil {
		return err
	}
	if _, exists := s.node.Store().Tenant(name); exists {
		return outcomeError(store.Outcome{Code: store.CodeTenantExists}, &store.Command{Tenant: name})
	}
	closed := s.restoring(name)
	_, err = closed.propose(ctx, store.Command{
		Kind: store.KindCreateTenant, Tenant: closed.reservedName, Actor: by.Name, Address: by.Address, Reason: by.Reason,
	})
	if err != nil && !hasReason(err, apierr.TenantExists) {
		return err
	}
	_, err = closed.propose(ctx, store.Command{
		Kind: store.KindWrite, Tenant: closed.reservedName, Actor: by.Name, Address: by.Address, Reason: by.Reason, Records: records,
		// Without a value, this precondition requires that the record does not exist.
		Preconditions: []store.Precondition{{Kind: store.PreRecordEquals, Record: restoreRecord}},
	})
	if hasReason(err, apierr.PreconditionFailed) {
		// An earlier call has begun the restore. It must have had the same source.
		_, err = closed.restoredView(ctx, closed.reservedName, r.Source)
	}
	return err
}

// A RestoreEnd says what a tenant must contain when its restore is finished.
type RestoreEnd struct {
	Tenant string
	// Source must equal RestoreRequest.Source.
	Source string
	// Tuples is the number of tuples, including expired ones.
	Tuples int64
}

// FinishRestore opens a restored tenant for all calls, and returns the token of its first view.
// It may be repeated after an unknown outcome.
func (s *Service) FinishRestore(ctx context.Context, by Caller, r RestoreEnd) (token string, err error) {
	s, name, err := s.openNew(ctx, r.Tenant)
	if err != nil {
		return "", err
	}
	closed := s.restoring(name)
	v, err := closed.restoredView(ctx, closed.reservedName, r.Source)
	if hasReason(err, apierr.UnknownTenant) {
		// An earlier call may have finished the restore already.
		v, err = s.restoredView(ctx, name, r.Source)
		if err == nil {
			return s.tokenAt(v.Incarnation(), v.Incarnation()), nil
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
		return "", &Error{Reason: apierr.RestoreIncomplete, Field: "tuples", Value: fmt.Sprint(r.Tuples),
			Message: fmt.Sprintf("the restored tenant has %d tuples instead of %d", tuples, r.Tuples), Fix: "import all tuples, then finish the restore"}
	}
	out, err := s.propose(ctx, store.Command{
		Kind: store.KindOpenTenant, Tenant: name, Incarnation: v.Incarnation(), Actor: by.Name, Address: by.Address, Reason: by.Reason,
	})
	if err != nil {
		return "", err
	}
	return s.tokenAt(out.Revision, out.Revision), nil
}

// restoring returns a service for the closed tenant that will be called name once it is restored.
func (s *Service) restoring(name string) *Service {
	return &Service{core: s.core, node: s.node, opened: s.opened, openedIn: s.openedIn, reservedName: store.RestoringPrefix + name}
}

// restoredView returns the latest view of a tenant. It fails unless the tenant was restored from source.
func (s *Service) restoredView(ctx context.Context, tenant, source string) (store.View, error) {
	v, err := s.view(ctx, tenant, Consistency{Mode: Latest})
	if err != nil {
		return v, err
	}
	if from, _, _ := v.Record(restoreRecord); string(from) != source {
		name := strings.TrimPrefix(tenant, store.RestoringPrefix)
		return v, &Error{Reason: apierr.RestoreConflict, Field: "tenant", Value: name,
			Message: fmt.Sprintf("tenant %q was created from other data", truncate(name)), Fix: "delete it first, or use another name"}
	}
	return v, nil
}

// Restoring returns the names of up to 100 tenants that are being restored, without catching up.
// It omits the tenants that the caller may not use.
func (s *Service) Restoring(ctx context.Context) ([]string, error) {
	tenants, err := s.opts.Directory.List(ctx, store.RestoringPrefix, maxRestoring)
	if err != nil {
		return nil, nodeError(err)
	}
	var names []string
	for _, t := range tenants {
		if name, ok := strings.CutPrefix(t.Name, store.RestoringPrefix); ok && RightsOf(ctx).Reaches(name) {
			names = append(names, name)
		}
	}
	return names, nil
}

// unknownTenant returns the error for a tenant that does not exist or is being restored.
func (s *Service) unknownTenant(name string) *Error {
	if _, restoring := s.node.Store().Tenant(store.RestoringPrefix + name); !restoring {
		return unknownTenant(name)
	}
	return &Error{Reason: apierr.TenantRestoring, Field: "tenant", Value: name,
		Message: fmt.Sprintf("tenant %q is being restored", truncate(name)),
		Fix:     "wait until it is complete; if the restore was interrupted, repeat it or delete the tenant"}
}

// hasReason reports whether err is or wraps an *Error with this reason.
func hasReason(err error, reason apierr.Reason) bool {
	var e *Error
	return errors.As(err, &e) && e.Reason == reason
}
