package server

import (
	"bytes"
	"context"
	"log/slog"
	"os"
	"slices"
	"sync/atomic"
	"time"

	"github.com/pemba-authz/pemba/internal/system"
)

// reloadInterval is how often the keys file and the TLS files are checked for changes.
const reloadInterval = 2 * time.Second

// Reload asks the server to read its keys file and certificates now, instead of at the next periodic
// check, which happens every two seconds. It returns without waiting for the result.
func (s *Server) Reload() {
	select {
	case s.reloads <- struct{}{}:
	default:
	}
}

// watchFiles periodically reloads the keys file and the TLS files, and reports each change to the keys file
// to the given function. It returns a function that stops the watching.
func (s *Server) watchFiles(record func(change string)) (stop func()) {
	reload := func(isPeriodic bool) {
		s.tls.check(isPeriodic)
		s.nodeTLS.check(isPeriodic)
		s.callers.reload(isPeriodic, record)
	}

	if s.callers != nil {
		record(s.callers.table.current().summary())
	}
	// The files may have changed while the node was opening its data, which can take long.
	reload(false)

	j := newJobs()
	j.start(func(ctx context.Context) {
		// Use a timer rather than a ticker. A half-written file is given one full interval to be completed,
		// and a delayed ticker could fire twice in quick succession.
		timer := time.NewTimer(reloadInterval)
		defer timer.Stop()
		for {
			select {
			case <-ctx.Done():
				return
			case <-timer.C:
				reload(true)
				timer.Reset(reloadInterval)
			case <-s.reloads:
				s.log.Info("reloading the keys file and certificates")
				reload(false)
			}
		}
	})
	return j.stop
}

// A reloader holds a value that is parsed from files, and parses them again when they change. Only
// one goroutine may call check. Any number of goroutines may call current.
type reloader[T any] struct {
	// files are the paths to read. An empty path stands for an optional file, and its content is nil.
	files []string

	// parse builds the value from the contents of the files. If it returns no value, the previous value stays
	// in use. It may return both a value and an error, so that revocations in a partly invalid file still
	// take effect.
	parse func(contents [][]byte, previous *T) (*T, error)

	log *slog.Logger
	// These fields hold the input and the error from the most recent parse.
	seen     [][]byte
	parseErr error
	// partial holds file contents that looked half-written at the last periodic check and were therefore
	// skipped. It is nil if nothing was skipped.
	partial [][]byte
	// logged is the text of the last reported error, or "" if the last check succeeded.
	logged string
	// failed is true while the files cannot be loaded completely.
	failed atomic.Bool
	value  atomic.Pointer[T]
}

// newReloader reads and parses the files for the first time. Unlike a reload, it fails on any error.
func newReloader[T any](log *slog.Logger, parse func([][]byte, *T) (*T, error), files ...string) (*reloader[T], error) {
	r := &reloader[T]{files: files, parse: parse, log: log}
	contents, err := r.read()
	if err != nil {
		return nil, err
	}
	value, err := parse(contents, nil)
	if err != nil {
		return nil, err
	}
	r.seen = contents
	r.value.Store(value)
	return r, nil
}

// current returns the value that was loaded last.
func (r *reloader[T]) current() *T { return r.value.Load() }

// check reads the files and parses them if their contents have changed. It ignores modification
// times, which can be misleading. Files that look half-written are parsed only after two periodic
// checks in a row have found the same contents. check does nothing if r is nil.
func (r *reloader[T]) check(isPeriodic bool) {
	if r == nil {
		return
	}

	contents, err := r.read()
	switch {
	case err != nil:
		r.partial = nil
		r.report(err)
		return
	case equalContents(contents, r.seen):
		// Nothing has changed.
	case !isComplete(contents) && !isPeriodic:
		// The files may be half-written. Leave them to the periodic checks, which wait to see whether they
		// change again.
		return
	case !isComplete(contents) && !equalContents(contents, r.partial):
		r.partial = contents
		return
	default:
		var value *T
		value, r.parseErr = r.parse(contents, r.current())
		if value != nil {
			r.value.Store(value)
		}
		r.seen = contents
		if r.parseErr == nil {
			r.log.Info("files were reloaded", "files", r.files)
		}
	}

	r.partial = nil
	r.report(r.parseErr)
}

// report updates r.failed and logs err, unless the previous check logged the same error.
func (r *reloader[T]) report(err error) {
	text := ""
	if err != nil {
		text = err.Error()
	}
	if text != "" && text != r.logged {
		r.log.Error("files cannot be loaded completely; fix them before the node restarts", "files", r.files, "err", err)
	}
	r.logged = text
	r.failed.Store(err != nil)
}

// read returns the contents of the files, in the order of r.files.
func (r *reloader[T]) read() ([][]byte, error) {
	contents := make([][]byte, len(r.files))
	for i, name := range r.files {
		if name == "" {
			continue
		}
		if info, err := os.Stat(name); err == nil && info.Mode()&os.ModeNamedPipe != 0 && r.seen != nil {
			// A pipe, as in --keys-file <(command), can be read only once.
			contents[i] = r.seen[i]
			continue
		}
		data, err := system.ReadFile(name)
		if err != nil {
			return nil, err
		}
		contents[i] = data
	}
	return contents, nil
}

// isComplete reports whether every file ends with a newline. A file without one may be half-written, and
// parsing it would be dangerous. If a key's line is cut off before its restrictions, the key may do
// everything.
func isComplete(contents [][]byte) bool {
	return !slices.ContainsFunc(contents, func(data []byte) bool { return data != nil && !bytes.HasSuffix(data, []byte("\n")) })
}

func equalContents(a, b [][]byte) bool { return slices.EqualFunc(a, b, bytes.Equal) }
