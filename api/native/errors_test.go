package native

import (
	"strings"
	"testing"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/status"

	"github.com/pemba-authz/pemba/api/guard/excerpt"
	"github.com/pemba-authz/pemba/authz"
)

func TestStatus_CarriesTheDetails(t *testing.T) {
	err := statusOf(&authz.Error{
		Reason: "NO_LEADER", Field: "consistency", Value: strings.Repeat("v", 1000),
		Message: "no leader", Fix: "try again", Metadata: map[string]string{"node": "n1"},
	})
	var info *errdetails.ErrorInfo
	var bad *errdetails.BadRequest
	var retry *errdetails.RetryInfo
	for _, d := range status.Convert(err).Details() {
		switch d := d.(type) {
		case *errdetails.ErrorInfo:
			info = d
		case *errdetails.BadRequest:
			bad = d
		case *errdetails.RetryInfo:
			retry = d
		}
	}
	if info.GetReason() != "NO_LEADER" || info.GetDomain() != "pemba.v1" || info.GetMetadata()["node"] != "n1" ||
		info.GetMetadata()["fix"] != "try again" || len(info.GetMetadata()["value"]) != excerpt.MaxQuoted {
		t.Errorf("got ErrorInfo %v, want the fix and a truncated value", info)
	}
	if v := bad.GetFieldViolations(); len(v) != 1 || v[0].GetField() != "consistency" || v[0].GetDescription() != "no leader: try again" {
		t.Errorf("got BadRequest %v, want one violation of the field consistency", bad)
	}
	if retry.GetRetryDelay().AsDuration() <= 0 {
		t.Errorf("got RetryInfo %v, want a positive delay", retry)
	}
}
