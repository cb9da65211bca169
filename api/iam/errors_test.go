package iam

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/pemba-authz/pemba/api/guard/excerpt"
	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/proto/apierr"
)

// failing converts err as a method would, and returns the gRPC status and the log output.
func failing(err error) (*status.Status, string) {
	var log bytes.Buffer
	ic := &interceptor{log: slog.New(slog.NewTextHandler(&log, nil))}
	return status.Convert(ic.statusError("/s/M", "request-1", err)), log.String()
}

// detail returns the status detail of type T.
func detail[T any](st *status.Status) (found T) {
	for _, d := range st.Details() {
		if is, ok := d.(T); ok {
			found = is
		}
	}
	return found
}

func TestErrors_HaveTheirCodes(t *testing.T) {
	want := map[apierr.Code]codes.Code{
		apierr.CodeInvalidArgument: codes.InvalidArgument, apierr.CodeNotFound: codes.NotFound, apierr.CodeAlreadyExists: codes.AlreadyExists,
		apierr.CodeFailedPrecondition: codes.FailedPrecondition, apierr.CodeOutOfRange: codes.OutOfRange, apierr.CodePermissionDenied: codes.PermissionDenied,
		apierr.CodeUnavailable: codes.Unavailable, apierr.CodeResourceExhausted: codes.ResourceExhausted, apierr.CodeUnknownOutcome: codes.Unknown,
		apierr.CodeDeadlineExceeded: codes.DeadlineExceeded, apierr.CodeCanceled: codes.Canceled, apierr.CodeInternal: codes.Internal,
		apierr.CodeUnauthenticated: codes.Unauthenticated, apierr.CodeAborted: codes.Aborted, apierr.CodeDataLoss: codes.DataLoss,
	}
	for _, section := range apierr.Sections() {
		for _, entry := range section.Entries {
			st, _ := failing(fmt.Errorf("wrapped: %w", &authz.Error{Reason: entry.Reason, Message: "m"}))
			if st.Code() != want[entry.Code] {
				t.Errorf("%s: got %v, want %v", entry.Reason, st.Code(), want[entry.Code])
			}
		}
	}
	for err, code := range map[error]codes.Code{context.DeadlineExceeded: codes.DeadlineExceeded, context.Canceled: codes.Canceled} {
		if st, _ := failing(err); st.Code() != code {
			t.Errorf("%v: got %v, want %v", err, st.Code(), code)
		}
	}
}

func TestErrors_CarryDetails(t *testing.T) {
	st, _ := failing(&authz.Error{
		Reason: "INVALID_FIELD", Field: "name", Value: strings.Repeat("v", 1000), Message: "no name", Fix: "set it",
		Metadata: map[string]string{"resource": "r"},
	})
	if got := detail[*errdetails.RequestInfo](st).GetRequestId(); got != "request-1" {
		t.Errorf("the request is %q, want request-1", got)
	}
	info := detail[*errdetails.ErrorInfo](st)
	if info.GetReason() != "INVALID_FIELD" || info.GetDomain() != domain || info.GetMetadata()["resource"] != "r" ||
		len(info.GetMetadata()["value"]) != excerpt.MaxQuoted {
		t.Errorf("got %v, want the reason and a truncated value", info)
	}
	if v := detail[*errdetails.BadRequest](st).GetFieldViolations(); len(v) != 1 || v[0].GetField() != "name" {
		t.Errorf("got %v, want one violation of the field name", v)
	}
	if st, _ := failing(&authz.Error{Reason: "WRITE_CONFLICT", Message: "m"}); detail[*errdetails.RetryInfo](st) == nil {
		t.Errorf("got %v, want when to try again", st)
	}
}

func TestErrors_InternalOnesLeakNothing(t *testing.T) {
	for _, err := range []error{
		errors.New("secret detail"),
		&authz.Error{Reason: "INTERNAL", Message: "internal error", Err: errors.New("secret detail")},
	} {
		st, log := failing(err)
		if st.Code() != codes.Internal || strings.Contains(st.String(), "secret") {
			t.Errorf("got %v, want INTERNAL without the cause", st)
		}
		if !strings.Contains(log, "secret detail") || !strings.Contains(log, "request-1") {
			t.Errorf("the log lacks the cause or the request: %s", log)
		}
	}
}

func TestErrors_KeepTheirCauseForTraces(t *testing.T) {
	ic := &interceptor{log: discard}
	var e *authz.Error
	if err := ic.statusError("/s/M", "r", &authz.Error{Reason: "RESOURCE_NOT_FOUND"}); !errors.As(err, &e) || e.Reason != "RESOURCE_NOT_FOUND" {
		t.Errorf("got %v, want an error that wraps RESOURCE_NOT_FOUND", err)
	}
}

func TestErrors_UnimplementedSaysWhy(t *testing.T) {
	st, _ := failing(unimplemented("no such thing"))
	if st.Code() != codes.Unimplemented || st.Message() != "no such thing" || detail[*errdetails.RequestInfo](st) == nil {
		t.Errorf("got %v, want Unimplemented with its message and a request ID", st)
	}
}
