package cluster

import (
	"errors"

	"github.com/pemba-authz/pemba/internal/apierr"
	"github.com/pemba-authz/pemba/store"
)

// Failure is an error in a form that can be sent to another member. It
// preserves what callers distinguish.
type Failure struct {
	// Certain says that a command was certainly not applied: ErrNotProposed rather
	// than ErrUnknownOutcome.
	Certain bool
	Reason  string // of a known error or a RefusedError; "" = other
	Message string
	Fix     string // of a RefusedError
}

// reasons lists the errors that keep their identity on another member. If the
// answering node is going down, the asking one only needs to look for another
// leader.
var reasons = []struct {
	reason string
	err    error
	there  error
}{
	{"NOT_LEADER", ErrNotLeader, ErrNotLeader},
	{"CLOSED", ErrClosed, ErrNotLeader},
	{"FAILED", ErrFailed, ErrNotLeader},
	{"OVERLOADED", ErrOverloaded, ErrOverloaded},
	{"TOO_LARGE", ErrTooLarge, ErrTooLarge},
	{"DISK_FULL", ErrDiskFull, ErrDiskFull},
	{"STORE_FULL", ErrStoreFull, ErrStoreFull},
	{"FUTURE", ErrFuture, ErrFuture},
	{"LEVEL", ErrLevel, ErrLevel},
	{"INVALID", store.ErrInvalidCommand, store.ErrInvalidCommand},
}

// FailureOf converts err, which must not be nil.
func FailureOf(err error) Failure {
	f := Failure{Certain: errors.Is(err, ErrNotProposed), Message: err.Error()}
	var refused *RefusedError
	if errors.As(err, &refused) {
		return Failure{true, string(refused.Reason), refused.Message, refused.Fix}
	}
	for _, r := range reasons {
		if errors.Is(err, r.err) {
			f.Reason = r.reason
			return f
		}
	}
	return f
}

// Err returns the error that f describes: a *RefusedError, or an error that
// wraps ErrNotProposed or ErrUnknownOutcome and the original cause.
func (f Failure) Err() error {
	if f.Fix != "" {
		return &RefusedError{apierr.Reason(f.Reason), f.Message, f.Fix}
	}
	e := &remoteError{text: f.Message, is: []error{ErrUnknownOutcome}}
	if f.Certain {
		e.is[0] = ErrNotProposed
	}
	for _, r := range reasons {
		if f.Reason == r.reason {
			e.is = append(e.is, r.there)
		}
	}
	return e
}

// remoteError is an error that another member has returned.
type remoteError struct {
	text string
	is   []error
}

func (e *remoteError) Error() string   { return "the leader answers: " + e.text }
func (e *remoteError) Unwrap() []error { return e.is }

// RefusedError says why a membership operation is not possible now, and what to
// do about it. Nothing has changed.
type RefusedError struct {
	Reason  apierr.Reason
	Message string
	Fix     string // never empty
}

func (e *RefusedError) Error() string { return e.Message + ": " + e.Fix }

// Refusal returns the fields, for callers that do not import this package.
func (e *RefusedError) Refusal() (reason apierr.Reason, message, fix string) {
	return e.Reason, e.Message, e.Fix
}
