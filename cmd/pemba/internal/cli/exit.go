package cli

import (
	"errors"
	"fmt"
	"io"
)

// These are the exit statuses of pemba.
const (
	ExitOK = 0

	// ExitNo is a negative answer, such as a denied or conditional check or a failed validation.
	ExitNo = 1

	// ExitError means wrong usage, bad input, or a failed request.
	ExitError = 2

	// ExitFailed means that the node of "pemba serve" cannot continue.
	ExitFailed = 3

	// ExitInconclusive means that a comparison, such as "pemba schema diff --impact", stopped early.
	ExitInconclusive = 4

	// ExitSignals plus the number of a signal is the status of a command that the signal interrupted.
	ExitSignals = 128
)

// PrintInterrupted prints the parts of err that still matter after a signal has interrupted a
// command: that the outcome of a write is unknown, and how to resume.
func PrintInterrupted(stderr io.Writer, err error) {
	var unknown *unknownOutcomeError
	if errors.As(err, &unknown) {
		PrintFailure(stderr, unknown.message)
	}
	var hint *HintError
	if errors.As(err, &hint) && hint.OnSignal {
		fmt.Fprintln(stderr, hint.Hint)
	}
}

// An ExitStatus is an error that makes the process exit with this status without printing a message.
type ExitStatus int

func (e ExitStatus) Error() string { return fmt.Sprintf("exit status %d", int(e)) }

// A HintError adds advice on how to continue to an error. The hint is printed on a line of its own.
type HintError struct {
	Err  error
	Hint string

	// OnSignal prints the hint even if the command was interrupted by a signal.
	OnSignal bool
}

func (h *HintError) Error() string { return h.Err.Error() }
func (h *HintError) Unwrap() error { return h.Err }

// AfterSignal wraps the error of a command that treats a signal as a normal request to finish. Such
// an error is printed like any other, and does not count as an interruption. If err is nil,
// AfterSignal returns nil.
func AfterSignal(err error) error {
	if err == nil {
		return nil
	}
	return &afterSignalError{err}
}

// IsAfterSignal reports whether err comes from AfterSignal.
func IsAfterSignal(err error) bool { return errors.As(err, new(*afterSignalError)) }

type afterSignalError struct{ error }

func (e *afterSignalError) Unwrap() error { return e.error }
