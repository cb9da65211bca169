package iam

import (
	"testing"

	"github.com/google/go-cmp/cmp"
	iamv1 "github.com/yandex-cloud/go-genproto/yandex/cloud/iam/v1"
	"github.com/yandex-cloud/go-genproto/yandex/cloud/quota"
	quotav1 "github.com/yandex-cloud/go-genproto/yandex/cloud/quotamanager/v1"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/testing/protocmp"

	core "github.com/pemba-authz/pemba/iam"
	pb "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
	"github.com/pemba-authz/pemba/test/harness"
)

func TestQuota_FailsAsTheVendorsDo(t *testing.T) {
	w := openStage(t, false)
	limits := quotav1.NewQuotaLimitServiceClient(w.conn)
	cloud := &quotav1.Resource{Type: core.CloudKind, Id: w.CloudID}
	const accounts = "iam.serviceAccounts.count"
	limit := int64(2)
	harness.Must(w.admin.SetQuotaLimit(w.ctx, &pb.SetQuotaLimitRequest{Resource: w.cloud(), QuotaId: accounts, Limit: &limit}))
	_, err := w.accounts.Create(w.ctx, &iamv1.CreateServiceAccountRequest{FolderId: w.FolderID, Name: "third"})
	wantOverLimit(t, err, &quota.QuotaFailure_Violation{Metric: &quota.QuotaMetric{Name: accounts, Limit: 2, Usage: 2}, Required: 3})

	got := harness.Must(limits.Get(w.ctx, &quotav1.GetQuotaLimitRequest{Resource: cloud, QuotaId: accounts}))
	if got.GetLimit().GetValue() != 2 || got.GetUsage().GetValue() != 2 {
		t.Error(got)
	}
	services := harness.Must(limits.ListServices(w.ctx, &quotav1.ListServicesRequest{ResourceType: core.CloudKind})).GetServices()
	if len(services) != 2 || services[0].GetId() != "iam" || services[0].GetName() == "" || services[1].GetId() != "resource-manager" {
		t.Error(services)
	}
	page := harness.Must(limits.List(w.ctx, &quotav1.ListQuotaLimitsRequest{Resource: cloud, Service: "iam", PageSize: 4}))
	rest := harness.Must(limits.List(w.ctx, &quotav1.ListQuotaLimitsRequest{Resource: cloud, Service: "iam", PageSize: 4, PageToken: page.GetNextPageToken()}))
	all := append(page.GetQuotaLimits(), rest.GetQuotaLimits()...)
	if len(all) != 6 || all[1].GetLimit() != nil || all[1].GetUsage() == nil || rest.GetNextPageToken() != "" {
		t.Error(all)
	}
}

// Exceeding a fixed limit returns the same kind of error as exceeding a quota.
func TestLimits_FailLikeQuotas(t *testing.T) {
	w := openStage(t, false)
	r := &pb.SetAccessBindingsRequest{Resource: w.cloud()}
	for range core.MaxBindings + 1 {
		r.AccessBindings = append(r.AccessBindings, plusBinding("viewer", "userAccount", "ann").GetAccessBinding())
	}
	_, err := w.admin.SetAccessBindings(w.ctx, r)
	wantOverLimit(t, err, &quota.QuotaFailure_Violation{Metric: &quota.QuotaMetric{Name: "iam.accessBindings.count", Limit: 1000}, Required: 1001})
}

func wantOverLimit(t *testing.T, err error, want *quota.QuotaFailure_Violation) {
	t.Helper()
	st := status.Convert(err)
	if st.Code() != codes.ResourceExhausted || detail[*errdetails.RetryInfo](st) != nil {
		t.Errorf("got %v with details %v, want ResourceExhausted without a retry delay", err, st.Details())
	}
	if diff := cmp.Diff([]*quota.QuotaFailure_Violation{want}, detail[*quota.QuotaFailure](st).GetViolations(), protocmp.Transform()); diff != "" {
		t.Error("-want +got", diff)
	}
}
