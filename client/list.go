package client

import (
	"cmp"
	"context"
	"errors"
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

// A ListPage is one page of a list of objects, subjects or permissions.
type ListPage struct {
	Results []ListResult
	PageInfo
}

// A TuplePage is one page of stored tuples.
type TuplePage struct {
	Tuples []tuple.Tuple
	PageInfo
}

// PageInfo describes a page of results: its revision, the cursor for the next page, and any omitted results.
type PageInfo struct {
	// ConsistencyToken identifies the revision that is listed.
	ConsistencyToken string
	// Cursor can be passed in another request to fetch the next page. It is empty on the last page. The
	// cluster rejects cursors that come from an edge, with ReasonInvalidCursor.
	Cursor string
	// DecisionTime is the time that the server used to decide which tuples had expired. It is zero in a
	// TuplePage.
	DecisionTime time.Time
	// OmittedCount counts the conditional results that were left out because IncludeConditional was not set.
	OmittedCount int
	// MissingContext names the caveat parameters that the omitted results depend on, sorted.
	MissingContext []string
}

// after returns a copy of p that also includes the omitted results from an earlier stream. Each stream
// reports only its own omitted results, so they must be added up when a list resumes.
func (p PageInfo) after(earlier PageInfo) PageInfo {
	if earlier.OmittedCount > 0 {
		p.OmittedCount += earlier.OmittedCount
		p.MissingContext = slices.Concat(p.MissingContext, earlier.MissingContext)
		slices.Sort(p.MissingContext)
		p.MissingContext = slices.Compact(p.MissingContext)
	}
	return p
}

// An ObjectQuery asks for the objects of a Type on which a Subject has a Permission. Tenant,
// Context, ContextualTuples, ContextualRelations and Consistency have the same meaning as in a [Check].
type ObjectQuery struct {
	Tenant     string
	Type       string
	Permission string
	Subject    tuple.Subject
	// IDPrefix restricts the list to the IDs that begin with it.
	IDPrefix            string
	Context             map[string]any
	ContextualTuples    []tuple.Tuple
	ContextualRelations []string
	Consistency         Consistency
	// IncludeConditional adds the results whose decision is Conditional. IncludeErrors adds the results that
	// could not be evaluated, with Err set; by default, such a result fails the whole list. If you set either
	// field, call [ListResult.Allowed] on each result.
	//
	// Only ListObjectsPage accepts these fields, because ListObjects yields plain IDs without decisions.
	IncludeConditional, IncludeErrors bool
	// Limit is the maximum number of results. If it is 0, there is no limit.
	Limit int
	// Cursor, if set, is the PageInfo.Cursor from the previous page of the same query. The list then
	// continues at that page's revision, and Consistency is ignored.
	Cursor string
}

// A SubjectQuery asks for the subjects of a SubjectType that have a Permission on an Object.
// Tenant, Context, ContextualTuples and Consistency have the same meaning as in a [Check].
type SubjectQuery struct {
	Tenant      string
	Object      tuple.Object
	Permission  string
	SubjectType string
	// SubjectRelation, if set, lists usersets instead of individual subjects. For example, "member" finds
	// group:eng#member.
	SubjectRelation string
	// IDPrefix restricts the list to the IDs that begin with it. It does not filter the wildcard result or
	// its ExcludedIDs.
	IDPrefix         string
	Context          map[string]any
	ContextualTuples []tuple.Tuple
	Consistency      Consistency
	// IncludeConditional and IncludeErrors have the same meaning as in an [ObjectQuery]. If you set either
	// field, call [ListResult.Allowed] on each result.
	IncludeConditional, IncludeErrors bool
	// Limit is the maximum number of results. If it is 0, there is no limit.
	Limit int
	// Cursor, if set, is the PageInfo.Cursor from the previous page of the same query. The list then
	// continues at that page's revision, and Consistency is ignored.
	Cursor string
}

// A ListResult is one object, subject or permission in a list. Its decision is always Allowed, unless the
// query sets IncludeConditional or IncludeErrors.
type ListResult struct {
	// ID is the ID of the object or subject, or the name of the permission. In a list of subjects it can be
	// tuple.Wildcard, which stands for all subjects except those in ExcludedIDs.
	ID string
	// ExcludedIDs lists the subjects that a wildcard result does not cover. Checking one of them would give a
	// denial, a conditional decision or an error. It is empty for other results.
	ExcludedIDs []string
	// Decision is Allowed or Conditional. It is NoDecision if and only if Err is set.
	Decision Decision
	// MissingContext names the caveat parameters that the request lacked, if Decision is Conditional.
	MissingContext []string
	// Err is an *Error if this one result could not be decided.
	Err error
}

// Allowed reports whether the decision is Allowed. It returns false for Conditional and after an error.
func (r ListResult) Allowed() bool { return r.Err == nil && r.Decision == Allowed }

// ListObjects yields the IDs of the objects on which a subject has a permission, without duplicates. These
// are the objects for which [Client.Check] would return true.
//
// If a server fails, the list resumes on another server at the same revision. An error is an *Error and ends
// the list, which is then incomplete.
func (c *Client) ListObjects(ctx context.Context, q ObjectQuery) iter.Seq2[string, error] {
	return InternalOf(c).IDs(q, InternalOf(c).ListObjects(ctx, q, nil))
}

// ListObjectsPage is like [Client.ListObjects], but returns one page of up to q.Limit results. The page also
// has each result's decision, the consistency token, and a cursor for the next page.
func (c *Client) ListObjectsPage(ctx context.Context, q ObjectQuery) (ListPage, error) {
	var info PageInfo
	results, err := collect(InternalOf(c).ListObjects(ctx, q, &info))
	if err != nil {
		return ListPage{}, err
	}
	return ListPage{results, info}, nil
}

// IDs converts the results of q to a sequence of plain IDs. A plain ID implies that access is allowed, so IDs
// yields an error if q sets IncludeConditional or IncludeErrors.
func (Internal) IDs(q ObjectQuery, results iter.Seq2[ListResult, error]) iter.Seq2[string, error] {
	if q.IncludeConditional || q.IncludeErrors {
		return errorSeq[string](onlyAllowedError("ListObjects"))
	}
	return func(yield func(string, error) bool) {
		results(func(result ListResult, err error) bool { return yield(result.ID, err) })
	}
}

func onlyAllowedError(method string) error {
	return newError(ReasonInvalidField, method+" returns only allowed results", "use "+method+"Page with IncludeConditional or IncludeErrors")
}

// collect returns all elements of a list, or its error.
func collect[T any](list iter.Seq2[T, error]) (all []T, err error) {
	for element, err := range list {
		if err != nil {
			return nil, err
		}
		all = append(all, element)
	}
	return all, nil
}

// ListObjects is like [Client.ListObjectsPage], but yields the results as they arrive. If info is not nil, it
// is updated after each message from the server.
func (in Internal) ListObjects(ctx context.Context, q ObjectQuery, info *PageInfo) iter.Seq2[ListResult, error] {
	c := in.client
	contextJSON, err := contextText("context_json", q.Context)
	if err != nil {
		return errorSeq[ListResult](err)
	}

	return list(ctx, c, listStream[pb.ListObjectsResponse, ListResult]{
		tenant:      q.Tenant,
		consistency: q.Consistency,
		cursor:      q.Cursor,
		limit:       q.Limit,
		page:        info,
		isQuery:     true,
		open: func(ctx context.Context, conn *grpc.ClientConn, position listPosition) (grpc.ServerStreamingClient[pb.ListObjectsResponse], error) {
			return pb.NewPermissionServiceClient(conn).ListObjects(ctx, &pb.ListObjectsRequest{
				Tenant:              c.tenant(q.Tenant),
				Type:                q.Type,
				Permission:          q.Permission,
				Subject:             tuplepb.Subject(q.Subject),
				ContextJson:         contextJSON,
				ContextualTuples:    tuplepb.Tuples(q.ContextualTuples),
				ContextualRelations: q.ContextualRelations,
				IdPrefix:            q.IDPrefix,
				IncludeConditional:  q.IncludeConditional,
				IncludeErrors:       q.IncludeErrors,
				Consistency:         position.consistency.message(),
				Limit:               position.limit,
				Cursor:              position.cursor,
			})
		},
		read: func(m *pb.ListObjectsResponse) (int, PageInfo) {
			return len(m.GetObjects()), pageFrom(m, m.GetCursor())
		},
		result: func(m *pb.ListObjectsResponse, i int, out *ListResult) error {
			o := m.GetObjects()[i]
			return out.decode(o.GetId(), o.GetDecision(), o.GetMissingContext(), o.GetError(), q.IncludeErrors)
		},
	})
}

// ListSubjects yields the subjects that have a permission on an object, without duplicates. These are the
// subjects for which [Client.Check] would return true. A result can be the wildcard, whose exceptions are in
// ListResult.ExcludedIDs.
//
// If a server fails, the list resumes on another server at the same revision. An error is an *Error and ends
// the list, which is then incomplete.
func (c *Client) ListSubjects(ctx context.Context, q SubjectQuery) iter.Seq2[ListResult, error] {
	return InternalOf(c).ListSubjects(ctx, q, nil)
}

// ListSubjectsPage is like [Client.ListSubjects], but returns one page of up to q.Limit results, with the
// consistency token and a cursor for the next page. The limit does not apply to the ExcludedIDs of a wildcard
// result, which are always complete.
func (c *Client) ListSubjectsPage(ctx context.Context, q SubjectQuery) (ListPage, error) {
	var info PageInfo
	results, err := collect(InternalOf(c).ListSubjects(ctx, q, &info))
	if err != nil {
		return ListPage{}, err
	}
	return ListPage{results, info}, nil
}

// ListSubjects is like [Client.ListSubjects]. If info is not nil, it is updated after each message from the
// server.
func (in Internal) ListSubjects(ctx context.Context, q SubjectQuery, info *PageInfo) iter.Seq2[ListResult, error] {
	c := in.client
	contextJSON, err := contextText("context_json", q.Context)
	if err != nil {
		return errorSeq[ListResult](err)
	}

	return list(ctx, c, listStream[pb.ListSubjectsResponse, ListResult]{
		tenant:      q.Tenant,
		consistency: q.Consistency,
		cursor:      q.Cursor,
		limit:       q.Limit,
		page:        info,
		isQuery:     true,
		open: func(ctx context.Context, conn *grpc.ClientConn, position listPosition) (grpc.ServerStreamingClient[pb.ListSubjectsResponse], error) {
			// Lift the message size limit, because all exceptions to the wildcard arrive in one message and
			// cannot be paginated.
			anySize := grpc.MaxCallRecvMsgSize(math.MaxInt32)
			return pb.NewPermissionServiceClient(conn).ListSubjects(ctx, &pb.ListSubjectsRequest{
				Tenant:             c.tenant(q.Tenant),
				Object:             tuplepb.Object(q.Object),
				Permission:         q.Permission,
				SubjectType:        q.SubjectType,
				SubjectRelation:    q.SubjectRelation,
				IdPrefix:           q.IDPrefix,
				ContextJson:        contextJSON,
				ContextualTuples:   tuplepb.Tuples(q.ContextualTuples),
				IncludeConditional: q.IncludeConditional,
				IncludeErrors:      q.IncludeErrors,
				Consistency:        position.consistency.message(),
				Limit:              position.limit,
				Cursor:             position.cursor,
			}, anySize)
		},
		read: func(m *pb.ListSubjectsResponse) (int, PageInfo) {
			return len(m.GetSubjects()), pageFrom(m, m.GetCursor())
		},
		result: func(m *pb.ListSubjectsResponse, i int, out *ListResult) error {
			s := m.GetSubjects()[i]
			out.ExcludedIDs = s.GetExcludedIds()
			return out.decode(s.GetId(), s.GetDecision(), s.GetMissingContext(), s.GetError(), q.IncludeErrors)
		},
	})
}

// A ReadTuplesRequest asks for the stored tuples that match a Filter.
type ReadTuplesRequest struct {
	// Tenant is the tenant to read. The default is Config.Tenant.
	Tenant string
	Filter tuple.Filter
	// IDs, SubjectIDs and Relations narrow the filter to any of several values. They accept up to 1,000
	// object IDs, 1,000 subject IDs and 100 relations. When you use a list, set the matching type in Filter,
	// and leave the matching ID or relation there empty.
	//
	// A nil list matches everything, and an empty non-nil list is an error. Initialize a computed list with
	// []string{} or make, so that it cannot match everything by accident.
	IDs, SubjectIDs, Relations []string
	// IncludeExpired also returns expired tuples that are still stored. Set it when reading tuples in order
	// to delete them. If a clock is wrong, a tuple can appear expired now and become valid again later.
	IncludeExpired bool
	Consistency    Consistency
	// Limit is the maximum number of tuples. If it is 0, there is no limit.
	Limit int
	// Cursor, if set, is the PageInfo.Cursor from the previous page of the same request. The list then
	// continues at that page's revision, and Consistency is ignored.
	Cursor string
}

// ReadTuples yields the stored tuples that match a filter. If a server fails, the list resumes on another
// server at the same revision. An error is an *Error and ends the list, which is then incomplete.
func (c *Client) ReadTuples(ctx context.Context, r ReadTuplesRequest) iter.Seq2[tuple.Tuple, error] {
	return InternalOf(c).ReadTuples(ctx, r, nil)
}

// ReadTuplesPage is like [Client.ReadTuples], but returns one page of up to r.Limit tuples, with the
// consistency token and a cursor for the next page.
func (c *Client) ReadTuplesPage(ctx context.Context, r ReadTuplesRequest) (TuplePage, error) {
	var info PageInfo
	tuples, err := collect(InternalOf(c).ReadTuples(ctx, r, &info))
	if err != nil {
		return TuplePage{}, err
	}
	return TuplePage{tuples, info}, nil
}

// ReadTuples is like [Client.ReadTuples]. If info is not nil, it is updated after each message from the
// server.
func (in Internal) ReadTuples(ctx context.Context, r ReadTuplesRequest, info *PageInfo) iter.Seq2[tuple.Tuple, error] {
	c := in.client
	if err := cmp.Or(rejectEmpty("IDs", r.IDs), rejectEmpty("SubjectIDs", r.SubjectIDs), rejectEmpty("Relations", r.Relations)); err != nil {
		return errorSeq[tuple.Tuple](err)
	}

	filter := filterMessage(r.Filter)
	filter.Ids = r.IDs
	filter.Relations = r.Relations
	if len(r.SubjectIDs) > 0 {
		filter.Subject = &pb.SubjectFilter{Type: r.Filter.SubjectType, Id: r.Filter.SubjectID, Relation: r.Filter.SubjectRelation, Ids: r.SubjectIDs}
	}

	return list(ctx, c, listStream[pb.ReadResponse, tuple.Tuple]{
		tenant:      r.Tenant,
		consistency: r.Consistency,
		cursor:      r.Cursor,
		limit:       r.Limit,
		page:        info,
		open: func(ctx context.Context, conn *grpc.ClientConn, position listPosition) (grpc.ServerStreamingClient[pb.ReadResponse], error) {
			return pb.NewTupleServiceClient(conn).Read(ctx, &pb.ReadRequest{
				Tenant:         c.tenant(r.Tenant),
				Filter:         filter,
				IncludeExpired: r.IncludeExpired,
				Consistency:    position.consistency.message(),
				Limit:          position.limit,
				Cursor:         position.cursor,
			})
		},
		read: func(m *pb.ReadResponse) (int, PageInfo) {
			return len(m.GetTuples()), PageInfo{ConsistencyToken: m.GetConsistencyToken(), Cursor: m.GetCursor()}
		},
		result: func(m *pb.ReadResponse, i int, out *tuple.Tuple) error {
			*out = tuplepb.From(m.GetTuples()[i])
			return nil
		},
	})
}

// decode sets all fields of l except ExcludedIDs. If the result has an error and includeErrors is false,
// decode returns that error, which fails the list.
//
// The server normally fails such a list itself. But an error can also arise here, when the client does not
// recognize a decision.
func (l *ListResult) decode(id string, d pb.Decision, missing []string, err *pb.Error, includeErrors bool) error {
	l.ID = id
	l.Decision = decisionFrom(d)
	l.MissingContext = missing
	l.Err = l.Decision.requireKnown()
	if err != nil {
		l.Decision = NoDecision
		l.Err = itemError(err)
	}
	if includeErrors {
		return nil
	}
	return l.Err
}

// A listResponse is a response of ListObjects, ListSubjects or ListPermissions.
type listResponse interface {
	GetConsistencyToken() string
	GetDecisionTime() *timestamppb.Timestamp
	GetOmittedCount() int64
	GetMissingContext() []string
}

func pageFrom(m listResponse, cursor string) PageInfo {
	return PageInfo{
		ConsistencyToken: m.GetConsistencyToken(),
		Cursor:           cursor,
		DecisionTime:     m.GetDecisionTime().AsTime(),
		OmittedCount:     int(m.GetOmittedCount()),
		MissingContext:   m.GetMissingContext(),
	}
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
	page        *PageInfo
	isQuery     bool // whether an edge can serve the list
	// open starts the stream at a position.
	open func(ctx context.Context, conn *grpc.ClientConn, position listPosition) (grpc.ServerStreamingClient[R], error)
	// read returns the number of results in a message, and the position after them.
	read func(message *R) (int, PageInfo)
	// result decodes the i'th result in a message into *out. An error ends the list.
	result func(message *R, i int, out *T) error
}

var errNegativeLimit = errors.New("the limit must not be negative")

// list returns an iterator over the results of l.
func list[R, T any](ctx context.Context, c *Client, l listStream[R, T]) iter.Seq2[T, error] {
	if l.limit < 0 {
		return errorSeq[T](invalidField("limit", errNegativeLimit))
	}
	if l.cursor != "" {
		// The cursor determines the view.
		l.consistency = Any()
	}

	return func(yield func(T, error) bool) {
		// lateErr holds an error that occurred after the first message. Such an error is kept from withProbe,
		// because a retry would restart the list and yield duplicates.
		var lateErr error
		probe := func(consistency Consistency) (string, error) {
			silent := l
			silent.page = &PageInfo{}
			silent.result = func(*R, int, *T) error { return nil }
			silent.read = func(message *R) (int, PageInfo) {
				// The probe stops at its first result. Pretend that every message has one, so that it also
				// stops at an empty message.
				_, page := l.read(message)
				return 1, page
			}
			_, err := silent.run(ctx, c, consistency, func(T, error) bool { return false })
			return silent.page.ConsistencyToken, err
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

// run yields the results until the list is complete or yield returns false. It also reports whether any
// message arrived.
func (l *listStream[R, T]) run(ctx context.Context, client *Client, consistency Consistency, yield func(T, error) bool) (started bool, err error) {
	position := listPosition{consistency: consistency, cursor: l.cursor, limit: uint32(min(l.limit, math.MaxInt32))}
	remaining := l.limit
	stream := &failover.Stream[R]{IdleTimeout: client.config.Timeout}
	stream.Open = func(ctx context.Context, conn *grpc.ClientConn) (grpc.ServerStreamingClient[R], error) {
		return l.open(ctx, conn, position)
	}

	// Each stream counts only its own omitted results, so keep a running total across reconnects.
	var earlier, last PageInfo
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
		position = listPosition{cursor: page.Cursor, limit: uint32(min(max(remaining, 0), math.MaxInt32))}
		reachedLimit := l.limit > 0 && remaining <= 0
		if page.Cursor == "" || reachedLimit {
			return failover.ErrComplete
		}
		return nil
	}

	var policy failover.Policy
	if l.isQuery {
		policy = client.queryPolicy(consistency)
	}
	err = runStream(ctx, client, l.tenant, stream, policy)
	return started, err
}
