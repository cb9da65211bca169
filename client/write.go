package client

import (
	"context"
	"fmt"

	"github.com/google/uuid"
	"google.golang.org/grpc"
	"google.golang.org/grpc/peer"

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
	ctx, cancel := c.withTimeout(ctx)
	defer cancel()
	w := write{client: c, message: message, call: c.pool.NewCall(int(c.start.Load()), failover.Policy{})}
	s, err := w.call.Run(ctx, func(s *failover.Server) (*failover.Server, error) { return s, w.attempt(ctx, s) })
	if err != nil {
		return WriteResult{}, w.failed(ctx, s, err)
	}
	c.tokens.record(message.GetTenant(), w.reply.GetToken())
	n := w.reply.GetCounts()
	return WriteResult{w.reply.GetToken(), int(n.GetCreated()), int(n.GetChanged()), int(n.GetDeleted()), int(n.GetUnchanged())}, nil
}

func (c *Client) writeMessage(r *WriteRequest) (*pb.WriteRequest, error) {
	m := &pb.WriteRequest{Tenant: c.tenant(r.Tenant), RequestId: r.RequestID, MetadataJson: r.Metadata, Updates: make([]*pb.Update, len(r.Updates))}
	for i, u := range r.Updates {
		m.Updates[i] = &pb.Update{Operation: operations[u.Op], Tuple: tupleMessage(u.Tuple)}
	}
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

// A write is a Write call.
type write struct {
	client         *Client
	message        *pb.WriteRequest
	call           failover.Call
	reply          *pb.WriteResponse
	outcomeUnknown bool // an earlier attempt may have taken effect
}

// attempt sends the write to s. ctx must have a deadline.
func (w *write) attempt(ctx context.Context, s *failover.Server) error {
	c := w.client
	ctx, cancel := context.WithTimeout(ctx, w.call.AttemptTimeout(ctx, s))
	defer cancel()
	w.reply = new(pb.WriteResponse)
	var by peer.Peer
	err := s.Conn.Invoke(c.withKey(ctx), pb.TupleService_Write_FullMethodName, w.message, w.reply, grpc.StaticMethod(), grpc.Peer(&by))
	if err != nil && by.Addr != nil && failover.MayHaveApplied(err) {
		w.outcomeUnknown = true
	}
	return err
}

// failed returns the error of the write after its last attempt failed with err. If an earlier
// attempt may have taken effect, only errors that depend on the request ID are certain.
func (w *write) failed(ctx context.Context, s *failover.Server, err error) error {
	e := errorOf("", w.client.callError(ctx, s, err))
	if !w.outcomeUnknown || failover.IsConclusive(err) {
		return e
	}
	unknown := newError(ReasonUnknownOutcome,
		"the outcome of the write is unknown; the last attempt failed: "+e.Message,
		"repeat it with the request ID "+w.message.GetRequestId())
	unknown.Addr = e.Addr
	return unknown
}
