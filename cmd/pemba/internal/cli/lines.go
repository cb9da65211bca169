package cli

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"strconv"
	"strings"

	"github.com/pemba-authz/pemba/internal/system"
)

// MaxLine bounds one line of input.
const MaxLine = 1 << 20

// Input is an argument or a line of input, with its place.
type Input struct {
	Text string
	File string // "" = the command line or standard input
	Line int    // 0 = an argument
}

// location names the input in an error: by its line, or an argument by its text.
func (i Input) location() string {
	switch {
	case i.Line == 0:
		return strconv.QuoteToGraphic(i.Text)
	case i.File == "":
		return fmt.Sprintf("line %d", i.Line)
	}
	return fmt.Sprintf("%s:%d", i.File, i.Line)
}

// WrapError adds the line to err. An argument has none.
func (i Input) WrapError(err error) error {
	if err == nil || i.Line == 0 {
		return err
	}
	return fmt.Errorf("%s: %w", i.location(), err)
}

// Lines yields the lines of r without blanks around them, blank lines and
// comments ("//"). It ends when ctx does, even while r waits for input.
func Lines(ctx context.Context, r io.Reader) iter.Seq2[Input, error] {
	return func(yield func(Input, error) bool) {
		read := make(chan Input)
		failed := make(chan error, 1)
		stop := make(chan struct{})
		defer close(stop)
		go func() {
			failed <- ReadLines(r, "", func(line Input) bool {
				select {
				case read <- line:
					return true
				case <-stop:
					return false
				}
			})
			close(read)
		}()
		for {
			select {
			case line, ok := <-read:
				if !ok {
					if err := <-failed; err != nil {
						yield(Input{}, err)
					}
					return
				}
				if !yield(line, nil) {
					return
				}
			case <-ctx.Done():
				yield(Input{}, ctx.Err())
				return
			}
		}
	}
}

// ErrNoFinalNewline is about a last line without a newline.
var ErrNoFinalNewline = errors.New("the last line does not end with a newline and may be truncated; if it is complete, add a newline")

// ReadLines visits lines until r ends or visit returns false. Errors begin with the name of the file,
// "" = standard input. Truncated input is an error, if that can be detected: an export must be
// complete, and the last line must end with a newline, because user:bobby may have become user:bob.
func ReadLines(r io.Reader, file string, visit func(Input) bool) error {
	scanner := bufio.NewScanner(r)
	scanner.Buffer(nil, MaxLine)
	unfinished := false // the line has no newline
	scanner.Split(func(data []byte, atEOF bool) (int, []byte, error) {
		unfinished = atEOF && bytes.IndexByte(data, '\n') < 0
		return bufio.ScanLines(data, atEOF)
	})
	var export exportCheck
	n := 0
	for scanner.Scan() {
		n++
		at := Input{Text: strings.Trim(scanner.Text(), " \t\r\v\f"), File: file, Line: n}
		switch {
		case at.Text == "":
			continue
		case strings.HasPrefix(at.Text, "//"):
			if err := export.comment(at.Text, n); err != nil {
				return at.WrapError(err)
			}
			continue
		case unfinished:
			return at.WrapError(ErrNoFinalNewline)
		}
		export.tuple(at.Text)
		if !visit(at) {
			return nil
		}
	}
	err := scanner.Err()
	at := Input{File: file, Line: n + 1}
	switch {
	case err == nil:
		at.Line = n
		return at.WrapError(export.finish())
	case errors.Is(err, bufio.ErrTooLong):
		return fmt.Errorf("%s is too long: the limit is %s", at.location(), BytesText(MaxLine))
	case file == "":
		return fmt.Errorf("read standard input, line %d: %w", at.Line, err)
	}
	return fmt.Errorf("read %s: %w", at.location(), system.RootCause(err))
}
