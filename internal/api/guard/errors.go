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

	"github.com/pemba-authz/pemba/internal/apierr"
	"github.com/pemba-authz/pemba/internal/authz"
)

type errorRow struct {
	code  apierr.Code
	http  int
	retry time.Duration // 0 = the same request will not succeed later
}

// errorTable is the default translation of domain errors. HTTP statuses are those of google.rpc.Code.
// Metrics count a response that has only an HTTP status by the first row with that status.
var errorTable = []errorRow{
	{apierr.CodeInvalidArgument, http.StatusBadRequest, 0},
	{apierr.CodeFailedPrecondition, http.StatusBadRequest, 0},
	{apierr.CodeOutOfRange, http.StatusBadRequest, 0},
	{apierr.CodeUnauthenticated, http.StatusUnauthorized, 0},
	{apierr.CodePermissionDenied, http.StatusForbidden, 0},
	{apierr.CodeNotFound, http.StatusNotFound, 0},
	{apierr.CodeAlreadyExists, http.StatusConflict, 0},
	{apierr.CodeAborted, http.StatusConflict, 100 * time.Millisecond},
	{apierr.CodeResourceExhausted, http.StatusTooManyRequests, 100 * time.Millisecond},
	{apierr.CodeCanceled, 499, 0}, // nginx's "client closed request"
	{apierr.CodeInternal, http.StatusInternalServerError, 0},
	{apierr.CodeUnknownOutcome, http.StatusInternalServerError, 0}, // clients repeat UNAVAILABLE automatically
	{apierr.CodeUnavailable, http.StatusServiceUnavailable, time.Second},
	{apierr.CodeDeadlineExceeded, http.StatusGatewayTimeout, 0},
}

func rowOf(code apierr.Code) errorRow {
	for _, row := range errorTable {
		if row.code == code {
			return row
		}
	}
	return rowOf(apierr.CodeInternal)
}

// GRPCCode converts a code to the gRPC code with the same number.
func GRPCCode(code apierr.Code) codes.Code { return codes.Code(code) }

// RetryDelay returns when a client may repeat a request, 0 = that does not help. A negative
// Error.Retry overrides the default of its code with 0.
func RetryDelay(e *authz.Error) time.Duration { return max(cmp.Or(e.Retry, rowOf(e.Code()).retry), 0) }

var errCanceled = &authz.Error{Reason: apierr.Canceled, Message: "the client canceled the request"}

func findDomainError(err error) *authz.Error {
	e, _ := errors.AsType[*authz.Error](err)
	return e
}

// DomainError returns err as clients may see it. Internal and unknown errors lose their text.
func DomainError(err error) *authz.Error {
	switch e := findDomainError(err); {
	case e != nil && e.Code() != apierr.CodeInternal:
		return e
	case e != nil:
	case errors.Is(err, context.DeadlineExceeded):
		return &authz.Error{Reason: apierr.DeadlineExceeded, Message: "the deadline passed"}
	case errors.Is(err, context.Canceled):
		return errCanceled
	}
	return &authz.Error{Reason: apierr.Internal, Message: "internal error; see the server's log for details", Err: err}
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
	if DomainError(err).Code() == apierr.CodeInternal {
		log.Error("request failed", append(attrs, "error", err, "cause", RootCause(err))...)
	}
}

// Domain is the default domain of google.rpc.ErrorInfo, which defines the reasons.
const Domain = "pemba.v1"

// NewStatus returns the gRPC status of an error of DomainError. Its details are the given ones,
// ErrorInfo, and BadRequest and RetryInfo where they apply.
func NewStatus(e *authz.Error, domain string, details ...protoadapt.MessageV1) *status.Status {
	return NewForeignStatus(e, GRPCCode(e.Code()), string(e.Reason), domain, details...)
}

// NewForeignStatus returns a status with the same message and details as NewStatus, but with the
// code and the reason that another product's protocol prescribes for e.
func NewForeignStatus(e *authz.Error, code codes.Code, reason, domain string, details ...protoadapt.MessageV1) *status.Status {
	info := &errdetails.ErrorInfo{Reason: reason, Domain: domain, Metadata: map[string]string{}}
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
	st := status.New(code, e.Error())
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
