package native

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"strings"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/protoadapt"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/pemba-authz/pemba/internal/authz"
	pembav1 "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/tuple"
)

// domain is the domain of ErrorInfo, which defines the reasons.
const domain = "pemba.v1"

// maxShown bounds a value that an error quotes, in bytes.
const maxShown = 128

// errorTable gives an error of authz its gRPC code (internal/api/iam has its own table) and, where
// the same request may succeed later, says when to try again.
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
	authz.ResourceExhausted:  {code: codes.ResourceExhausted, retry: 100 * time.Millisecond},
	authz.UnknownOutcome:     {code: codes.Unknown},
	authz.DeadlineExceeded:   {code: codes.DeadlineExceeded},
	authz.Canceled:           {code: codes.Canceled},
	authz.Internal:           {code: codes.Internal},
	authz.Unauthenticated:    {code: codes.Unauthenticated},
	authz.Aborted:            {code: codes.Aborted, retry: 100 * time.Millisecond},
}

// status converts an error of a handler to a gRPC status. An error that is not in the table is
// logged, and the client gets INTERNAL without its text. An error that is a status already, from
// another front door, does not change.
func (b base) status(name string, err error) error {
	if _, own := err.(interface{ GRPCStatus() *status.Status }); own {
		return err
	}
	e := domainError(err)
	if _, isStatus := status.FromError(err); isStatus && e.Code == authz.Internal {
		return err // of gRPC itself, such as a request that does not decode
	}
	row, ok := errorTable[e.Code]
	if !ok || row.code == codes.Internal {
		b.log.Error("request failed", "method", name, "error", err, "cause", causeOf(err))
		return internalStatus().Err()
	}
	details := []protoadapt.MessageV1{errorInfo(e)}
	if e.Field != "" {
		violation := &errdetails.BadRequest_FieldViolation{Field: protoPath(e.Field), Description: e.Error()}
		details = append(details, &errdetails.BadRequest{
			FieldViolations: []*errdetails.BadRequest_FieldViolation{violation},
		})
	}
	if retry := cmp.Or(e.Retry, row.retry); retry > 0 {
		details = append(details, &errdetails.RetryInfo{RetryDelay: durationpb.New(retry)})
	}
	st, attachErr := status.New(row.code, e.Error()).WithDetails(details...)
	if attachErr != nil {
		return status.Error(row.code, e.Error())
	}
	return st.Err()
}

// domainError returns the domain error in err, or converts err to one.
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
	return &authz.Error{Code: authz.Internal, Reason: "INTERNAL", Message: internalText, Err: err}
}

// causeOf returns what the text of a domain error leaves out, for the log.
func causeOf(err error) error {
	for e := (*authz.Error)(nil); errors.As(err, &e) && e.Err != nil; {
		err = e.Err
	}
	return err
}

const internalText = "internal error; see the server's log for details"

func internalStatus() *status.Status {
	st := status.New(codes.Internal, internalText)
	if with, err := st.WithDetails(&errdetails.ErrorInfo{Reason: "INTERNAL", Domain: domain}); err == nil {
		return with
	}
	return st
}

func errorInfo(e *authz.Error) *errdetails.ErrorInfo {
	metadata := maps.Clone(e.Metadata)
	if metadata == nil {
		metadata = map[string]string{}
	}
	for key, value := range map[string]string{"value": shorten(e.Value), "fix": e.Fix} {
		if value != "" {
			metadata[key] = value
		}
	}
	return &errdetails.ErrorInfo{Reason: e.Reason, Domain: domain, Metadata: metadata}
}

// itemError returns the error of one part of a request, such as a question of a batch. field is
// the path of the part, "" = the whole request.
func (b base) itemError(field string, err error) *pembav1.Error {
	e := domainError(err)
	row, ok := errorTable[e.Code]
	if !ok || row.code == codes.Internal {
		b.log.Error("part of a request failed", "item", field, "error", err, "cause", causeOf(err))
		return &pembav1.Error{Code: int32(codes.Internal), Reason: "INTERNAL", Message: internalText, Field: field}
	}
	switch {
	case field == "":
		field = protoPath(e.Field)
	case e.Field != "":
		field += "." + protoPath(e.Field)
	}
	item := &pembav1.Error{
		Code:    int32(row.code),
		Reason:  e.Reason,
		Message: e.Error(),
		Field:   field,
		Value:   shorten(e.Value),
		Fix:     e.Fix,
	}
	if retry := cmp.Or(e.Retry, row.retry); retry > 0 {
		item.Retry = durationpb.New(retry)
	}
	return item
}

func shorten(s string) string {
	s = strings.ToValidUTF8(s, "?")
	if len(s) <= maxShown {
		return s
	}
	return strings.ToValidUTF8(s[:maxShown-3], "") + "..."
}

// invalid says that a field's value cannot be used.
func invalid(field, value, fix string) error {
	return &authz.Error{
		Code: authz.Invalid, Reason: "INVALID_FIELD", Field: field, Value: value,
		Message: fmt.Sprintf("%s %q is not valid", field, shorten(value)), Fix: fix,
	}
}

// missing says that a required field is absent.
func missing(field, fix string) error {
	return &authz.Error{Code: authz.Invalid, Reason: "MISSING_FIELD", Field: field, Message: field + " is missing", Fix: fix}
}

// tooMany says that a repeated field holds more than most elements.
func tooMany(field string, n, most int) error {
	return &authz.Error{
		Code: authz.Invalid, Reason: "TOO_MANY", Field: field, Value: fmt.Sprint(n),
		Message: fmt.Sprintf("%s has %d elements", field, n), Fix: fmt.Sprintf("send at most %d at a time", most),
	}
}

// tooLong says that a text holds more than most bytes.
func tooLong(field string, n, most int) error {
	return &authz.Error{
		Code: authz.Invalid, Reason: "TOO_LONG", Field: field, Value: fmt.Sprint(n),
		Message: fmt.Sprintf("%s has %d bytes", field, n), Fix: fmt.Sprintf("at most %d bytes fit", most),
	}
}

// below turns an error of package tuple into one about a field below field.
func below(field string, err error) error {
	var fe *tuple.FieldError
	if !errors.As(err, &fe) {
		return err
	}
	name := field + "." + protoPath(strings.TrimPrefix(fe.Field, "filter."))
	if fe.Value == "" {
		return missing(name, fe.Hint)
	}
	return invalid(name, fe.Value, fe.Hint)
}
