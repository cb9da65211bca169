package native

import (
	"context"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/pemba-authz/pemba/api/guard"
	"github.com/pemba-authz/pemba/authz"
	pembav1 "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// A syncServer implements pemba.v1.SyncService.
type syncServer struct {
	pembav1.UnimplementedSyncServiceServer
	base
}

// RegisterSync registers a sync, which becomes the only permitted writer of the tuple shapes that the request
// lists.
func (s *syncServer) RegisterSync(ctx context.Context, r *pembav1.RegisterSyncRequest) (*pembav1.RegisterSyncResponse, error) {
	tenant, err := s.service.Tenant(ctx, r.GetTenant())
	if err != nil {
		return nil, err
	}
	registration, token, err := tenant.Syncs().Register(ctx, guard.CallerOf(ctx), authz.RegisterSyncRequest{
		Name:             r.GetName(),
		Shapes:           r.GetShapes(),
		Source:           r.GetSource(),
		AllowNewSource:   r.GetAllowNewSource(),
		IfUnchangedSince: r.GetIfUnchangedSince(),
		Queries:          syncQueriesOf(r.GetQueries()),
		MaxAge:           r.GetMaxAge().AsDuration(),
	})
	if err != nil {
		return nil, withFieldRenamed(err, "consistency.token", "if_unchanged_since")
	}
	return &pembav1.RegisterSyncResponse{RegistrationId: registration, ConsistencyToken: token}, nil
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

	reply := &pembav1.ListSyncsResponse{ConsistencyToken: token}
	for _, found := range syncs {
		out := &pembav1.Sync{
			Name:           found.Name,
			Shapes:         found.Shapes,
			Source:         found.Source,
			Released:       found.IsReleased,
			RegistrationId: found.Registration,
			Sequence:       found.Sequence,
			ReleasedShapes: found.ReleasedShapes,
		}
		for _, shape := range found.Shapes {
			if q, isKnown := found.Queries[shape]; isKnown {
				out.Queries = append(out.Queries, &pembav1.SyncQuery{Shape: shape, HasRelation: q.HasRelation, HasCaveat: q.HasCaveat, HasExpiration: q.HasExpiration})
			}
		}

		if found.MaxAge != 0 {
			out.MaxAge = durationpb.New(found.MaxAge)
		}
		if len(found.Shapes) > 0 {
			out.Age = durationpb.New(found.Health.Age)
			out.Lagging = found.Health.IsLagging()
			out.Faults = found.Health.Faults
		}
		reply.Syncs = append(reply.Syncs, out)
	}
	return reply, nil
}

// ReportSync records the progress of a sync.
func (s *syncServer) ReportSync(ctx context.Context, r *pembav1.ReportSyncRequest) (*pembav1.ReportSyncResponse, error) {
	tenant, err := s.service.Tenant(ctx, r.GetTenant())
	if err != nil {
		return nil, err
	}
	fence := authz.SyncFence{Name: r.GetSyncFence().GetName(), Registration: r.GetSyncFence().GetRegistrationId(), Sequence: r.GetSyncFence().GetSequence()}
	if n := len(fence.Name) + len(fence.Registration); n > maxTokenBytes {
		return nil, tooLong("sync_fence", n, maxTokenBytes)
	}
	var completeAt time.Time
	if r.GetCaughtUpTime() != nil {
		completeAt = r.GetCaughtUpTime().AsTime()
	}
	if err := tenant.Syncs().Report(ctx, guard.CallerOf(ctx), fence, completeAt, r.GetFaults()); err != nil {
		return nil, err
	}
	return &pembav1.ReportSyncResponse{}, nil
}

// ReleaseSync ends the registration of a sync.
func (s *syncServer) ReleaseSync(ctx context.Context, r *pembav1.ReleaseSyncRequest) (*pembav1.ReleaseSyncResponse, error) {
	tenant, err := s.service.Tenant(ctx, r.GetTenant())
	if err != nil {
		return nil, err
	}
	if len(r.GetShapes()) > 0 {
		err = tenant.Syncs().ReleaseShapes(ctx, guard.CallerOf(ctx), r.GetName(), r.GetShapes())
	} else {
		err = tenant.Syncs().Release(ctx, guard.CallerOf(ctx), r.GetName())
	}
	if err != nil {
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

// RemoveSync unregisters a sync and deletes its state. The sync's tuples remain.
func (s *syncServer) RemoveSync(ctx context.Context, r *pembav1.RemoveSyncRequest) (*pembav1.RemoveSyncResponse, error) {
	tenant, err := s.service.Tenant(ctx, r.GetTenant())
	if err != nil {
		return nil, err
	}
	if err := tenant.Syncs().Remove(ctx, guard.CallerOf(ctx), r.GetName()); err != nil {
		return nil, err
	}
	return &pembav1.RemoveSyncResponse{}, nil
}

// syncQueriesOf converts sync queries to a map that is keyed by tuple shape.
func syncQueriesOf(given []*pembav1.SyncQuery) map[string]authz.SyncQuery {
	queries := map[string]authz.SyncQuery{}
	for _, q := range given {
		queries[q.GetShape()] = authz.SyncQuery{HasRelation: q.GetHasRelation(), HasCaveat: q.GetHasCaveat(), HasExpiration: q.GetHasExpiration()}
	}
	return queries
}

// fenceOf converts the fencing token that a sync attaches to a write. It returns the zero value if p is nil.
func fenceOf(p *pembav1.SyncFence) (authz.SyncFence, error) {
	fence := authz.SyncFence{Name: p.GetName(), Registration: p.GetRegistrationId(), Sequence: p.GetSequence()}
	if p != nil && (fence.Name == "" || fence.Registration == "" || fence.Sequence == 0) {
		return fence, missing("sync_fence", "set the name, the registration ID and a sequence number of at least 1")
	}
	if n := len(fence.Name) + len(fence.Registration); n > maxTokenBytes {
		return fence, tooLong("sync_fence", n, maxTokenBytes)
	}
	return fence, nil
}
