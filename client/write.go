package client

import (
	"context"
	"fmt"

	"github.com/google/uuid"

	"github.com/pemba-authz/pemba/internal/failover"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/tuple"
)

// Op is what an update does to a tuple.
type Op uint8

// The operations. The zero value is invalid.
const (
	Create  Op = iota + 1 // write the tuple; an error if it exists
	Touch                 // write the tuple or replace its caveat and expiration
	Delete                // delete the tuple; no error if it does not exist
	Replace               // touch the tuple and delete all others with its object and relation that are not in the same write
)

// An Update changes one tuple.
type Update struct {
	Op    Op
	Tuple tuple.Tuple
}

// A Precondition must hold when a write is applied, or the write fails. See TuplesMatch,
// TuplesAbsent, RowUnchanged, SchemaUnchanged and UpdatesUnchanged.
type Precondition struct{ message *pb.Precondition }

// TuplesMatch holds if at least one tuple matches f.
func TuplesMatch(f tuple.Filter) Precondition {
	return Precondition{&pb.Precondition{Condition: &pb.Precondition_TuplesMatch{TuplesMatch: filterMessage(f)}}}
}

// TuplesAbsent holds if no tuple matches f.
func TuplesAbsent(f tuple.Filter) Precondition {
	return Precondition{&pb.Precondition{Condition: &pb.Precondition_TuplesAbsent{TuplesAbsent: filterMessage(f)}}}
}

// RowUnchanged holds if no tuple with this object and relation has changed since the view
// of a consistency token.
func RowUnchanged(o tuple.Object, relation, since string) Precondition {
	row := &pb.Precondition_RowUnchanged{Object: objectMessage(o), Relation: relation, Since: since}
	return Precondition{&pb.Precondition{Condition: &pb.Precondition_RowUnchanged_{RowUnchanged: row}}}
}

// SchemaUnchanged holds if the schema has not changed since the view of a consistency token.
func SchemaUnchanged(since string) Precondition {
	return Precondition{&pb.Precondition{Condition: &pb.Precondition_SchemaUnchanged{SchemaUnchanged: since}}}
}

// UpdatesUnchanged holds if no tuple that the write updates has been written or deleted since the
// view of a consistency token.
func UpdatesUnchanged(since string) Precondition {
	return Precondition{&pb.Precondition{Condition: &pb.Precondition_UpdatesUnchanged{UpdatesUnchanged: since}}}
}

// A WriteRequest changes tuples atomically.
type WriteRequest struct {
	Tenant        string
	Updates       []Update // up to 10,000, at most one for each object, relation and subject
	Preconditions []Precondition
	Metadata      string // a JSON object of up to 65,000 bytes that watches return with the changes; "" = none

	// RequestID is a UUIDv7 that makes repeating the write safe: it takes effect once. "" =
	// Write generates one. Set and store it yourself if another process may have to repeat
	// the write.
	RequestID string

	// WaitForRateLimit makes Write wait, until its timeout, while the caller is over its rate limit.
	// By default, Write fails at once.
	WaitForRateLimit bool
}

// A WriteResult says what a write did. Use the counts to notice, for example, that a revocation
// found nothing to delete.
type WriteResult struct {
	Token     string // consistency token of the first view with the change
	Created   int    // tuples that did not exist, or had expired
	Changed   int    // tuples whose caveat, context or expiry was replaced
	Deleted   int    // tuples that were deleted, also by Replace
	Unchanged int    // updates without effect, such as the deletion of a tuple that does not exist
}

// Write changes tuples. When it returns without an error, the change is durable. If a server
// fails or the outcome is unknown, Write repeats the request with the same request ID until ctx
// ends. After an error with ReasonUnknownOutcome, the change may or may not take effect.
// After any other error it does not.
func (c *Client) Write(ctx context.Context, r WriteRequest) (WriteResult, error) {
	message, err := c.writeMessage(&r)
	if err != nil {
		return WriteResult{}, err
	}
	reply := new(pb.WriteResponse)
	call := &unaryCall{method: pb.TupleService_Write_FullMethodName, request: message, reply: reply, waitForRateLimit: r.WaitForRateLimit}
	if err := c.send(ctx, call, staticMethod...); err != nil {
		// After an attempt that may have taken effect, an error is certain only if the server has
		// looked up the request ID first.
		if call.mayHaveApplied && !failover.IsConclusive(errorOf("", err).Cause) {
			return WriteResult{}, unknownOutcome(err, "write", "repeat it with the request ID "+message.GetRequestId())
		}
		return WriteResult{}, err
	}
	c.tokens.record(message.GetTenant(), reply.GetToken())
	n := reply.GetCounts()
	return WriteResult{reply.GetToken(), int(n.GetCreated()), int(n.GetChanged()), int(n.GetDeleted()), int(n.GetUnchanged())}, nil
}

func (c *Client) writeMessage(r *WriteRequest) (*pb.WriteRequest, error) {
	m := &pb.WriteRequest{Tenant: c.tenant(r.Tenant), RequestId: r.RequestID, MetadataJson: r.Metadata, Updates: updateMessages(r.Updates)}
	for _, p := range r.Preconditions {
		m.Preconditions = append(m.Preconditions, p.message)
	}
	if m.RequestId == "" {
		id, err := uuid.NewV7()
		if err != nil {
			return nil, fmt.Errorf("create a request ID: %w", err)
		}
		m.RequestId = id.String()
	}
	return m, nil
}

var operations = map[Op]pb.Update_Operation{
	Create: pb.Update_OPERATION_CREATE, Touch: pb.Update_OPERATION_TOUCH, Delete: pb.Update_OPERATION_DELETE,
	Replace: pb.Update_OPERATION_REPLACE,
}

func updateMessages(updates []Update) []*pb.Update {
	messages := make([]*pb.Update, len(updates))
	for i, u := range updates {
		messages[i] = &pb.Update{Operation: operations[u.Op], Tuple: tupleMessage(u.Tuple)}
	}
	return messages
}
