package client

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/pemba-authz/pemba/client/failover"
	"github.com/pemba-authz/pemba/proto/apierr"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// A Reason is a machine-readable code for the cause of an Error. Unlike messages, reasons do not change
// between versions. A newer server can send a reason that has no constant in this package.
type Reason string

// An Error is a failure reported by a server, by the connection, or by the Client itself. For a timeout or
// cancellation, errors.Is matches context.DeadlineExceeded or context.Canceled.
//
// A denied check is a normal result, not an Error. However, a write whose IfAllowed check is denied fails
// with ReasonNotAllowed.
type Error struct {
	// Code is the gRPC status code.
	Code codes.Code
	// Reason identifies the cause. It is empty if the error comes from the connection.
	Reason Reason
	// Field is the path of the request's invalid field, and Value is that field's value, possibly
	// truncated. Both are empty if no single field is at fault.
	Field string
	Value string
	// Message says what is wrong. Fix, if not empty, says what to do about it.
	Message string
	Fix     string
	// Metadata holds additional details, such as "limit_name" or "resource_type". The keys are listed in
	// docs/reference/errors.md.
	Metadata map[string]string
	// Addr is the address of the server that returned the error, or of the last one that was tried.
	Addr string
	// RetryDelay is how long to wait before retrying the request, or 0 if the server did not specify a delay.
	RetryDelay time.Duration
	// ConsistencyToken is the consistency token from which to resume a watch that the server has ended.
	ConsistencyToken string

	// MayHaveApplied is true if the call may have taken effect despite the error. It is always true for
	// ReasonUnknownOutcome. With RetryingConn it can be true for other reasons too, because an earlier
	// attempt may have succeeded.
	MayHaveApplied bool

	// Cause is the underlying gRPC error from the final attempt, including its status details. It is nil for
	// errors that the Client generates, and for errors about a single item in a batch or list.
	Cause error
}

// IsTemporary reports whether err is an *Error that may go away if the call is retried, for example because
// no server was reachable or the cluster had no leader. Temporary errors include ReasonUnknownOutcome, so the
// failed call may have taken effect.
func IsTemporary(err error) bool {
	var e *Error
	return errors.As(err, &e) && failover.IsTemporary(e.Cause)
}

// IsNotAllowed reports whether a write failed because a check in WriteRequest.IfAllowed was denied or conditional.
func IsNotAllowed(err error) bool { return ReasonOf(err) == ReasonNotAllowed }

// Error returns the message, together with the invalid field and the fix if they are known.
func (e *Error) Error() string {
	text := e.Message
	if e.Field != "" && !strings.Contains(text, e.Field) {
		text += ", in " + e.Field
	}
	if e.Fix != "" {
		text += ": " + e.Fix
	}
	if e.Reason == "" && e.Addr != "" {
		text = e.Addr + ": " + text
	}
	return text
}

// GRPCStatus returns e as a gRPC status, so that status.Code and status.FromError work on it.
func (e *Error) GRPCStatus() *status.Status { return status.New(e.Code, e.Error()) }

// Is reports whether target is context.DeadlineExceeded or context.Canceled and e has the matching code.
func (e *Error) Is(target error) bool {
	switch target {
	case context.DeadlineExceeded:
		return e.Code == codes.DeadlineExceeded
	case context.Canceled:
		return e.Code == codes.Canceled
	}
	return false
}

// errorOf converts err, from a gRPC call to addr, into a new *Error.
func errorOf(addr string, err error) *Error {
	var existing *Error
	if errors.As(err, &existing) {
		copied := *existing // The caller may modify the result.
		copied.Addr = cmp.Or(copied.Addr, addr)
		return &copied
	}

	st, ok := status.FromError(err)
	if !ok {
		st = status.FromContextError(err)
	}
	e := &Error{Code: st.Code(), Message: st.Message(), Fix: failover.ProxyFix(err), Addr: addr, Cause: st.Err()}

	for _, d := range st.Details() {
		switch d := d.(type) {
		case *errdetails.ErrorInfo:
			e.Reason = Reason(d.GetReason())
			e.Value = d.GetMetadata()["value"]
			e.Fix = d.GetMetadata()["fix"]
			e.ConsistencyToken = d.GetMetadata()[apierr.ConsistencyTokenKey]
			e.Metadata = d.GetMetadata()
		case *errdetails.BadRequest:
			for _, v := range d.GetFieldViolations() {
				e.Field = v.GetField()
			}
		case *errdetails.RetryInfo:
			e.RetryDelay = d.GetRetryDelay().AsDuration()
		}
	}

	if e.Fix != "" {
		e.Message = strings.TrimSuffix(e.Message, ": "+e.Fix)
	}
	return e
}

// itemError converts the error of one item in a batch or list to an *Error.
func itemError(p *pb.Error) *Error {
	e := &Error{
		Code:       codes.Code(p.GetCode()),
		Reason:     Reason(p.GetReason()),
		Message:    p.GetMessage(),
		Field:      p.GetField(),
		Value:      p.GetValue(),
		Fix:        p.GetFix(),
		RetryDelay: p.GetRetryDelay().AsDuration(),
		Metadata:   p.GetMetadata(),
	}
	if e.Fix != "" {
		e.Message = strings.TrimSuffix(e.Message, ": "+e.Fix)
	}
	return e
}

// invalidField returns the error for a request that cannot be encoded.
func invalidField(field string, err error) *Error {
	e := newError(ReasonInvalidField, err.Error(), "")
	e.Field = field
	return e
}

// rejectEmpty returns an error if a list in a request is empty but not nil. The application probably computed
// the list and expects it to restrict the request. Treating it as unset would silently remove that
// restriction.
func rejectEmpty[T any](field string, list []T) error {
	if list != nil && len(list) == 0 {
		return newError(ReasonInvalidField, field+" is an empty list, which would restrict nothing", "leave it nil if you want no restriction")
	}
	return nil
}

// newError returns an error that originates in the client. Its gRPC code is derived from reason.
func newError(reason Reason, message, fix string) *Error {
	return &Error{Code: codes.Code(apierr.Reason(reason).Code()), Reason: reason, Message: message, Fix: fix}
}

// ReasonOf returns the reason of the *Error that err is or wraps. It returns "" for nil and for other errors.
func ReasonOf(err error) Reason {
	var e *Error
	if errors.As(err, &e) {
		return e.Reason
	}
	return ""
}
