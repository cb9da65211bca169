package pglog

import (
	"context"
	"errors"
	"testing"
)

func TestBatcher_BoundsItsQueueAfterAFailure(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var b *batcher[int]
	var left int
	b = newBatcher(1, func(_ context.Context, requests []int) error {
		if requests[0] > 0 {
			left = len(b.queue)
			cancel()
		}
		return errors.New("the database hangs")
	})
	for i := range 3 * maxBacklog {
		b.queue = append(b.queue, &call[int]{request: i, cost: 1, done: make(chan error, 1)})
	}
	second := b.queue[1]
	notify(b.wake)
	b.run(ctx)
	if err := <-second.done; left >= maxBacklog || !errors.Is(err, errNotCommitted) {
		t.Errorf("%d requests stay queued, and an old one got %v; want fewer than %d, and that nothing was committed", left, err, maxBacklog)
	}
}
