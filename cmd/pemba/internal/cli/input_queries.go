package cli

import (
	"context"
	"fmt"
	"io"
	"iter"
	"os"

	"github.com/pemba-authz/pemba/audit/decisionlog"
	"github.com/pemba-authz/pemba/internal/system"
)

// Open opens a file, or standard input for "-". A read that is waiting for input fails when ctx is done.
func (stdio *IO) Open(ctx context.Context, name string) (_ io.ReadCloser, err error) {
	in := io.NopCloser(stdio.In)
	if name != "-" {
		in, err = os.Open(name)
		if err != nil {
			return nil, fmt.Errorf("read %s: %w", name, system.RootCause(err))
		}
	}
	return cancelable(ctx, in), nil
}

// cancelable wraps a reader so that reads fail as soon as ctx is done, even if the underlying reader is
// blocked. It closes the underlying reader when it has finished with it.
func cancelable(ctx context.Context, in io.ReadCloser) io.ReadCloser {
	r, w := io.Pipe()
	stop := context.AfterFunc(ctx, func() { w.CloseWithError(ctx.Err()) })
	// A read of the input cannot be canceled. If it never returns, this goroutine ends with the process.
	go func() {
		defer in.Close()
		defer stop()
		_, err := io.Copy(w, in)
		w.CloseWithError(err)
	}()
	return r
}

// InputName returns the name of a file for messages. It turns "-" into "standard input".
func InputName(name string) string {
	if name == "-" {
		return "standard input"
	}
	return name
}

// Queries yields the queries in the named file. The file is either a decision log or a list of checks in the
// format of "pemba check -". Queries stops after the first error, and prints warnings to standard error.
func (stdio *IO) Queries(ctx context.Context, name string) iter.Seq2[decisionlog.Line, error] {
	return func(yield func(decisionlog.Line, error) bool) {
		in, err := stdio.Open(ctx, name)
		if err != nil {
			yield(decisionlog.Line{}, err)
			return
		}
		defer in.Close()
		decisionlog.Read(in, InputName(name), func(text string) { Warnf(stdio.Err, "%s", text) })(yield)
	}
}
