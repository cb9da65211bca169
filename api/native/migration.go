package native

import (
	"context"

	"github.com/pemba-authz/pemba/api/guard"
	"github.com/pemba-authz/pemba/authz"
	internalpb "github.com/pemba-authz/pemba/proto/pemba/internalapi/v1"
)

// A migrationServer implements pemba.internalapi.v1.MigrationService.
type migrationServer struct {
	internalpb.UnimplementedMigrationServiceServer
	base
}

// GetMigration returns the source that a tenant was migrated from, and the ID of the run that may continue
// the migration.
func (s *migrationServer) GetMigration(ctx context.Context, r *internalpb.GetMigrationRequest) (*internalpb.GetMigrationResponse, error) {
	tenant, err := s.service.Tenant(ctx, r.GetTenant())
	if err != nil {
		return nil, err
	}
	m, err := tenant.Migration(ctx)
	if err != nil {
		return nil, err
	}
	return &internalpb.GetMigrationResponse{Source: m.Source, RunId: m.RunID, ConsistencyToken: m.Token}, nil
}

// WriteMigration updates a migrated tenant, unless another client has written to it.
func (s *migrationServer) WriteMigration(ctx context.Context, r *internalpb.WriteMigrationRequest) (*internalpb.WriteMigrationResponse, error) {
	part, err := storeImportOf(ctx, &internalpb.ImportStoreRequest{Model: r.GetModel(), Writes: r.GetWrites(), Deletes: r.GetDeletes()})
	if err != nil {
		return nil, err
	}
	tenant, err := s.service.Tenant(ctx, r.GetTenant())
	if err != nil {
		return nil, err
	}
	err = tenant.WriteMigration(ctx, guard.CallerOf(ctx), authz.MigrationWrite{
		RunID:      r.GetRunId(),
		TakeOver:   r.GetTakeOver(),
		Schema:     r.GetSchema(),
		Model:      part.Model,
		Assertions: part.Assertions,
		Writes:     part.Writes,
		Deletes:    part.Deletes,
	})
	if err != nil {
		return nil, err
	}
	return &internalpb.WriteMigrationResponse{}, nil
}
