package cli

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"strconv"
	"strings"

	"github.com/pemba-authz/pemba/internal/numfmt"
	"github.com/pemba-authz/pemba/internal/system"
)

// MaxLine is the maximum length of a line of input, in bytes.
const MaxLine = 1 << 20

// ByteOrderMark is the Unicode byte order mark, which some editors write at the start of a text file. It is
// not part of the text.
const ByteOrderMark = "\ufeff"

// An Input is a command-line argument or a line of input, with its location.
type Input struct {
	Text string

	// File is empty for an argument and for standard input.
	File string

	// Line counts from 1. It is 0 for an argument.
	Line int
}

// location identifies the input in an error message. It returns the file and line number, or the quoted text
// of a command-line argument.
func (i Input) location() string {
	switch {
	case i.Line == 0:
		return strconv.QuoteToGraphic(i.Text)
	case i.File == "":
		return fmt.Sprintf("line %d", i.Line)
	}
	return fmt.Sprintf("%s:%d", i.File, i.Line)
}

// WrapError prefixes err with the location of the line. It returns err unchanged if err is nil or the input
// is a command-line argument.
func (i Input) WrapError(err error) error {
	if err == nil || i.Line == 0 {
		return err
	}
	return fmt.Errorf("%s: %w", i.location(), err)
}

// Lines yields the lines of r, filtered and verified as by ReadLines. It stops with an error when ctx is
// done, even if r is blocked waiting for input.
func Lines(ctx context.Context, r io.Reader) iter.Seq2[Input, error] {
	return func(yield func(Input, error) bool) {
		in := cancelable(ctx, io.NopCloser(r))
		defer in.Close()
		yieldLines(ctx, in, "", yield)
	}
}

// yieldLines adapts ReadLines to an iterator's yield function. It stops with an error when ctx is done.
func yieldLines(ctx context.Context, r io.Reader, file string, yield func(Input, error) bool) {
	err := ReadLines(r, file, func(in Input) bool {
		if err := ctx.Err(); err != nil {
			yield(Input{}, err)
			return false
		}
		return yield(in, nil)
	})
	if err != nil {
		yield(Input{}, cmp.Or(ctx.Err(), err))
	}
}

// ErrNoFinalNewline reports that the last line of an input does not end with a newline.
var ErrNoFinalNewline = errors.New("the last line does not end with a newline and may be truncated; if it is complete, add a newline")

// ReadLines calls visit for each line of r, until r ends or visit returns false. It trims white space, and
// skips empty lines and comments that begin with "//". The file name is used in errors, and is empty for
// standard input.
//
// ReadLines rejects input that looks truncated. An export must include its end line. The last line must also
// end with a newline, because otherwise "user:bobby" could be cut to the equally valid "user:bob".
func ReadLines(r io.Reader, file string, visit func(Input) bool) error {
	scanner := bufio.NewScanner(r)
	scanner.Buffer(nil, MaxLine)
	// unfinished is set if the current line does not end with a newline.
	unfinished := false
	scanner.Split(func(data []byte, atEOF bool) (int, []byte, error) {
		unfinished = atEOF && bytes.IndexByte(data, '\n') < 0
		return bufio.ScanLines(data, atEOF)
	})

	var export exportCheck
	n := 0
	for scanner.Scan() {
		n++
		text := scanner.Text()
		if n == 1 {
			text = strings.TrimPrefix(text, ByteOrderMark)
		}

		line := Input{Text: strings.Trim(text, " \t\r\v\f"), File: file, Line: n}
		switch {
		case line.Text == "":
			continue
		case strings.HasPrefix(line.Text, "//") && strings.Contains(line.Text, "\r"):
			return line.WrapError(errors.New("the comment has a carriage return, which may hide a line; end lines with LF or CRLF"))
		case strings.HasPrefix(line.Text, "//"):
			if err := export.addComment(line.Text, n); err != nil {
				return line.WrapError(err)
			}
			continue
		case unfinished:
			return line.WrapError(ErrNoFinalNewline)
		}

		export.addTuple(line.Text)
		if !visit(line) {
			return nil
		}
	}

	err := scanner.Err()
	position := Input{File: file, Line: n + 1}
	switch {
	case err == nil:
		position.Line = n
		return position.WrapError(export.finish())
	case errors.Is(err, bufio.ErrTooLong):
		return fmt.Errorf("%s is too long: the limit is %s", position.location(), numfmt.Bytes(MaxLine))
	case file == "":
		return fmt.Errorf("read standard input, line %d: %w", position.Line, err)
	}
	return fmt.Errorf("read %s: %w", position.location(), system.RootCause(err))
}
