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
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/protoadapt"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/pemba-authz/pemba/api/guard/excerpt"
	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/proto/apierr"
)

// An errorMapping describes how errors with a given code are reported to clients.
type errorMapping struct {
	code apierr.Code
	http int
	// retry is how long a client should wait before retrying. It is 0 if retrying does not help.
	retry time.Duration
}

// errorTable lists the default HTTP status and retry delay for each error code. The HTTP statuses follow the
// documentation of google.rpc.Code. Order matters: if only the HTTP status of a response is known, metrics
// use the first code that has this status.
var errorTable = []errorMapping{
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
	{apierr.CodeDataLoss, http.StatusInternalServerError, 0},
	// An unknown outcome must not map to 503, because clients retry that status automatically.
	{apierr.CodeUnknownOutcome, http.StatusInternalServerError, 0},
	{apierr.CodeUnavailable, http.StatusServiceUnavailable, time.Second},
	{apierr.CodeDeadlineExceeded, http.StatusGatewayTimeout, 0},
}

// mappingOf returns the errorTable entry for code. An unknown code is treated as an internal error.
func mappingOf(code apierr.Code) errorMapping {
	for _, mapping := range errorTable {
		if mapping.code == code {
			return mapping
		}
	}
	return mappingOf(apierr.CodeInternal)
}

// GRPCCode converts a code to the gRPC code with the same number.
func GRPCCode(code apierr.Code) codes.Code { return codes.Code(code) }

// RetryDelay returns how long a client should wait before retrying a request that failed with e, or 0 if
// retrying does not help. The default depends on the error's code. A positive e.RetryDelay overrides the
// default, and a negative one means not to retry.
func RetryDelay(e *authz.Error) time.Duration {
	return max(cmp.Or(e.RetryDelay, mappingOf(e.Code()).retry), 0)
}

var errCanceled = &authz.Error{Reason: apierr.Canceled, Message: "the client canceled the request"}

// findDomainError returns the first *authz.Error in the chain of err, or nil if there is none.
func findDomainError(err error) *authz.Error {
	e, _ := errors.AsType[*authz.Error](err)
	return e
}

// DomainError converts err to an error that is safe to show to clients. Internal errors and errors of unknown
// types get a generic message, because their text may reveal secrets.
func DomainError(err error) *authz.Error {
	switch e := findDomainError(err); {
	case e != nil && e.Code() != apierr.CodeInternal:
		return e
	case e != nil:
		// An internal error gets the generic message below, even if it wraps a context error.
	case errors.Is(err, context.DeadlineExceeded):
		return &authz.Error{Reason: apierr.DeadlineExceeded, Message: "the deadline passed"}
	case errors.Is(err, context.Canceled):
		return errCanceled
	}
	return &authz.Error{Reason: apierr.Internal, Message: "internal error; see the server's log for details", Err: err}
}

// PanicError returns the error for a handler that has panicked with p. The error's cause contains the
// stack of the calling goroutine.
func PanicError(p any) *authz.Error {
	return DomainError(fmt.Errorf("panic: %v\n%s", p, debug.Stack()))
}

// RootCause returns the innermost cause in a chain of *authz.Error values. It is meant for logging, because
// the message of an *authz.Error does not include its cause.
func RootCause(err error) error {
	for e := findDomainError(err); e != nil && e.Err != nil; e = findDomainError(err) {
		err = e.Err
	}
	return err
}

// LogInternal logs err with attrs if it is an internal error. Clients never see the text of an internal
// error, so it would otherwise be lost.
func LogInternal(log *slog.Logger, err error, attrs ...any) {
	if DomainError(err).Code() == apierr.CodeInternal {
		log.Error("request failed", append(attrs, "error", err, "cause", RootCause(err))...)
	}
}

// Domain is the default value of google.rpc.ErrorInfo.domain, which names the API that defines an error's
// reason.
const Domain = "pemba.v1"

// NewStatus converts an error from DomainError to a gRPC status. It attaches the given details and an
// ErrorInfo. Where applicable, it also attaches a BadRequest and a RetryInfo.
func NewStatus(e *authz.Error, domain string, details ...protoadapt.MessageV1) *status.Status {
	return NewForeignStatus(e, GRPCCode(e.Code()), string(e.Reason), domain, details...)
}

// NewForeignStatus is like NewStatus, but uses the given code and reason. It is for APIs that must match
// another product's errors.
func NewForeignStatus(e *authz.Error, code codes.Code, reason, domain string, details ...protoadapt.MessageV1) *status.Status {
	info := &errdetails.ErrorInfo{Reason: reason, Domain: domain, Metadata: e.ClientMetadata()}
	for key, value := range map[string]string{"value": excerpt.Truncate(e.Value, excerpt.MaxQuoted), "fix": e.Fix} {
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

// Shorten returns a copy of e with long texts truncated, because gRPC sends errors in headers and some
// clients accept only 8 KiB of headers. The limit, in bytes, applies separately to the message and to each
// metadata value. Fix is truncated to half the limit.
func Shorten(e *authz.Error, limit int) *authz.Error {
	out := *e
	out.Message = excerpt.Truncate(e.Message, limit)
	out.Fix = excerpt.Truncate(e.Fix, limit/2)
	out.Metadata = maps.Clone(e.Metadata)
	for key, value := range out.Metadata {
		out.Metadata[key] = excerpt.Truncate(value, limit)
	}
	return &out
}
