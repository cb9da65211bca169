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

// A Page describes the current position of a list. Each list needs its own.
type Page struct {
	Token  string    // consistency token of the view that is listed
	Cursor string    // after the last received message; "" = the list is complete
	Time   time.Time // time at which expiration was evaluated; zero for ReadTuples
}

// A ListObjectsRequest asks which objects of a type a subject can access.
type ListObjectsRequest struct {
	Tenant      string
	Type        string
	Permission  string
	Subject     tuple.Subject
	IDPrefix    string // of the IDs to list
	Context     map[string]any
	Contextual  []tuple.Tuple
	Consistency Consistency
	Limit       int    // maximum number of results; 0 = all
	Cursor      string // of an earlier page of the same request; the list continues at its view, and Consistency is ignored
	Page        *Page  // receives the position; may be nil
}

// A ListSubjectsRequest asks which subjects of a type can access an object.
type ListSubjectsRequest struct {
	Tenant          string
	Object          tuple.Object
	Permission      string
	SubjectType     string
	SubjectRelation string // of usersets, such as member; "" = subjects without a relation
	IDPrefix        string // of the IDs to list
	Context         map[string]any
	Contextual      []tuple.Tuple
	Consistency     Consistency
	Limit           int
	Cursor          string
	Page            *Page
}

// Listed is one result of a list.
type Listed struct {
	ID       string   // in a list of subjects also tuple.Wildcard: all subjects except those that are listed with another decision
	Decision Decision // Allowed or Conditional; Denied for exceptions from a wildcard; NoDecision if and only if Err is set
	Missing  []string // with Conditional: the missing caveat parameters
	Err      error    // why there is no decision, an *Error
}

// ListObjects lists the IDs of objects, each once. An error ends the list and is an *Error.
// If a server fails, the list resumes on another one at the same view.
func (c *Client) ListObjects(ctx context.Context, r ListObjectsRequest) iter.Seq2[Listed, error] {
	contextJSON, err := contextText("context_json", r.Context)
	if err != nil {
		return errorSeq[Listed](err)
	}
	return list(ctx, c, listStream[pb.ListObjectsResponse, Listed]{
		tenant: r.Tenant, at: r.Consistency, cursor: r.Cursor, limit: r.Limit, page: r.Page,
		open: func(ctx context.Context, conn *grpc.ClientConn, from listPosition) (grpc.ServerStreamingClient[pb.ListObjectsResponse], error) {
			return pb.NewPermissionServiceClient(conn).ListObjects(ctx, &pb.ListObjectsRequest{
				Tenant: c.tenant(r.Tenant), Type: r.Type, Permission: r.Permission, Subject: subjectMessage(r.Subject),
				ContextJson: contextJSON, ContextualTuples: tupleMessages(r.Contextual), IdPrefix: r.IDPrefix,
				Consistency: from.at.message(), Limit: from.limit, Cursor: from.cursor,
			})
		},
		read: func(m *pb.ListObjectsResponse) ([]Listed, Page) {
			out := make([]Listed, len(m.GetObjects()))
			for i, o := range m.GetObjects() {
				out[i] = listedFrom(o.GetId(), o.GetDecision(), o.GetMissingContext(), o.GetError())
			}
			return out, Page{m.GetToken(), m.GetCursor(), m.GetDecisionTime().AsTime()}
		},
	})
}

// ListSubjects lists the IDs of subjects, each once. Errors are as for ListObjects.
func (c *Client) ListSubjects(ctx context.Context, r ListSubjectsRequest) iter.Seq2[Listed, error] {
	contextJSON, err := contextText("context_json", r.Context)
	if err != nil {
		return errorSeq[Listed](err)
	}
	return list(ctx, c, listStream[pb.ListSubjectsResponse, Listed]{
		tenant: r.Tenant, at: r.Consistency, cursor: r.Cursor, limit: r.Limit, page: r.Page,
		open: func(ctx context.Context, conn *grpc.ClientConn, from listPosition) (grpc.ServerStreamingClient[pb.ListSubjectsResponse], error) {
			return pb.NewPermissionServiceClient(conn).ListSubjects(ctx, &pb.ListSubjectsRequest{
				Tenant: c.tenant(r.Tenant), Object: objectMessage(r.Object), Permission: r.Permission,
				SubjectType: r.SubjectType, SubjectRelation: r.SubjectRelation, IdPrefix: r.IDPrefix,
				ContextJson: contextJSON, ContextualTuples: tupleMessages(r.Contextual),
				Consistency: from.at.message(), Limit: from.limit, Cursor: from.cursor,
			})
		},
		read: func(m *pb.ListSubjectsResponse) ([]Listed, Page) {
			out := make([]Listed, len(m.GetSubjects()))
			for i, s := range m.GetSubjects() {
				out[i] = listedFrom(s.GetId(), s.GetDecision(), s.GetMissingContext(), s.GetError())
			}
			return out, Page{m.GetToken(), m.GetCursor(), m.GetDecisionTime().AsTime()}
		},
	})
}

// A ReadRequest asks for stored tuples.
type ReadRequest struct {
	Tenant      string
	Filter      tuple.Filter
	Consistency Consistency
	Limit       int
	Cursor      string
	Page        *Page
}

// ReadTuples lists the tuples that match a filter. Errors are as for ListObjects.
func (c *Client) ReadTuples(ctx context.Context, r ReadRequest) iter.Seq2[tuple.Tuple, error] {
	return list(ctx, c, listStream[pb.ReadResponse, tuple.Tuple]{
		tenant: r.Tenant, at: r.Consistency, cursor: r.Cursor, limit: r.Limit, page: r.Page,
		open: func(ctx context.Context, conn *grpc.ClientConn, from listPosition) (grpc.ServerStreamingClient[pb.ReadResponse], error) {
			return pb.NewTupleServiceClient(conn).Read(ctx, &pb.ReadRequest{
				Tenant: c.tenant(r.Tenant), Filter: filterMessage(r.Filter),
				Consistency: from.at.message(), Limit: from.limit, Cursor: from.cursor,
			})
		},
		read: func(m *pb.ReadResponse) ([]tuple.Tuple, Page) {
			out := make([]tuple.Tuple, len(m.GetTuples()))
			for i, t := range m.GetTuples() {
				out[i] = tupleFrom(t)
			}
			return out, Page{Token: m.GetToken(), Cursor: m.GetCursor()}
		},
	})
}

func listedFrom(id string, d pb.Decision, missing []string, err *pb.Error) Listed {
	l := Listed{ID: id, Decision: decisionFrom(d), Missing: missing}
	switch {
	case err != nil:
		l.Decision, l.Err = NoDecision, itemError(err)
	case l.Decision == NoDecision:
		l.Err = NoDecision.check()
	}
	return l
}

// errorSeq returns a list that consists of an error.
func errorSeq[T any](err error) iter.Seq2[T, error] {
	return func(yield func(T, error) bool) {
		var none T
		yield(none, err)
	}
}

// A listPosition is where a list starts or resumes.
type listPosition struct {
	at     Consistency // unset with a cursor, which determines the view
	cursor string
	limit  uint32 // remaining results; 0 = all
}

// A listStream is a list of results T that arrive in messages R.
type listStream[R, T any] struct {
	tenant string
	at     Consistency
	cursor string
	limit  int
	page   *Page
	open   func(ctx context.Context, conn *grpc.ClientConn, from listPosition) (grpc.ServerStreamingClient[R], error)
	read   func(message *R) ([]T, Page)

	waitForRateLimit bool
}

func list[R, T any](ctx context.Context, c *Client, l listStream[R, T]) iter.Seq2[T, error] {
	if l.cursor != "" {
		l.at = Any() // the cursor determines the view
	}
	return func(yield func(T, error) bool) {
		at := c.consistency(c.tenant(l.tenant), l.at)
		started, err := l.run(ctx, c, at, yield)
		if err != nil && !started && at != l.at && c.dropsWriteToken(c.tenant(l.tenant), at, err) {
			_, err = l.run(ctx, c, Latest(), yield)
		}
		if err != nil {
			var none T
			yield(none, err)
		}
	}
}

// run yields the results until the list is complete or yield returns false. begun reports
// whether there was a message.
func (l *listStream[R, T]) run(ctx context.Context, c *Client, at Consistency, yield func(T, error) bool) (started bool, err error) {
	from := listPosition{at: at, cursor: l.cursor, limit: uint32(max(l.limit, 0))}
	left := l.limit
	f := &failover.Stream[R]{IdleTimeout: c.config.Timeout}
	f.Open = func(ctx context.Context, conn *grpc.ClientConn) (grpc.ServerStreamingClient[R], error) {
		return l.open(ctx, conn, from)
	}
	f.Handle = func(message *R) error {
		started = true
		results, page := l.read(message)
		if l.page != nil {
			*l.page = page
		}
		for _, result := range results {
			if !yield(result, nil) {
				return failover.ErrStop
			}
		}
		left -= len(results)
		from = listPosition{cursor: page.Cursor, limit: uint32(max(left, 0))}
		if page.Cursor == "" || l.limit > 0 && left <= 0 {
			return failover.ErrComplete
		}
		return nil
	}
	err = runStreamWithPolicy(ctx, c, f, failover.Policy{WaitForRateLimit: l.waitForRateLimit})
	return started, err
}
