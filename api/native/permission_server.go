package native

import (
	"math"

	"github.com/pemba-authz/pemba/api/guard"
	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/internal/telemetry"
	pembav1 "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// A permissionServer implements pemba.v1.PermissionService.
type permissionServer struct {
	pembav1.UnimplementedPermissionServiceServer
	base
	guard *guard.Server
	// checks and batches record the metrics of the checks and batches that arrive through
	// StreamCheck.
	checks  *telemetry.Method
	batches *telemetry.Method
}

func newPermissionServer(b base, server *guard.Server) *permissionServer {
	service := pembav1.PermissionService_ServiceDesc.ServiceName
	return &permissionServer{
		base:    b,
		guard:   server,
		checks:  server.Meter.Method(service, "StreamCheck/Check"),
		batches: server.Meter.Method(service, "StreamCheck/BatchCheck"),
	}
}

// decisionOf converts a decision to its API value. An unknown decision becomes DECISION_UNSPECIFIED.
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

// splitNanos splits Unix nanoseconds into the seconds and the non-negative nanoseconds of a
// google.protobuf.Timestamp.
func splitNanos(ns int64) (seconds int64, nanos int32) {
	seconds, nanos = ns/1e9, int32(ns%1e9)
	if nanos < 0 {
		seconds--
		nanos += 1e9
	}
	return seconds, nanos
}
