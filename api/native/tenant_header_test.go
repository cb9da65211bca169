package native

import (
	"errors"
	"io"
	"testing"

	"google.golang.org/grpc/metadata"

	"github.com/pemba-authz/pemba/api/guard"
	"github.com/pemba-authz/pemba/proto/apierr"
	pembav1 "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/test/harness"
)

func TestTenantHeader_RejectsOnlyARequestThatWouldGoToAnotherTenant(t *testing.T) {
	f := openWith(t)
	const prefixed = "grpc-metadata-" + guard.TenantHeader
	for _, c := range []struct {
		headers    []string
		tenant     string
		isRejected bool
	}{
		{[]string{prefixed, "shop"}, "", true},
		{[]string{guard.TenantHeader, "shop"}, "", true},
		{[]string{guard.TenantHeader, "default", prefixed, "shop"}, "", true},
		{[]string{guard.TenantHeader, "shop"}, "default", false},
		{[]string{guard.TenantHeader, "default"}, "", false},
		{nil, "", false},
	} {
		ctx := metadata.AppendToOutgoingContext(deadline(t), c.headers...)
		check := checkRequest(t, "doc:a#view@user:ann")
		check.Tenant = c.tenant
		reasons := map[string]string{}

		_, err := f.tuples.Write(ctx, &pembav1.WriteRequest{Tenant: c.tenant, Updates: updates(t, pembav1.Update_OPERATION_TOUCH, "doc:a#banned@user:eve")})
		reasons["Write"] = failureOf(err).Reason
		_, err = f.permissions.Explain(ctx, &pembav1.ExplainRequest{Check: check})
		reasons["Explain"] = failureOf(err).Reason

		// A rejected check must not end its stream.
		checks := harness.Must(f.permissions.StreamCheck(ctx))
		batch := &pembav1.BatchCheckRequest{Tenant: c.tenant, Items: []*pembav1.BatchCheckItem{{Object: check.Object, Permission: "view", Subject: check.Subject}}}
		for name, request := range map[string]*pembav1.StreamCheckRequest{
			"a streamed check": {Request: &pembav1.StreamCheckRequest_Check{Check: check}},
			"a streamed batch": {Request: &pembav1.StreamCheckRequest_Batch{Batch: batch}},
		} {
			harness.NoError(t, checks.Send(request))
			reasons[name] = harness.Must(checks.Recv()).GetError().GetReason()
		}
		harness.NoError(t, checks.CloseSend())

		// Only the first message of an import has a tenant field. If a send fails, Recv returns the cause.
		upload := harness.Must(f.tuples.Import(ctx))
		tuples := &pembav1.ImportBatch{Sequence: 1, Tuples: []*pembav1.Tuple{parse(t, "doc:a#owner@user:ann")}}
		_ = upload.Send(&pembav1.ImportRequest{Part: &pembav1.ImportRequest_Start{Start: &pembav1.ImportStart{Tenant: c.tenant}}})
		_ = upload.Send(&pembav1.ImportRequest{Part: &pembav1.ImportRequest_Batch{Batch: tuples}})
		_ = upload.CloseSend()
		for err = nil; err == nil; {
			_, err = upload.Recv()
		}
		reasons["Import"] = ""
		if !errors.Is(err, io.EOF) {
			reasons["Import"] = failureOf(err).Reason
		}

		want := ""
		if c.isRejected {
			want = string(apierr.MissingField)
		}
		for method, got := range reasons {
			if got != want {
				t.Errorf("%s with the headers %q and the tenant %q: got the reason %q, want %q", method, c.headers, c.tenant, got, want)
			}
		}
	}
}

// An audit read without a tenant covers all tenants, so the header cannot send it to the wrong one.
func TestTenantHeader_DoesNotAffectAuditReads(t *testing.T) {
	ctx := metadata.AppendToOutgoingContext(deadline(t), guard.TenantHeader, "shop")
	_, err := harness.Must(pembav1.NewAuditServiceClient(open(t).conn).ReadAuditTrail(ctx, &pembav1.ReadAuditTrailRequest{})).Recv()
	if failureOf(err).Reason == string(apierr.MissingField) {
		t.Errorf("got %v, want no complaint about the tenant", err)
	}
}
