package spicedb

import (
	"context"
	"math"

	v1 "github.com/authzed/authzed-go/proto/authzed/api/v1"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/pemba-authz/pemba/internal/api/guard"
	"github.com/pemba-authz/pemba/internal/authz"
	"github.com/pemba-authz/pemba/tuple"
)

const maxChecks = 10_000 // of a bulk request

// A checkMessage is a CheckPermissionRequest or an item of a bulk request.
type checkMessage interface {
	GetResource() *v1.ObjectReference
	GetPermission() string
	GetSubject() *v1.SubjectReference
	GetContext() *structpb.Struct
}

func questionOf(m checkMessage) (authz.Question, error) {
	context, err := contextOf(m.GetContext())
	return authz.Question{Object: objectOf(m.GetResource()), Permission: m.GetPermission(), Subject: subjectOf(m.GetSubject()), Context: context}, err
}

var permissionships = [...]v1.CheckPermissionResponse_Permissionship{
	authz.Denied:      v1.CheckPermissionResponse_PERMISSIONSHIP_NO_PERMISSION,
	authz.Conditional: v1.CheckPermissionResponse_PERMISSIONSHIP_CONDITIONAL_PERMISSION,
	authz.Allowed:     v1.CheckPermissionResponse_PERMISSIONSHIP_HAS_PERMISSION,
}

// viewpoint returns the view of a request that has no cursor.
func (b *base) viewpoint(ctx context.Context, c *v1.Consistency) (authz.Viewpoint, error) {
	tenant := b.begin(ctx)
	consistency, err := consistencyOf(c)
	if err != nil {
		return authz.Viewpoint{}, err
	}
	return b.service.Viewpoint(ctx, tenant, consistency)
}

func wantsTrace(ctx context.Context, withTracing bool) bool {
	return withTracing || hasHeader(ctx, requestTraceHeader) || hasHeader(ctx, gatewayPrefix+requestTraceHeader)
}

func (s *permissionServer) CheckPermission(ctx context.Context, r *v1.CheckPermissionRequest) (*v1.CheckPermissionResponse, error) {
	q, err := questionOf(r)
	if err != nil {
		return nil, err
	}
	p, err := s.viewpoint(ctx, r.GetConsistency())
	if err != nil {
		return nil, p.FailCheck(ctx, &q, nil, err)
	}
	reply := &v1.CheckPermissionResponse{CheckedAt: &v1.ZedToken{Token: p.Token}}
	var a authz.Answer
	if wantsTrace(ctx, r.GetWithTracing()) {
		results := make([]authz.BatchResult, 1)
		traces, err := traceAll(ctx, p, []authz.Question{q}, results, maxMessageBytes)
		if err != nil {
			return nil, err
		}
		if results[0].Err != nil {
			return nil, results[0].Err
		}
		a, reply.DebugTrace = results[0].Answer, traces[0]
	} else if a, err = p.CheckWith(ctx, &q, nil); err != nil {
		return nil, err
	}
	reply.Permissionship, reply.PartialCaveatInfo = permissionships[a.Decision], partialInfo(a.Decision, a.Missing)
	if a.Until != math.MaxInt64 {
		reply.OptionalExpiresAt = timestamppb.New(tuple.ExpiryTime(a.Until))
	}
	return reply, nil
}

func (s *permissionServer) CheckBulkPermissions(ctx context.Context, r *v1.CheckBulkPermissionsRequest) (*v1.CheckBulkPermissionsResponse, error) {
	return s.checkBulk(ctx, r, wantsTrace(ctx, r.GetWithTracing()))
}

func (s *permissionServer) checkBulk(ctx context.Context, r *v1.CheckBulkPermissionsRequest, withTraces bool) (*v1.CheckBulkPermissionsResponse, error) {
	items := r.GetItems()
	if len(items) > maxChecks {
		return nil, tooMany("check", len(items), maxChecks)
	}
	questions, results := make([]authz.Question, len(items)), make([]authz.BatchResult, len(items))
	for i, item := range items {
		var err error
		if questions[i], err = questionOf(item); err != nil {
			e := *guard.DomainError(err)
			e.Field = at("items", i)
			return nil, &e
		}
	}
	p, err := s.viewpoint(ctx, r.GetConsistency())
	if err != nil {
		return nil, p.FailChecks(ctx, questions, nil, err)
	}
	var traces []*v1.DebugInformation
	if !withTraces {
		p.CheckAll(ctx, questions, nil, results)
	} else if traces, err = traceAll(ctx, p, questions, results, maxMessageBytes-maxItemErrorBytes-proto.Size(r)); err != nil {
		return nil, err
	}
	return &v1.CheckBulkPermissionsResponse{CheckedAt: &v1.ZedToken{Token: p.Token}, Pairs: s.pairsOf(items, results, traces)}, nil
}

// maxItemErrorBytes limits the complete errors in a bulk response. Further ones are short.
const maxItemErrorBytes = 1 << 20

// pairsOf returns the items with their results. traces is nil, or has one element for each.
func (s *permissionServer) pairsOf(items []*v1.CheckBulkPermissionsRequestItem, results []authz.BatchResult, traces []*v1.DebugInformation) []*v1.CheckBulkPermissionsPair {
	memory := make([]struct { // one allocation
		pair     v1.CheckBulkPermissionsPair
		response v1.CheckBulkPermissionsPair_Item
		item     v1.CheckBulkPermissionsResponseItem
	}, len(items))
	pairs, errorBytes := make([]*v1.CheckBulkPermissionsPair, len(items)), 0
	for i, r := range results {
		m := &memory[i]
		pairs[i], m.pair.Request = &m.pair, items[i]
		if r.Err != nil {
			guard.LogInternal(s.log, r.Err, "item", i)
			e := status.Convert(statusOf(guard.DomainError(r.Err))).Proto()
			if errorBytes += proto.Size(e); errorBytes > maxItemErrorBytes {
				e.Message, e.Details = guard.Truncate(e.Message, 80), nil
			}
			m.pair.Response = &v1.CheckBulkPermissionsPair_Error{Error: e}
			continue
		}
		m.pair.Response, m.response.Item = &m.response, &m.item
		m.item.Permissionship, m.item.PartialCaveatInfo = permissionships[r.Decision], partialInfo(r.Decision, r.Missing)
		if traces != nil {
			m.item.DebugTrace = traces[i]
		}
	}
	return pairs
}
