//go:build linux

package histories

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/google/uuid"
	"google.golang.org/grpc"

	"github.com/pemba-authz/pemba/proto/apierr"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/proto/tuplepb"
	"github.com/pemba-authz/pemba/tuple"
)

// These constants describe the grants that the nemesis revokes while clocks are wrong. The grants live in a
// separate tenant, so they are not part of the verified history.
const (
	revocationTenant = "revocations"
	revocationSchema = `use expiration
definition user {}
definition doc { relation viewer: user | user with expiration }`
	// grantLife is the time until a grant expires. It is shorter than every clock jump, so the grants look
	// expired while clocks are ahead.
	grantLife = 10 * time.Minute
)

// A revocation is one way of revoking a grant through the tuple API.
type revocation func(ctx context.Context, tuples pb.TupleServiceClient, grant tuple.Tuple) error

var revocations = []revocation{
	func(ctx context.Context, tuples pb.TupleServiceClient, grant tuple.Tuple) error {
		grant.ExpireTime = tuple.Expiry{}
		return writeAs(ctx, tuples, pb.Update_OPERATION_DELETE, grant)
	},
	func(ctx context.Context, tuples pb.TupleServiceClient, grant tuple.Tuple) error {
		grant.Subject.ID = "ann"
		grant.ExpireTime = tuple.Expiry{}
		return writeAs(ctx, tuples, pb.Update_OPERATION_REPLACE, grant)
	},
	func(ctx context.Context, tuples pb.TupleServiceClient, grant tuple.Tuple) error {
		filter := &pb.TupleFilter{Type: grant.Object.Type, Id: grant.Object.ID}
		stream, err := tuples.DeleteMatching(ctx, &pb.DeleteMatchingRequest{Tenant: revocationTenant, Filter: filter})
		for err == nil {
			_, err = stream.Recv()
		}
		if errors.Is(err, io.EOF) {
			return nil
		}
		return err
	},
}

func writeAs(ctx context.Context, tuples pb.TupleServiceClient, op pb.Update_Operation, t tuple.Tuple) error {
	update := touch(t)
	update.Operation = op
	_, err := tuples.Write(ctx, &pb.WriteRequest{Tenant: revocationTenant, Updates: []*pb.Update{update}})
	return err
}

// onAnyNode calls the given function with random nodes until it succeeds. It returns false if no attempt
// succeeds within clockReactionTime.
func (nem *nemesis) onAnyNode(ctx context.Context, call func(context.Context, *grpc.ClientConn) error) bool {
	ctx, cancel := context.WithTimeout(ctx, clockReactionTime)
	defer cancel()
	err := retryUntil(ctx, func() error {
		ctx, cancel := context.WithTimeout(ctx, attemptTimeout)
		defer cancel()
		return call(ctx, nem.cluster.conns[nem.rand.IntN(len(nem.cluster.nodes))])
	})
	return err == nil
}

// grantBriefly writes one expiring grant for each entry in revocations, and returns the grants. It returns
// nil if other faults prevent the write.
func (nem *nemesis) grantBriefly(ctx context.Context) []tuple.Tuple {
	// The request ID keeps a delayed attempt from writing the grants again.
	request := &pb.WriteRequest{Tenant: revocationTenant, RequestId: uuid.Must(uuid.NewV7()).String()}
	var grants []tuple.Tuple
	for range revocations {
		grant := tuple.Tuple{
			Object:     tuple.Object{Type: "doc", ID: uuid.NewString()},
			Relation:   "viewer",
			Subject:    tuple.Subject{Type: "user", ID: "eve"},
			ExpireTime: tuple.ExpireAt(time.Now().Add(grantLife)),
		}
		grants = append(grants, grant)
		request.Updates = append(request.Updates, touch(grant))
	}

	isWritten := nem.onAnyNode(ctx, func(ctx context.Context, conn *grpc.ClientConn) error {
		_, err := pb.NewTenantServiceClient(conn).CreateTenant(ctx, &pb.CreateTenantRequest{Name: revocationTenant})
		if err != nil && reasonOf(err) != apierr.TenantAlreadyExists {
			return err
		}
		_, err = pb.NewSchemaServiceClient(conn).WriteSchema(ctx, &pb.WriteSchemaRequest{Tenant: revocationTenant, Schema: revocationSchema})
		if err != nil {
			return err
		}
		_, err = pb.NewTupleServiceClient(conn).Write(ctx, request)
		return err
	})
	if !isWritten {
		return nil
	}
	return grants
}

// revoke revokes the grants that grantBriefly returned, each in a different way. It returns the grants whose
// revocation was acknowledged.
func (nem *nemesis) revoke(ctx context.Context, grants []tuple.Tuple) (revoked []tuple.Tuple) {
	for i, grant := range grants {
		call := func(ctx context.Context, conn *grpc.ClientConn) error {
			return revocations[i](ctx, pb.NewTupleServiceClient(conn), grant)
		}
		if nem.onAnyNode(ctx, call) {
			revoked = append(revoked, grant)
		}
	}
	return revoked
}

// requireRevoked returns an error if any of the revoked grants still gives access.
func (nem *nemesis) requireRevoked(ctx context.Context, grants []tuple.Tuple) error {
	for _, grant := range grants {
		var reply *pb.CheckResponse
		nem.onAnyNode(ctx, func(ctx context.Context, conn *grpc.ClientConn) (err error) {
			reply, err = pb.NewPermissionServiceClient(conn).Check(ctx, &pb.CheckRequest{
				Tenant:      revocationTenant,
				Object:      tuplepb.Object(grant.Object),
				Permission:  grant.Relation,
				Subject:     tuplepb.Subject(grant.Subject),
				Consistency: consistency(latest, ""),
			})
			return err
		})
		if reply.GetDecision() == pb.Decision_DECISION_ALLOWED {
			return fmt.Errorf("time: a revocation of %s is undone", grant)
		}
	}
	return nil
}
