package authz

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/internal/tenantname"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/store"
)

// A Tenant is one request's handle to a tenant. Creating it checks the caller's privileges and finds the
// tenant's log. Do not keep it for later requests, because the node may evict that log. It is safe for
// concurrent use.
//
// The tenant need not exist. Whether it exists depends on the revision that is read, so each method checks
// that itself.
type Tenant struct {
	service *Service
	log     openLog
	name    tenantName
	// isReserved is true if the tenant belongs to the server or is being restored. Its data is then never
	// served beyond DefaultMaxStaleness, and its work is charged to the caller.
	isReserved bool
	recording  recording
}

// A tenantName is the name of a request's tenant, after the caller's privileges have been checked.
type tenantName struct {
	// stored is the name to look for in the store. It is noTenant if the caller may not use the tenant.
	stored string
	// shown is the name to use in errors, cursors and the decision log. It does not reveal whether the caller
	// may use the tenant.
	shown string
	// isImplied is true if the request did not name a tenant.
	isImplied bool
}

// noTenant is a reserved name that no tenant has. A request for a tenant that the caller may not use looks up
// this name instead. It then takes the same code path and the same time as a request for a nonexistent
// tenant, so callers cannot tell the two apart.
const noTenant = "_none"

// DefaultTenant is the tenant of requests that do not name one.
const DefaultTenant = commitlog.DefaultTenant

// Tenant checks the privileges in ctx, and returns a handle to the named tenant, loading its log if
// necessary. An empty name selects DefaultTenant, and reserved names are rejected. If the caller may not use
// the tenant, nothing is loaded, and the result behaves like a tenant that does not exist.
//
// The result is a value rather than a pointer, so that a check does not allocate it.
func (s *Service) Tenant(ctx context.Context, name string) (Tenant, error) {
	resolved, err := resolveName(ctx, name)
	if err != nil {
		return Tenant{}, err
	}
	return s.findLog(ctx, resolved, commitlog.Directory.Open)
}

// follow is like Service.Tenant, but for a stream that uses the tenant until ctx ends. See
// commitlog.Directory.Follow.
func (s *Service) follow(ctx context.Context, name string) (Tenant, error) {
	resolved, err := resolveName(ctx, name)
	if err != nil {
		return Tenant{}, err
	}
	return s.findLog(ctx, resolved, commitlog.Directory.Follow)
}

// A logFinder is Directory.Open or Directory.Follow.
type logFinder func(commitlog.Directory, context.Context, string) (commitlog.Log, error)

// findLog looks up the tenant's log, and returns a Tenant that uses it.
func (s *Service) findLog(ctx context.Context, name tenantName, find logFinder) (Tenant, error) {
	log, err := find(s.opts.Directory, ctx, name.stored)
	switch {
	case errors.Is(err, commitlog.ErrNotReplicated) && name.stored == noTenant:
		// Do not reveal whether the edge replicates a tenant that the caller may not use.
		return Tenant{}, unknownTenant(name.shown)
	case errors.Is(err, commitlog.ErrNotReplicated):
		return Tenant{}, NotServedByEdge(fmt.Sprintf("this edge does not copy the tenant %q", name.shown))
	case err != nil:
		return Tenant{}, nodeError(err)
	}
	opened := openLog{service: s, Source: log}
	if log != s.own.Source {
		opened.openedIn = historyOf(log)
	}
	return Tenant{service: s, log: opened, name: name}, nil
}

// openNew is like Service.Tenant, but for a request that may create the tenant. It returns an error for a
// name that the caller may not use.
func (s *Service) openNew(ctx context.Context, name string) (Tenant, error) {
	switch {
	case name == "":
		return Tenant{}, missingTenant()
	case tenantname.Name(name).IsReserved():
		return Tenant{}, reservedName(name)
	case !store.ValidTenant(name):
		return Tenant{}, &Error{
			Reason:  apierr.InvalidField,
			Field:   "tenant",
			Value:   name,
			Message: "invalid tenant name",
			Fix:     "use 1 to 64 letters, digits, '-', '_' and '.', a letter or digit first",
		}
	case !PrivilegesOf(ctx).MayUse(name):
		// The error is the same whether or not the tenant exists.
		return Tenant{}, &Error{
			Reason:  apierr.TenantOutOfScope,
			Field:   "tenant",
			Value:   name,
			Message: fmt.Sprintf("the caller may not create a tenant %q", name),
			Fix:     "use a name that \"pemba whoami\" shows, or another key",
		}
	}

	// Create exactly this name, without substituting Privileges.Default.
	return s.findLog(ctx, tenantName{stored: name, shown: name}, commitlog.Directory.Open)
}

// peek returns a Tenant for the server's own work. It does not check privileges or load the tenant's log. See
// commitlog.Directory.Peek.
func (s *Service) peek(name string) *Tenant {
	log := s.opts.Directory.Peek(tenantname.Name(name).Final())
	return &Tenant{service: s, log: openLog{service: s, Source: log}, name: tenantName{stored: name, shown: name}}
}

// resolveName validates a request's tenant name, applies the defaults, and checks the privileges in ctx.
func resolveName(ctx context.Context, requested string) (tenantName, error) {
	name := cmp.Or(requested, DefaultTenant)
	privileges := PrivilegesOf(ctx)
	if privileges != nil && privileges.Default != "" && name == DefaultTenant {
		name = privileges.Default
	}
	switch {
	case tenantname.Name(name).IsReserved():
		return tenantName{}, reservedName(name)
	case !store.ValidTenant(name):
		return tenantName{}, unknownTenant(name)
	}
	resolved := tenantName{stored: noTenant, shown: name, isImplied: requested == ""}
	if privileges.MayUse(name) {
		resolved.stored = name
	}
	return resolved, nil
}

func reservedName(name string) *Error {
	return &Error{
		Reason:  apierr.TenantReserved,
		Field:   "tenant",
		Value:   name,
		Message: "tenants whose names begin with \"_\" are reserved",
		Fix:     "use another name",
	}
}

// Retrying returns a copy of tn that retries writes, for protocols that have no request IDs. It gives each
// write a request ID, and retries while the outcome is unknown. It reports an unknown outcome only once the
// context ends or 30 seconds have passed. After any other error, the write has not taken effect and never
// will.
func (tn *Tenant) Retrying() Tenant {
	retrying := *tn
	retrying.log.retries = true
	return retrying
}

// restoring returns a handle to the temporary tenant that holds tn's data during a restore. When the restore
// finishes, the temporary tenant is renamed to tn's name.
func (tn *Tenant) restoring() Tenant {
	closed := *tn
	closed.name.stored = tenantname.Name(tn.name.stored).Restoring()
	closed.isReserved = true
	closed.recording = recordNothing
	return closed
}
