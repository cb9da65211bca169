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
	if r.GetStoreName() == "" {
		token, err = s.service.CreateTenant(ctx, guard.CallerOf(ctx), r.GetName())
	} else {
		token, err = s.service.Stores().CreateWithID(ctx, guard.CallerOf(ctx), r.GetName(), r.GetStoreName())
	}
	if err != nil {
		return nil, withFieldRenamed(err, "tenant", "name")
	}
	return &pembav1.CreateTenantResponse{Token: token}, nil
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
		reply.Restoring, err = s.service.Restoring(ctx)
		if err != nil {
			return nil, err
		}
	}
	for _, t := range tenants {
		reply.Tenants = append(reply.Tenants, &pembav1.Tenant{Name: t.Name, Incarnation: t.Incarnation, StoreName: t.StoreName, SizeBytes: t.Size})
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

// GetTenantLimit returns the current size of a tenant and the limit on that size.
func (s *tenantServer) GetTenantLimit(ctx context.Context, r *pembav1.GetTenantLimitRequest) (*pembav1.GetTenantLimitResponse, error) {
	limit, err := s.service.TenantLimit(ctx, r.GetTenant())
	if err != nil {
		return nil, err
	}
	return &pembav1.GetTenantLimitResponse{Limit: protoLimit(limit)}, nil
}

// SetTenantLimit sets the size limit of a tenant.
func (s *tenantServer) SetTenantLimit(ctx context.Context, r *pembav1.SetTenantLimitRequest) (*pembav1.SetTenantLimitResponse, error) {
	// Sizes below 1 are raised to 1, so that they are not mistaken for NoLimit or DefaultLimit.
	maxSize := max(r.GetMaxSizeBytes(), 1)
	switch _, isSize := r.GetLimit().(*pembav1.SetTenantLimitRequest_MaxSizeBytes); {
	case r.GetUnlimited():
		maxSize = authz.NoLimit
	case r.GetUseDefault():
		maxSize = authz.DefaultLimit
	case !isSize:
		return nil, missing("limit", "set max_size_bytes, unlimited or use_default")
	}
	limit, err := s.service.SetTenantLimit(ctx, guard.CallerOf(ctx), r.GetTenant(), maxSize)
	if err != nil {
		return nil, err
	}
	return &pembav1.SetTenantLimitResponse{Limit: protoLimit(limit)}, nil
}

func protoLimit(l authz.TenantLimit) *pembav1.TenantLimit {
	return &pembav1.TenantLimit{SizeBytes: l.Size, MaxSizeBytes: max(l.MaxSize, 0), Default: l.IsDefault}
}
