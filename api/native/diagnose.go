package native

import (
	"context"
	"time"

	pembav1 "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// A DiagnoseFunc returns the data of a valid Diagnostic. d is positive for a CPU profile, and 0 otherwise.
type DiagnoseFunc func(ctx context.Context, kind pembav1.Diagnostic, d time.Duration) ([]byte, error)

// MaxProfileDuration is the longest time that a CPU profile may measure.
const MaxProfileDuration = 30 * time.Second

// Diagnose returns the settings, the metrics or a profile of this node.
func (s *clusterServer) Diagnose(ctx context.Context, r *pembav1.DiagnoseRequest) (*pembav1.DiagnoseResponse, error) {
	kind := r.GetDiagnostic()
	d := r.GetDuration().AsDuration()
	isCPU := kind == pembav1.Diagnostic_DIAGNOSTIC_CPU_PROFILE
	switch {
	case kind == pembav1.Diagnostic_DIAGNOSTIC_UNSPECIFIED:
		return nil, missing("diagnostic", "set it, for example to DIAGNOSTIC_METRICS")
	case pembav1.Diagnostic_name[int32(kind)] == "":
		return nil, invalid("diagnostic", kind.String(), "use a value that this version knows, for example DIAGNOSTIC_METRICS")
	case isCPU && (d <= 0 || d > MaxProfileDuration):
		return nil, invalid("duration", d.String(), "use a positive duration of at most "+MaxProfileDuration.String())
	case !isCPU && r.GetDuration() != nil:
		return nil, invalid("duration", d.String(), "omit it, because only a CPU profile has a duration")
	case s.diagnose == nil:
		return s.UnimplementedClusterServiceServer.Diagnose(ctx, r)
	}
	data, err := s.diagnose(ctx, kind, d)
	if err != nil {
		return nil, err
	}
	return &pembav1.DiagnoseResponse{Data: data}, nil
}
