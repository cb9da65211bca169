package authz

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"sync"

	"github.com/pemba-authz/pemba/internal/apierr"
	"github.com/pemba-authz/pemba/store"
)

// Limits are records of a reserved tenant, by the tenant's name. So backups contain them, and a caller
// cannot shed one by deleting its tenant and creating it again.
const (
	limitsTenant    = "_limits"
	maxSizeKey      = "max-size/" // + the name of a tenant, "" = the default; a decimal number of bytes
	minTenantLimit  = 64 << 10
	minLimitReserve = 1 << 20 // see checkTenantLimit
)

// Special values of a tenant's limit.
const (
	NoLimit      = -1
	DefaultLimit = 0 // the tenant has no limit of its own
)

// TenantLimit is how much memory a tenant takes and may take.
type TenantLimit struct {
	Size      int64 // bytes; see store.Store.TenantSize
	MaxSize   int64 // bytes, or NoLimit
	IsDefault bool  // MaxSize is that of all tenants without their own
}

// SetTenantLimit sets the maximum size of a tenant, or for the name "" that of all tenants without their own.
// maxSize is in bytes, NoLimit or DefaultLimit. It returns the limit that applies then.
func (s *Service) SetTenantLimit(ctx context.Context, by Caller, tenant string, maxSize int64) (TenantLimit, error) {
	if maxSize < NoLimit || maxSize > DefaultLimit && maxSize < minTenantLimit {
		return TenantLimit{}, &Error{Reason: apierr.InvalidField, Field: "max_size_bytes",
			Message: "the limit is in bytes and too small", Fix: "use at least 64 KiB"}
	}
	if _, err := s.TenantLimit(ctx, tenant); err != nil { // a misspelled name must not look like success
		return TenantLimit{}, err
	}
	c := store.Command{Kind: store.KindCreateTenant, Tenant: limitsTenant, Actor: by.Name, Address: by.Address}
	if _, exists := s.node.Store().Tenant(limitsTenant); !exists {
		if _, err := s.replicateReserved(ctx, c); err != nil { // it may exist by now
			return TenantLimit{}, proposeError(err)
		}
	}
	c.Kind = store.KindWrite
	c.Records = []store.RecordUpdate{{Key: maxSizeKey + tenant, Value: strconv.AppendInt(nil, maxSize, 10), Delete: maxSize == DefaultLimit}}
	out, err := s.replicateReserved(ctx, c) // a full store is when operators need it
	if err != nil {
		return TenantLimit{}, proposeError(err)
	}
	if out.Code != store.OK {
		return TenantLimit{}, outcomeError(out, &c)
	}
	return s.TenantLimit(ctx, tenant)
}

// TenantLimit returns the size and the latest limit of a tenant, or for the name "" the default limit.
func (s *Service) TenantLimit(ctx context.Context, tenant string) (TenantLimit, error) {
	if tenant == "" {
		err := s.catchUp(ctx)
		return s.limitOf(""), err
	}
	v, err := s.view(ctx, tenant, Consistency{Mode: Latest})
	if err != nil {
		return TenantLimit{}, err
	}
	limit := s.limitOf(v.Tenant())
	limit.Size = s.node.Store().TenantSize(v.Tenant())
	return limit, nil
}

// limitOf returns the limit of a tenant, without its size.
func (s *Service) limitOf(tenant string) TenantLimit {
	if _, exists := s.node.Store().Tenant(limitsTenant); exists {
		v, err := s.node.Store().View(limitsTenant, 0)
		for _, name := range [...]string{tenant, ""} {
			if err != nil { // the node is loading a snapshot, and takes no writes
				break
			}
			if value, _, ok := v.Record(maxSizeKey + name); ok {
				size, _ := strconv.ParseInt(string(value), 10, 64) // SetTenantLimit has written it
				return TenantLimit{MaxSize: size, IsDefault: name == ""}
			}
		}
	}
	return TenantLimit{MaxSize: NoLimit, IsDefault: true}
}

// reserveStarts holds, for tenants that are at their limit, the size from which this node counts their reserve.
// That is above the limit if an operator has lowered it.
type reserveStarts struct{ byTenant sync.Map } // name -> int64

// checkTenantLimit refuses a command that would make its tenant larger than its limit. Deletions are always
// accepted. Revocations, including schemas, have a reserve of an eighth more. Concurrent writes are
// checked against the same size, so together they can exceed the limit.
func (s *Service) checkTenantLimit(c *store.Command, mayRevoke bool) error {
	name := strings.TrimPrefix(c.Tenant, store.RestoringPrefix)
	limit := s.limitOf(name).MaxSize
	if limit == NoLimit || strings.HasPrefix(name, "_") {
		return nil
	}
	size, growth := s.node.Store().TenantSize(c.Tenant), c.Growth()
	if size < limit {
		s.reserves.byTenant.Delete(name)
	}
	if growth == 0 || size+growth <= limit {
		return nil
	}
	if mayRevoke {
		start, _ := s.reserves.byTenant.LoadOrStore(name, max(size, limit))
		if size+growth <= max(start.(int64), limit)+max(limit/8, minLimitReserve) {
			return nil
		}
	}
	return &Error{Reason: apierr.TenantFull, Field: "tenant", Value: name,
		Message: fmt.Sprintf("tenant %q uses %d KiB, and this write would exceed its limit of %d KiB", name, size>>10, limit>>10),
		Fix:     `delete tuples, whose space is free once they have left the history, or ask the operator to raise the limit with "pemba tenant limit"`}
}
