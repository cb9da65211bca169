package iam

import (
	"cmp"
	"errors"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/protoadapt"

	"github.com/pemba-authz/pemba/api/guard"
	"github.com/pemba-authz/pemba/api/guard/excerpt"
	"github.com/pemba-authz/pemba/authz"
	core "github.com/pemba-authz/pemba/iam"
	"github.com/pemba-authz/pemba/proto/apierr"
)

// domain is the domain in the ErrorInfo details of this package's errors.
const domain = "pemba.iam.v1"

// A failure is a gRPC status error that keeps its cause, so that traces can show the cause.
type failure struct {
	status *status.Status
	cause  error
}

func (f *failure) Error() string              { return f.status.Err().Error() }
func (f *failure) GRPCStatus() *status.Status { return f.status }
func (f *failure) Unwrap() error              { return f.cause }

// statusError converts the error of a method to a gRPC status error. An unexpected error is logged
// and reaches the client as INTERNAL, without its text. The status details contain the request ID,
// with which an operator can find the log entry.
func (ic *interceptor) statusError(method, requestID string, err error) error {
	request := &errdetails.RequestInfo{RequestId: requestID}
	// Errors from gRPC itself and UNIMPLEMENTED errors already have a status.
	if withStatus, ok := err.(interface{ GRPCStatus() *status.Status }); ok {
		return &failure{status: withDetails(withStatus.GRPCStatus(), request), cause: err}
	}
	guard.LogInternal(ic.log, err, "method", method, "request", requestID)
	return &failure{status: statusOf(err, request), cause: err}
}

// statusOf converts err to a gRPC status that follows the conventions of Yandex Cloud's API:
//   - Only INVALID_ARGUMENT errors name a field.
//   - Quota errors have QuotaFailure details.
//   - Other RESOURCE_EXHAUSTED errors have a retry delay.
func statusOf(err error, details ...protoadapt.MessageV1) *status.Status {
	e := *guard.DomainError(err)
	if e.Code() != apierr.CodeInvalidArgument {
		e.Field = ""
	}
	if limitErr := (*core.LimitError)(nil); errors.As(err, &limitErr) {
		details = append(details, quotaFailure(limitErr))
		// A negative delay tells the client that retrying will not help.
		e.RetryDelay = -1
	} else if e.Code() == apierr.CodeResourceExhausted {
		e.RetryDelay = cmp.Or(e.RetryDelay, time.Second)
	}
	return guard.NewStatus(&e, domain, details...)
}

// status converts e to a gRPC status error that includes the request ID. It is used for errors that bypass
// interceptor.serve: rejections by package guard, and errors from AccessService and SetupService.
func (ic *interceptor) status(e *authz.Error) error {
	return statusOf(e, &errdetails.RequestInfo{RequestId: e.CorrelationID}).Err()
}

func withDetails(st *status.Status, details ...protoadapt.MessageV1) *status.Status {
	if detailed, err := st.WithDetails(details...); err == nil {
		return detailed
	}
	return st
}

func shorten(s string) string { return excerpt.Truncate(s, excerpt.MaxQuoted) }

// invalid returns the error for an invalid field. It does not quote the value, which may be a
// secret.
func invalid(field, message, fix string) *authz.Error {
	return &authz.Error{Reason: apierr.InvalidField, Field: field, Message: field + ": " + message, Fix: fix}
}

// unimplemented returns an UNIMPLEMENTED error with the given message. It is used for unsupported methods and
// request fields.
func unimplemented(why string) error {
	return status.Error(codes.Unimplemented, why)
}
