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

// reloadInterval is how often such files are looked at.
const reloadInterval = 2 * time.Second

// Reload makes the server read its keys file and certificates now, instead of within seconds. It
// does not wait for that.
func (s *Server) Reload() {
	select {
	case s.reloads <- struct{}{}:
	default:
	}
}

// watchFiles reloads files until stop is called, and passes each change of the keys file to record.
func (s *Server) watchFiles(record func(change string)) (stop func()) {
	reload := func(isPeriodic bool) {
		s.tls.check(isPeriodic)
		s.nodeTLS.check(isPeriodic)
		s.callers.reload(isPeriodic, record)
	}
	if s.callers != nil {
		record(s.callers.table.current().summary())
	}
	reload(false) // opening the data may have taken long
	j := newJobs()
	j.start(func(ctx context.Context) {
		timer := time.NewTimer(reloadInterval) // a late tick of a ticker would shorten the wait for half-written files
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

// A reloader holds what some files say, and reads them again when they change. One goroutine
// reloads; any number can use the content.
type reloader[T any] struct {
	files []string // "" = left out; its content is nil

	// parse may return a value with an error: the part of the change that must take effect anyway,
	// because it revokes something. Without a value, the previous one stays in use.
	parse func(contents [][]byte, previous *T) (*T, error)

	log     *slog.Logger
	seen    [][]byte // what was parsed last
	invalid error    // of seen
	part    [][]byte // read by the last periodic check, and perhaps half-written; nil = it was not
	logged  string   // the last error, "" = there is none
	failed  atomic.Bool
	value   atomic.Pointer[T]
}

// newReloader reads the files for the first time. Then any error counts.
func newReloader[T any](log *slog.Logger, parse func([][]byte, *T) (*T, error), files ...string) (*reloader[T], error) {
	f := &reloader[T]{files: files, parse: parse, log: log}
	contents, err := f.read()
	if err != nil {
		return nil, err
	}
	value, err := parse(contents, nil)
	if err != nil {
		return nil, err
	}
	f.seen = contents
	f.value.Store(value)
	return f, nil
}

// current returns what the files say.
func (f *reloader[T]) current() *T { return f.value.Load() }

// check reads the files again, if f is not nil. It compares contents, not times, so that it sees
// what has changed however that was done. Files that may be half-written count only if two periodic
// checks in a row find the same.
func (f *reloader[T]) check(isPeriodic bool) {
	if f == nil {
		return
	}
	contents, err := f.read()
	switch {
	case err != nil:
		f.part = nil
		f.report(err)
		return
	case equalContents(contents, f.seen):
	case !isComplete(contents) && !isPeriodic:
		return
	case !isComplete(contents) && !equalContents(contents, f.part):
		f.part = contents
		return
	default:
		var value *T
		if value, f.invalid = f.parse(contents, f.current()); value != nil {
			f.value.Store(value)
		}
		if f.seen = contents; f.invalid == nil {
			f.log.Info("files were reloaded", "files", f.files)
		}
	}
	f.part = nil
	f.report(f.invalid)
}

// report logs an error once, and sets failed.
func (f *reloader[T]) report(err error) {
	text := ""
	if err != nil {
		text = err.Error()
	}
	if text != "" && text != f.logged {
		f.log.Error("files cannot be loaded completely; fix them before the node restarts", "files", f.files, "err", err)
	}
	f.logged = text
	f.failed.Store(err != nil)
}

func (f *reloader[T]) read() ([][]byte, error) {
	contents := make([][]byte, len(f.files))
	for i, name := range f.files {
		if name == "" {
			continue
		}
		if info, err := os.Stat(name); err == nil && info.Mode()&os.ModeNamedPipe != 0 && f.seen != nil {
			contents[i] = f.seen[i] // a pipe, as in --keys-file <(command), can be read only once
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

// isComplete reports whether each file ends with a newline. Otherwise it may be half-written, which
// is not always an error: without its restrictions, a key may do everything.
func isComplete(contents [][]byte) bool {
	return !slices.ContainsFunc(contents, func(data []byte) bool { return data != nil && !bytes.HasSuffix(data, []byte("\n")) })
}

func equalContents(a, b [][]byte) bool { return slices.EqualFunc(a, b, bytes.Equal) }
