package cli

import (
	"errors"
	"fmt"
	"io"
)

// These are the exit statuses of pemba.
const (
	ExitOK = 0

	// ExitNo means a negative result, such as a denied or conditional check or a failed validation.
	ExitNo = 1

	// ExitError means wrong usage, bad input, or a failed request.
	ExitError = 2

	// ExitFailed means that the node run by "pemba serve" has hit a fatal error.
	ExitFailed = 3

	// ExitInconclusive means that a comparison, such as "pemba schema diff --impact", stopped early.
	ExitInconclusive = 4

	// ExitSignals is the base status for interrupted commands. A command that is interrupted by signal n
	// exits with ExitSignals + n.
	ExitSignals = 128
)

// PrintInterrupted prints what the user needs to know after a signal interrupts a command. If err reports a
// write with an unknown outcome, or has a hint on how to resume, it prints that information.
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

// A HintError is an error with a hint that tells the user what to do next. The hint is printed on its own
// line.
type HintError struct {
	Err  error
	Hint string

	// OnSignal causes the hint to be printed even if the command was interrupted by a signal.
	OnSignal bool
}

func (h *HintError) Error() string { return h.Err.Error() }
func (h *HintError) Unwrap() error { return h.Err }

// AfterSignal marks err so that it is printed as an ordinary failure, even though a signal has arrived. It is
// for commands that treat a signal as a normal request to finish. If err is nil, AfterSignal returns nil.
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
