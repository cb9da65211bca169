package client

import (
	"context"
	"iter"

	"google.golang.org/grpc"

	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/proto/tuplepb"
	"github.com/pemba-authz/pemba/tuple"
)

// An ExportRequest selects the tenant and the tuples that [Client.Export] returns.
type ExportRequest struct {
	// Tenant is the tenant to export. The default is Config.Tenant.
	Tenant string

	// Filter selects the tuples. The zero value selects all of them.
	Filter      tuple.Filter
	Consistency Consistency
}

// An ExportPart is one chunk of the data that [Client.Export] yields.
type ExportPart struct {
	// Schema is the text of the schema. Read Schema and Constraints from the first part.
	Schema      string
	Constraints Constraints

	// Tuples holds the next chunk of tuples. It may be empty.
	Tuples []tuple.Tuple

	// ConsistencyToken is the consistency token of the exported view. It is the same in all parts.
	ConsistencyToken string
}

// Export yields the schema and the tuples of a tenant at one revision, split into one or more parts. Expired
// tuples are omitted. If a server fails, the export resumes on another one at the same revision. An error is
// an *Error and ends the export, which is then incomplete.
func (c *Client) Export(ctx context.Context, r ExportRequest) iter.Seq2[ExportPart, error] {
	return list(ctx, c, listStream[pb.ExportResponse, ExportPart]{
		tenant:      r.Tenant,
		consistency: r.Consistency,
		open: func(ctx context.Context, conn *grpc.ClientConn, position listPosition) (grpc.ServerStreamingClient[pb.ExportResponse], error) {
			return pb.NewTupleServiceClient(conn).Export(ctx, &pb.ExportRequest{
				Tenant:      c.tenant(r.Tenant),
				Filter:      optionalFilterMessage(r.Filter),
				Consistency: position.consistency.message(),
				Cursor:      position.cursor,
			})
		},
		read: func(m *pb.ExportResponse) (int, PageInfo) {
			return 1, PageInfo{ConsistencyToken: m.GetConsistencyToken(), Cursor: m.GetCursor()}
		},
		result: func(m *pb.ExportResponse, _ int, part *ExportPart) error {
			*part = ExportPart{Schema: m.GetSchema(), Tuples: make([]tuple.Tuple, len(m.GetTuples())), ConsistencyToken: m.GetConsistencyToken()}
			part.Constraints = constraintsFrom(m.GetConstraints())
			for i, t := range m.GetTuples() {
				part.Tuples[i] = tuplepb.From(t)
			}
			return nil
		},
	})
}

// optionalFilterMessage encodes f for a request in which a missing filter selects all tuples.
func optionalFilterMessage(f tuple.Filter) *pb.TupleFilter {
	if f == (tuple.Filter{}) {
		return nil
	}
	return filterMessage(f)
}
