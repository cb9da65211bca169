package bench

import (
	"context"
	"fmt"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	internalpb "github.com/pemba-authz/pemba/proto/pemba/internalapi/v1"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// checkRequest calls Check or Echo with one query.
type checkRequest struct {
	call    func(context.Context, *pb.CheckRequest, ...grpc.CallOption) (*pb.CheckResponse, error)
	source  *Source
	load    *Load
	query   Query
	message *pb.CheckRequest
}

func newCheckRequest(l *Load, op Op, conn grpc.ClientConnInterface, source *Source) *checkRequest {
	r := &checkRequest{source: source, load: l, call: pb.NewPermissionServiceClient(conn).Check}
	if op == Echo {
		r.call = internalpb.NewEchoServiceClient(conn).Echo
	}
	return r
}

func (r *checkRequest) prepare() {
	r.query = r.source.Next()
	r.message = r.load.checkMessage(&r.query)
}

func (r *checkRequest) do(ctx context.Context, due time.Time, tally *stats) error {
	response, err := r.call(ctx, r.message)
	if err != nil {
		return tally.handleCheckError(&r.query, due, err)
	}
	tally.recordResponse(due, 1)
	tally.recordCheck(&r.query, response.GetDecision(), response.GetCost())
	tally.sample.keep(Observation{r.query, tally.op, response.GetDecision()})
	return nil
}

func (r *checkRequest) String() string { return r.query.String() }

// batchRequest calls BatchCheck or BatchEcho with several queries. It reuses its
// message to keep the load generator cheap.
type batchRequest struct {
	call    func(context.Context, *pb.BatchCheckRequest, ...grpc.CallOption) (*pb.BatchCheckResponse, error)
	source  *Source
	queries []Query
	message *pb.BatchCheckRequest
}

func newBatchRequest(l *Load, op Op, conn grpc.ClientConnInterface, source *Source, size int) *batchRequest {
	queries := make([]Query, size)
	r := &batchRequest{source: source, queries: queries, message: l.batchMessage(queries), call: pb.NewPermissionServiceClient(conn).BatchCheck}
	if op == BatchEcho {
		r.call = internalpb.NewEchoServiceClient(conn).BatchEcho
	}
	return r
}

func (r *batchRequest) prepare() {
	for i := range r.queries {
		r.queries[i] = r.source.Next()
		r.queries[i].fill(r.message.Items[i])
	}
}

func (r *batchRequest) do(ctx context.Context, due time.Time, tally *stats) error {
	response, err := r.call(ctx, r.message)
	if err != nil {
		return err
	}
	return tally.recordBatch(r.queries, due, response.GetResults())
}

func (l *Load) checkMessage(q *Query) *pb.CheckRequest {
	m := q.Request(l.Tenant)
	m.Consistency = l.Consistency
	return m
}

func (l *Load) batchMessage(queries []Query) *pb.BatchCheckRequest {
	m := newBatchMessage(queries, l.Tenant)
	m.Consistency = l.Consistency
	return m
}

// newBatchMessage returns a BatchCheck request for the queries.
func newBatchMessage(queries []Query, tenant string) *pb.BatchCheckRequest {
	m := &pb.BatchCheckRequest{Tenant: tenant, Items: make([]*pb.BatchCheckItem, len(queries))}
	for i := range queries {
		m.Items[i] = queries[i].item()
	}
	return m
}

// recordBatch records the response to a batch. One of the decisions may be sampled for later verification. On
// error, nothing is recorded.
func (st *stats) recordBatch(queries []Query, due time.Time, results []*pb.BatchCheckResult) error {
	if len(results) != len(queries) {
		return fmt.Errorf("%d results for a batch of %d", len(results), len(queries))
	}
	for i, r := range results {
		if e := r.GetError(); e != nil && !st.tolerates(codes.Code(e.GetCode())) {
			return statusOf(e, queries[i])
		}
	}
	st.recordResponse(due, len(queries))
	for i, r := range results {
		if e := r.GetError(); e != nil {
			st.recordRejection(&queries[i], e.GetMessage())
		} else {
			st.recordCheck(&queries[i], r.GetDecision(), r.GetCost())
		}
	}
	i := st.sample.random.IntN(len(results))
	st.sample.keep(Observation{queries[i], st.op, results[i].GetDecision()})
	return nil
}

// statusOf converts an error inside a batch or stream response to the gRPC status that Check would have
// returned.
func statusOf(e *pb.Error, q Query) error {
	return status.Errorf(codes.Code(e.GetCode()), "%s: %s", q, e.GetMessage())
}

func (r *batchRequest) String() string {
	return fmt.Sprintf("a batch of %d that begins with %s", len(r.queries), r.queries[0])
}
