package client

import (
	"cmp"
	"context"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"

	"github.com/pemba-authz/pemba/client/failover"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/tuple"
)

// A DeleteMatchingRequest selects the tuples that DeleteMatching deletes.
type DeleteMatchingRequest struct {
	// Tenant is the tenant to change. The default is Config.Tenant.
	Tenant string

	// Filter selects the tuples. At least one of its fields must be set. "*" is not a pattern, so it is an
	// error if an ID or the prefix ends in "*" and nothing matches.
	Filter tuple.Filter

	// AllowBroadFilter permits a filter that an accidentally empty value could have produced, such as a type
	// without an ID. See [tuple.Filter.IsBroad]. An IDPrefix that ends in "/", ":" or "|" does not need it.
	AllowBroadFilter bool

	// Limit is the maximum number of tuples to delete. If it is 0, there is no limit.
	Limit uint64

	// IdleTimeout is how long to wait for the server to report its next write. The default is 20 seconds.
	IdleTimeout time.Duration

	// Progress, if set, is called after each write. If the deletion has UnsafeRelations, Progress is also
	// called once before the first write, to report them.
	Progress func(DeleteMatchingResult)
}

// A DeleteMatchingResult is the result of DeleteMatching.
type DeleteMatchingResult struct {
	// DeletedCount is the number of deleted tuples. After an error, the true number may be higher.
	DeletedCount uint64

	// Complete reports whether no matching tuple is left. It is false if Limit was reached.
	Complete bool

	// Atomic reports whether a single write deleted all the tuples. It is false if that is unknown.
	Atomic bool

	// StartToken and ConsistencyToken are the consistency tokens of the views before and after the deletion.
	// Package bulk can undo the changes between them.
	StartToken, ConsistencyToken string

	// UnsafeRelations lists the relations, as "type#relation", whose tuples cannot be deleted in a safe
	// order. They may briefly give subjects unintended access while the deletion runs.
	UnsafeRelations []string
}

// DeleteMatching deletes the tuples that match a filter, including expired ones. Up to 10,000 tuples are
// deleted atomically. A larger deletion takes several writes, and deletes grants before bans (tuples that
// revoke access). Matching tuples that are written during the call may be deleted, too.
//
// A deletion has no request ID, so the Client does not retry it once a server may have started it. It returns
// an *Error with ReasonUnknownOutcome instead, and the result describes the writes that were acknowledged.
// Call DeleteMatching again to delete the rest.
//
// Because DeleteMatching also deletes bans, it can grant access. To remove a user or an object safely, use
// [Client.DeleteObject].
func (c *Client) DeleteMatching(ctx context.Context, r DeleteMatchingRequest) (DeleteMatchingResult, error) {
	tenant := c.tenant(r.Tenant)
	var result DeleteMatchingResult
	stream := &failover.Stream[pb.DeleteMatchingResponse]{IdleTimeout: cmp.Or(r.IdleTimeout, watchIdleTimeout), IsChange: true}
	stream.Open = func(ctx context.Context, conn *grpc.ClientConn) (grpc.ServerStreamingClient[pb.DeleteMatchingResponse], error) {
		request := &pb.DeleteMatchingRequest{Tenant: tenant, Filter: filterMessage(r.Filter), Limit: r.Limit, AllowBroadFilter: r.AllowBroadFilter}
		return pb.NewTupleServiceClient(conn).DeleteMatching(ctx, request)
	}

	stream.Handle = func(m *pb.DeleteMatchingResponse) error {
		result.DeletedCount = m.GetDeletedCount()
		result.Complete = m.GetComplete()
		result.Atomic = m.GetAtomic()
		result.StartToken = cmp.Or(result.StartToken, m.GetStartToken())
		if len(result.UnsafeRelations) == 0 {
			result.UnsafeRelations = m.GetUnsafeRelations()
		}

		if m.GetConsistencyToken() != "" {
			result.ConsistencyToken = m.GetConsistencyToken()
			c.recordWrite(tenant, result.ConsistencyToken)
		}
		if r.Progress != nil {
			r.Progress(result)
		}
		return nil
	}

	err := runDeletion(ctx, c, tenant, stream)
	switch {
	case err != nil && result.DeletedCount > 0 && ReasonOf(err) != ReasonUnknownOutcome:
		err = unknownDeletion(err)
	case err == nil && !result.Complete && r.Limit == 0:
		err = unknownDeletion(deletionEndedEarly())
	}
	return result, err
}

// runDeletion runs the streaming call for a deletion or a dry run. A real deletion (stream.IsChange) is
// retried on another server only if it definitely has not started. The error is an *Error.
func runDeletion[R any](ctx context.Context, c *Client, tenant string, stream *failover.Stream[R]) error {
	call := c.pool.NewCall(c.firstServer(), c.policy(failover.Policy{Timeout: stream.IdleTimeout}))
	s, err := stream.Run(c.headers.forTenant(ctx, tenant), &call)
	err = c.callError(ctx, s, err)
	if err != nil && stream.MayHaveApplied {
		return unknownDeletion(err)
	}
	return err
}

func unknownDeletion(err error) *Error {
	return unknownOutcome(err, "deletion", "retry the deletion to delete the rest")
}

func deletionEndedEarly() *Error {
	return &Error{Code: codes.Internal, Message: "the server ended the deletion before it was complete"}
}
