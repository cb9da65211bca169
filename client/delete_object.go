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

// removalTimeout is the default of DeleteObjectRequest.Timeout. It is long because the server sends nothing
// until it has finished all writes.
const removalTimeout = time.Minute

// A DeleteObjectRequest names the object that DeleteObject deletes.
type DeleteObjectRequest struct {
	// Tenant is the tenant to change. The default is Config.Tenant.
	Tenant string
	Object tuple.Object

	// AllowAccessGain permits the deletion even if subjects gain access as a result. The object's direct bans
	// are then deleted too, and the call does not fail with [ReasonInheritedBan].
	AllowAccessGain bool

	// DryRun reports what would be deleted and kept, and writes nothing.
	DryRun bool

	// Timeout limits the wait for the result, in place of Config.Timeout. The default is one minute.
	Timeout time.Duration
}

// A DeleteObjectResult is the result of DeleteObject.
type DeleteObjectResult struct {
	// DeletedTuples lists the deleted tuples.
	DeletedTuples []tuple.Tuple

	// KeptTuples lists the bans that were not deleted. They also apply to any future object with the same ID.
	KeptTuples []KeptTuple

	// StartToken and ConsistencyToken are the consistency tokens of the revisions before and after the
	// deletion. To undo it with package bulk, select only the object's tuples, because other writes may lie
	// between the two.
	StartToken, ConsistencyToken string
}

// A KeptTuple is a tuple that DeleteObject did not delete, with a human-readable explanation.
type KeptTuple struct {
	Tuple   tuple.Tuple
	Message string
}

// DeleteObject deletes a user or any other object. It deletes the tuples in which the object appears as the
// object or as the subject, including its usersets. On success, all of its grants are gone. Its direct bans
// (tuples that revoke access) are kept, and are listed in the result. The key needs the scopes "read" and
// "write".
//
// The error is an *Error. It has [ReasonInheritedBan] if another object could inherit a ban through this one,
// and [ReasonManagedRelation] if a sync manages one of the grants. After any error, some tuples may have been
// deleted, and it is safe to retry.
func (c *Client) DeleteObject(ctx context.Context, r DeleteObjectRequest) (DeleteObjectResult, error) {
	request := &pb.DeleteObjectRequest{Tenant: c.tenant(r.Tenant), Object: tuplepb.Object(r.Object), AllowAccessGain: r.AllowAccessGain, DryRun: r.DryRun}
	var result DeleteObjectResult
	stream := &failover.Stream[pb.DeleteObjectResponse]{
		IdleTimeout:  cmp.Or(r.Timeout, removalTimeout),
		IsChange:     !r.DryRun,
		IsReadOnly:   r.DryRun,
		CannotResume: true,
	}
	stream.Open = func(ctx context.Context, conn *grpc.ClientConn) (grpc.ServerStreamingClient[pb.DeleteObjectResponse], error) {
		return pb.NewTupleServiceClient(conn).DeleteObject(ctx, request)
	}

	stream.Handle = func(part *pb.DeleteObjectResponse) error {
		for _, t := range part.GetDeletedTuples() {
			result.DeletedTuples = append(result.DeletedTuples, tuplepb.From(t))
		}
		for _, k := range part.GetKeptTuples() {
			result.KeptTuples = append(result.KeptTuples, KeptTuple{Tuple: tuplepb.From(k.GetTuple()), Message: k.GetMessage()})
		}
		result.StartToken = part.GetStartToken()
		result.ConsistencyToken = part.GetConsistencyToken()
		return nil
	}

	if err := runDeletion(ctx, c, request.Tenant, stream); err != nil {
		return DeleteObjectResult{}, err
	}
	switch {
	case result.ConsistencyToken == "" && r.DryRun:
		return DeleteObjectResult{}, deletionEndedEarly()
	case result.ConsistencyToken == "":
		return DeleteObjectResult{}, unknownDeletion(deletionEndedEarly())
	}

	c.recordWrite(request.Tenant, result.ConsistencyToken)
	return result, nil
}
