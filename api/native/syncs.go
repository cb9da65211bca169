package native

import (
	"context"

	"github.com/pemba-authz/pemba/api/guard"
	"github.com/pemba-authz/pemba/authz"
	pembav1 "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// A syncServer implements pemba.v1.SyncService.
type syncServer struct {
	pembav1.UnimplementedSyncServiceServer
	base
}

// RegisterSync makes the caller the only writer of some shapes.
func (s *syncServer) RegisterSync(ctx context.Context, r *pembav1.RegisterSyncRequest) (*pembav1.RegisterSyncResponse, error) {
	tenant, err := s.service.Tenant(ctx, r.GetTenant())
	if err != nil {
		return nil, err
	}
	registration, token, err := tenant.Syncs().Register(ctx, guard.CallerOf(ctx), authz.RegisterSyncRequest{
		Name: r.GetName(), Shapes: r.GetShapes(), Source: r.GetSource(), AllowNewSource: r.GetAllowNewSource(),
		UnchangedSince: r.GetUnchangedSince(),
	})
	if err != nil {
		return nil, err
	}
	return &pembav1.RegisterSyncResponse{Registration: registration, Token: token}, nil
}

// ListSyncs returns the syncs of a tenant.
func (s *syncServer) ListSyncs(ctx context.Context, r *pembav1.ListSyncsRequest) (*pembav1.ListSyncsResponse, error) {
	tenant, err := s.service.Tenant(ctx, r.GetTenant())
	if err != nil {
		return nil, err
	}
	syncs, token, err := tenant.Syncs().List(ctx)
	if err != nil {
		return nil, err
	}
	reply := &pembav1.ListSyncsResponse{Token: token}
	for _, found := range syncs {
		reply.Syncs = append(reply.Syncs, &pembav1.Sync{
			Name: found.Name, Shapes: found.Shapes, Source: found.Source, Released: found.IsReleased, Registration: found.Registration, Sequence: found.Sequence,
		})
	}
	return reply, nil
}

// ReleaseSync ends the registration of a sync.
func (s *syncServer) ReleaseSync(ctx context.Context, r *pembav1.ReleaseSyncRequest) (*pembav1.ReleaseSyncResponse, error) {
	tenant, err := s.service.Tenant(ctx, r.GetTenant())
	if err != nil {
		return nil, err
	}
	if err := tenant.Syncs().Release(ctx, guard.CallerOf(ctx), r.GetName()); err != nil {
		return nil, err
	}
	return &pembav1.ReleaseSyncResponse{}, nil
}

// ResumeSync lets a released sync register again.
func (s *syncServer) ResumeSync(ctx context.Context, r *pembav1.ResumeSyncRequest) (*pembav1.ResumeSyncResponse, error) {
	tenant, err := s.service.Tenant(ctx, r.GetTenant())
	if err != nil {
		return nil, err
	}
	if err := tenant.Syncs().Resume(ctx, guard.CallerOf(ctx), r.GetName()); err != nil {
		return nil, err
	}
	return &pembav1.ResumeSyncResponse{}, nil
}

// fenceOf converts the fence of a write. It returns the zero value if the write has none.
func fenceOf(p *pembav1.SyncFence) (authz.SyncFence, error) {
	fence := authz.SyncFence{Name: p.GetName(), Registration: p.GetRegistration(), Sequence: p.GetSequence()}
	if p != nil && (fence.Name == "" || fence.Registration == "" || fence.Sequence == 0) {
		return fence, missing("sync", "set the name, the registration and a sequence number of at least 1")
	}
	if n := len(fence.Name) + len(fence.Registration); n > maxTokenBytes {
		return fence, tooLong("sync", n, maxTokenBytes)
	}
	return fence, nil
}
