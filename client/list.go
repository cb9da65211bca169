package client

import (
	"cmp"
	"context"
	"iter"
	"time"

	"google.golang.org/grpc"

	"github.com/pemba-authz/pemba/client/failover"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/proto/tuplepb"
	"github.com/pemba-authz/pemba/tuple"
)

// A Page receives the position of a list while the list is iterated. Do not share a Page between lists.
type Page struct {
	// Token is the consistency token of the revision that is listed.
	Token string
	// Cursor continues the list after the last batch of results that the server has sent. It is empty
	// if the list is complete. If you stop iterating early, it can skip results that you have not seen,
	// so use Limit to end a page. The cluster refuses the cursor of an edge with ReasonMalformedCursor.
	Cursor string
	// Time is the time against which the expiry of tuples was evaluated. ReadTuples leaves it zero.
	Time time.Time
}

// A ListObjectsRequest asks for the objects of a Type on which a Subject has a Permission. Tenant,
// Context, Contextual, ContextualOnly and Consistency have the same meaning as in a [CheckRequest].
type ListObjectsRequest struct {
	Tenant     string
	Type       string
	Permission string
	Subject    tuple.Subject
	// IDPrefix restricts the list to the IDs that begin with it.
	IDPrefix       string
	Context        map[string]any
	Contextual     []tuple.Tuple
	ContextualOnly string
	Consistency    Consistency
	// Limit is the maximum number of results. If it is 0, there is no limit.
	Limit int
	// Cursor is the Page.Cursor of an earlier page of the same request. The list then continues at that
	// page's revision, and Consistency is ignored.
	Cursor string
	// Page, if not nil, receives the position of the list.
	Page *Page
}

// A ListSubjectsRequest asks for the subjects of a SubjectType that have a Permission on an Object.
// Tenant, Context, Contextual and Consistency have the same meaning as in a [CheckRequest].
type ListSubjectsRequest struct {
	Tenant      string
	Object      tuple.Object
	Permission  string
	SubjectType string
	// SubjectRelation, if set, lists sets of subjects instead of single subjects. For example, "member"
	// finds group:eng#member.
	SubjectRelation string
	// IDPrefix restricts the list to the IDs that begin with it.
	IDPrefix    string
	Context     map[string]any
	Contextual  []tuple.Tuple
	Consistency Consistency
	// Limit is the maximum number of results. If it is 0, there is no limit.
	Limit int
	// Cursor is the Page.Cursor of an earlier page of the same request. The list then continues at that
	// page's revision, and Consistency is ignored.
	Cursor string
	// Page, if not nil, receives the position of the list.
	Page *Page
}

// A Listed is one result of a list. Being listed does not imply access, so test Decision.
type Listed struct {
	// ID is the ID of the object or subject. In a list of subjects it can be tuple.Wildcard, which
	// stands for all subjects except those that are listed with a different decision.
	ID string
	// Decision is normally Allowed or Conditional. It is Denied for an exception to a wildcard, and
	// NoDecision if and only if Err is set.
	Decision Decision
	// Missing names the caveat parameters that the request lacked, if Decision is Conditional.
	Missing []string
	// Err is an *Error if this one result could not be decided.
	Err error
}

// ListObjects yields the objects on which a subject has a permission, each once. If a server fails, the
// list resumes on another server at the same revision. An error is an *Error and ends the list, which is
// then incomplete.
func (c *Client) ListObjects(ctx context.Context, r ListObjectsRequest) iter.Seq2[Listed, error] {
	contextJSON, err := contextText("context_json", r.Context)
	if err != nil {
		return errorSeq[Listed](err)
	}
	return list(ctx, c, listStream[pb.ListObjectsResponse, Listed]{
		tenant: r.Tenant, consistency: r.Consistency, cursor: r.Cursor, limit: r.Limit, page: r.Page, isQuestion: true,
		open: func(ctx context.Context, conn *grpc.ClientConn, position listPosition) (grpc.ServerStreamingClient[pb.ListObjectsResponse], error) {
			return pb.NewPermissionServiceClient(conn).ListObjects(ctx, &pb.ListObjectsRequest{
				Tenant: c.tenant(r.Tenant), Type: r.Type, Permission: r.Permission, Subject: tuplepb.Subject(r.Subject),
				ContextJson: contextJSON, ContextualTuples: tuplepb.Tuples(r.Contextual), ContextualOnly: r.ContextualOnly, IdPrefix: r.IDPrefix,
				Consistency: position.consistency.message(), Limit: position.limit, Cursor: position.cursor,
			})
		},
		read: func(m *pb.ListObjectsResponse) ([]Listed, Page) {
			out := make([]Listed, len(m.GetObjects()))
			for i, o := range m.GetObjects() {
				out[i] = listedFrom(o.GetId(), o.GetDecision(), o.GetMissingContext(), o.GetError())
			}
			return out, Page{Token: m.GetToken(), Cursor: m.GetCursor(), Time: m.GetDecisionTime().AsTime()}
		},
	})
}

// ListSubjects yields the subjects that have a permission on an object, each once. If a server fails, the
// list resumes on another server at the same revision. An error is an *Error and ends the list, which is
// then incomplete.
func (c *Client) ListSubjects(ctx context.Context, r ListSubjectsRequest) iter.Seq2[Listed, error] {
	contextJSON, err := contextText("context_json", r.Context)
	if err != nil {
		return errorSeq[Listed](err)
	}
	return list(ctx, c, listStream[pb.ListSubjectsResponse, Listed]{
		tenant: r.Tenant, consistency: r.Consistency, cursor: r.Cursor, limit: r.Limit, page: r.Page, isQuestion: true,
		open: func(ctx context.Context, conn *grpc.ClientConn, position listPosition) (grpc.ServerStreamingClient[pb.ListSubjectsResponse], error) {
			return pb.NewPermissionServiceClient(conn).ListSubjects(ctx, &pb.ListSubjectsRequest{
				Tenant: c.tenant(r.Tenant), Object: tuplepb.Object(r.Object), Permission: r.Permission,
				SubjectType: r.SubjectType, SubjectRelation: r.SubjectRelation, IdPrefix: r.IDPrefix,
				ContextJson: contextJSON, ContextualTuples: tuplepb.Tuples(r.Contextual),
				Consistency: position.consistency.message(), Limit: position.limit, Cursor: position.cursor,
			})
		},
		read: func(m *pb.ListSubjectsResponse) ([]Listed, Page) {
			out := make([]Listed, len(m.GetSubjects()))
			for i, s := range m.GetSubjects() {
				out[i] = listedFrom(s.GetId(), s.GetDecision(), s.GetMissingContext(), s.GetError())
			}
			return out, Page{Token: m.GetToken(), Cursor: m.GetCursor(), Time: m.GetDecisionTime().AsTime()}
		},
	})
}

// A ReadRequest asks for the stored tuples that match a Filter.
type ReadRequest struct {
	// Tenant is the tenant to read. The default is Config.Tenant.
	Tenant string
	Filter tuple.Filter
	// IDs, SubjectIDs and Relations narrow Filter to up to 1,000 objects, 1,000 subjects and 100 relations.
	// Each list requires the matching type in Filter, and replaces its single ID or relation. An empty
	// list selects everything, so make no request if you have no IDs to ask for.
	IDs, SubjectIDs, Relations []string
	// IncludeExpired also yields the expired tuples that are still stored. Set it if you delete what you read, because
	// a tuple that has expired only by a wrong clock becomes valid again.
	IncludeExpired bool
	Consistency    Consistency
	// Limit is the maximum number of tuples. If it is 0, there is no limit.
	Limit int
	// Cursor is the Page.Cursor of an earlier page of the same request. The list then continues at that
	// page's revision, and Consistency is ignored.
	Cursor string
	// Page, if not nil, receives the position of the list.
	Page *Page
}

// ReadTuples yields the stored tuples that match a filter. If a server fails, the list resumes on another
// server at the same revision. An error is an *Error and ends the list, which is then incomplete.
func (c *Client) ReadTuples(ctx context.Context, r ReadRequest) iter.Seq2[tuple.Tuple, error] {
	filter := filterMessage(r.Filter)
	filter.Ids, filter.Relations = r.IDs, r.Relations
	if len(r.SubjectIDs) > 0 {
		filter.Subject = &pb.SubjectFilter{Type: r.Filter.SubjectType, Id: r.Filter.SubjectID, Relation: r.Filter.SubjectRelation, Ids: r.SubjectIDs}
	}
	return list(ctx, c, listStream[pb.ReadResponse, tuple.Tuple]{
		tenant: r.Tenant, consistency: r.Consistency, cursor: r.Cursor, limit: r.Limit, page: r.Page,
		open: func(ctx context.Context, conn *grpc.ClientConn, position listPosition) (grpc.ServerStreamingClient[pb.ReadResponse], error) {
			return pb.NewTupleServiceClient(conn).Read(ctx, &pb.ReadRequest{
				Tenant: c.tenant(r.Tenant), Filter: filter, IncludeExpired: r.IncludeExpired,
				Consistency: position.consistency.message(), Limit: position.limit, Cursor: position.cursor,
			})
		},
		read: func(m *pb.ReadResponse) ([]tuple.Tuple, Page) {
			out := make([]tuple.Tuple, len(m.GetTuples()))
			for i, t := range m.GetTuples() {
				out[i] = tuplepb.From(t)
			}
			return out, Page{Token: m.GetToken(), Cursor: m.GetCursor()}
		},
	})
}

func listedFrom(id string, d pb.Decision, missing []string, err *pb.Error) Listed {
	l := Listed{ID: id, Decision: decisionFrom(d), Missing: missing}
	switch {
	case err != nil:
		l.Decision = NoDecision
		l.Err = itemError(err)
	case l.Decision == NoDecision:
		l.Err = NoDecision.requireKnown()
	}
	return l
}

// errorSeq returns a sequence that yields only err.
func errorSeq[T any](err error) iter.Seq2[T, error] {
	return func(yield func(T, error) bool) {
		var none T
		yield(none, err)
	}
}

// A listPosition is where a list starts or resumes.
type listPosition struct {
	// consistency is unset if there is a cursor, because the cursor determines the revision.
	consistency Consistency
	cursor      string
	// limit is the number of results still wanted, or 0 for all of them.
	limit uint32
}

// A listStream describes a streaming list call whose messages of type R hold results of type T. open
// starts the stream at a position, and read extracts the results and the new position from a message.
type listStream[R, T any] struct {
	tenant      string
	consistency Consistency
	cursor      string
	limit       int
	page        *Page
	isQuestion  bool // an edge answers it
	open        func(ctx context.Context, conn *grpc.ClientConn, position listPosition) (grpc.ServerStreamingClient[R], error)
	read        func(message *R) ([]T, Page)
}

// list returns an iterator over the results of l.
func list[R, T any](ctx context.Context, c *Client, l listStream[R, T]) iter.Seq2[T, error] {
	if l.cursor != "" {
		// The cursor determines the view.
		l.consistency = Any()
	}
	return func(yield func(T, error) bool) {
		// lateErr is an error after the first message. It is not about a token, and the list must not start again.
		var lateErr error
		probe := func(consistency Consistency) (string, error) {
			silent := l
			silent.page = &Page{}
			silent.read = func(message *R) ([]T, Page) {
				// One result ends the list at its first message, even if that is empty.
				_, page := l.read(message)
				return make([]T, 1), page
			}
			_, err := silent.run(ctx, c, consistency, func(T, error) bool { return false })
			return silent.page.Token, err
		}
		err := c.withProbe(l.tenant, l.consistency, probe, func(consistency Consistency) (string, error) {
			started, err := l.run(ctx, c, consistency, yield)
			if started {
				lateErr, err = err, nil
			}
			return "", err
		})
		if err = cmp.Or(err, lateErr); err != nil {
			var none T
			yield(none, err)
		}
	}
}

// run yields the results until the list is complete or yield returns false. started reports whether
// any message arrived.
func (l *listStream[R, T]) run(ctx context.Context, c *Client, consistency Consistency, yield func(T, error) bool) (started bool, err error) {
	position := listPosition{consistency: consistency, cursor: l.cursor, limit: uint32(max(l.limit, 0))}
	remaining := l.limit
	stream := &failover.Stream[R]{IdleTimeout: c.config.Timeout}
	stream.Open = func(ctx context.Context, conn *grpc.ClientConn) (grpc.ServerStreamingClient[R], error) {
		return l.open(ctx, conn, position)
	}
	stream.Handle = func(message *R) error {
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
		remaining -= len(results)
		position = listPosition{cursor: page.Cursor, limit: uint32(max(remaining, 0))}
		reachedLimit := l.limit > 0 && remaining <= 0
		if page.Cursor == "" || reachedLimit {
			return failover.ErrComplete
		}
		return nil
	}
	var policy failover.Policy
	if l.isQuestion {
		policy = c.questionPolicy(consistency)
	}
	err = runStream(ctx, c, l.tenant, stream, policy)
	return started, err
}
