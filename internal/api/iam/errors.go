package iam

import (
	"cmp"
	"errors"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/protoadapt"

	"github.com/pemba-authz/pemba/internal/api/guard"
	"github.com/pemba-authz/pemba/internal/apierr"
	"github.com/pemba-authz/pemba/internal/authz"
	core "github.com/pemba-authz/pemba/internal/iam"
)

// domain is the domain of ErrorInfo, which defines the reasons.
const domain = "pemba.iam.v1"

// A failure is a gRPC status together with its cause, which traces show.
type failure struct {
	status *status.Status
	cause  error
}

func (f *failure) Error() string              { return f.status.Err().Error() }
func (f *failure) GRPCStatus() *status.Status { return f.status }
func (f *failure) Unwrap() error              { return f.cause }

// failed turns any error into a gRPC status. An error that the table does not have is logged
// and becomes INTERNAL without its text. The details contain the request ID, to find it in the
// log.
func (ic *interceptor) failed(method, requestID string, err error) error {
	request := &errdetails.RequestInfo{RequestId: requestID}
	if own, ok := err.(interface{ GRPCStatus() *status.Status }); ok { // of gRPC, or unimplemented
		return &failure{withDetails(own.GRPCStatus(), request), err}
	}
	guard.LogInternal(ic.log, err, "method", method, "request", requestID)
	return &failure{statusOf(err, request), err}
}

// statusOf is the guard's default with the differences of the vendor's API.
func statusOf(err error, details ...protoadapt.MessageV1) *status.Status {
	e := *guard.DomainError(err)
	if e.Code() != apierr.CodeInvalidArgument {
		e.Field = ""
	}
	if over := (*core.LimitError)(nil); errors.As(err, &over) {
		details, e.Retry = append(details, quotaFailure(over)), -1 // repeating does not help
	} else if e.Code() == apierr.CodeResourceExhausted {
		e.Retry = cmp.Or(e.Retry, time.Second)
	}
	return guard.NewStatus(&e, domain, details...)
}

// status converts errors outside of serve: refusals of the guard, and errors of services that are not
// made of methods.
func (ic *interceptor) status(e *authz.Error) error {
	return statusOf(e, &errdetails.RequestInfo{RequestId: newRequestID()}).Err()
}

func withDetails(st *status.Status, details ...protoadapt.MessageV1) *status.Status {
	if with, err := st.WithDetails(details...); err == nil {
		return with
	}
	return st
}

func shorten(s string) string { return guard.Truncate(s, guard.MaxQuoted) }

// invalid returns the error for an invalid field. It does not quote the value, which may be a
// secret.
func invalid(field, message, fix string) *authz.Error {
	return &authz.Error{Reason: apierr.InvalidField, Field: field, Message: field + ": " + message, Fix: fix}
}

// unimplemented returns the error of a method, or a part of one, that is not implemented.
func unimplemented(why string) error {
	return status.Error(codes.Unimplemented, why)
}
