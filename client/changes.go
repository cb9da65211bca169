package client

import (
	"cmp"
	"context"
	"iter"

	"google.golang.org/grpc"

	"github.com/pemba-authz/pemba/client/failover"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/proto/tuplepb"
	"github.com/pemba-authz/pemba/tuple"
)

// A ReadChangesRequest selects the past tuple changes that [Client.ReadChanges] returns.
type ReadChangesRequest struct {
	// Tenant is the tenant to read. The default is Config.Tenant.
	Tenant string

	// StartToken is the consistency token after which the changes begin. It is required.
	StartToken string

	// EndToken is the consistency token at which the changes end. If it is empty, they end at the latest
	// revision.
	EndToken string

	// Filter selects the tuples. The zero value selects all of them.
	Filter tuple.Filter
}

// A ChangesPart is one chunk of the changes that [Client.ReadChanges] yields.
type ChangesPart struct {
	// Differences lists the tuple changes, oldest first. A tuple may occur several times.
	Differences []Difference

	// SchemaChanged reports whether the schema has changed since the previous part.
	SchemaChanged bool

	// ConsistencyToken is the consistency token up to which all changes have been yielded.
	ConsistencyToken string
}

// A Difference is a tuple before and after a change. Before is the zero Tuple if the change has
// created the tuple, and After is the zero Tuple if the change has deleted it.
type Difference struct{ Before, After tuple.Tuple }

// Key returns the key of the changed tuple.
func (d Difference) Key() tuple.Key { return cmp.Or(d.Before, d.After).Key() }

// ReadChanges yields the changes between two consistency tokens, split into one or more parts. Each change
// appears exactly once. Changes that are older than the history retention come from the audit trail.
//
// If a server fails, ReadChanges resumes on another one. An error is an *Error and ends the sequence. To
// revert changes, use package bulk.
func (c *Client) ReadChanges(ctx context.Context, r ReadChangesRequest) iter.Seq2[ChangesPart, error] {
	return func(yield func(ChangesPart, error) bool) {
		resumeToken := r.StartToken
		var part ChangesPart
		stream := &failover.Stream[pb.ReadChangesResponse]{IdleTimeout: c.config.Timeout}
		stream.Open = func(ctx context.Context, conn *grpc.ClientConn) (grpc.ServerStreamingClient[pb.ReadChangesResponse], error) {
			// Discard the incomplete part, because the server resends everything after resumeToken.
			part = ChangesPart{}
			request := &pb.ReadChangesRequest{Tenant: c.tenant(r.Tenant), StartToken: resumeToken, EndToken: r.EndToken, Filter: optionalFilterMessage(r.Filter)}
			return pb.NewTupleServiceClient(conn).ReadChanges(ctx, request)
		}

		stream.Handle = func(m *pb.ReadChangesResponse) error {
			for _, d := range m.GetChanges() {
				part.Differences = append(part.Differences, Difference{Before: tuplepb.From(d.GetBefore()), After: tuplepb.From(d.GetAfter())})
			}
			part.SchemaChanged = part.SchemaChanged || m.GetSchemaChanged()
			part.ConsistencyToken = m.GetConsistencyToken()
			if part.ConsistencyToken == "" {
				return nil
			}

			if !yield(part, nil) {
				return failover.ErrStop
			}
			resumeToken = part.ConsistencyToken
			part = ChangesPart{}
			return nil
		}

		if err := runStream(ctx, c, r.Tenant, stream, failover.Policy{}); err != nil {
			yield(ChangesPart{}, err)
		}
	}
}
