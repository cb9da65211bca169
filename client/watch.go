package client

import (
	"cmp"
	"context"
	"iter"
	"time"

	"github.com/pemba-authz/pemba/client/failover"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/proto/tuplepb"
	"github.com/pemba-authz/pemba/tuple"
)

// A WatchRequest selects the changes to watch.
type WatchRequest struct {
	// Tenant is the tenant to watch. The default is Config.Tenant.
	Tenant string
	// StartToken is a consistency token. The watch yields the changes after its revision. If it is empty, the
	// watch starts now.
	StartToken string
	// ObjectTypes restricts the watch to tuples with these object types. If it is nil, all types are watched.
	// An empty non-nil list is an error.
	ObjectTypes []string
	// Filter restricts the watch to matching tuples. The zero value matches all tuples.
	Filter tuple.Filter

	// Heartbeats makes Watch also yield a Revision without changes every few seconds, so that the
	// caller can keep its stored token recent.
	Heartbeats bool

	// IdleTimeout is how long Watch waits for a message before it tries another server. Servers send one
	// at least every five seconds. The default is 20 s.
	IdleTimeout time.Duration

	// OnDisconnect, if it is not nil, is called before Watch resumes. See Stream.OnDisconnect.
	OnDisconnect func(error)
}

// A Revision holds all changes that were committed at one revision, at most one for each tuple.
type Revision struct {
	// ConsistencyToken identifies the revision. Pass it as WatchRequest.StartToken to resume after this revision.
	ConsistencyToken string
	Changes          []Change
	// SchemaChanged reports whether the schema changed at this revision.
	SchemaChanged bool
	// MetadataJSON is the JSON object that the writer passed as WriteRequest.MetadataJSON, or empty.
	MetadataJSON string
}

// A Change is a created, updated or deleted tuple.
type Change struct {
	Deleted bool
	// Tuple is the tuple after the change, or the tuple that was deleted.
	Tuple tuple.Tuple
}

// watchIdleTimeout is the default of WatchRequest.IdleTimeout.
const watchIdleTimeout = 20 * time.Second

// Watch yields complete revisions in order, without gaps, until ctx ends or the caller stops iterating.
// After a failure it resumes, on another server if necessary. It ends with an *Error if it cannot
// resume, for example because the token is older than the audit trail or from another cluster, the
// tenant has been deleted, or the key is invalid.
func (c *Client) Watch(ctx context.Context, r WatchRequest) iter.Seq2[Revision, error] {
	return func(yield func(Revision, error) bool) {
		if err := rejectEmpty("ObjectTypes", r.ObjectTypes); err != nil {
			yield(Revision{}, err)
			return
		}

		resumeToken := r.StartToken
		// part collects the current revision, which may span several messages. Only the last message has a
		// token.
		var part Revision
		stream := &Stream[pb.TupleServiceClient, pb.WatchRequest, pb.WatchResponse]{
			Stub:         pb.NewTupleServiceClient,
			Method:       pb.TupleServiceClient.Watch,
			Kind:         Endless,
			IdleTimeout:  cmp.Or(r.IdleTimeout, watchIdleTimeout),
			OnDisconnect: r.OnDisconnect,
		}

		stream.NextRequest = func() *pb.WatchRequest {
			// A resumed stream sends an incomplete revision again from its beginning.
			part = Revision{}
			return &pb.WatchRequest{Tenant: c.tenant(r.Tenant), StartToken: resumeToken, ObjectTypes: r.ObjectTypes, Filter: optionalFilterMessage(r.Filter)}
		}

		stream.Handle = func(m *pb.WatchResponse) error {
			part.add(m)
			if part.ConsistencyToken == "" {
				return nil
			}

			resumeToken = part.ConsistencyToken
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

		if err := stream.Run(ctx, c); err != nil {
			yield(Revision{}, err)
		}
	}
}

// add adds the changes of a message.
func (r *Revision) add(m *pb.WatchResponse) {
	for _, change := range m.GetChanges() {
		r.Changes = append(r.Changes, Change{
			Deleted: change.GetOperation() == pb.TupleChange_OPERATION_DELETED,
			Tuple:   tuplepb.From(change.GetTuple()),
		})
	}
	r.SchemaChanged = r.SchemaChanged || m.GetSchemaChanged()
	r.ConsistencyToken = m.GetConsistencyToken()
	r.MetadataJSON = m.GetMetadataJson()
}
