// Package syncclient registers and manages syncs, which are programs that copy tuples from another database.
// Most applications run "pemba sync" instead of writing a sync; see docs/guides/sync.md.
// This package is not part of the supported API and may change in any version.
package syncclient

import (
	"context"
	"errors"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/pemba-authz/pemba/client"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/tuple"
)

// A Client manages the syncs of a cluster.
type Client struct{ calls client.Internal }

// New returns a Client that uses the connections and the configuration of c.
func New(c *client.Client) Client { return Client{client.InternalOf(c)} }

// A RegisterRequest describes the sync to register.
type RegisterRequest struct {
	Tenant, Name string
	// Shapes lists the kinds of tuples that only this sync may write. They are added to the shapes from its
	// earlier registrations.
	//
	// Leave Shapes empty to register a one-time repair. Such a registration records Source and stops any
	// earlier repair from writing. It is allowed even if the sync has been released.
	Shapes []tuple.Shape
	// Queries describes the database query behind each shape, where there is one. The server rejects any new
	// schema that is incompatible with these queries or drops one of the shapes.
	Queries map[tuple.Shape]Query
	// MaxAge, if set, is how far the sync may lag behind its database. While it lags more, queries that
	// depend on its tuples fail with client.ReasonSyncStale. MaxAge must be at least a minute.
	MaxAge time.Duration
	// Source identifies the database, in up to 256 bytes. It must not be secret.
	Source string
	// AllowNewSource permits a Source that differs from the sync's previous registration.
	AllowNewSource bool
	// IfUnchangedSince is an optional consistency token. If the sync has registered or written since then,
	// the call fails with client.ReasonSyncFenced.
	IfUnchangedSince string
}

// A Query records which optional columns a sync's database query returns, besides the object and the subject.
// HasRelation means that each row names its own relation. The schema may use such a relation only to grant
// access, never to revoke it.
type Query struct{ HasRelation, HasCaveat, HasExpiration bool }

// Register makes the caller the only writer of the shapes in r, and invalidates any earlier registration of
// the same sync. It returns a fencing token; pass its [client.SyncFence.Next] value in the first write. After
// an error with client.ReasonUnknownOutcome, register again.
func (c Client) Register(ctx context.Context, r RegisterRequest) (client.SyncFence, error) {
	request := &pb.RegisterSyncRequest{
		Tenant:           c.calls.Tenant(r.Tenant),
		Name:             r.Name,
		Source:           r.Source,
		AllowNewSource:   r.AllowNewSource,
		IfUnchangedSince: r.IfUnchangedSince,
	}
	for _, shape := range r.Shapes {
		request.Shapes = append(request.Shapes, shape.String())
	}
	for shape, q := range r.Queries {
		request.Queries = append(request.Queries, &pb.SyncQuery{
			Shape:         shape.String(),
			HasRelation:   q.HasRelation,
			HasCaveat:     q.HasCaveat,
			HasExpiration: q.HasExpiration,
		})
	}
	if r.MaxAge != 0 {
		request.MaxAge = durationpb.New(r.MaxAge)
	}
	reply := new(pb.RegisterSyncResponse)
	if err := c.calls.Change(ctx, pb.SyncService_RegisterSync_FullMethodName, request, reply); err != nil {
		return client.SyncFence{}, err
	}
	c.calls.RecordWrite(request.GetTenant(), reply.GetConsistencyToken())
	return client.SyncFence{Name: r.Name, RegistrationID: reply.GetRegistrationId()}, nil
}

// A Report describes the progress and health of a sync.
type Report struct {
	Tenant string
	// Fence is the fence of the sync's last write or registration.
	Fence client.SyncFence
	// CaughtUpTime says how far the sync has progressed: every database change committed before this time is
	// in pemba. If it is zero, the server keeps the time from the previous report.
	CaughtUpTime time.Time
	// Faults describes the sync's current problems, in up to 20 sentences of up to 500 bytes each.
	Faults []string
}

// Report sends the sync's progress to the server. Call it about every ten seconds, because a sync counts as
// lagging once its CaughtUpTime is a minute old. Report is safe to retry.
func (c Client) Report(ctx context.Context, r Report) error {
	request := &pb.ReportSyncRequest{
		Tenant:    c.calls.Tenant(r.Tenant),
		SyncFence: &pb.SyncFence{Name: r.Fence.Name, RegistrationId: r.Fence.RegistrationID, Sequence: r.Fence.Sequence},
		Faults:    r.Faults,
	}
	if !r.CaughtUpTime.IsZero() {
		request.CaughtUpTime = timestamppb.New(r.CaughtUpTime)
	}
	return c.calls.Change(ctx, pb.SyncService_ReportSync_FullMethodName, request, new(pb.ReportSyncResponse))
}

// A Sync is the state of a sync in a tenant.
type Sync struct {
	// Fence is the fence of the sync's last write or registration. If the sync is not registered, only
	// Fence.Name is set.
	Fence client.SyncFence
	// Shapes lists the sync's shapes in text form, sorted.
	Shapes []string
	// ReleasedShapes lists the shapes that were released with Client.ReleaseShapes. New registrations skip
	// these shapes.
	ReleasedShapes []string
	// Queries, MaxAge and Source are the values from the sync's registrations. Each key of Queries is an
	// element of Shapes.
	Queries map[string]Query
	MaxAge  time.Duration
	Source  string
	// IsReleased is true if the sync has been released. It then manages no tuples, and cannot register shapes
	// until it is resumed.
	IsReleased bool

	// Age is how far pemba may lag behind the sync's database. IsLagging is true if Age exceeds a minute.
	// Faults describes the sync's current problems. All three are zero for a sync without shapes.
	Age       time.Duration
	IsLagging bool
	Faults    []string
}

// List returns the syncs of a tenant at the latest revision, ordered by name, and the consistency
// token of that view.
func (c Client) List(ctx context.Context, tenant string) (syncs []Sync, token string, err error) {
	reply := new(pb.ListSyncsResponse)
	if err := c.calls.Query(ctx, pb.SyncService_ListSyncs_FullMethodName, &pb.ListSyncsRequest{Tenant: c.calls.Tenant(tenant)}, reply); err != nil {
		return nil, "", err
	}
	for _, s := range reply.GetSyncs() {
		queries := map[string]Query{}
		for _, q := range s.GetQueries() {
			queries[q.GetShape()] = Query{HasRelation: q.GetHasRelation(), HasCaveat: q.GetHasCaveat(), HasExpiration: q.GetHasExpiration()}
		}
		syncs = append(syncs, Sync{
			Fence:          client.SyncFence{Name: s.GetName(), RegistrationID: s.GetRegistrationId(), Sequence: s.GetSequence()},
			Shapes:         s.GetShapes(),
			Source:         s.GetSource(),
			IsReleased:     s.GetReleased(),
			ReleasedShapes: s.GetReleasedShapes(),
			Queries:        queries,
			MaxAge:         s.GetMaxAge().AsDuration(),
			Age:            s.GetAge().AsDuration(),
			IsLagging:      s.GetLagging(),
			Faults:         s.GetFaults(),
		})
	}
	return syncs, reply.GetConsistencyToken(), nil
}

// Release ends the registration of a sync, so that any client may write its shapes again. The sync cannot
// register shapes until Resume is called. The call is safe to retry.
func (c Client) Release(ctx context.Context, tenant, name string) error {
	request := &pb.ReleaseSyncRequest{Tenant: c.calls.Tenant(tenant), Name: name}
	return c.calls.Change(ctx, pb.SyncService_ReleaseSync_FullMethodName, request, new(pb.ReleaseSyncResponse))
}

// ReleaseShapes removes some shapes from a sync, so that any client may write them again. It also ends the
// sync's current registration. The list of shapes must not be empty.
//
// Later registrations ignore a released shape. To make the shape available again, call Resume, or register
// once without it.
func (c Client) ReleaseShapes(ctx context.Context, tenant, name string, shapes []tuple.Shape) error {
	if len(shapes) == 0 {
		return errors.New("there are no shapes to release")
	}
	request := &pb.ReleaseSyncRequest{Tenant: c.calls.Tenant(tenant), Name: name}
	for _, shape := range shapes {
		request.Shapes = append(request.Shapes, shape.String())
	}
	return c.calls.Change(ctx, pb.SyncService_ReleaseSync_FullMethodName, request, new(pb.ReleaseSyncResponse))
}

// Remove deletes a sync. Its tuples are kept, and any client may write them.
func (c Client) Remove(ctx context.Context, tenant, name string) error {
	request := &pb.RemoveSyncRequest{Tenant: c.calls.Tenant(tenant), Name: name}
	return c.calls.Change(ctx, pb.SyncService_RemoveSync_FullMethodName, request, new(pb.RemoveSyncResponse))
}

// Resume makes a released sync manage its shapes again, and allows it to register. It also allows the sync to
// register the shapes that were released with ReleaseShapes.
func (c Client) Resume(ctx context.Context, tenant, name string) error {
	request := &pb.ResumeSyncRequest{Tenant: c.calls.Tenant(tenant), Name: name}
	return c.calls.Change(ctx, pb.SyncService_ResumeSync_FullMethodName, request, new(pb.ResumeSyncResponse))
}
