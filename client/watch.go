package client

import (
	"context"
	"iter"
	"time"

	"google.golang.org/grpc"

	"github.com/pemba-authz/pemba/internal/failover"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/tuple"
)

// A WatchRequest selects the changes to watch.
type WatchRequest struct {
	Tenant string
	From   string       // consistency token: start after its revision; "" = now
	Types  []string     // object types; empty = all
	Filter tuple.Filter // zero = all tuples

	// Heartbeats also yields revisions without changes, every few seconds, to keep a stored
	// token recent.
	Heartbeats bool
}

// A Revision contains all changes of one revision, at most one for each tuple.
type Revision struct {
	Token         string // WatchRequest.From to resume after this revision
	Changes       []Change
	SchemaChanged bool   // the schema changed at this revision
	Metadata      string // see WriteRequest
}

// A Change is a created, updated or deleted tuple.
type Change struct {
	Deleted bool
	Tuple   tuple.Tuple // the new version, or the deleted one
}

// watchIdleTimeout is how long a watch waits for a message before it tries another server. Servers
// send one at least every five seconds.
const watchIdleTimeout = 20 * time.Second

// Watch yields complete revisions in order, without gaps, until ctx ends or the caller stops.
// After a failure it resumes, on another server if necessary. It ends with an *Error if it
// cannot resume: the token is too old or from another cluster, the tenant has been deleted,
// or the key is invalid.
func (c *Client) Watch(ctx context.Context, r WatchRequest) iter.Seq2[Revision, error] {
	return func(yield func(Revision, error) bool) {
		from, filter := r.From, (*pb.TupleFilter)(nil)
		if r.Filter != (tuple.Filter{}) {
			filter = filterMessage(r.Filter)
		}
		var part Revision // the received messages of the current revision
		f := &failover.Stream[pb.WatchResponse]{IdleTimeout: watchIdleTimeout}
		f.Open = func(ctx context.Context, conn *grpc.ClientConn) (grpc.ServerStreamingClient[pb.WatchResponse], error) {
			part = Revision{} // the server sends an incomplete revision again
			return pb.NewTupleServiceClient(conn).Watch(ctx, &pb.WatchRequest{Tenant: c.tenant(r.Tenant), From: from, ObjectTypes: r.Types, Filter: filter})
		}
		f.Handle = func(m *pb.WatchResponse) error {
			part.add(m)
			if part.Token == "" {
				return nil
			}
			from = part.Token
			whole := part
			part = Revision{}
			if !r.Heartbeats && len(whole.Changes) == 0 && !whole.SchemaChanged {
				return nil
			}
			if !yield(whole, nil) {
				return failover.ErrStop
			}
			return nil
		}
		if err := runStream(ctx, c, f, true); err != nil {
			yield(Revision{}, err)
		}
	}
}

// add adds the changes of a message.
func (r *Revision) add(m *pb.WatchResponse) {
	for _, change := range m.GetChanges() {
		r.Changes = append(r.Changes, Change{
			Deleted: change.GetOperation() == pb.TupleChange_OPERATION_DELETED, Tuple: tupleFrom(change.GetTuple()),
		})
	}
	r.SchemaChanged = r.SchemaChanged || m.GetSchemaChanged()
	r.Token, r.Metadata = m.GetToken(), m.GetMetadataJson()
}
