package native

import (
	"context"

	"github.com/pemba-authz/pemba/api/guard"
	"github.com/pemba-authz/pemba/authz"
	pembav1 "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// These are the default and the maximum page size of ListTenants.
const (
	defaultTenants = 100
	maxTenants     = 1000
)

// A tenantServer implements pemba.v1.TenantService.
type tenantServer struct {
	pembav1.UnimplementedTenantServiceServer
	base
}

// CreateTenant creates a tenant, or an OpenFGA store with a chosen ID.
func (s *tenantServer) CreateTenant(ctx context.Context, r *pembav1.CreateTenantRequest) (_ *pembav1.CreateTenantResponse, err error) {
	var token string
	if r.GetOpenfgaStoreName() == "" {
		token, err = s.service.CreateTenant(ctx, guard.CallerOf(ctx), r.GetName())
	} else {
		token, err = s.service.OpenFGAStores().CreateWithID(ctx, guard.CallerOf(ctx), r.GetName(), r.GetOpenfgaStoreName())
	}
	if err != nil {
		return nil, withFieldRenamed(err, "tenant", "name")
	}
	return &pembav1.CreateTenantResponse{ConsistencyToken: token}, nil
}

// ListTenants returns a page of tenants. The page token is the name of the last tenant on the
// previous page.
func (s *tenantServer) ListTenants(ctx context.Context, r *pembav1.ListTenantsRequest) (*pembav1.ListTenantsResponse, error) {
	size := int(r.GetPageSize())
	switch {
	case size == 0:
		size = defaultTenants
	case size > maxTenants:
		return nil, tooMany("page_size", size, maxTenants)
	}
	tenants, more, err := s.service.Tenants(ctx, r.GetPageToken(), size)
	if err != nil {
		return nil, err
	}
	reply := &pembav1.ListTenantsResponse{}
	if r.GetPageToken() == "" {
		reply.RestoringTenants, err = s.service.Restoring(ctx)
		if err != nil {
			return nil, err
		}
	}
	for _, t := range tenants {
		reply.Tenants = append(reply.Tenants, &pembav1.Tenant{Name: t.Name, Incarnation: t.Incarnation, OpenfgaStoreName: t.OpenFGAStoreName, SizeBytes: t.Size})
	}
	if more {
		reply.NextPageToken = tenants[len(tenants)-1].Name
	}
	return reply, nil
}

// DeleteTenant deletes a tenant and all its data.
func (s *tenantServer) DeleteTenant(ctx context.Context, r *pembav1.DeleteTenantRequest) (*pembav1.DeleteTenantResponse, error) {
	if err := s.service.DeleteTenant(ctx, guard.CallerOf(ctx), r.GetName()); err != nil {
		return nil, withFieldRenamed(err, "tenant", "name")
	}
	return &pembav1.DeleteTenantResponse{}, nil
}

// GetTenantQuota returns a tenant's current size and its size quota.
func (s *tenantServer) GetTenantQuota(ctx context.Context, r *pembav1.GetTenantQuotaRequest) (*pembav1.GetTenantQuotaResponse, error) {
	limit, err := s.service.TenantQuota(ctx, r.GetTenant())
	if err != nil {
		return nil, err
	}
	return &pembav1.GetTenantQuotaResponse{Quota: protoQuota(limit)}, nil
}

// SetTenantQuota sets a tenant's size quota.
func (s *tenantServer) SetTenantQuota(ctx context.Context, r *pembav1.SetTenantQuotaRequest) (*pembav1.SetTenantQuotaResponse, error) {
	// Sizes below 1 are raised to 1, so that they are not mistaken for NoQuota or DefaultQuota.
	maxSize := max(r.GetMaxSizeBytes(), 1)
	switch _, isSize := r.GetQuota().(*pembav1.SetTenantQuotaRequest_MaxSizeBytes); {
	case r.GetUnlimited():
		maxSize = authz.NoQuota
	case r.GetUseDefault():
		maxSize = authz.DefaultQuota
	case !isSize:
		return nil, missing("quota", "set max_size_bytes, unlimited or use_default")
	}
	limit, err := s.service.SetTenantQuota(ctx, guard.CallerOf(ctx), r.GetTenant(), maxSize)
	if err != nil {
		return nil, err
	}
	return &pembav1.SetTenantQuotaResponse{Quota: protoQuota(limit)}, nil
}

func protoQuota(quota authz.TenantQuota) *pembav1.TenantQuota {
	return &pembav1.TenantQuota{SizeBytes: quota.Size, MaxSizeBytes: max(quota.MaxSize, 0), IsDefault: quota.IsDefault}
}
