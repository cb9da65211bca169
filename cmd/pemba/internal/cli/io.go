package cli

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
)

// IO is the standard streams of a command, and the format of its output.
type IO struct {
	In       io.Reader
	Out, Err io.Writer
	JSON     bool // --json
}

// Confirm asks a question. Another answer than yes ends the command.
func (stdio *IO) Confirm(ctx context.Context, question string) error {
	fmt.Fprint(stdio.Err, question)
	answer := make(chan string, 1)
	go func() { // it ends with the process if there is no answer
		line, _ := bufio.NewReader(stdio.In).ReadString('\n')
		answer <- line
	}()
	select {
	case line := <-answer:
		switch strings.ToLower(strings.TrimSpace(line)) {
		case "y", "yes":
			return nil
		}
		if line == "" { // the end of the input
			fmt.Fprintln(stdio.Err)
			return errors.New("nothing was changed, because there was no answer; use --yes")
		}
		fmt.Fprintln(stdio.Err, "nothing was changed")
		return ExitStatus(ExitNo)
	case <-ctx.Done():
		return ctx.Err()
	}
}

// ReadFile reads a named file, or standard input for "-".
func (stdio *IO) ReadFile(name string) ([]byte, error) {
	if name == "-" {
		return io.ReadAll(stdio.In)
	}
	data, err := os.ReadFile(name)
	var path *os.PathError
	if errors.As(err, &path) {
		return nil, fmt.Errorf("read %s: %w", name, path.Err)
	}
	return data, err
}
