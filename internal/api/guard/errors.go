package guard

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/http"
	"runtime/debug"
	"strings"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/protoadapt"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/pemba-authz/pemba/internal/authz"
)

type errorRow struct {
	domain authz.Code
	grpc   codes.Code
	http   int
	retry  time.Duration // 0 = the same request will not succeed later
}

// errorTable is the default translation of domain errors. HTTP statuses are those of google.rpc.Code.
// Metrics count a response that has only an HTTP status by the first row with that status.
var errorTable = []errorRow{
	{authz.Invalid, codes.InvalidArgument, http.StatusBadRequest, 0},
	{authz.FailedPrecondition, codes.FailedPrecondition, http.StatusBadRequest, 0},
	{authz.OutOfRange, codes.OutOfRange, http.StatusBadRequest, 0},
	{authz.Unauthenticated, codes.Unauthenticated, http.StatusUnauthorized, 0},
	{authz.PermissionDenied, codes.PermissionDenied, http.StatusForbidden, 0},
	{authz.NotFound, codes.NotFound, http.StatusNotFound, 0},
	{authz.AlreadyExists, codes.AlreadyExists, http.StatusConflict, 0},
	{authz.Aborted, codes.Aborted, http.StatusConflict, 100 * time.Millisecond},
	{authz.ResourceExhausted, codes.ResourceExhausted, http.StatusTooManyRequests, 100 * time.Millisecond},
	{authz.Canceled, codes.Canceled, 499, 0}, // nginx's "client closed request"
	{authz.Internal, codes.Internal, http.StatusInternalServerError, 0},
	{authz.UnknownOutcome, codes.Unknown, http.StatusInternalServerError, 0}, // clients repeat UNAVAILABLE automatically
	{authz.Unavailable, codes.Unavailable, http.StatusServiceUnavailable, time.Second},
	{authz.DeadlineExceeded, codes.DeadlineExceeded, http.StatusGatewayTimeout, 0},
}

func rowOf(code authz.Code) errorRow {
	for _, row := range errorTable {
		if row.domain == code {
			return row
		}
	}
	return rowOf(authz.Internal)
}

// GRPCCode returns the gRPC code of a domain code; 0 is OK.
func GRPCCode(code authz.Code) codes.Code {
	if code == 0 {
		return codes.OK
	}
	return rowOf(code).grpc
}

// RetryDelay returns when a client may repeat a request, 0 = that does not help. A negative
// Error.Retry overrides the default of its code with 0.
func RetryDelay(e *authz.Error) time.Duration { return max(cmp.Or(e.Retry, rowOf(e.Code).retry), 0) }

var errCanceled = &authz.Error{Code: authz.Canceled, Reason: "CANCELED", Message: "the client canceled the request"}

func findDomainError(err error) *authz.Error {
	e, _ := errors.AsType[*authz.Error](err)
	return e
}

// DomainError returns err as clients may see it. Internal and unknown errors lose their text.
func DomainError(err error) *authz.Error {
	switch e := findDomainError(err); {
	case e != nil && rowOf(e.Code).domain != authz.Internal:
		return e
	case e != nil:
	case errors.Is(err, context.DeadlineExceeded):
		return &authz.Error{Code: authz.DeadlineExceeded, Reason: "DEADLINE_EXCEEDED", Message: "the deadline passed"}
	case errors.Is(err, context.Canceled):
		return errCanceled
	}
	return &authz.Error{Code: authz.Internal, Reason: "INTERNAL", Message: "internal error; see the server's log for details", Err: err}
}

// PanicError returns the error of a handler that has panicked with p. Its cause has the stack.
func PanicError(p any) *authz.Error {
	return DomainError(fmt.Errorf("panic: %v\n%s", p, debug.Stack()))
}

// RootCause returns what the text of a domain error leaves out, for the log.
func RootCause(err error) error {
	for e := findDomainError(err); e != nil && e.Err != nil; e = findDomainError(err) {
		err = e.Err
	}
	return err
}

// LogInternal logs err with attrs if DomainError hides its text.
func LogInternal(log *slog.Logger, err error, attrs ...any) {
	if DomainError(err).Code == authz.Internal {
		log.Error("request failed", append(attrs, "error", err, "cause", RootCause(err))...)
	}
}

// Domain is the default domain of google.rpc.ErrorInfo, which defines the reasons.
const Domain = "pemba.v1"

// NewStatus returns the gRPC status of an error of DomainError. Its details are the given ones,
// ErrorInfo, and BadRequest and RetryInfo where they apply.
func NewStatus(e *authz.Error, domain string, details ...protoadapt.MessageV1) *status.Status {
	info := &errdetails.ErrorInfo{Reason: e.Reason, Domain: domain, Metadata: map[string]string{}}
	maps.Copy(info.Metadata, e.Metadata)
	for key, value := range map[string]string{"value": Truncate(e.Value, MaxQuoted), "fix": e.Fix} {
		if value != "" {
			info.Metadata[key] = value
		}
	}
	details = append(details, info)
	if e.Field != "" {
		violation := &errdetails.BadRequest_FieldViolation{Field: e.Field, Description: e.Error()}
		details = append(details, &errdetails.BadRequest{FieldViolations: []*errdetails.BadRequest_FieldViolation{violation}})
	}
	if retry := RetryDelay(e); retry > 0 {
		details = append(details, &errdetails.RetryInfo{RetryDelay: durationpb.New(retry)})
	}
	st := status.New(rowOf(e.Code).grpc, e.Error())
	if detailed, err := st.WithDetails(details...); err == nil {
		return detailed
	}
	return st
}

// Shorten returns a copy of e whose message and metadata have at most limit bytes each, and whose fix has
// half of that. Errors travel in headers, of which some clients accept only 8 KiB.
func Shorten(e *authz.Error, limit int) *authz.Error {
	out := *e
	out.Message, out.Fix, out.Metadata = Truncate(e.Message, limit), Truncate(e.Fix, limit/2), maps.Clone(e.Metadata)
	for key, value := range out.Metadata {
		out.Metadata[key] = Truncate(value, limit)
	}
	return &out
}

// MaxQuoted limits a value that an error quotes, in bytes.
const MaxQuoted = 128

// Truncate returns s as valid UTF-8 of at most limit bytes.
func Truncate(s string, limit int) string {
	s = strings.ToValidUTF8(s, "?")
	if len(s) <= limit {
		return s
	}
	return strings.ToValidUTF8(s[:limit-3], "") + "..."
}
