package cli

import (
	"bytes"
	"context"
	"io"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// maxQueuedLogBytes limits the size of the lines that wait for one stream.
	maxQueuedLogBytes = 1 << 20

	// maxLogWait is the longest time that a caller waits for its line. It is far below Raft's timeouts.
	maxLogWait = 100 * time.Millisecond
	// fastLogWrite is the time within which a stream that keeps up accepts a line.
	fastLogWrite = time.Millisecond
	// logWaitDivisor limits the waits for slower writes to a tenth of the elapsed time.
	logWaitDivisor = 10
)

// A logQueue writes lines to a stream that may be slow, blocked or closed. While the stream keeps up, a line is
// written before Write returns, so a crash loses nothing. Otherwise lines are queued in order. Lines that do not
// fit into the queue, or that the stream rejects, are dropped and counted.
//
// Calls of Write must not overlap, which the Escaper ensures. The other methods may be called at any time.
type logQueue struct {
	stream io.Writer
	// notices reports dropped lines. It writes directly to the stream, so only drain uses it.
	notices atomic.Pointer[slog.Logger]
	// dropped counts all dropped lines.
	dropped atomic.Uint64
	// reported counts the dropped lines that drain has reported, which it does once the stream has caught up.
	reported uint64
	// size is the total length of the queued lines in bytes.
	size atomic.Int64

	// waitBudget is a token bucket of the time that Write may spend waiting, and was last refilled at refilledAt.
	// A timeout alone would not be enough: a stream that takes 90 ms for each line would never reach it, but
	// would limit the whole process to 11 lines per second. Only Write uses these fields.
	waitBudget time.Duration
	refilledAt time.Time

	// mu guards the remaining fields. It is never held during a write to the stream.
	mu sync.Mutex
	// lines holds the queued lines.
	lines [][]byte
	// drained is closed when the goroutine that runs drain ends. It is nil while there is no such goroutine.
	drained chan struct{}
}

func newLogQueue(stream io.Writer) *logQueue {
	q := &logQueue{stream: stream, waitBudget: maxLogWait, refilledAt: time.Now()}
	q.notices.Store(slog.New(slog.NewTextHandler(stream, nil)))
	return q
}

// Write writes, queues or drops one line. It never fails, and returns within maxLogWait.
func (q *logQueue) Write(line []byte) (int, error) {
	if written, isFirst := q.add(line); isFirst {
		q.await(written)
	}
	return len(line), nil
}

// add queues or drops a line. If no earlier line is pending, it starts to write this one, and returns a channel
// that is closed when it has finished.
func (q *logQueue) add(line []byte) (written <-chan struct{}, isFirst bool) {
	q.mu.Lock()
	defer q.mu.Unlock()

	switch {
	case q.drained == nil:
		q.drained = make(chan struct{})
		go q.drain(bytes.Clone(line))
		return q.drained, true
	case int(q.size.Load())+len(line) <= maxQueuedLogBytes:
		q.lines = append(q.lines, bytes.Clone(line))
		q.size.Add(int64(len(line)))
	default:
		q.dropped.Add(1)
	}
	return nil, false
}

// await waits until written is closed or the wait budget is used up.
func (q *logQueue) await(written <-chan struct{}) {
	start := time.Now()
	q.waitBudget = min(q.waitBudget+start.Sub(q.refilledAt)/logWaitDivisor, maxLogWait)
	q.refilledAt = start

	select {
	case <-written:
	case <-time.After(max(q.waitBudget, fastLogWrite)):
	}

	if waited := time.Since(start); waited > fastLogWrite {
		q.waitBudget = max(q.waitBudget-waited, 0)
	}
}

// drain writes line, and then the queued lines until none is left. A write cannot be interrupted, so drain may
// run until the process exits.
func (q *logQueue) drain(line []byte) {
	for hasLine := true; hasLine; line, hasLine = q.next() {
		// Each line gets its own write, so that other writers to the same pipe cannot split it.
		if _, err := q.stream.Write(line); err != nil {
			q.dropped.Add(1)
			continue
		}

		if count := q.dropped.Load() - q.reported; count > 0 && q.size.Load() == 0 {
			q.reported += count
			q.notices.Load().Warn("dropped log lines because the log was too slow or could not be written", "count", count)
		}
	}
}

// next removes the oldest line from the queue. If there is none, it returns false, and drain must end.
func (q *logQueue) next() (line []byte, ok bool) {
	q.mu.Lock()
	defer q.mu.Unlock()

	if len(q.lines) == 0 {
		close(q.drained)
		q.drained = nil
		return nil, false
	}

	line = q.lines[0]
	q.lines[0] = nil
	q.lines = q.lines[1:]
	q.size.Add(-int64(len(line)))
	return line, true
}

// flush waits until no line is pending or ctx ends.
func (q *logQueue) flush(ctx context.Context) {
	q.mu.Lock()
	drained := q.drained
	q.mu.Unlock()
	if drained == nil {
		return
	}

	select {
	case <-drained:
	case <-ctx.Done():
	}
}
