package iam

import (
	"context"

	"github.com/yandex-cloud/go-genproto/yandex/cloud/quota"
	quotav1 "github.com/yandex-cloud/go-genproto/yandex/cloud/quotamanager/v1"
	"google.golang.org/protobuf/types/known/wrapperspb"

	core "github.com/pemba-authz/pemba/iam"
	pb "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
)

// quotaService serves quotamanager.v1.QuotaLimitService.
type quotaService struct{ *interceptor }

func (s quotaService) mounted() Mounted {
	return s.service("yandex.cloud.quotamanager.v1.QuotaLimitService", "yandex/cloud/quotamanager/v1/quota_limit_service.proto",
		quickRPC("Get", s.get), quickRPC("List", s.list), quickRPC("ListServices", s.listServices))
}

func quotaResource(r *quotav1.Resource) core.Resource {
	return core.Resource{Kind: r.GetType(), ID: r.GetId()}
}

func (s quotaService) get(ctx context.Context, call *core.Call, r *quotav1.GetQuotaLimitRequest) (*quotav1.QuotaLimit, error) {
	q, err := s.iam.Quota(ctx, call, quotaResource(r.GetResource()), r.GetQuotaId())
	if err != nil {
		return nil, err
	}
	return protoQuota(q), nil
}

func (s quotaService) list(ctx context.Context, call *core.Call, r *quotav1.ListQuotaLimitsRequest) (*quotav1.ListQuotaLimitsResponse, error) {
	found, next, err := s.iam.Quotas(ctx, call, quotaResource(r.GetResource()), r.GetService(), pageIn(r))
	return &quotav1.ListQuotaLimitsResponse{Resource: r.GetResource(), QuotaLimits: mapSlice(found, protoQuota), NextPageToken: next}, err
}

func (s quotaService) listServices(ctx context.Context, call *core.Call, r *quotav1.ListServicesRequest) (*quotav1.ListServicesResponse, error) {
	found, next, err := s.iam.QuotaServices(ctx, call, r.GetResourceType(), pageIn(r))
	return &quotav1.ListServicesResponse{Services: mapSlice(found, protoQuotaOwner), NextPageToken: next}, err
}

// quotaOwners maps the ID of each service that has quotas to its display name.
var quotaOwners = map[string]string{"iam": "Identity and Access Management", "resource-manager": "Resource Manager"}

func protoQuotaOwner(service string) *quotav1.Service {
	return &quotav1.Service{Id: service, Name: quotaOwners[service]}
}

// protoQuota converts a quota to its message. The limit stays unset if the quota is unlimited.
func protoQuota(q *core.Quota) *quotav1.QuotaLimit {
	out := &quotav1.QuotaLimit{QuotaId: q.ID, Usage: wrapperspb.Double(float64(q.Usage))}
	if q.Limit != nil {
		out.Limit = wrapperspb.Double(float64(*q.Limit))
	}
	return out
}

// quotaFailure returns the error details for a request that would exceed a quota.
func quotaFailure(e *core.LimitError) *quota.QuotaFailure {
	metric := &quota.QuotaMetric{Name: e.Name, Limit: e.Limit, Usage: float64(e.Usage)}
	return &quota.QuotaFailure{Violations: []*quota.QuotaFailure_Violation{{Metric: metric, Required: e.Required}}}
}

func (admin adminServer) setQuotaLimit(ctx context.Context, call *core.Call, r *pb.SetQuotaLimitRequest) (*pb.SetQuotaLimitResponse, error) {
	resource, err := requireResource("resource", r.GetResource())
	if err != nil {
		return nil, err
	}
	op, err := admin.iam.SetQuotaLimit(ctx, call, resource, r.GetQuotaId(), r.Limit)
	return responseOf(op, err, func(op *core.Operation) *pb.SetQuotaLimitResponse {
		return &pb.SetQuotaLimitResponse{OperationId: op.ID}
	})
}
