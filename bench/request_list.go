package bench

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"time"

	"google.golang.org/grpc"

	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/proto/tuplepb"
)

// listRequest turns a query into a ListObjects or ListSubjects call and reads the whole list. ListObjects
// ignores the query's object ID, and ListSubjects ignores its subject ID.
type listRequest struct {
	op     Op
	client pb.PermissionServiceClient
	source *Source
	load   *Load
	query  Query
	list   listing
}

func newListRequest(l *Load, op Op, conn grpc.ClientConnInterface, source *Source, random *rand.Rand) *listRequest {
	return &listRequest{
		op:     op,
		client: pb.NewPermissionServiceClient(conn),
		source: source,
		load:   l,
		list:   listing{population: source.population, op: op, random: random},
	}
}

func (r *listRequest) prepare() { r.query = r.source.Next() }

func (r *listRequest) do(ctx context.Context, due time.Time, tally *stats) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel() // ends the stream after an error
	slot := r.list.begin(r.query, tally)
	if err := r.read(ctx); err != nil {
		return err
	}
	return r.list.end(due, slot, tally)
}

func (r *listRequest) read(ctx context.Context) error {
	q := &r.query
	if r.op == ListObjects {
		stream, err := r.client.ListObjects(ctx, &pb.ListObjectsRequest{
			Tenant:             r.load.Tenant,
			Type:               q.Object.Type,
			Permission:         q.Permission,
			Subject:            tuplepb.Subject(q.Subject),
			ContextJson:        q.context(),
			ContextualTuples:   q.contextualTuples(),
			Consistency:        r.load.Consistency,
			IncludeConditional: true,
			IncludeErrors:      true,
		})
		if err != nil {
			return err
		}
		return readList(&r.list, stream, (*pb.ListObjectsResponse).GetObjects)
	}

	stream, err := r.client.ListSubjects(ctx, &pb.ListSubjectsRequest{
		Tenant:             r.load.Tenant,
		Object:             &pb.Object{Type: q.Object.Type, Id: q.Object.ID},
		Permission:         q.Permission,
		SubjectType:        q.Subject.Type,
		SubjectRelation:    q.Subject.Relation,
		ContextJson:        q.context(),
		ContextualTuples:   q.contextualTuples(),
		Consistency:        r.load.Consistency,
		IncludeConditional: true,
		IncludeErrors:      true,
	})
	if err != nil {
		return err
	}
	return readList(&r.list, stream, (*pb.ListSubjectsResponse).GetSubjects)
}

// listResult is one result of ListObjects or ListSubjects.
type listResult interface {
	GetId() string
	GetDecision() pb.Decision
	GetError() *pb.Error
}

// listResponse is a pointer to a response message of ListObjects or ListSubjects.
type listResponse[M any] interface {
	*M
	GetCount() int64
}

// readList reads a whole list into l. For a generated population, every result must be unconditionally
// allowed, because such populations have no caveats or wildcards.
func readList[M any, P listResponse[M], R listResult](l *listing, stream grpc.ServerStreamingClient[M], results func(*M) []R) error {
	count := int64(0)
	for {
		message, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			if l.population != nil && count != int64(l.results) {
				return fmt.Errorf("the list has %d results and says %d", l.results, count)
			}
			return nil
		}
		if err != nil {
			return err
		}
		count = P(message).GetCount()
		for _, one := range results(message) {
			if l.population != nil && one.GetDecision() != pb.Decision_DECISION_ALLOWED {
				return fmt.Errorf("%s is listed with %s %s", one.GetId(), one.GetDecision(), one.GetError().GetMessage())
			}
			l.add(one.GetId())
		}
	}
}

func (r *listRequest) String() string {
	q := &r.query
	if r.op == ListObjects {
		return fmt.Sprintf("list objects %s %s %s", q.Object.Type, q.Permission, q.Subject)
	}
	return fmt.Sprintf("list subjects %s %s %s", q.Object, q.Permission, q.Subject.Type)
}
