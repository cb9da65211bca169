package cluster

import (
	"errors"

	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/store"
)

// Failure is an error in a form that can be sent to another member. Converting an error to a
// Failure and back preserves the causes that callers test with errors.Is and errors.As.
type Failure struct {
	// Certain is true if the command is known not to have been applied (ErrNotProposed). Otherwise the
	// outcome is unknown (ErrUnknownOutcome).
	Certain bool
	// Reason identifies the cause, or is empty if the cause has no code. The possible values are the codes in
	// the reasons table, CAPACITY_EXCEEDED, TENANT_QUOTA_EXCEEDED and any RejectedError.Reason.
	Reason  string
	Message string
	// Fix tells the user how to resolve the error. It is set only for a RejectedError or a
	// commitlog.StoreFullError.
	Fix string
}

// reasons is the table for encoding errors that are sent to another member. Each entry holds the sender's
// error, its code on the wire, and the error that the receiver sees.
//
// ErrClosed and ErrFailed arrive as ErrNotLeader, because the receiver only needs to look for another leader.
var reasons = []struct {
	reason   string
	sent     error
	received error
}{
	{"NOT_LEADER", ErrNotLeader, ErrNotLeader},
	{"CLOSED", ErrClosed, ErrNotLeader},
	{"FAILED", ErrFailed, ErrNotLeader},
	{"OVERLOADED", ErrOverloaded, ErrOverloaded},
	{"TOO_LARGE", ErrTooLarge, ErrTooLarge},
	{"DISK_FULL", ErrDiskFull, ErrDiskFull},
	{"FUTURE", ErrFuture, ErrFuture},
	{"LEVEL", ErrLevel, ErrLevel},
	{"INVALID", store.ErrInvalidCommand, store.ErrInvalidCommand},
}

// FailureOf converts err, which must not be nil, to a Failure.
func FailureOf(err error) Failure {
	f := Failure{Certain: errors.Is(err, ErrNotProposed), Message: err.Error()}
	var rejected *RejectedError
	if errors.As(err, &rejected) {
		return Failure{Certain: true, Reason: string(rejected.Reason), Message: rejected.Message, Fix: rejected.Fix}
	}
	if full, ok := errors.AsType[*commitlog.StoreFullError](err); ok {
		return Failure{Certain: true, Reason: string(full.Reason()), Message: full.Message, Fix: full.Fix}
	}
	for _, r := range reasons {
		if errors.Is(err, r.sent) {
			f.Reason = r.reason
			return f
		}
	}
	return f
}

// Err returns the error that f describes: a *RejectedError, or an error that
// wraps ErrNotProposed or ErrUnknownOutcome and the original cause.
func (f Failure) Err() error {
	if isLimit := f.Reason == string(apierr.TenantQuotaExceeded); isLimit || f.Reason == string(apierr.CapacityExceeded) {
		return commitlog.NotProposed(&commitlog.StoreFullError{IsLimit: isLimit, Message: f.Message, Fix: f.Fix})
	}
	if f.Fix != "" {
		return &RejectedError{apierr.Reason(f.Reason), f.Message, f.Fix}
	}
	e := &remoteError{text: f.Message, causes: []error{ErrUnknownOutcome}}
	if f.Certain {
		e.causes[0] = ErrNotProposed
	}
	for _, r := range reasons {
		if f.Reason == r.reason {
			e.causes = append(e.causes, r.received)
		}
	}
	return e
}

// remoteError is an error that another member has returned.
type remoteError struct {
	text   string
	causes []error
}

func (e *remoteError) Error() string   { return "the leader answers: " + e.text }
func (e *remoteError) Unwrap() []error { return e.causes }

// These are the reasons for rejecting a node that tries to join or bootstrap a cluster. Clients never see
// them, so they are not in package apierr.
const (
	joinRejected  apierr.Reason = "JOIN_REJECTED"
	duplicateNode apierr.Reason = "DUPLICATE_NODE"
	nodeRemoved   apierr.Reason = "NODE_REMOVED"
)

// A RejectedError explains why a membership operation is not possible now, and what to do about it. The
// operation has had no effect.
type RejectedError struct {
	Reason  apierr.Reason
	Message string
	Fix     string // never empty
}

func (e *RejectedError) Error() string { return e.Message + ": " + e.Fix }

// Rejection returns the fields of e, for callers that do not import this package.
func (e *RejectedError) Rejection() (reason apierr.Reason, message, fix string) {
	return e.Reason, e.Message, e.Fix
}
