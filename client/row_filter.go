package client

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"

	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/proto/tuplepb"
	"github.com/pemba-authz/pemba/tuple"
)

// maxFilterDepth is the maximum depth of a row filter's expression tree, as guaranteed by the API.
const maxFilterDepth = 32

var errNoFilter = errors.New("the row filter is nil or uninitialized; get one from RowFilter")

// A RowFilterRequest asks which rows of a table a Subject may access. Each row is one object of the Type. Tenant,
// Context, ContextualTuples, ContextualRelations and Consistency have the same meaning as in a [Check].
type RowFilterRequest struct {
	Tenant     string
	Type       string
	Permission string
	Subject    tuple.Subject
	// Columns describes the table. It is required.
	Columns Columns
	// Within, if not nil, restricts the filter to a part of the table, such as one organization.
	Within *Within
	// MaxValues is the maximum number of values in the filter. The default is 10,000, and the maximum is 100,000.
	MaxValues           int
	Context             map[string]any
	ContextualTuples    []tuple.Tuple
	ContextualRelations []string
	Consistency         Consistency
}

// Within restricts a row filter to the rows whose Column holds one of the IDs. If IDs is empty, no row
// matches.
//
// Column must be a key of RowFilterRequest.Columns, and its relation must be listed in the schema's
// Constraints.SingleRelations.
type Within struct {
	Column string
	IDs    []string
}

// A RowFilter is a predicate that selects the rows that a subject may access. Add it to a query with
// [RowFilter.SQL] or [Fold], and pass the rows that you display through [CheckPage]. It can contain other
// customers' IDs, so never send it to a browser. It is safe for concurrent use.
type RowFilter struct {
	// ConsistencyToken is the consistency token of the revision that was read.
	ConsistencyToken string
	// FallbackMessage explains why the server fell back to a plain list of IDs. It is empty if the server did
	// not. The filter is exact either way.
	FallbackMessage string
	// MissingContext names the caveat parameters that the request lacked. Rows that depend on them do not match.
	MissingContext []string

	root    filterNode
	request RowFilterRequest
	// checker is the client or replica that returned the filter.
	checker batchChecker
}

type batchChecker interface {
	BatchCheck(context.Context, []Check) (BatchCheckResponse, error)
}

type filterOp uint8

const (
	filterIn filterOp = iota + 1
	filterNotIn
	filterOr
	filterAnd
)

// A filterNode is a validated node in the expression tree of a row filter.
//
// An "or" or "and" node has at least one operand. An "in" or "not in" node has IDs in the canonical form for
// its column's type. Only the "id" column can have an empty list of IDs.
type filterNode struct {
	op       filterOp
	operands []filterNode
	column   string
	ids      []string
}

// RowFilter returns a predicate with which your database can sort, count and paginate the rows that a subject
// may access. As long as a row's columns agree with its tuples, the row matches if and only if Check allows
// it at the filter's revision. The filter retains r.Context and r.ContextualTuples for [CheckPage], so do not
// modify them.
//
// An error is an *Error. Its reason is ReasonRowFilterTooLarge if even a plain list of IDs exceeds MaxValues.
//
// The structure of a filter, which [Fold] exposes, is beta and may change in a minor release.
func (c *Client) RowFilter(ctx context.Context, r RowFilterRequest) (*RowFilter, error) {
	request, err := InternalOf(c).RowFilterMessage(r)
	if err != nil {
		return nil, err
	}
	ctx, cancel := c.withTimeout(ctx)
	defer cancel()
	var response *pb.GetRowFilterResponse
	err = c.withWriteToken(r.Tenant, r.Consistency, func(consistency Consistency) (string, error) {
		request.Consistency = consistency.message()
		reply, err := c.read(ctx, c.queryPolicy(consistency), pb.PermissionService_GetRowFilter_FullMethodName, request, new(pb.GetRowFilterResponse))
		if err != nil {
			return "", err
		}
		response = reply.(*pb.GetRowFilterResponse)
		return response.GetConsistencyToken(), nil
	})
	if err != nil {
		return nil, err
	}
	return InternalOf(c).NewRowFilter(c, r, response)
}

// RowFilterMessage validates and encodes r, except for its consistency.
func (in Internal) RowFilterMessage(r RowFilterRequest) (*pb.GetRowFilterRequest, error) {
	columns, err := r.Columns.relations()
	if err != nil {
		return nil, err
	}
	contextJSON, err := contextText("context_json", r.Context)
	if err != nil {
		return nil, err
	}
	if r.MaxValues < 0 {
		return nil, invalidField("max_values", errNegativeLimit)
	}
	m := &pb.GetRowFilterRequest{
		Tenant:              in.client.tenant(r.Tenant),
		Type:                r.Type,
		Permission:          r.Permission,
		Subject:             tuplepb.Subject(r.Subject),
		ContextJson:         contextJSON,
		ContextualTuples:    tuplepb.Tuples(r.ContextualTuples),
		ContextualRelations: r.ContextualRelations,
		Columns:             columns,
		MaxValues:           uint32(min(r.MaxValues, math.MaxInt32)),
	}
	if r.Within != nil {
		m.Within = &pb.ColumnValues{Column: r.Within.Column, Ids: r.Within.IDs}
	}
	return m, nil
}

// NewRowFilter validates the response to r and decodes it into a RowFilter. The checker is kept for later use
// by CheckPage.
func (Internal) NewRowFilter(checker batchChecker, r RowFilterRequest, response *pb.GetRowFilterResponse) (*RowFilter, error) {
	if response.GetConsistencyToken() == "" {
		return nil, malformedFilter("no consistency token")
	}
	r.Columns = maps.Clone(r.Columns)
	root, err := r.Columns.decodeNode(response.GetFilter(), 1)
	if err != nil {
		return nil, err
	}
	return &RowFilter{
		ConsistencyToken: response.GetConsistencyToken(),
		FallbackMessage:  response.GetMessage(),
		MissingContext:   response.GetMissingContext(),
		root:             root,
		request:          r,
		checker:          checker,
	}, nil
}

func malformedFilter(problem string) error {
	return newError(ReasonInvalidResponse, "the server's row filter has "+problem, "")
}

func (c Columns) decodeNode(m *pb.RowFilter, depth int) (filterNode, error) {
	var node filterNode
	var operands []*pb.RowFilter
	switch {
	case depth > maxFilterDepth:
		return filterNode{}, malformedFilter("too many levels")
	case m.GetIsIn() != nil:
		return c.decodeTest(filterIn, m.GetIsIn())
	case m.GetNotIn() != nil:
		return c.decodeTest(filterNotIn, m.GetNotIn())
	case m.GetAnyOf() != nil:
		node.op = filterOr
		operands = m.GetAnyOf().GetOperands()
	case m.GetAllOf() != nil:
		node.op = filterAnd
		operands = m.GetAllOf().GetOperands()
	}
	if len(operands) == 0 {
		return filterNode{}, malformedFilter("a missing, empty or unknown node")
	}
	for _, operand := range operands {
		decoded, err := c.decodeNode(operand, depth+1)
		if err != nil {
			return filterNode{}, err
		}
		node.operands = append(node.operands, decoded)
	}
	return node, nil
}

func (c Columns) decodeTest(op filterOp, m *pb.ColumnValues) (filterNode, error) {
	column, ok := c[m.GetColumn()]
	switch {
	case !ok:
		return filterNode{}, malformedFilter(fmt.Sprintf("the unknown column %q", m.GetColumn()))
	case op == filterNotIn && len(m.GetIds()) == 0:
		return filterNode{}, malformedFilter("an empty exclusion")
	}
	node := filterNode{op: op, column: m.GetColumn(), ids: make([]string, 0, len(m.GetIds()))}
	for _, id := range m.GetIds() {
		switch {
		case column.Type.canHold(id):
			node.ids = append(node.ids, id)
		case op == filterNotIn && !column.Type.canIgnore(id):
			// The excluded ID may be another spelling of an ID in the table. Dropping it would then expose a
			// banned row.
			return filterNode{}, invalidField("columns", fmt.Errorf(
				"the filter excludes the ID %q from the column %q, but that is not a canonical %s; correct the tuple or the column's type",
				id, node.column, column.Type))
		}
	}
	if len(node.ids) == 0 {
		node.column = idColumn
	}
	return node, nil
}

// FoldFuncs translate the nodes of a filter into values of type T. All four functions are required.
type FoldFuncs[T any] struct {
	// In matches the rows whose column contains any of the IDs. The IDs are in the canonical form for the
	// column's type, and must not be modified. For the "id" column the list may be empty, which must match no
	// row.
	In func(column string, ids []string) T
	// NotIn is the exact negation of In. Unlike SQL's NOT IN, it must match NULL. Without IDs, it matches every row.
	NotIn func(column string, ids []string) T
	// Or and And always get at least one operand.
	Or, And func(operands []T) T
}

// Fold translates a filter for a query builder or a search engine. It calls funcs for each node of the
// filter, bottom-up and from left to right, and returns the value for the root. It fails if f or one of the
// functions is nil.
func Fold[T any](f *RowFilter, funcs FoldFuncs[T]) (T, error) {
	var none T
	switch {
	case !f.isInitialized():
		return none, errNoFilter
	case funcs.In == nil || funcs.NotIn == nil || funcs.Or == nil || funcs.And == nil:
		return none, errors.New("fold a row filter: set In, NotIn, Or and And")
	}
	return foldNode(f.root, funcs), nil
}

func foldNode[T any](n filterNode, funcs FoldFuncs[T]) T {
	switch n.op {
	case filterIn:
		return funcs.In(n.column, n.ids)
	case filterNotIn:
		return funcs.NotIn(n.column, n.ids)
	}
	operands := make([]T, len(n.operands))
	for i, operand := range n.operands {
		operands[i] = foldNode(operand, funcs)
	}
	if n.op == filterOr {
		return funcs.Or(operands)
	}
	return funcs.And(operands)
}

func (f *RowFilter) isInitialized() bool { return f != nil && f.root.op != 0 }

// Matches reports whether a row in memory satisfies f. It takes time linear in the size of the filter.
//
// The row maps each key of RowFilterRequest.Columns to the row's values. Use an empty slice for NULL, and "*"
// for a wildcard. A column that is missing from row satisfies neither "in" nor "not in". A nil filter matches
// nothing.
func (f *RowFilter) Matches(row map[string][]string) bool {
	test := func(want bool) func(string, []string) bool {
		return func(column string, ids []string) bool {
			values, ok := row[column]
			return ok && slices.ContainsFunc(values, func(value string) bool { return slices.Contains(ids, value) }) == want
		}
	}
	return f.isInitialized() && foldNode(f.root, FoldFuncs[bool]{
		In:    test(true),
		NotIn: test(false),
		Or:    func(operands []bool) bool { return slices.Contains(operands, true) },
		And:   func(operands []bool) bool { return !slices.Contains(operands, false) },
	})
}

// CheckPage checks rows that were selected with f, in one batch, and returns the allowed rows in their
// original order. The function id returns a row's object ID.
//
// Call CheckPage before you display the rows. The filter was computed before your database query ran, so it
// can match a row that was created and banned in between.
//
// The checks use the filter's subject and permission. They run at the filter's revision or a later one, or at
// [Latest] if the filter was requested that way. Rows with a conditional decision or an invalid ID are
// omitted. If any check fails, CheckPage returns no rows and an error that wraps the *Error.
func CheckPage[Row any](ctx context.Context, f *RowFilter, rows []Row, id func(Row) string) ([]Row, error) {
	if !f.isInitialized() {
		return nil, errNoFilter
	}

	r := f.request
	if r.Consistency.mode != latest {
		r.Consistency = AtLeast(f.ConsistencyToken)
	}

	checks := make([]Check, 0, len(rows))
	checked := make([]Row, 0, len(rows))
	for _, row := range rows {
		if object := (tuple.Object{Type: r.Type, ID: id(row)}); tuple.ValidID(object.ID) {
			checked = append(checked, row)
			checks = append(checks, Check{
				Tenant:              r.Tenant,
				Object:              object,
				Permission:          r.Permission,
				Subject:             r.Subject,
				Context:             r.Context,
				ContextualTuples:    r.ContextualTuples,
				ContextualRelations: r.ContextualRelations,
				Consistency:         r.Consistency,
			})
		}
	}

	batch, err := f.checker.BatchCheck(ctx, checks)
	if err != nil {
		return nil, fmt.Errorf("check rows: %w", err)
	}

	allowed := checked[:0]
	for i, result := range batch.Results {
		if result.Err != nil {
			return nil, fmt.Errorf("check %s: %w", checks[i].Object, result.Err)
		}
		if result.Allowed() {
			allowed = append(allowed, checked[i])
		}
	}
	return allowed, nil
}
