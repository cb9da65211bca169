package client

import (
	"cmp"
	"context"
	"time"

	"google.golang.org/grpc"

	"github.com/pemba-authz/pemba/client/failover"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/proto/tuplepb"
	"github.com/pemba-authz/pemba/tuple"
)

// removalTimeout is the default wait for a removal. A server may need 30 seconds just to plan it.
const removalTimeout = time.Minute

// A DeleteObjectRequest names the object that DeleteObject deletes.
type DeleteObjectRequest struct {
	Tenant string
	Object tuple.Object

	// AllowAccessGain accepts that subjects may gain access, during the deletion or after it, for example
	// because a ban is lifted. Managed tuples are still kept.
	AllowAccessGain bool

	// DryRun reports what would be deleted and kept, and writes nothing.
	DryRun bool

	// Timeout limits the wait for the result, in place of Config.Timeout. The default is one minute.
	Timeout time.Duration
}

// An OffboardRequest names the subject that Offboard removes.
type OffboardRequest struct {
	Tenant  string
	Subject tuple.Subject

	// Timeout limits the wait for the result, in place of Config.Timeout. The default is one minute.
	Timeout time.Duration
}

// A Removal is the result of DeleteObject, and part of the result of Offboard.
type Removal struct {
	// Deleted lists the deleted tuples.
	Deleted []tuple.Tuple

	// Kept lists the tuples that remain. Whatever reuses the ID inherits them.
	Kept []KeptTuple

	// Token is the consistency token after the deletion.
	Token string
}

// A KeptTuple is a tuple that was not deleted, with the reason in words.
type KeptTuple struct {
	Tuple tuple.Tuple
	Why   string
}

// An Offboarding is the result of Offboard.
type Offboarding struct {
	Removal

	// Remaining lists the access that the subject keeps, for example through a wildcard.
	Remaining []Access

	// Orphans lists the permissions that lost their last holder through the tuples in Deleted.
	Orphans []Access

	// Complete is false if a limit has truncated Remaining or Orphans.
	Complete bool
}

// An Access is a permission on an object.
type Access struct {
	Object     tuple.Object
	Permission string

	// OnlySubtracted means that the schema uses the permission only to deny others, as with a ban.
	OnlySubtracted bool
}

// DeleteObject deletes the tuples on both sides of an object, including its usersets. It keeps and reports managed
// tuples, and those whose deletion may lift a ban. It needs the scopes read and write.
//
// Up to 10,000 tuples are deleted atomically. If more writes are needed and one of them might grant access, it fails with
// [ReasonNotAtomic] before the first. The error is an *Error. After other errors, some tuples may have been deleted, and it is safe to retry.
func (c *Client) DeleteObject(ctx context.Context, r DeleteObjectRequest) (Removal, error) {
	request := &pb.DeleteObjectRequest{Tenant: c.tenant(r.Tenant), Object: tuplepb.Object(r.Object), AllowAccessGain: r.AllowAccessGain, DryRun: r.DryRun}
	open := func(ctx context.Context, conn *grpc.ClientConn) (grpc.ServerStreamingClient[pb.DeleteObjectResponse], error) {
		return pb.NewTupleServiceClient(conn).DeleteObject(ctx, request)
	}
	parts, err := receiveRemoval(ctx, c, request.Tenant, r.Timeout, open, (*pb.DeleteObjectResponse).GetToken)
	var result Removal
	for _, part := range parts {
		result.add(part.GetDeleted(), part.GetKept(), part.GetToken())
	}
	return result, err
}

// Offboard deletes the tuples whose subject is exactly r.Subject, and reports the access that remains. It keeps managed
// tuples, bans, and tuples whose deletion may grant access. It needs the scopes check, read and write.
//
// The error is an *Error. Some tuples may then have been deleted, but nobody has gained access, and it is safe to retry.
func (c *Client) Offboard(ctx context.Context, r OffboardRequest) (Offboarding, error) {
	request := &pb.OffboardRequest{Tenant: c.tenant(r.Tenant), Subject: tuplepb.Subject(r.Subject), SkipPreview: true}
	open := func(ctx context.Context, conn *grpc.ClientConn) (grpc.ServerStreamingClient[pb.OffboardResponse], error) {
		return pb.NewReviewServiceClient(conn).Offboard(ctx, request)
	}
	parts, err := receiveRemoval(ctx, c, request.Tenant, r.Timeout, open, (*pb.OffboardResponse).GetToken)
	if err != nil {
		return Offboarding{}, err
	}
	result := Offboarding{Complete: true}
	for _, part := range parts {
		o := part.GetOffboarding()
		result.add(o.GetDeleted(), o.GetKept(), part.GetToken())
		for _, row := range o.GetRemaining().GetRows() {
			result.Remaining = append(result.Remaining, accessFrom(row.GetObject(), row.GetPermission(), row.GetOnlySubtracted()))
		}
		for _, orphan := range o.GetOrphans() {
			result.Orphans = append(result.Orphans, accessFrom(orphan.GetObject(), orphan.GetPermission(), orphan.GetOnlySubtracted()))
		}
		if o.GetMoreOrphans() || o.GetRemaining().GetIncomplete() != "" {
			result.Complete = false
		}
	}
	return result, nil
}

func accessFrom(o *pb.Object, permission string, onlySubtracted bool) Access {
	return Access{Object: tuple.Object{Type: o.GetType(), ID: o.GetId()}, Permission: permission, OnlySubtracted: onlySubtracted}
}

// add adds the contents of one message to r.
func (r *Removal) add(deleted []*pb.Tuple, kept []*pb.KeptTuple, token string) {
	for _, t := range deleted {
		r.Deleted = append(r.Deleted, tuplepb.From(t))
	}
	for _, k := range kept {
		r.Kept = append(r.Kept, KeptTuple{Tuple: tuplepb.From(k.GetTuple()), Why: k.GetWhy()})
	}
	r.Token = token
}

// receiveRemoval runs a removal, and returns its messages. The last one has a token.
func receiveRemoval[R any](ctx context.Context, c *Client, tenant string, timeout time.Duration,
	open func(context.Context, *grpc.ClientConn) (grpc.ServerStreamingClient[R], error), tokenOf func(*R) string,
) ([]*R, error) {
	var parts []*R
	var token string
	stream := &failover.Stream[R]{IdleTimeout: cmp.Or(timeout, removalTimeout), Open: open}
	stream.Handle = func(part *R) error {
		parts = append(parts, part)
		token = tokenOf(part)
		return nil
	}
	if err := runDeletion(ctx, c, tenant, stream); err != nil {
		return nil, err
	}
	if token == "" {
		return nil, deletionEndedEarly()
	}
	c.recordWrite(tenant, token)
	return parts, nil
}
