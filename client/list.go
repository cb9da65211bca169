package client

import (
	"cmp"
	"context"
	"iter"
	"math"
	"slices"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/timestamppb"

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
	// Omitted counts the conditional results that were left out because IncludeConditional was not set.
	Omitted int
	// Missing names the caveat parameters that the omitted results depend on, sorted.
	Missing []string
}

// after returns p with the omitted results of an earlier stream of the same list.
func (p Page) after(earlier Page) Page {
	if earlier.Omitted > 0 {
		p.Omitted += earlier.Omitted
		p.Missing = slices.Concat(p.Missing, earlier.Missing)
		slices.Sort(p.Missing)
		p.Missing = slices.Compact(p.Missing)
	}
	return p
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
	// IncludeConditional also yields the results whose decision is Conditional. Test each Decision if you set it.
	IncludeConditional bool
	// IncludeErrors yields a result that cannot be evaluated with its Err, instead of failing the list.
	// Test each Decision if you set it.
	IncludeErrors bool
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
	// IDPrefix restricts the list to the IDs that begin with it. It applies neither to the wildcard nor
	// to its exceptions.
	IDPrefix    string
	Context     map[string]any
	Contextual  []tuple.Tuple
	Consistency Consistency
	// IncludeConditional and IncludeErrors have the same meaning as in a [ListObjectsRequest].
	IncludeConditional, IncludeErrors bool
	// Limit is the maximum number of results. If it is 0, there is no limit.
	Limit int
	// Cursor is the Page.Cursor of an earlier page of the same request. The list then continues at that
	// page's revision, and Consistency is ignored.
	Cursor string
	// Page, if not nil, receives the position of the list.
	Page *Page
}

// A Listed is one result of a list. It is allowed, unless the request sets IncludeConditional or IncludeErrors.
type Listed struct {
	// ID is the ID of the object or subject. In a list of subjects it can be tuple.Wildcard, which
	// stands for all subjects except those in ExcludedIDs.
	ID string
	// ExcludedIDs holds all exceptions to the wildcard: the subjects whose own check is denied, conditional
	// or fails. It is empty for other results.
	ExcludedIDs []string
	// Decision is Allowed or Conditional. It is NoDecision if and only if Err is set.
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
				IncludeConditional: r.IncludeConditional, IncludeErrors: r.IncludeErrors,
				Consistency: position.consistency.message(), Limit: position.limit, Cursor: position.cursor,
			})
		},
		read: func(m *pb.ListObjectsResponse) (int, Page) { return len(m.GetObjects()), pageFrom(m, m.GetCursor()) },
		result: func(m *pb.ListObjectsResponse, i int, out *Listed) error {
			o := m.GetObjects()[i]
			return out.decode(o.GetId(), o.GetDecision(), o.GetMissingContext(), o.GetError(), r.IncludeErrors)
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
			// One message has all exceptions to the wildcard, and no request can make it smaller.
			anySize := grpc.MaxCallRecvMsgSize(math.MaxInt32)
			return pb.NewPermissionServiceClient(conn).ListSubjects(ctx, &pb.ListSubjectsRequest{
				Tenant: c.tenant(r.Tenant), Object: tuplepb.Object(r.Object), Permission: r.Permission,
				SubjectType: r.SubjectType, SubjectRelation: r.SubjectRelation, IdPrefix: r.IDPrefix,
				ContextJson: contextJSON, ContextualTuples: tuplepb.Tuples(r.Contextual),
				IncludeConditional: r.IncludeConditional, IncludeErrors: r.IncludeErrors,
				Consistency: position.consistency.message(), Limit: position.limit, Cursor: position.cursor,
			}, anySize)
		},
		read: func(m *pb.ListSubjectsResponse) (int, Page) { return len(m.GetSubjects()), pageFrom(m, m.GetCursor()) },
		result: func(m *pb.ListSubjectsResponse, i int, out *Listed) error {
			s := m.GetSubjects()[i]
			out.ExcludedIDs = s.GetExcluded().GetIds()
			return out.decode(s.GetId(), s.GetDecision(), s.GetMissingContext(), s.GetError(), r.IncludeErrors)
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
		read: func(m *pb.ReadResponse) (int, Page) {
			return len(m.GetTuples()), Page{Token: m.GetToken(), Cursor: m.GetCursor()}
		},
		result: func(m *pb.ReadResponse, i int, out *tuple.Tuple) error {
			*out = tuplepb.From(m.GetTuples()[i])
			return nil
		},
	})
}

// decode sets all fields of l but ExcludedIDs. Unless includeErrors is set, it returns the result's error.
// The server fails such a list itself, but it cannot tell which decisions this client does not know.
func (l *Listed) decode(id string, d pb.Decision, missing []string, err *pb.Error, includeErrors bool) error {
	l.ID, l.Decision, l.Missing = id, decisionFrom(d), missing
	l.Err = l.Decision.requireKnown()
	if err != nil {
		l.Decision, l.Err = NoDecision, itemError(err)
	}
	if includeErrors {
		return nil
	}
	return l.Err
}

// A listResponse is a response of ListObjects, ListSubjects or ListPermissions.
type listResponse interface {
	GetToken() string
	GetDecisionTime() *timestamppb.Timestamp
	GetOmittedCount() int64
	GetMissingContext() []string
}

func pageFrom(m listResponse, cursor string) Page {
	return Page{Token: m.GetToken(), Cursor: cursor, Time: m.GetDecisionTime().AsTime(), Omitted: int(m.GetOmittedCount()), Missing: m.GetMissingContext()}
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

// A listStream describes a streaming list call whose messages of type R hold results of type T.
type listStream[R, T any] struct {
	tenant      string
	consistency Consistency
	cursor      string
	limit       int
	page        *Page
	isQuestion  bool // an edge answers it
	// open starts the stream at a position.
	open func(ctx context.Context, conn *grpc.ClientConn, position listPosition) (grpc.ServerStreamingClient[R], error)
	// read returns the number of results in a message, and the position after them.
	read func(message *R) (int, Page)
	// result overwrites out with result i of a message. An error ends the list.
	result func(message *R, i int, out *T) error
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
			silent.result = func(*R, int, *T) error { return nil }
			silent.read = func(message *R) (int, Page) {
				// One result ends the list at its first message, even if that is empty.
				_, page := l.read(message)
				return 1, page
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
	// Each stream counts only its own omitted results, so earlier keeps those of the streams that broke.
	var earlier, last Page
	stream.OnError = func(*failover.Server, error, bool) { earlier = last }
	stream.Handle = func(message *R) error {
		started = true
		count, page := l.read(message)
		last = page.after(earlier)
		if l.page != nil {
			*l.page = last
		}
		var result, none T
		for i := range count {
			if err := l.result(message, i, &result); err != nil {
				yield(none, err)
				return failover.ErrStop
			}
			if !yield(result, nil) {
				return failover.ErrStop
			}
		}
		remaining -= count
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
