package client

import (
	"context"
	"errors"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/tuple"
)

// A RegisterSyncRequest describes a sync, which is a program that copies tuples from another database.
type RegisterSyncRequest struct {
	Tenant, Name string
	// Shapes lists the shapes that only this sync may write, besides those of its earlier registrations. A registration
	// without shapes is for a single repair. It records Source and fences earlier repairs, and a released sync accepts it.
	Shapes []tuple.Shape
	// Queries describes the sources of some of Shapes. The server refuses new schemas that do not fit them, or lack one of the shapes.
	Queries map[tuple.Shape]SyncQuery
	// MaxAge, if set, makes the questions that depend on the sync fail with ReasonSyncTooOld while it is older. It is at least a minute.
	MaxAge time.Duration
	// Source identifies the database, in up to 256 bytes. It must not be secret.
	Source string
	// AllowNewSource accepts another Source than that of the sync's earlier registration.
	AllowNewSource bool
	// UnchangedSince is an optional consistency token. If the sync has registered or written since then,
	// the call fails with ReasonSyncFenced.
	UnchangedSince string
}

// A SyncQuery says what the source of a shape returns, besides objects and subjects. HasRelation says that a value in
// each row chooses the relation, which may then only give access.
type SyncQuery struct{ HasRelation, HasCaveat, HasExpires bool }

// A SyncFence identifies a registration of a sync, and one of its writes.
type SyncFence struct {
	Name, Registration string
	// Sequence is 0 for the registration itself, and one more for each successful write after it.
	Sequence uint64
}

// Next returns the fence for the write that follows f.
func (f SyncFence) Next() SyncFence {
	f.Sequence++
	return f
}

// RegisterSync makes the caller the only writer of some shapes, and ends the earlier registration of the same
// sync. The first write needs the fence that follows the result. After an error with ReasonUnknownOutcome,
// register again.
func (c *Client) RegisterSync(ctx context.Context, r RegisterSyncRequest) (SyncFence, error) {
	request := &pb.RegisterSyncRequest{
		Tenant: c.tenant(r.Tenant), Name: r.Name, Source: r.Source, AllowNewSource: r.AllowNewSource, UnchangedSince: r.UnchangedSince,
	}
	for _, shape := range r.Shapes {
		request.Shapes = append(request.Shapes, shape.String())
	}
	for shape, q := range r.Queries {
		request.Queries = append(request.Queries, &pb.SyncQuery{Shape: shape.String(), HasRelation: q.HasRelation, HasCaveat: q.HasCaveat, HasExpires: q.HasExpires})
	}
	if r.MaxAge != 0 {
		request.MaxAge = durationpb.New(r.MaxAge)
	}
	reply := new(pb.RegisterSyncResponse)
	if err := c.change(ctx, pb.SyncService_RegisterSync_FullMethodName, request, reply); err != nil {
		return SyncFence{}, err
	}
	c.recordWrite(request.GetTenant(), reply.GetToken())
	return SyncFence{Name: r.Name, Registration: reply.GetRegistration()}, nil
}

// A SyncReport says how far a sync has come.
type SyncReport struct {
	Tenant string
	// Fence is the fence of the sync's last write or registration.
	Fence SyncFence
	// CompleteAt says that pemba has every change that the database has committed before this time. If it is zero, the
	// time of the previous report stays.
	CompleteAt time.Time
	// Faults says what is wrong, in up to 20 sentences of up to 500 bytes.
	Faults []string
}

// ReportSync records a report. Call it about every ten seconds, because a sync is late when its CompleteAt is a minute
// ago. The call does not advance the fence, so repeating it is harmless.
func (c *Client) ReportSync(ctx context.Context, r SyncReport) error {
	request := &pb.ReportSyncRequest{
		Tenant: c.tenant(r.Tenant), Sync: &pb.SyncFence{Name: r.Fence.Name, Registration: r.Fence.Registration, Sequence: r.Fence.Sequence}, Faults: r.Faults,
	}
	if !r.CompleteAt.IsZero() {
		request.CompleteTime = timestamppb.New(r.CompleteAt)
	}
	return c.change(ctx, pb.SyncService_ReportSync_FullMethodName, request, new(pb.ReportSyncResponse))
}

// A Sync is the state of a sync in a tenant.
type Sync struct {
	// Fence is the fence of the sync's last write or registration. Without a registration, it has only a name.
	Fence SyncFence
	// Shapes holds the texts of the sync's shapes, sorted.
	Shapes []string
	// ReleasedShapes holds those that ReleaseSyncShapes has taken away, and that registrations leave out.
	ReleasedShapes []string
	// Queries, whose keys are among Shapes, and MaxAge are those of its registrations.
	Queries map[string]SyncQuery
	MaxAge  time.Duration
	Source  string
	// IsReleased says that the sync manages nothing, and cannot register shapes until it is resumed.
	IsReleased bool

	// Age is how old the changes of the database may be that pemba lacks. IsLate says that it is over a minute.
	// Faults says what is wrong. All three are zero for a sync without shapes.
	Age    time.Duration
	IsLate bool
	Faults []string
}

// ListSyncs returns the syncs of a tenant at the latest revision, ordered by name, and the consistency
// token of that view.
func (c *Client) ListSyncs(ctx context.Context, tenant string) (syncs []Sync, token string, err error) {
	reply := new(pb.ListSyncsResponse)
	if err := c.query(ctx, pb.SyncService_ListSyncs_FullMethodName, &pb.ListSyncsRequest{Tenant: c.tenant(tenant)}, reply); err != nil {
		return nil, "", err
	}
	for _, s := range reply.GetSyncs() {
		queries := map[string]SyncQuery{}
		for _, q := range s.GetQueries() {
			queries[q.GetShape()] = SyncQuery{HasRelation: q.GetHasRelation(), HasCaveat: q.GetHasCaveat(), HasExpires: q.GetHasExpires()}
		}
		syncs = append(syncs, Sync{
			Fence:  SyncFence{Name: s.GetName(), Registration: s.GetRegistration(), Sequence: s.GetSequence()},
			Shapes: s.GetShapes(), Source: s.GetSource(), IsReleased: s.GetReleased(),
			ReleasedShapes: s.GetReleasedShapes(), Queries: queries, MaxAge: s.GetMaxAge().AsDuration(),
			Age: s.GetAge().AsDuration(), IsLate: s.GetLate(), Faults: s.GetFaults(),
		})
	}
	return syncs, reply.GetToken(), nil
}

// ReleaseSync ends the registration of a sync, so that everybody may write its shapes again. The sync
// cannot register shapes until ResumeSync is called. Repeating the call is harmless.
func (c *Client) ReleaseSync(ctx context.Context, tenant, name string) error {
	return c.change(ctx, pb.SyncService_ReleaseSync_FullMethodName, &pb.ReleaseSyncRequest{Tenant: c.tenant(tenant), Name: name}, new(pb.ReleaseSyncResponse))
}

// ReleaseSyncShapes takes some shapes away from a sync, so that everybody may write them again. It also ends the
// sync's registration. Later ones leave these shapes out, until one lacks them or ResumeSync is called. shapes must not be empty.
func (c *Client) ReleaseSyncShapes(ctx context.Context, tenant, name string, shapes []tuple.Shape) error {
	if len(shapes) == 0 {
		return errors.New("there are no shapes to release")
	}
	request := &pb.ReleaseSyncRequest{Tenant: c.tenant(tenant), Name: name}
	for _, shape := range shapes {
		request.Shapes = append(request.Shapes, shape.String())
	}
	return c.change(ctx, pb.SyncService_ReleaseSync_FullMethodName, request, new(pb.ReleaseSyncResponse))
}

// RemoveSync ends a sync and forgets it. Its tuples stay, and everybody may write them.
func (c *Client) RemoveSync(ctx context.Context, tenant, name string) error {
	return c.change(ctx, pb.SyncService_RemoveSync_FullMethodName, &pb.RemoveSyncRequest{Tenant: c.tenant(tenant), Name: name}, new(pb.RemoveSyncResponse))
}

// ResumeSync makes a released sync manage its shapes again, and lets it register, also those of ReleaseSyncShapes.
func (c *Client) ResumeSync(ctx context.Context, tenant, name string) error {
	return c.change(ctx, pb.SyncService_ResumeSync_FullMethodName, &pb.ResumeSyncRequest{Tenant: c.tenant(tenant), Name: name}, new(pb.ResumeSyncResponse))
}
