package cli

import (
	"errors"
	"fmt"
	"io"
)

// Exit statuses.
const (
	ExitOK      = 0
	ExitNo      = 1   // denied, conditional, or a failed validation
	ExitError   = 2   // wrong usage, bad input, or a server that does not answer
	ExitFailed  = 3   // serve: the node cannot continue
	ExitSignals = 128 // plus the number of the signal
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
