package client

import (
	"context"

	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/tuple"
)

// A RegisterSyncRequest describes a sync, which is a program that copies tuples from another database.
type RegisterSyncRequest struct {
	Tenant, Name string
	// Shapes lists the shapes that only this sync may write. A registration without shapes is for a single
	// repair. It records Source and fences earlier repairs, and a released sync accepts it.
	Shapes []tuple.Shape
	// Source identifies the database, in up to 256 bytes. It must not be secret.
	Source string
	// AllowNewSource accepts another Source than that of the sync's earlier registration.
	AllowNewSource bool
	// UnchangedSince is an optional consistency token. If the sync has registered or written since then,
	// the call fails with ReasonSyncFenced.
	UnchangedSince string
}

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
	reply := new(pb.RegisterSyncResponse)
	if err := c.change(ctx, pb.SyncService_RegisterSync_FullMethodName, request, reply); err != nil {
		return SyncFence{}, err
	}
	c.tokens.record(request.GetTenant(), reply.GetToken())
	return SyncFence{Name: r.Name, Registration: reply.GetRegistration()}, nil
}

// A Sync is the state of a sync in a tenant.
type Sync struct {
	// Fence is the fence of the sync's last write or registration. Without a registration, it has only a name.
	Fence SyncFence
	// Shapes holds the texts of the shapes of the last registration, sorted.
	Shapes []string
	Source string
	// IsReleased says that the sync manages nothing, and cannot register shapes until it is resumed.
	IsReleased bool
}

// ListSyncs returns the syncs of a tenant at the latest revision, ordered by name, and the consistency
// token of that view.
func (c *Client) ListSyncs(ctx context.Context, tenant string) (syncs []Sync, token string, err error) {
	reply := new(pb.ListSyncsResponse)
	if err := c.query(ctx, pb.SyncService_ListSyncs_FullMethodName, &pb.ListSyncsRequest{Tenant: c.tenant(tenant)}, reply); err != nil {
		return nil, "", err
	}
	for _, s := range reply.GetSyncs() {
		syncs = append(syncs, Sync{
			Fence:  SyncFence{Name: s.GetName(), Registration: s.GetRegistration(), Sequence: s.GetSequence()},
			Shapes: s.GetShapes(), Source: s.GetSource(), IsReleased: s.GetReleased(),
		})
	}
	return syncs, reply.GetToken(), nil
}

// ReleaseSync ends the registration of a sync, so that everybody may write its shapes again. The sync
// cannot register shapes until ResumeSync is called. Repeating the call is harmless.
func (c *Client) ReleaseSync(ctx context.Context, tenant, name string) error {
	return c.change(ctx, pb.SyncService_ReleaseSync_FullMethodName, &pb.ReleaseSyncRequest{Tenant: c.tenant(tenant), Name: name}, new(pb.ReleaseSyncResponse))
}

// ResumeSync lets a released sync register again, and keeps only its source. A sync without shapes or without
// a source is removed.
func (c *Client) ResumeSync(ctx context.Context, tenant, name string) error {
	return c.change(ctx, pb.SyncService_ResumeSync_FullMethodName, &pb.ResumeSyncRequest{Tenant: c.tenant(tenant), Name: name}, new(pb.ResumeSyncResponse))
}
