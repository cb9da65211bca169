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
	// bufferBytes limits the lines that wait to be written.
	bufferBytes = 8 << 20
	// maxContextBytes limits the context and the contextual tuples of one line.
	maxContextBytes = 256 << 10

	// After writing fewer than largeWrite bytes, the Log lets lines collect for writeInterval, which
	// saves system calls.
	largeWrite    = 256 << 10
	writeInterval = 10 * time.Millisecond

	// closeTimeout is how long Close waits for the last writes.
	closeTimeout = 5 * time.Second
)

// Config configures a Log.
type Config struct {
	// Sample gives the fraction of lines to record for each outcome. If it is nil, all are recorded.
	Sample *Sample
	// Context adds each request's caveat context and contextual tuples to its line.
	Context bool

	// OnError, if not nil, is called with the first error of each series of failing writes.
	OnError func(error)
}

// A Log writes lines in a background goroutine. Adding a line never waits for a write. Lines that do
// not fit into the buffer or cannot be written are dropped. A Log is safe for concurrent use.
type Log struct {
	config Config
	// outcomes holds the encoded "decision" and "share" fields for each outcome.
	outcomes [numOutcomes]string
	// maxContext limits the context of a line, in bytes. If it is 0, contexts are omitted.
	maxContext int

	// mu guards buffer and isClosed.
	mu sync.Mutex
	// buffer holds the complete lines that wait to be written. Other goroutines only append to it, so
	// run can write its beginning without holding mu.
	buffer   []byte
	isClosed bool

	dropped atomic.Uint64
	// wake tells run that there is something to write. Its capacity is 1.
	wake    chan struct{}
	closing chan struct{}
	done    chan struct{} // closed when run has returned

	// The remaining fields belong to the goroutine of run.
	out io.Writer
	// rest is the unwritten end of a line that a failed write has cut.
	rest []byte
	// reported is the number of dropped lines that "dropped" lines have already reported.
	reported uint64
	// err is the result of the last write.
	err error
}

// New returns a Log that writes whole lines to w, from one goroutine. The caller closes it.
func New(w io.Writer, c Config) *Log { return start(w, c, maxContextBytes, func() {}) }

// start creates a Log and starts its goroutine, which calls atEnd after its last write.
func start(w io.Writer, c Config, maxContext int, atEnd func()) *Log {
	l := &Log{
		config:  c,
		out:     w,
		buffer:  make([]byte, 0, bufferBytes),
		wake:    make(chan struct{}, 1),
		closing: make(chan struct{}),
		done:    make(chan struct{}),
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

// Dropped returns the number of lines that were dropped. It returns 0 for a nil Log.
func (l *Log) Dropped() uint64 {
	if l == nil {
		return 0
	}
	return l.dropped.Load()
}

// Close writes the buffered lines and stops the Log, which drops any lines added later. If writing
// takes more than 5 s, Close returns an error without waiting further. It does nothing for a nil Log.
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

// signal wakes run without blocking.
func (l *Log) signal() {
	select {
	case l.wake <- struct{}{}:
	default:
	}
}

// run writes the buffered lines until the Log is closed.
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

// flush writes the buffered lines. If lines were dropped since the last report, it then writes a line
// with their number. It returns the number of bytes that it removed from the buffer.
func (l *Log) flush() int {
	l.mu.Lock()
	lines := l.buffer
	l.mu.Unlock()
	lost := l.write(lines)
	l.mu.Lock()
	l.buffer = l.buffer[:copy(l.buffer, l.buffer[len(lines):])]
	if len(l.buffer) > 0 {
		l.signal()
	}
	l.mu.Unlock()
	if dropped := l.dropped.Add(lost); dropped > l.reported && lost == 0 {
		notice := fmt.Appendf(appendTime(nil, time.Now()), `,"dropped":%d}`+"\n", dropped-l.reported)
		if l.write(notice) == 0 {
			l.reported = dropped
		}
	}
	return len(lines)
}

// write writes lines and returns the number of lines that were lost to an error. A line that was
// written in part is not lost, because the next call completes it first. So only the last line of a
// log can be incomplete.
func (l *Log) write(lines []byte) (lost uint64) {
	l.rest = l.rest[l.writeBytes(l.rest):]
	if len(l.rest) > 0 {
		return countLines(lines)
	}
	n := l.writeBytes(lines)
	if n > 0 && lines[n-1] != '\n' {
		l.rest = bytes.Clone(lines[n : n+bytes.IndexByte(lines[n:], '\n')+1])
	}
	return countLines(lines[n+len(l.rest):])
}

// writeBytes writes data once, records the error in l.err, and returns the number of bytes written.
func (l *Log) writeBytes(data []byte) int {
	if len(data) == 0 {
		return 0
	}
	n, err := l.out.Write(data)
	if err != nil && l.err == nil && l.config.OnError != nil {
		l.config.OnError(err)
	}
	l.err = err
	return n
}

func countLines(lines []byte) uint64 { return uint64(bytes.Count(lines, []byte{'\n'})) }
