package opscmd

import (
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

func TestPrintTimeReset_SaysWhatIsRevived(t *testing.T) {
	var out strings.Builder
	printTimeReset(&out, &pb.ResetTimeResponse{
		DecisionTime: timestamppb.New(time.Date(2030, 1, 1, 13, 0, 0, 0, time.UTC)), WatermarkOffset: durationpb.New(time.Hour), UnexaminedTenantCount: 9,
		RevivedItems: []*pb.RevivedItems{{Tenant: "shop", Description: "tuples of doc#viewer", Count: 7}},
	})
	for _, want := range []string{
		"1h0m0s ahead", "(2030-01-01T12:00:00Z)", "tuples of doc#viewer in tenant shop: at least 7", "All IAM tokens", "not examined: 9",
	} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("got %q, want it to contain %q", out.String(), want)
		}
	}
}
