package bulk

import (
	"context"
	"fmt"

	"google.golang.org/grpc/codes"

	"github.com/pemba-authz/pemba/client"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// A safeOrder is the server's advice on how to order the updates of a change, so that no subject gains access
// temporarily.
type safeOrder struct {
	// Updates has one element for each update of the request.
	Updates []orderedUpdate

	// UnsafeRelations lists the relations that cannot be ordered safely, as "type#relation". Updates to these
	// relations can both grant and revoke access.
	UnsafeRelations []string

	// SchemaChanges names the types, relations, permissions and caveats that Config.Schema
	// changes. It is empty if the tenant has no tuples.
	SchemaChanges []string

	// IsTenantEmpty is true if the tenant has no tuples yet.
	IsTenantEmpty bool
}

// An orderedUpdate describes where one update belongs in a safeOrder.
type orderedUpdate struct {
	// Step is 0 if the update revokes access, 2 if it grants access, and 1 if it can do both. Updates with
	// the same object type, relation and operation have the same step.
	Step int

	// Replaces reports whether the update would replace the caveat or the expiry of a stored tuple.
	Replaces bool

	// RelationMayReplace reports whether other updates to the same relation may replace the caveat or the
	// expiry of a stored tuple.
	RelationMayReplace bool

	// IsSingle reports whether the relation holds at most one tuple per object. Replacing that tuple normally
	// requires the deletion and the addition to be in the same write. They may be separate if the deletion is
	// in step 0 and the addition comes in a later step.
	IsSingle bool
}

// requestOrder asks the server to validate a batch of updates and return a safe order for them. The error is
// a *BatchError.
//
// A sample is enough to order a whole change, if it has one update for each combination of object type,
// relation and operation.
func (p *Plan) requestOrder(ctx context.Context, batch []Update) (safeOrder, error) {
	calls := client.InternalOf(p.client)
	request := &pb.OrderUpdatesRequest{
		Tenant:           calls.Tenant(p.config.Tenant),
		Updates:          updateMessages(batch),
		Schema:           p.config.Schema,
		AllowOlderModels: p.config.AllowOlderModels,
	}
	reply := new(pb.OrderUpdatesResponse)
	if err := calls.Query(ctx, pb.TupleService_OrderUpdates_FullMethodName, request, reply); err != nil {
		return safeOrder{}, &BatchError{Batch: batch, Err: err}
	}
	if n := len(reply.GetUpdates()); n != len(batch) {
		err := &client.Error{Code: codes.Internal, Message: fmt.Sprintf("the server ordered %d updates instead of %d", n, len(batch))}
		return safeOrder{}, &BatchError{Batch: batch, Err: err}
	}
	order := safeOrder{UnsafeRelations: reply.GetUnsafeRelations(), SchemaChanges: reply.GetSchemaChanges(), IsTenantEmpty: reply.GetTenantEmpty()}
	for _, u := range reply.GetUpdates() {
		ordered := orderedUpdate{Step: int(u.GetStep()), Replaces: u.GetReplaces(), RelationMayReplace: u.GetRelationMayReplace(), IsSingle: u.GetSingle()}
		order.Updates = append(order.Updates, ordered)
	}
	return order, nil
}
