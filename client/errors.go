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

	"github.com/pemba-authz/pemba/internal/apierr"
	"github.com/pemba-authz/pemba/internal/failover"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// A Reason identifies the cause of an Error for programs. Unlike messages, reasons do not change
// between versions. A server of a later version can send a reason that has no constant here.
type Reason string

// An Error is an error from a server or from the connection to it. It never means
// "denied". errors.Is recognizes context.DeadlineExceeded and context.Canceled.
type Error struct {
	Code    codes.Code
	Reason  Reason        // empty if the error is from the connection rather than from pemba
	Field   string        // path of the invalid field of the request, "" = none
	Value   string        // the invalid value, truncated
	Message string        // what is wrong
	Fix     string        // what to do about it, "" = unknown
	Addr    string        // the server that returned the error, or the last one tried
	Retry   time.Duration // when to repeat the request, 0 = unknown
	Token   string        // where to resume a watch that the server ended

	// Cause is the gRPC error of the attempt that ended the call, with the details of its status.
	// It is nil if the error is about one item of a batch or list, or comes from the Client itself.
	Cause error
}

// IsTemporary reports whether err is an *Error after which the same call may succeed later, for
// example because no server was reachable or the cluster had no leader.
func IsTemporary(err error) bool {
	var e *Error
	return errors.As(err, &e) && failover.IsTemporary(e.Cause)
}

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

// GRPCStatus makes status.Code and status.FromError work.
func (e *Error) GRPCStatus() *status.Status { return status.New(e.Code, e.Error()) }

// Is makes errors.Is work for the errors of package context.
func (e *Error) Is(target error) bool {
	switch target {
	case context.DeadlineExceeded:
		return e.Code == codes.DeadlineExceeded
	case context.Canceled:
		return e.Code == codes.Canceled
	}
	return false
}

// errorOf translates an error of gRPC from a call to addr.
func errorOf(addr string, err error) *Error {
	var own *Error
	if errors.As(err, &own) {
		copied := *own // the caller may modify the result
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
			e.Value, e.Fix, e.Token = d.GetMetadata()["value"], d.GetMetadata()["fix"], d.GetMetadata()["token"]
		case *errdetails.BadRequest:
			for _, v := range d.GetFieldViolations() {
				e.Field = v.GetField()
			}
		case *errdetails.RetryInfo:
			e.Retry = d.GetRetryDelay().AsDuration()
		}
	}
	if e.Fix != "" {
		e.Message = strings.TrimSuffix(e.Message, ": "+e.Fix)
	}
	return e
}

// itemError translates the error of one item of a batch or list.
func itemError(p *pb.Error) *Error {
	e := &Error{
		Code: codes.Code(p.GetCode()), Reason: Reason(p.GetReason()), Message: p.GetMessage(),
		Field: p.GetField(), Value: p.GetValue(), Fix: p.GetFix(), Retry: p.GetRetry().AsDuration(),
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

// newError returns an error that the client reports itself, with the code that belongs to reason.
func newError(reason Reason, message, fix string) *Error {
	return &Error{Code: codes.Code(apierr.Reason(reason).Code()), Reason: reason, Message: message, Fix: fix}
}

// reasonOf returns err's reason.
func reasonOf(err error) Reason {
	var e *Error
	if errors.As(err, &e) {
		return e.Reason
	}
	return ""
}
