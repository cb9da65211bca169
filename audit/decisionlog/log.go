package decisionlog

import (
	"bytes"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pemba-authz/pemba/internal/work"
)

const (
	// bufferBytes limits the total size of the lines that are waiting to be written.
	bufferBytes = 8 << 20
	// maxContextBytes limits the combined size of the context and the contextual tuples in one line.
	maxContextBytes = 256 << 10

	// After a write of fewer than largeWrite bytes, the Log waits for writeInterval so that more lines can
	// accumulate. This saves system calls.
	largeWrite    = 256 << 10
	writeInterval = 10 * time.Millisecond

	// reportInterval is the minimum interval between reports of dropped lines, so that the reports do not
	// fill the log.
	reportInterval = time.Second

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

// A Log writes decision log lines in a background goroutine, so adding a line never waits for I/O. It is safe
// for concurrent use.
//
// Each owner gets a fair share of the buffer. A line is dropped if its owner's share is full, or if it cannot
// be written. Disk space is not shared in this way: rotation discards the oldest lines, regardless of their
// owner.
type Log struct {
	config Config
	// outcomes holds the encoded "decision" and "sample_ratio" fields for each outcome.
	outcomes [numOutcomes]string
	// maxContext limits the context of a line, in bytes. If it is 0, contexts are omitted.
	maxContext int

	// budget divides the buffer's capacity among the owners of the lines.
	budget work.Budget

	// mu guards the fields from buffer to isClosed.
	mu sync.Mutex
	// buffer holds the complete lines that are waiting to be written. Other goroutines only append to it, so
	// the writer goroutine can read the existing lines without holding mu.
	buffer []byte
	// held counts each owner's buffered bytes, excluding bytes that are already being written.
	held     map[work.Owner]int64
	isClosed bool

	// dropped counts all dropped lines.
	dropped atomic.Uint64
	// wake tells the writer goroutine that there is something to write. Its capacity is 1.
	wake    chan struct{}
	closing chan struct{}
	done    chan struct{} // closed when run has returned

	// The remaining fields are used only by the writer goroutine.
	out io.Writer
	// reported is the number of dropped lines that have already been reported in the log.
	reported uint64
	// rest is the remainder of a line that was only partially written.
	rest []byte
	// err is the result of the last write.
	err error
}

// New returns a Log that writes whole lines to w, from one goroutine. The caller closes it.
func New(w io.Writer, c Config) *Log {
	return start(w, c, maxContextBytes, func() {})
}

// start creates a Log and starts its goroutine, which calls atEnd after its last write. maxContext limits
// the context of a line, in bytes.
func start(w io.Writer, c Config, maxContext int, atEnd func()) *Log {
	l := &Log{
		config:  c,
		out:     w,
		budget:  work.Budget{Name: "decision_log", Size: bufferBytes},
		held:    map[work.Owner]int64{},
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

// Budget returns the budget of the buffer, for metrics.
func (l *Log) Budget() *work.Budget { return &l.budget }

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

// put adds whole lines of one owner to the buffer, or drops them.
func (l *Log) put(owner work.Owner, lines []byte) {
	l.mu.Lock()
	used := len(l.buffer)
	fits := !l.isClosed && l.budget.Take(owner, int64(len(lines))) == nil
	if fits {
		l.buffer = append(l.buffer, lines...)
		l.held[owner] += int64(len(lines))
	}
	l.mu.Unlock()
	if !fits {
		l.dropped.Add(countLines(lines))
	}
	if used == 0 || !fits {
		l.signal()
	}
}

// signal wakes the writer goroutine without blocking.
func (l *Log) signal() {
	select {
	case l.wake <- struct{}{}:
	default:
	}
}

// run writes the buffered lines, and reports the dropped ones, until the Log is closed.
func (l *Log) run() {
	isReportDue := true
	reportTimer := time.NewTimer(reportInterval)
	defer reportTimer.Stop()
	for isClosing := false; !isClosing; {
		select {
		case <-l.wake:
		case <-reportTimer.C:
			isReportDue = true
		case <-l.closing:
			isClosing = true
		}
		size, lost := l.flush()
		if lost > 0 {
			l.dropped.Add(lost)
		} else if (isReportDue || isClosing) && l.reportDropped() {
			isReportDue = false
			reportTimer.Reset(reportInterval)
		}
		if size < largeWrite {
			select {
			case <-time.After(writeInterval):
			case <-l.closing:
			}
		}
	}
}

// flush writes the buffered lines. It returns the number of bytes that it removed from the buffer, and the
// number of lines that were lost to an error.
func (l *Log) flush() (size int, lost uint64) {
	l.mu.Lock()
	lines := l.buffer
	written := l.held
	l.held = map[work.Owner]int64{}
	l.mu.Unlock()

	lost = l.write(lines)

	l.mu.Lock()
	defer l.mu.Unlock()
	l.buffer = l.buffer[:copy(l.buffer, l.buffer[len(lines):])]
	for owner, n := range written {
		l.budget.Release(owner, n)
	}
	if len(l.buffer) > 0 {
		l.signal()
	}
	return len(lines), lost
}

// reportDropped writes a line with the number of lines that were dropped since the last report. It returns
// false if there are none.
func (l *Log) reportDropped() bool {
	n := l.dropped.Load() - l.reported
	if n > 0 && l.write(fmt.Appendf(appendTime(nil, time.Now()), `,"dropped_count":%d}`+"\n", n)) == 0 {
		l.reported += n
	}
	return n > 0
}

// write writes lines, and returns how many were lost to an error. A partially written line does not count as
// lost, because the next call completes it before writing more. As a result, only the last line of a log can
// be incomplete.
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
