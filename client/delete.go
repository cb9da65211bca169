package client

import (
	"context"

	"google.golang.org/grpc"

	"github.com/pemba-authz/pemba/internal/failover"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/tuple"
)

// A Deletion is the result of DeleteMatching.
type Deletion struct {
	Deleted uint64 // number of deleted tuples; after an error or a failover, there may be more
	Atomic  bool   // one write deleted all of them; false if that is unknown
	Token   string // consistency token of the first view without them
}

// DeleteMatching deletes the tuples that match f, including expired ones. Up to 10,000
// tuples are deleted atomically, more in several writes, grants before bans. Matching tuples that are written
// during the call may be deleted, too. The error is an *Error. Tuples that were deleted
// before an error stay deleted; repeat the call to delete the rest.
//
// A filter with a type but no ID, for the object or the subject, is refused with the reason
// BROAD_FILTER: an ID that is empty by mistake would match every ID. See DeleteAllMatching.
//
// To remove a user, delete all tuples with that subject:
//
//	c.DeleteMatching(ctx, "", tuple.Filter{SubjectType: "user", SubjectID: "eve"})
func (c *Client) DeleteMatching(ctx context.Context, tenant string, f tuple.Filter) (Deletion, error) {
	if f.Validate() == nil && f.IsBroad() {
		return Deletion{}, newError(ReasonBroadFilter,
			"the filter has a type without an ID, so it matches every ID of that type", "set the ID, or call DeleteAllMatching")
	}
	return c.DeleteAllMatching(ctx, tenant, f)
}

// DeleteAllMatching is like DeleteMatching, and also accepts a filter with a type but no ID, which
// matches every ID of that type.
func (c *Client) DeleteAllMatching(ctx context.Context, tenant string, f tuple.Filter) (Deletion, error) {
	var d Deletion
	tenant = c.tenant(tenant)
	calls, before, complete := 0, uint64(0), false
	stream := &failover.Stream[pb.DeleteMatchingResponse]{IdleTimeout: watchIdleTimeout}
	stream.Open = func(ctx context.Context, conn *grpc.ClientConn) (grpc.ServerStreamingClient[pb.DeleteMatchingResponse], error) {
		calls, before = calls+1, d.Deleted
		return pb.NewTupleServiceClient(conn).DeleteMatching(ctx, &pb.DeleteMatchingRequest{Tenant: tenant, Filter: filterMessage(f), All: true})
	}
	stream.Handle = func(m *pb.DeleteMatchingResponse) error {
		d = Deletion{before + m.GetDeleted(), m.GetAtomic() && calls == 1, m.GetToken()}
		complete = m.GetComplete()
		c.tokens.record(tenant, d.Token) // also if a later write fails
		return nil
	}
	for !complete { // the server limits the tuples of one call
		if err := runStream(ctx, c, stream, false); err != nil {
			return d, err
		}
	}
	return d, nil
}
