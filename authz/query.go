package authz

import (
	"cmp"
	"context"
)

// Every check and list must be counted and logged, even if its tenant cannot be opened. API adapters
// therefore run queries through the methods in this file, which record that failure too.

// failureRecorder returns an Evaluator without a view. Its only use is to record a query that failed because
// Service.Tenant returned an error.
func (s *Service) failureRecorder(tenant string, c Consistency) *Evaluator {
	return &Evaluator{service: s, tenant: cmp.Or(tenant, DefaultTenant), mode: c.Mode}
}

// Check finds a tenant and calls Tenant.Check.
func (s *Service) Check(ctx context.Context, tenant string, r CheckRequest) (CheckResult, error) {
	tn, err := s.Tenant(ctx, tenant)
	if err != nil {
		s.failureRecorder(tenant, r.Consistency).recordCheck(ctx, &r.Query, r.Contextual, &Result{}, err)
		return CheckResult{}, err
	}
	return tn.Check(ctx, r)
}

// BatchCheck finds a tenant and calls Tenant.BatchCheck.
func (s *Service) BatchCheck(ctx context.Context, tenant string, r BatchRequest) (BatchResult, error) {
	tn, err := s.Tenant(ctx, tenant)
	if err != nil {
		s.failureRecorder(tenant, r.Consistency).recordFailures(ctx, &r, 0, err)
		return BatchResult{}, err
	}
	return tn.BatchCheck(ctx, r)
}

// TraceBatch finds a tenant and calls Tenant.TraceBatch.
func (s *Service) TraceBatch(ctx context.Context, tenant string, r BatchRequest, use func(Trace)) (BatchResult, error) {
	tn, err := s.Tenant(ctx, tenant)
	if err != nil {
		s.failureRecorder(tenant, r.Consistency).recordFailures(ctx, &r, 0, err)
		return BatchResult{}, err
	}
	return tn.TraceBatch(ctx, r, use)
}

// ListObjects finds a tenant and calls Tenant.ListObjects.
func (s *Service) ListObjects(ctx context.Context, tenant string, r ListObjectsRequest) (*List, error) {
	tn, err := s.Tenant(ctx, tenant)
	if err != nil {
		s.failureRecorder(tenant, r.Consistency).recordList(ctx, new(r.entry()), err)
		return nil, err
	}
	return tn.ListObjects(ctx, r)
}

// ListSubjects finds a tenant and calls Tenant.ListSubjects.
func (s *Service) ListSubjects(ctx context.Context, tenant string, r ListSubjectsRequest) (*List, error) {
	tn, err := s.Tenant(ctx, tenant)
	if err != nil {
		s.failureRecorder(tenant, r.Consistency).recordList(ctx, new(r.entry()), err)
		return nil, err
	}
	return tn.ListSubjects(ctx, r)
}

// RowFilter finds a tenant and calls Tenant.RowFilter.
func (s *Service) RowFilter(ctx context.Context, tenant string, r RowFilterRequest) (*RowFilter, error) {
	tn, err := s.Tenant(ctx, tenant)
	if err != nil {
		s.failureRecorder(tenant, r.Consistency).recordList(ctx, new(r.entry()), err)
		return nil, err
	}
	return tn.RowFilter(ctx, r)
}

// ListPermissions finds a tenant and calls Tenant.ListPermissions.
func (s *Service) ListPermissions(ctx context.Context, tenant string, r CheckRequest, include Include) (*PermissionsResult, error) {
	tn, err := s.Tenant(ctx, tenant)
	if err != nil {
		s.failureRecorder(tenant, r.Consistency).recordList(ctx, new(permissionsEntry(&r.Query, r.Contextual)), err)
		return nil, err
	}
	return tn.ListPermissions(ctx, r, include)
}

// ListActions finds a tenant and calls Tenant.ListActions.
func (s *Service) ListActions(ctx context.Context, tenant string, r CheckRequest, after string) ([]ListedPermission, error) {
	tn, err := s.Tenant(ctx, tenant)
	if err != nil {
		s.failureRecorder(tenant, r.Consistency).recordList(ctx, new(permissionsEntry(&r.Query, r.Contextual)), err)
		return nil, err
	}
	return tn.ListActions(ctx, r, after)
}
