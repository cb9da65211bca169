package spicedb

import (
	"context"
	"math"

	v1 "github.com/authzed/authzed-go/proto/authzed/api/v1"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/pemba-authz/pemba/api/guard"
	"github.com/pemba-authz/pemba/api/guard/excerpt"
	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/internal/unixnano"
)

// A checkMessage is a message that describes one check: a CheckPermissionRequest or an item of a bulk
// request.
type checkMessage interface {
	GetResource() *v1.ObjectReference
	GetPermission() string
	GetSubject() *v1.SubjectReference
	GetContext() *structpb.Struct
}

func (b *base) queryOf(m checkMessage) (authz.Query, error) {
	context, err := b.contextOf(m.GetContext())
	return authz.Query{Object: objectOf(m.GetResource()), Permission: m.GetPermission(), Subject: subjectOf(m.GetSubject()), Context: context}, err
}

var permissionships = [...]v1.CheckPermissionResponse_Permissionship{
	authz.Denied:      v1.CheckPermissionResponse_PERMISSIONSHIP_NO_PERMISSION,
	authz.Conditional: v1.CheckPermissionResponse_PERMISSIONSHIP_CONDITIONAL_PERMISSION,
	authz.Allowed:     v1.CheckPermissionResponse_PERMISSIONSHIP_HAS_PERMISSION,
}

// tenantAndConsistency returns the tenant and the consistency of a request that has no cursor.
func (b *base) tenantAndConsistency(ctx context.Context, c *v1.Consistency) (string, authz.Consistency, error) {
	tenant := b.begin(ctx)
	consistency, err := consistencyOf(c)
	return tenant, consistency, err
}

// wantsTrace reports whether the client asks for a debug trace, in the request or in a header.
func wantsTrace(ctx context.Context, withTracing bool) bool {
	return withTracing || hasHeader(ctx, requestTraceHeader) || hasHeader(ctx, gatewayPrefix+requestTraceHeader)
}

func (s *permissionServer) CheckPermission(ctx context.Context, r *v1.CheckPermissionRequest) (*v1.CheckPermissionResponse, error) {
	q, err := s.queryOf(r)
	if err != nil {
		return nil, err
	}
	tenantName, consistency, err := s.tenantAndConsistency(ctx, r.GetConsistency())
	if err != nil {
		return nil, err
	}
	if wantsTrace(ctx, r.GetWithTracing()) {
		return s.checkWithTrace(ctx, tenantName, authz.BatchRequest{Queries: []authz.Query{q}, Consistency: consistency})
	}
	checked, err := s.service.Check(ctx, tenantName, authz.CheckRequest{Query: q, Consistency: consistency})
	if err != nil {
		return nil, err
	}
	return newCheckResponse(&checked.Result, checked.Token), nil
}

// checkWithTrace evaluates a batch that holds a single check, and attaches the check's debug trace to the
// response.
func (s *permissionServer) checkWithTrace(ctx context.Context, tenantName string, r authz.BatchRequest) (*v1.CheckPermissionResponse, error) {
	checked, traces, err := s.traceBatch(ctx, tenantName, r, maxMessageBytes)
	if err != nil {
		return nil, err
	}
	result := &checked.Results[0]
	if result.Err != nil {
		return nil, result.Err
	}
	reply := newCheckResponse(&result.Result, checked.Token)
	reply.DebugTrace = traces[0]
	return reply, nil
}

func newCheckResponse(result *authz.Result, token string) *v1.CheckPermissionResponse {
	reply := &v1.CheckPermissionResponse{
		CheckedAt:         &v1.ZedToken{Token: token},
		Permissionship:    permissionships[result.Decision],
		PartialCaveatInfo: partialInfo(result.Decision, result.Missing),
	}
	// Until is math.MaxInt64 if the decision does not expire.
	if result.Until != math.MaxInt64 {
		reply.OptionalExpiresAt = timestamppb.New(unixnano.Time(result.Until))
	}
	return reply
}

func (s *permissionServer) CheckBulkPermissions(ctx context.Context, r *v1.CheckBulkPermissionsRequest) (*v1.CheckBulkPermissionsResponse, error) {
	return s.checkBulk(ctx, r, wantsTrace(ctx, r.GetWithTracing()))
}

// checkBulk evaluates the checks of r at one revision. A check that fails gets its own error, but an invalid
// context fails the whole request.
func (s *permissionServer) checkBulk(ctx context.Context, r *v1.CheckBulkPermissionsRequest, withTraces bool) (*v1.CheckBulkPermissionsResponse, error) {
	items := r.GetItems()
	if len(items) > authz.MaxBulkChecks {
		return nil, tooMany(tooManyChecks, "check", len(items), authz.MaxBulkChecks)
	}

	queries := make([]authz.Query, len(items))
	for i, item := range items {
		if item.GetContext() != nil {
			if err := authz.Yield(ctx); err != nil {
				return nil, err
			}
		}
		var err error
		queries[i], err = s.queryOf(item)
		if err != nil {
			e := *guard.DomainError(err)
			e.Field = elementPath("items", i)
			return nil, &e
		}
	}

	tenantName, consistency, err := s.tenantAndConsistency(ctx, r.GetConsistency())
	if err != nil {
		return nil, err
	}

	request := authz.BatchRequest{Queries: queries, Consistency: consistency}
	var checked authz.BatchResult
	var traces []*v1.DebugInformation
	if withTraces {
		checked, traces, err = s.traceBatch(ctx, tenantName, request, maxMessageBytes-maxItemErrorBytes-proto.Size(r))
	} else {
		checked, err = s.service.BatchCheck(ctx, tenantName, request)
	}
	if err != nil {
		return nil, err
	}

	if ctx.Err() != nil {
		// The request was canceled, so skip building the per-item errors, which is slow.
		return nil, context.Cause(ctx)
	}
	return &v1.CheckBulkPermissionsResponse{CheckedAt: &v1.ZedToken{Token: checked.Token}, Pairs: s.pairsOf(items, checked.Results, traces)}, nil
}

// maxItemErrorBytes limits the total size of the detailed errors in a bulk response. Once the limit is
// reached, further errors have a truncated message and no details.
const maxItemErrorBytes = 1 << 20

// pairsOf pairs each item of a bulk request with its result. The traces slice is either nil or has one
// element per item.
func (s *permissionServer) pairsOf(
	items []*v1.CheckBulkPermissionsRequestItem, results []authz.BatchItemResult, traces []*v1.DebugInformation,
) []*v1.CheckBulkPermissionsPair {
	// The messages of all pairs share one allocation.
	memory := make([]struct {
		pair     v1.CheckBulkPermissionsPair
		response v1.CheckBulkPermissionsPair_Item
		item     v1.CheckBulkPermissionsResponseItem
	}, len(items))

	pairs := make([]*v1.CheckBulkPermissionsPair, len(items))
	errorBytes := 0
	for i, r := range results {
		m := &memory[i]
		pairs[i] = &m.pair
		m.pair.Request = items[i]

		if r.Err != nil {
			guard.LogInternal(s.log, r.Err, "item", i)
			e := status.Convert(statusOf(guard.DomainError(r.Err))).Proto()
			errorBytes += proto.Size(e)
			if errorBytes > maxItemErrorBytes {
				const shortMessageBytes = 80
				e.Message = excerpt.Truncate(e.Message, shortMessageBytes)
				e.Details = nil
			}
			m.pair.Response = &v1.CheckBulkPermissionsPair_Error{Error: e}
			continue
		}

		m.pair.Response = &m.response
		m.response.Item = &m.item
		m.item.Permissionship = permissionships[r.Decision]
		m.item.PartialCaveatInfo = partialInfo(r.Decision, r.Missing)
		if traces != nil {
			m.item.DebugTrace = traces[i]
		}
	}
	return pairs
}
