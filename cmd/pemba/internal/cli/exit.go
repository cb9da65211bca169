package cli

import (
	"errors"
	"fmt"
	"io"
)

// Exit statuses.
const (
	ExitOK           = 0
	ExitNo           = 1   // denied, conditional, or a failed validation
	ExitError        = 2   // wrong usage, bad input, or a server that does not answer
	ExitFailed       = 3   // serve: the node cannot continue
	ExitInconclusive = 4   // schema diff --impact: the comparison was cut short
	ExitSignals      = 128 // plus the number of the signal
)

// PrintInterrupted prints what a user must know after interrupting a command.
func PrintInterrupted(stderr io.Writer, err error) {
	var unknown *unknownOutcomeError
	if errors.As(err, &unknown) {
		fmt.Fprintln(stderr, "pemba: "+unknown.message)
	}
	var hint *HintError
	if errors.As(err, &hint) && hint.OnSignal {
		fmt.Fprintln(stderr, hint.Hint)
	}
}

// ExitStatus is an error that ends the process with a status and prints nothing.
type ExitStatus int

func (e ExitStatus) Error() string { return fmt.Sprintf("exit status %d", int(e)) }

// HintError is an error with a hint, on a line of its own, how to continue.
type HintError struct {
	Err      error
	Hint     string
	OnSignal bool // say it also when a signal ended the command
}

func (h *HintError) Error() string { return h.Err.Error() }
func (h *HintError) Unwrap() error { return h.Err }

// AfterSignal marks the result of a command that treats a signal as a request to finish. Its error is
// reported like any other, and not as an interruption. err may be nil.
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
