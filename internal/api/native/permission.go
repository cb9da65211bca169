package native

import (
	"math"

	"github.com/pemba-authz/pemba/internal/authz"
	"github.com/pemba-authz/pemba/internal/telemetry"
	pembav1 "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// A permissionServer is pemba.v1.PermissionService.
type permissionServer struct {
	pembav1.UnimplementedPermissionServiceServer
	base
	checks  *telemetry.Method // questions of streams
	batches *telemetry.Method // batches of streams
}

func newPermissionServer(b base, meter *telemetry.Meter) *permissionServer {
	service := pembav1.PermissionService_ServiceDesc.ServiceName
	return &permissionServer{
		base:    b,
		checks:  meter.Method(service, "StreamCheck/Check", false),
		batches: meter.Method(service, "StreamCheck/BatchCheck", false),
	}
}

// decisionOf translates a decision; one that it does not know is none.
func decisionOf(d authz.Decision) pembav1.Decision {
	switch d {
	case authz.Allowed:
		return pembav1.Decision_DECISION_ALLOWED
	case authz.Conditional:
		return pembav1.Decision_DECISION_CONDITIONAL
	case authz.Denied:
		return pembav1.Decision_DECISION_DENIED
	}
	return pembav1.Decision_DECISION_UNSPECIFIED
}

func clampInt32(n int) int32 { return int32(min(n, math.MaxInt32)) }

// splitNanos splits Unix nanoseconds as google.protobuf.Timestamp has them.
func splitNanos(ns int64) (s int64, rest int32) {
	s, rest = ns/1e9, int32(ns%1e9)
	if rest < 0 {
		s, rest = s-1, rest+1e9
	}
	return s, rest
}
