package authz

import (
	"cmp"
	"context"
	"fmt"
	"strconv"

	"github.com/pemba-authz/pemba/commitlog/admission"
	"github.com/pemba-authz/pemba/internal/tenantname"
	"github.com/pemba-authz/pemba/internal/work"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/store"
)

const (
	// QuotasTenant is the reserved tenant that stores all tenants' quotas. As a tenant, it is included in
	// backups. And because the quotas are stored outside the tenants that they limit, a caller cannot escape
	// a quota by deleting and recreating its tenant.
	QuotasTenant = "_limits"
	// maxSizeKey is the key prefix of a quota's record, and is followed by the tenant's name. The value is a
	// decimal number of bytes.
	maxSizeKey = "max-size/"
)

// Special values of a tenant's quota.
const (
	NoQuota      = -1
	DefaultQuota = 0 // the tenant has no quota of its own
)

// A TenantQuota says how much memory a tenant uses, and how much it may use.
type TenantQuota struct {
	// Size is the tenant's size in bytes, as tenantSize counts it.
	Size int64
	// MaxSize is the quota in bytes, or NoQuota.
	MaxSize int64
	// IsDefault is true if the tenant has no quota of its own, so that MaxSize comes from
	// Options.DefaultQuota.
	IsDefault bool
}

// SetTenantQuota sets the maximum size of a tenant, and returns the quota that applies afterward. maxSize is
// a number of bytes, NoQuota or DefaultQuota.
func (s *Service) SetTenantQuota(ctx context.Context, by Caller, tenant string, maxSize int64) (TenantQuota, error) {
	if maxSize < NoQuota || (maxSize > DefaultQuota && maxSize < admission.MinLimit) {
		return TenantQuota{}, &Error{
			Reason:  apierr.InvalidField,
			Field:   "max_size_bytes",
			Message: "the quota is in bytes and too small",
			Fix:     "use at least 64 KiB",
		}
	}

	// Check that the tenant exists, so that a misspelled name does not look like success.
	if _, err := s.TenantQuota(ctx, tenant); err != nil {
		return TenantQuota{}, err
	}

	quotas := &s.peek(QuotasTenant).log
	// Exempt the commands from the memory limits, because operators need to set quotas most when the store is
	// full.
	c := store.Command{Kind: store.KindCreateTenant, Tenant: QuotasTenant, Actor: by.Name, Address: by.Address, Reason: by.Reason, IsExempt: true}
	if !s.IsLoaded(QuotasTenant) {
		// The outcome does not matter, because another node may have created the tenant by now.
		if _, err := quotas.replicateOnce(ctx, c); err != nil {
			return TenantQuota{}, proposeError(err)
		}
	}

	c.Kind = store.KindWrite
	c.Records = []store.RecordUpdate{{Key: maxSizeKey + tenant, Value: strconv.AppendInt(nil, maxSize, 10), Delete: maxSize == DefaultQuota}}
	if _, err := quotas.propose(ctx, c); err != nil {
		return TenantQuota{}, err
	}
	return s.TenantQuota(ctx, tenant)
}

// TenantQuota returns the size and the quota of a tenant at the latest revision.
func (s *Service) TenantQuota(ctx context.Context, tenant string) (TenantQuota, error) {
	if tenant == "" {
		return TenantQuota{}, &Error{Reason: apierr.InvalidField, Field: "tenant", Message: "the name of the tenant is missing", Fix: "name the tenant"}
	}

	if err := s.peek(QuotasTenant).log.catchUp(ctx); err != nil {
		return TenantQuota{}, err
	}
	tn, err := s.Tenant(ctx, tenant)
	if err != nil {
		return TenantQuota{}, err
	}
	v, err := tn.view(ctx, Consistency{Mode: Latest})
	if err != nil {
		return TenantQuota{}, err
	}

	limit, err := s.quotaOf(v.Tenant())
	if err != nil {
		return TenantQuota{}, err
	}
	limit.Size = tn.log.tenantSize(v.Tenant())
	return limit, nil
}

// quotaOf returns a tenant's quota, leaving Size unset. It fails while the node cannot read the quotas.
func (s *Service) quotaOf(tenant string) (TenantQuota, error) {
	configured := TenantQuota{MaxSize: cmp.Or(s.opts.DefaultQuota, NoQuota), IsDefault: true}
	quotas := s.opts.Directory.Peek(QuotasTenant).Store()
	if _, exists := quotas.Tenant(QuotasTenant); !exists && !quotas.IsDropped() {
		return configured, nil
	}

	v, err := quotas.View(QuotasTenant, 0)
	if err != nil {
		// The node is loading the quotas, or has found them corrupt.
		return TenantQuota{}, &Error{
			Reason:  apierr.NodeNotReady,
			Message: "this node cannot read the limits of the tenants at the moment",
			Fix:     "try another node, or try again later",
			Err:     err,
		}
	}

	if value, _, ok := v.Record(maxSizeKey + tenant); ok {
		// SetTenantQuota has written the value, so it is a valid number.
		size, _ := strconv.ParseInt(string(value), 10, 64)
		return TenantQuota{MaxSize: size}, nil
	}
	return configured, nil
}

// tenantSize estimates the memory that a tenant holds on this node, in bytes.
func (l *openLog) tenantSize(tenant string) int64 {
	size := l.Store().OwnerSize(tenant, work.Tenant(tenant))
	if v, err := l.Store().View(tenant, 0); err == nil {
		size += l.service.compiler.cache.sizeOf(tenantIDOf(v))
	}
	return size
}

// addQuota adds the tenant's quota to c, so that admission control can enforce it. If c.CompiledSize is
// unset, addQuota sets it to the size of the tenant's cached schemas.
//
// If the node cannot read the quotas, addQuota fails. A command that only revokes access or deletes data
// proceeds without a quota instead.
func (l *openLog) addQuota(ctx context.Context, c *store.Command) error {
	name := tenantname.Name(c.Tenant)
	if name.BelongsToServer() {
		return nil
	}

	limit, err := l.service.quotaOf(name.Final())
	if err != nil && !c.OnlyRevokes() {
		return err
	}
	if err != nil || limit.MaxSize == NoQuota {
		return nil
	}

	c.Limit = limit.MaxSize
	if privileges := PrivilegesOf(ctx); privileges != nil {
		c.MaxTenants = privileges.MaxTenants
	}

	v, err := l.Store().View(c.Tenant, 0)
	if err != nil {
		// The tenant does not exist yet, or the command will fail.
		return nil
	}
	if l.tenantSize(c.Tenant)+c.CompiledSize+c.Growth() > c.Limit {
		// The command would exceed the quota. Free some memory by evicting the tenant's older compiled
		// schemas, which can be compiled again.
		current, _, _ := v.Record(store.SchemaRecord)
		l.service.compiler.cache.evictOthers(tenantIDOf(v), current)
	}
	c.CompiledSize = cmp.Or(c.CompiledSize, l.service.compiler.cache.sizeOf(tenantIDOf(v)))
	return nil
}

// previewQuota returns an error if c would exceed its tenant's quota. It does not propose c.
func (l *openLog) previewQuota(ctx context.Context, c *store.Command) error {
	if err := l.addQuota(ctx, c); err != nil {
		return err
	}
	if err := admission.RequireWithinLimit(l.Store(), c); err != nil {
		return nodeError(err)
	}
	return nil
}

// beginCreation enforces Privileges.MaxTenants before the named tenant is created. It fails if the caller has
// already reached the limit. Otherwise it blocks the caller's other creations on this node until the returned
// function is called.
func (l *openLog) beginCreation(ctx context.Context, name string) (end func(), err error) {
	privileges := PrivilegesOf(ctx)
	if privileges == nil || privileges.MaxTenants == 0 {
		return func() {}, nil
	}
	owner := work.Of(ctx).Owner().Whole()
	creating := &l.service.creating
	if err := creating.Await(ctx, owner, 1); err != nil {
		return nil, contextError(err)
	}
	end = func() { creating.Release(owner, 1) }
	if err := l.requireFewerTenants(ctx, name, privileges.MaxTenants); err != nil {
		end()
		return nil, err
	}
	return end, nil
}

// requireFewerTenants returns an error if the caller already has access to limit tenants or more. The count
// includes tenants that are being restored, but excludes the named tenant.
func (l *openLog) requireFewerTenants(ctx context.Context, name string, limit int) error {
	if err := l.catchUp(ctx); err != nil {
		return err
	}

	count := 0
	for t, err := range l.service.allTenants(ctx, tenantname.RestoringPrefix, limit) {
		if err != nil {
			return err
		}
		if !tenantname.Name(t.Name).IsRestoring() {
			break
		}
		if restored := tenantname.Name(t.Name).Final(); restored != name && PrivilegesOf(ctx).MayUse(restored) {
			count++
		}
	}

	for t, err := range l.service.visibleTenants(ctx, "", limit) {
		if err != nil {
			return err
		}
		if t.Name != name {
			count++
		}
	}

	if count >= limit {
		return &Error{
			Reason:  apierr.QuotaExceeded,
			Detail:  apierr.LimitName("tenants"),
			Limit:   int64(limit),
			Message: fmt.Sprintf("the caller has %d tenants, and its limit is %d", count, limit),
			Fix:     `delete a tenant, or ask the operator to raise "max-tenants=" in the server's keys file`,
		}
	}
	return nil
}
