package client

import (
	"context"
	"fmt"

	"google.golang.org/grpc/codes"

	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// An OrderRequest describes a change that needs several writes.
type OrderRequest struct {
	Tenant string

	// Updates are 1 to 10,000 updates of the change, with at least one for each combination of
	// object type, relation and operation that the change has. Replace is not allowed.
	Updates []Update

	// Schema is the schema that will be written before the updates. It is empty if the schema stays.
	Schema string

	// AllowOlderModels is as in WriteRequest.
	AllowOlderModels bool
}

// An Order says in which order to make a change so that no subject gains access temporarily.
type Order struct {
	// Updates has one element for each update of the request.
	Updates []OrderedUpdate

	// UnsafeRelations lists the relations, as "type#relation", for which no order is safe, because
	// the change can both give access and take it away through them.
	UnsafeRelations []string

	// SchemaChanges names the types, relations, permissions and caveats that OrderRequest.Schema
	// changes. It is empty if the tenant has no tuples.
	SchemaChanges []string

	// IsTenantEmpty reports that the tenant has no tuples yet.
	IsTenantEmpty bool
}

// An OrderedUpdate is the place of an update in an Order.
type OrderedUpdate struct {
	// Step is 0 if the update takes access away, 2 if it gives access, and 1 if it can do both.
	// Updates with the same object type, relation and operation have the same step.
	Step int

	// Replaces reports whether the update would replace the caveat or the expiry of a stored tuple.
	Replaces bool

	// RelationMayReplace reports whether other updates of the same relation may do so.
	RelationMayReplace bool

	// IsSingle reports whether the relation holds at most one tuple per object. Replace that tuple in one write,
	// unless the deletion is in step 0 and the addition is in a later step.
	IsSingle bool
}

// OrderUpdates validates updates and says in which order to write them. It writes nothing. Most
// programs should use package bulk, which calls OrderUpdates and follows the order.
func (c *Client) OrderUpdates(ctx context.Context, r OrderRequest) (Order, error) {
	request := &pb.OrderUpdatesRequest{Tenant: c.tenant(r.Tenant), Updates: updateMessages(r.Updates), Schema: r.Schema, AllowOlderModels: r.AllowOlderModels}
	reply := new(pb.OrderUpdatesResponse)
	if err := c.query(ctx, pb.TupleService_OrderUpdates_FullMethodName, request, reply); err != nil {
		return Order{}, err
	}
	if n := len(reply.GetUpdates()); n != len(r.Updates) {
		return Order{}, &Error{Code: codes.Internal, Message: fmt.Sprintf("the server ordered %d updates instead of %d", n, len(r.Updates))}
	}
	order := Order{UnsafeRelations: reply.GetUnsafeRelations(), SchemaChanges: reply.GetSchemaChanges(), IsTenantEmpty: reply.GetTenantIsEmpty()}
	for _, u := range reply.GetUpdates() {
		ordered := OrderedUpdate{Step: int(u.GetStep()), Replaces: u.GetReplaces(), RelationMayReplace: u.GetRelationMayReplace(), IsSingle: u.GetSingle()}
		order.Updates = append(order.Updates, ordered)
	}
	return order, nil
}
