package iam

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"strings"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/protoadapt"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/pemba-authz/pemba/internal/authz"
	core "github.com/pemba-authz/pemba/internal/iam"
)

// domain is the domain of ErrorInfo, which defines the reasons.
const domain = "pemba.iam.v1"

// maxShown bounds a value that an error quotes, in bytes.
const maxShown = 128

// errorTable gives an error of the core its gRPC code and, where the same request may succeed
// later, says when to try again.
var errorTable = map[authz.Code]struct {
	code  codes.Code
	retry time.Duration
}{
	authz.Invalid:            {code: codes.InvalidArgument},
	authz.NotFound:           {code: codes.NotFound},
	authz.AlreadyExists:      {code: codes.AlreadyExists},
	authz.FailedPrecondition: {code: codes.FailedPrecondition},
	authz.OutOfRange:         {code: codes.OutOfRange},
	authz.PermissionDenied:   {code: codes.PermissionDenied},
	authz.Unavailable:        {code: codes.Unavailable, retry: time.Second},
	authz.ResourceExhausted:  {code: codes.ResourceExhausted, retry: time.Second},
	authz.UnknownOutcome:     {code: codes.Unknown},
	authz.DeadlineExceeded:   {code: codes.DeadlineExceeded},
	authz.Canceled:           {code: codes.Canceled},
	authz.Internal:           {code: codes.Internal},
	authz.Unauthenticated:    {code: codes.Unauthenticated},
	authz.Aborted:            {code: codes.Aborted, retry: 100 * time.Millisecond},
}

// CodeOf returns the gRPC code of a code of the core; 0 = OK.
func CodeOf(c authz.Code) codes.Code { return errorTable[c].code }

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
func (d *door) failed(method, requestID string, err error) error {
	request := &errdetails.RequestInfo{RequestId: requestID}
	if own, ok := err.(interface{ GRPCStatus() *status.Status }); ok { // of gRPC, or unimplemented
		return &failure{withDetails(own.GRPCStatus(), request), err}
	}
	e := domainError(err)
	row, ok := errorTable[e.Code]
	if !ok || row.code == codes.Internal {
		d.log.Error("request failed", "method", method, "request", requestID, "error", err, "cause", causeOf(err))
		st := status.New(codes.Internal, "internal error; see the server's log for details")
		return &failure{withDetails(st, request, &errdetails.ErrorInfo{Reason: "INTERNAL", Domain: domain}), err}
	}
	details := []protoadapt.MessageV1{request, errorInfo(e)}
	if e.Field != "" && row.code == codes.InvalidArgument {
		violation := &errdetails.BadRequest_FieldViolation{Field: e.Field, Description: e.Error()}
		details = append(details, &errdetails.BadRequest{FieldViolations: []*errdetails.BadRequest_FieldViolation{violation}})
	}
	if over := (*core.LimitError)(nil); errors.As(err, &over) {
		details = append(details, quotaFailure(over)) // without RetryInfo: repeating does not help
	} else if retry := cmp.Or(e.Retry, row.retry); retry > 0 {
		details = append(details, &errdetails.RetryInfo{RetryDelay: durationpb.New(retry)})
	}
	return &failure{withDetails(status.New(row.code, e.Error()), details...), err}
}

// status is failed for errors outside of serve: refusals of the guard, and errors of services that
// are not made of methods.
func (d *door) status(method string, err error) error {
	if _, own := err.(interface{ GRPCStatus() *status.Status }); own {
		return err
	}
	return d.failed(method, newRequestID(), err)
}

func withDetails(st *status.Status, details ...protoadapt.MessageV1) *status.Status {
	if with, err := st.WithDetails(details...); err == nil {
		return with
	}
	return st
}

// domainError returns the core's error in err, or converts err to one.
func domainError(err error) *authz.Error {
	var e *authz.Error
	switch {
	case errors.As(err, &e):
		return e
	case errors.Is(err, context.DeadlineExceeded):
		return &authz.Error{Code: authz.DeadlineExceeded, Reason: "DEADLINE_EXCEEDED", Message: "the deadline passed"}
	case errors.Is(err, context.Canceled):
		return &authz.Error{Code: authz.Canceled, Reason: "CANCELED", Message: "the client canceled the request"}
	}
	return &authz.Error{Code: authz.Internal, Reason: "INTERNAL", Message: "internal error", Err: err}
}

// causeOf returns what the text of a domain error leaves out, for the log.
func causeOf(err error) error {
	for e := (*authz.Error)(nil); errors.As(err, &e) && e.Err != nil; {
		err = e.Err
	}
	return err
}

func errorInfo(e *authz.Error) *errdetails.ErrorInfo {
	facts := maps.Clone(e.Metadata)
	if facts == nil {
		facts = map[string]string{}
	}
	for key, value := range map[string]string{"value": shorten(e.Value), "fix": e.Fix} {
		if value != "" {
			facts[key] = value
		}
	}
	return &errdetails.ErrorInfo{Reason: e.Reason, Domain: domain, Metadata: facts}
}

func shorten(s string) string { return shortenTo(s, maxShown) }

func shortenTo(s string, most int) string {
	s = strings.ToValidUTF8(s, "?")
	if len(s) <= most {
		return s
	}
	return strings.ToValidUTF8(s[:most-3], "") + "..."
}

// invalid returns the error for an invalid field. It does not quote the value, which may be a
// secret.
func invalid(field, message, fix string) *authz.Error {
	return &authz.Error{Code: authz.Invalid, Reason: "INVALID_FIELD", Field: field, Message: field + ": " + message, Fix: fix}
}

// unimplemented returns the error of a method, or a part of one, that is not implemented.
func unimplemented(why string) error {
	return status.Error(codes.Unimplemented, why)
}
