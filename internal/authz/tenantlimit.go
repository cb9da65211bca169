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

const (
	// LimitsTenant is the reserved tenant whose records hold the limits of all tenants. So backups
	// contain the limits, and a caller cannot escape one by deleting its tenant and creating it again.
	LimitsTenant = "_limits"
	// maxSizeKey is followed by the name of a tenant, or by nothing for the default limit. The value is
	// a decimal number of bytes.
	maxSizeKey = "max-size/"
	// minTenantLimit is the smallest limit that can be set, in bytes.
	minTenantLimit = 64 << 10
	// minLimitReserve is the smallest reserve for revocations. See reserveStarts.allows.
	minLimitReserve = 1 << 20
)

// Special values of a tenant's limit.
const (
	NoLimit      = -1
	DefaultLimit = 0 // the tenant has no limit of its own
)

// A TenantLimit says how much memory a tenant uses, and how much it may use.
type TenantLimit struct {
	// Size is the tenant's size in bytes, as tenantSize counts it.
	Size int64
	// MaxSize is the limit in bytes, or NoLimit.
	MaxSize int64
	// IsDefault reports that the tenant has no limit of its own, so MaxSize is the default limit.
	IsDefault bool
}

// SetTenantLimit sets the maximum size of a tenant or, if tenant is empty, the default for all tenants.
// maxSize is a number of bytes, NoLimit or DefaultLimit. It returns the limit that applies afterwards.
func (s *Service) SetTenantLimit(ctx context.Context, by Caller, tenant string, maxSize int64) (TenantLimit, error) {
	if maxSize < NoLimit || maxSize > DefaultLimit && maxSize < minTenantLimit {
		return TenantLimit{}, &Error{Reason: apierr.InvalidField, Field: "max_size_bytes",
			Message: "the limit is in bytes and too small", Fix: "use at least 64 KiB"}
	}
	// Check that the tenant exists, so that a misspelled name does not look like success.
	if _, err := s.TenantLimit(ctx, tenant); err != nil {
		return TenantLimit{}, err
	}
	limits := s.peek(LimitsTenant)
	c := store.Command{Kind: store.KindCreateTenant, Tenant: LimitsTenant, Actor: by.Name, Address: by.Address, Reason: by.Reason}
	if !s.IsLoaded(LimitsTenant) {
		// The outcome does not matter, because another node may have created the tenant by now.
		if _, err := limits.replicateReserved(ctx, c); err != nil {
			return TenantLimit{}, proposeError(err)
		}
	}
	c.Kind = store.KindWrite
	c.Records = []store.RecordUpdate{{Key: maxSizeKey + tenant, Value: strconv.AppendInt(nil, maxSize, 10), Delete: maxSize == DefaultLimit}}
	// Bypass the store's limits, because operators need to set limits most when the store is full.
	out, err := limits.replicateReserved(ctx, c)
	if err != nil {
		return TenantLimit{}, proposeError(err)
	}
	if out.Code != store.OK {
		return TenantLimit{}, outcomeError(out, &c)
	}
	return s.TenantLimit(ctx, tenant)
}

// TenantLimit returns the size and the limit of a tenant, from the latest data. If tenant is empty, it
// returns the default limit.
func (s *Service) TenantLimit(ctx context.Context, tenant string) (TenantLimit, error) {
	if err := s.peek(LimitsTenant).catchUp(ctx); err != nil {
		return TenantLimit{}, err
	}
	if tenant == "" {
		return s.limitOf("")
	}
	s = s.open(ctx, tenant)
	v, err := s.view(ctx, tenant, Consistency{Mode: Latest})
	if err != nil {
		return TenantLimit{}, err
	}
	limit, err := s.limitOf(v.Tenant())
	if err != nil {
		return TenantLimit{}, err
	}
	limit.Size = s.tenantSize(v.Tenant())
	return limit, nil
}

// limitOf returns the limit of a tenant, without its size. It fails while the node cannot read the limits.
func (s *Service) limitOf(tenant string) (TenantLimit, error) {
	unlimited := TenantLimit{MaxSize: NoLimit, IsDefault: true}
	limits := s.opts.Directory.Peek(LimitsTenant).Store()
	if _, exists := limits.Tenant(LimitsTenant); !exists && !limits.IsDropped() {
		return unlimited, nil
	}
	v, err := limits.View(LimitsTenant, 0)
	if err != nil {
		// The node is loading the limits, or has found them damaged.
		return TenantLimit{}, &Error{Reason: apierr.NotReady, Message: "this node cannot read the limits of the tenants at the moment",
			Fix: "try another node, or try again later", Err: err}
	}
	// The tenant's own limit takes precedence over the default, whose name is empty.
	for _, name := range [...]string{tenant, ""} {
		if value, _, ok := v.Record(maxSizeKey + name); ok {
			// SetTenantLimit has written the value, so it is a valid number.
			size, _ := strconv.ParseInt(string(value), 10, 64)
			return TenantLimit{MaxSize: size, IsDefault: name == ""}, nil
		}
	}
	return unlimited, nil
}

// tenantSize estimates the memory that a tenant holds on this node, in bytes.
func (s *Service) tenantSize(tenant string) int64 {
	size := s.node.Store().OwnerSize(store.Owner{Tenant: tenant})
	if v, err := s.node.Store().View(tenant, 0); err == nil {
		size += s.graphs.sizeOf(tenantIDOf(v))
	}
	return size
}

// reserveStarts remembers, for each owner that is at its limit, the size from which this node counts
// the owner's reserve. That size is above the limit if an operator has lowered the limit.
type reserveStarts struct {
	// byOwner maps a store.Owner to an int64.
	byOwner sync.Map
}

// allows reports whether c keeps its owner, which has the given size, within limit. A command that takes
// no memory is always allowed. One that only takes access away or only deletes may exceed the limit by
// an eighth, or by minLimitReserve if that is more.
func (r *reserveStarts) allows(c *store.Command, size, limit int64) bool {
	owner := store.Owner{Tenant: c.Tenant, Name: c.Owner}
	if size < limit {
		r.byOwner.Delete(owner)
	}
	growth := c.Growth()
	if growth == 0 || size+growth <= limit {
		return true
	}
	if c.AddsData() && !c.Revokes {
		return false
	}
	start, _ := r.byOwner.LoadOrStore(owner, max(size, limit))
	return size+growth <= max(start.(int64), limit)+max(limit/8, minLimitReserve)
}

// checkTenantLimit refuses a command that would make its tenant larger than its limit.
func (s *Service) checkTenantLimit(c *store.Command) error { return s.checkSchemaLimit(c, 0) }

// checkSchemaLimit works like checkTenantLimit for a command that may replace the schema. compiledSize is
// the size of the new compiled schema in bytes, or 0 if the schema stays.
func (s *Service) checkSchemaLimit(c *store.Command, compiledSize int64) error {
	limit, err := s.maxSizeFor(c)
	if err != nil || limit == NoLimit {
		return err
	}
	return s.checkSize(c, compiledSize, s.sizeBefore(c, compiledSize, limit), limit)
}

// maxSizeFor returns the limit for a command, whose tenant may be reserved or being restored. While the node
// cannot read the limits, it fails, unless the command only takes access away or only deletes.
func (s *Service) maxSizeFor(c *store.Command) (int64, error) {
	name := strings.TrimPrefix(c.Tenant, store.RestoringPrefix)
	if strings.HasPrefix(name, "_") {
		return NoLimit, nil
	}
	limit, err := s.limitOf(name)
	if err != nil && (c.Revokes || !c.AddsData()) {
		return NoLimit, nil
	}
	return limit.MaxSize, err
}

// sizeBefore returns the size of c's tenant without c's growth, and with the new compiled schema, if any.
func (s *Service) sizeBefore(c *store.Command, compiledSize, limit int64) int64 {
	size := s.tenantSize(c.Tenant)
	v, err := s.node.Store().View(c.Tenant, 0)
	if err == nil && size+compiledSize+c.Growth() > limit {
		// Older schemas can be compiled again, so they make room first.
		inForce, _, _ := v.Record(store.SchemaRecord)
		s.graphs.evictOthers(tenantIDOf(v), inForce)
		size = s.tenantSize(c.Tenant)
	}
	if compiledSize > 0 {
		size = s.node.Store().OwnerSize(store.Owner{Tenant: c.Tenant}) + compiledSize
	}
	return size
}

// checkSize refuses c if it does not fit into the limit of its tenant, which has the given size.
func (s *Service) checkSize(c *store.Command, compiledSize, size, limit int64) error {
	if s.reserves.allows(c, size, limit) {
		return nil
	}
	name := strings.TrimPrefix(c.Tenant, store.RestoringPrefix)
	if compiledSize > 0 {
		return &Error{Reason: apierr.TenantFull, Field: "tenant", Value: name,
			Message: fmt.Sprintf("the compiled schema takes %d KiB, with which tenant %q would exceed its limit of %d KiB", compiledSize>>10, name, limit>>10),
			Fix:     `write a smaller schema, or ask the operator to raise the limit with "pemba tenant limit"`}
	}
	return &Error{Reason: apierr.TenantFull, Field: "tenant", Value: name,
		Message: fmt.Sprintf("tenant %q uses %d KiB, and this write would exceed its limit of %d KiB", name, size>>10, limit>>10),
		Fix:     `delete tuples by filter, whose space is free once they have left the history, or ask the operator to raise the limit with "pemba tenant limit"`}
}
