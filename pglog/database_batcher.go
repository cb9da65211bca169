package pglog

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/internal/wait"
)

const (
	// retryDelay is the backoff after a failed statement. It keeps the node from flooding a database that is
	// down.
	retryDelay = 20 * time.Millisecond
	// maxBacklog is the number of requests that may stay queued after a failed batch. While the database
	// hangs, the queue drains by only one batch per statementTimeout, and could otherwise grow until it fills
	// the memory.
	maxBacklog = 1000
	// Under load, the sender pauses between batches to let them grow, because a commit costs far more than an
	// extra entry. It pauses after any batch of at least minBusyBatch requests. The pause is half of that
	// batch's duration, up to maxLinger.
	minBusyBatch = 4
	maxLinger    = 5 * time.Millisecond
)

var errBacklog = unavailable(fmt.Errorf("%w: too many tenants wait for the database", errNotCommitted))

// A batcher combines the requests of concurrent callers into one SQL statement, as in group commit. Requests
// accumulate only while earlier batches are being sent. An idle batcher sends a request immediately.
//
// Each log has at most one request in a batcher. A batcher is safe for concurrent use.
type batcher[R any] struct {
	// send sends a batch, and stores the results in the requests.
	send func(ctx context.Context, requests []R) error
	// maxCost limits the total cost of a batch, unless it has only one request.
	maxCost int
	// wake tells a sender that the queue is not empty. Its capacity is 1.
	wake chan struct{}

	// mu guards the fields below.
	mu       sync.Mutex
	queue    []*call[R]
	isClosed bool
}

type call[R any] struct {
	request R
	cost    int
	// done receives the batch's error, or nil on success.
	done chan error
}

func newBatcher[R any](maxCost int, send func(context.Context, []R) error) *batcher[R] {
	return &batcher[R]{send: send, maxCost: maxCost, wake: make(chan struct{}, 1)}
}

// do adds a request to the next batch, waits until the batch has been sent, and returns its error.
func (b *batcher[R]) do(request R, cost int) error {
	c := &call[R]{request: request, cost: cost, done: make(chan error, 1)}
	b.mu.Lock()
	if b.isClosed {
		b.mu.Unlock()
		return commitlog.ErrClosed
	}
	b.queue = append(b.queue, c)
	b.mu.Unlock()
	notify(b.wake)
	return <-c.done
}

// run sends batches until ctx ends. Several goroutines may call it.
func (b *batcher[R]) run(ctx context.Context) {
	defer b.close()
	for {
		select {
		case <-b.wake:
		case <-ctx.Done():
			return
		}

		calls, isFull := b.take()
		if len(calls) == 0 {
			continue
		}
		requests := make([]R, len(calls))
		for i, c := range calls {
			requests[i] = c.request
		}

		began := time.Now()
		err := b.send(ctx, requests)
		for _, c := range calls {
			c.done <- err
		}

		switch {
		case err != nil:
			b.rejectBacklog()
			wait.Sleep(ctx, retryDelay)
		case len(calls) >= minBusyBatch && !isFull:
			wait.Sleep(ctx, min(time.Since(began)/2, maxLinger))
		}
	}
}

// rejectBacklog shortens the queue to maxBacklog requests. It rejects the oldest requests, because their
// callers are the most likely to have given up.
func (b *batcher[R]) rejectBacklog() {
	b.mu.Lock()
	defer b.mu.Unlock()
	excess := max(len(b.queue)-maxBacklog, 0)
	for _, c := range b.queue[:excess] {
		c.done <- errBacklog
	}
	b.queue = slices.Delete(b.queue, 0, excess)
}

// take removes the next batch from the queue. isFull is true if some requests did not fit and remain queued.
func (b *batcher[R]) take() (calls []*call[R], isFull bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	n, cost := 0, 0
	for n < len(b.queue) && (n == 0 || cost+b.queue[n].cost <= b.maxCost) {
		cost += b.queue[n].cost
		n++
	}
	calls = slices.Clone(b.queue[:n])
	b.queue = slices.Delete(b.queue, 0, n)
	if len(b.queue) > 0 {
		notify(b.wake)
	}
	return calls, len(b.queue) > 0
}

// close rejects the queued requests and all future requests.
func (b *batcher[R]) close() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.isClosed = true
	for _, c := range b.queue {
		c.done <- commitlog.ErrClosed
	}
	b.queue = nil
}
