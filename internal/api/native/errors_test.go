package native

import (
	"bytes"
	"errors"
	"log/slog"
	"strings"
	"testing"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/pemba-authz/pemba/internal/authz"
)

// An error that the table does not have is logged; clients do not see its text.
func TestStatus_LogsTheCauseAndTellsItNobody(t *testing.T) {
	for _, err := range []error{
		errors.New("the secret cause"),
		&authz.Error{Code: authz.Internal, Reason: "INTERNAL", Message: "internal error", Err: errors.New("the secret cause")},
	} {
		var log bytes.Buffer
		told := base{log: slog.New(slog.NewTextHandler(&log, nil))}.status("s/m", err)
		if status.Code(told) != codes.Internal || strings.Contains(told.Error(), "secret") {
			t.Errorf("got %v, want INTERNAL without the cause", told)
		}
		if !strings.Contains(log.String(), "the secret cause") {
			t.Errorf("the log lacks the cause: %s", &log)
		}
	}
}

func TestStatus_CoversEveryCode(t *testing.T) {
	want := map[authz.Code]codes.Code{
		authz.Invalid:            codes.InvalidArgument,
		authz.NotFound:           codes.NotFound,
		authz.AlreadyExists:      codes.AlreadyExists,
		authz.FailedPrecondition: codes.FailedPrecondition,
		authz.OutOfRange:         codes.OutOfRange,
		authz.PermissionDenied:   codes.PermissionDenied,
		authz.Unavailable:        codes.Unavailable,
		authz.ResourceExhausted:  codes.ResourceExhausted,
		authz.UnknownOutcome:     codes.Unknown,
		authz.DeadlineExceeded:   codes.DeadlineExceeded,
		authz.Canceled:           codes.Canceled,
		authz.Internal:           codes.Internal,
		authz.Unauthenticated:    codes.Unauthenticated,
		authz.Aborted:            codes.Aborted,
	}
	for code, grpcCode := range want {
		err := base{log: discard}.status("s/m", &authz.Error{Code: code, Reason: "WHY", Message: "m"})
		if got := status.Code(err); got != grpcCode {
			t.Errorf("%v: got %v, want %v", code, got, grpcCode)
		}
	}
	if len(errorTable) != len(want) {
		t.Errorf("the table has %d codes, this test %d", len(errorTable), len(want))
	}
}

func TestStatus_CarriesTheDetails(t *testing.T) {
	err := base{}.status("s/m", &authz.Error{
		Code: authz.Unavailable, Reason: "NO_LEADER", Field: "consistency", Value: strings.Repeat("v", 1000),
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
	if info.GetReason() != "NO_LEADER" || info.GetDomain() != domain || info.GetMetadata()["node"] != "n1" ||
		info.GetMetadata()["fix"] != "try again" || len(info.GetMetadata()["value"]) != maxShown {
		t.Errorf("got ErrorInfo %v", info)
	}
	if v := bad.GetFieldViolations(); len(v) != 1 || v[0].GetField() != "consistency" || v[0].GetDescription() != "no leader: try again" {
		t.Errorf("got BadRequest %v", bad)
	}
	if retry.GetRetryDelay().AsDuration() <= 0 {
		t.Errorf("got RetryInfo %v", retry)
	}
}
