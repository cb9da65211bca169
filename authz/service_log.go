package authz

import (
	"context"
	"fmt"

	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/internal/tenantname"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/store"
)

// An openLog is one request's handle to a commit log. Its methods wait for revisions, issue consistency
// tokens, and propose commands.
type openLog struct {
	// Source is a commitlog.Log, except in a Reader.
	commitlog.Source
	service *Service
	// openedIn is the log's revision history at the start of the request. It is used to detect a recovery
	// during the request. The zero value disables that check.
	openedIn historyID
	// retries is true if writes with an unknown outcome are retried. See Tenant.Retrying.
	retries bool
	// migrationRunID, if set, adds a precondition to each write: the tenant's store.MigrationRecord must hold
	// this ID.
	migrationRunID string
}

// full returns l.Source as a commitlog.Log. It panics in a Reader, which never needs it, because a Reader
// neither writes nor reads at Latest.
func (l *openLog) full() commitlog.Log { return l.Source.(commitlog.Log) }

// propose proposes c and returns an error for every outcome except OK.
func (l *openLog) propose(ctx context.Context, c store.Command) (store.Outcome, error) {
	out, err := l.replicate(ctx, c)
	if err != nil {
		return out, proposeError(err)
	}
	if out.Code != store.OK {
		return out, outcomeError(out, &c)
	}
	return out, nil
}

// unknownTenant returns the error for a tenant that does not exist or is being restored.
func (l *openLog) unknownTenant(name tenantName) *Error {
	if _, restoring := l.Store().Tenant(tenantname.Name(name.stored).Restoring()); !restoring {
		return unknownTenant(name.shown)
	}
	return &Error{
		Reason:  apierr.TenantRestoring,
		Field:   "tenant",
		Value:   name.shown,
		Message: fmt.Sprintf("tenant %q is being restored", truncate(name.shown)),
		Fix:     "wait until it is complete; if the restore was interrupted, rerun it or delete the tenant",
	}
}
