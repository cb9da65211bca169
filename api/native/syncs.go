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
	registration, token, err := s.service.RegisterSync(ctx, guard.AuditCaller(ctx), authz.RegisterSyncRequest{
		Tenant: r.GetTenant(), Name: r.GetName(), Shapes: r.GetShapes(), Source: r.GetSource(), AllowNewSource: r.GetAllowNewSource(),
		UnchangedSince: r.GetUnchangedSince(),
	})
	if err != nil {
		return nil, err
	}
	return &pembav1.RegisterSyncResponse{Registration: registration, Token: token}, nil
}

// ListSyncs returns the syncs of a tenant.
func (s *syncServer) ListSyncs(ctx context.Context, r *pembav1.ListSyncsRequest) (*pembav1.ListSyncsResponse, error) {
	syncs, token, err := s.service.ListSyncs(ctx, r.GetTenant())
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
	if err := s.service.ReleaseSync(ctx, guard.AuditCaller(ctx), r.GetTenant(), r.GetName()); err != nil {
		return nil, err
	}
	return &pembav1.ReleaseSyncResponse{}, nil
}

// ResumeSync lets a released sync register again.
func (s *syncServer) ResumeSync(ctx context.Context, r *pembav1.ResumeSyncRequest) (*pembav1.ResumeSyncResponse, error) {
	if err := s.service.ResumeSync(ctx, guard.AuditCaller(ctx), r.GetTenant(), r.GetName()); err != nil {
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
