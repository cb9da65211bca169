package decisionlog

import (
	"bytes"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"time"
)

const (
	bufferBytes     = 8 << 20
	maxContextBytes = 256 << 10 // of one line

	// After a write of less than largeWrite, lines collect for writeInterval, which saves system calls.
	largeWrite    = 256 << 10
	writeInterval = 10 * time.Millisecond

	closeTimeout = 5 * time.Second
)

// Config configures a Log.
type Config struct {
	Sample  *Sample // nil = record everything
	Context bool    // record context and contextual tuples

	// OnError is called when writes begin to fail. nil = nothing is called.
	OnError func(error)
}

// A Log writes lines in the background. Adding one never waits for the writer: lines that do not fit
// into the buffer or cannot be written are dropped. Safe for concurrent use.
type Log struct {
	config     Config
	outcomes   [numOutcomes]string // see Sample.fields
	maxContext int                 // bytes; 0 = context is left out

	mu       sync.Mutex
	buffer   []byte // guarded by mu; whole lines; run reads those at its start without mu, and only run removes any
	isClosed bool   // guarded by mu

	dropped atomic.Uint64
	wake    chan struct{} // capacity 1; there is something to write
	closing chan struct{}
	done    chan struct{} // closed when run has returned

	// Of run.
	to       io.Writer
	rest     []byte // of a line that was written in part
	reported uint64 // dropped lines that the log has mentioned
	err      error  // of the last write
}

// New returns a Log that writes whole lines to w, from one goroutine. The caller closes it.
func New(w io.Writer, c Config) *Log { return start(w, c, maxContextBytes, func() {}) }

func start(w io.Writer, c Config, maxContext int, atEnd func()) *Log {
	l := &Log{
		config: c, to: w, buffer: make([]byte, 0, bufferBytes),
		wake: make(chan struct{}, 1), closing: make(chan struct{}), done: make(chan struct{}),
	}
	if c.Context {
		l.maxContext = maxContext
	}
	for o := range numOutcomes {
		l.outcomes[o] = c.Sample.fields(o)
	}
	go func() {
		defer close(l.done)
		defer atEnd()
		l.run()
	}()
	return l
}

// Dropped returns the number of lines that were dropped; 0 for a nil Log.
func (l *Log) Dropped() uint64 {
	if l == nil {
		return 0
	}
	return l.dropped.Load()
}

// Close writes the remaining lines, and drops later ones. If that takes more than 5 s, it returns an
// error and leaves the write running. It does nothing for a nil Log.
func (l *Log) Close() error {
	if l == nil {
		return nil
	}
	l.mu.Lock()
	if !l.isClosed {
		l.isClosed = true
		close(l.closing)
	}
	l.mu.Unlock()
	select {
	case <-l.done:
		if l.err != nil {
			return fmt.Errorf("write the decision log: %w", l.err)
		}
		return nil
	case <-time.After(closeTimeout):
		return fmt.Errorf("the last lines of the decision log were not written within %s", closeTimeout)
	}
}

// put adds whole lines to the buffer, or drops them.
func (l *Log) put(lines []byte) {
	l.mu.Lock()
	used := len(l.buffer)
	fits := !l.isClosed && used+len(lines) <= bufferBytes
	if fits {
		l.buffer = append(l.buffer, lines...)
	}
	l.mu.Unlock()
	if !fits {
		l.dropped.Add(countLines(lines))
	}
	if used == 0 || !fits {
		l.signal()
	}
}

func (l *Log) signal() {
	select {
	case l.wake <- struct{}{}:
	default:
	}
}

func (l *Log) run() {
	for {
		select {
		case <-l.wake:
		case <-l.closing:
			l.flush()
			return
		}
		if l.flush() < largeWrite {
			select {
			case <-time.After(writeInterval):
			case <-l.closing:
			}
		}
	}
}

// flush writes the buffer, and then how many lines were dropped. It returns the size of what it has
// removed from the buffer.
func (l *Log) flush() int {
	l.mu.Lock()
	lines := l.buffer
	l.mu.Unlock()
	lost := l.write(lines)
	l.mu.Lock()
	if l.buffer = l.buffer[:copy(l.buffer, l.buffer[len(lines):])]; len(l.buffer) > 0 {
		l.signal()
	}
	l.mu.Unlock()
	if dropped := l.dropped.Add(lost); dropped > l.reported && lost == 0 {
		if l.write(fmt.Appendf(appendTime(nil, time.Now()), `,"dropped":%d}`+"\n", dropped-l.reported)) == 0 {
			l.reported = dropped
		}
	}
	return len(lines)
}

// write returns the number of lines that it has not begun to write. The next call completes a line
// that a failed write has cut, so only the last line of a log can be incomplete.
func (l *Log) write(lines []byte) (lost uint64) {
	if l.rest = l.rest[l.writeBytes(l.rest):]; len(l.rest) > 0 {
		return countLines(lines)
	}
	n := l.writeBytes(lines)
	if n > 0 && lines[n-1] != '\n' {
		l.rest = bytes.Clone(lines[n : n+bytes.IndexByte(lines[n:], '\n')+1])
	}
	return countLines(lines[n+len(l.rest):])
}

func (l *Log) writeBytes(data []byte) int {
	if len(data) == 0 {
		return 0
	}
	n, err := l.to.Write(data)
	if err != nil && l.err == nil && l.config.OnError != nil {
		l.config.OnError(err)
	}
	l.err = err
	return n
}

func countLines(lines []byte) uint64 { return uint64(bytes.Count(lines, []byte{'\n'})) }
