package cluster

import (
	"container/heap"
	"context"
	"sync"

	"github.com/pemba-authz/pemba/internal/work"
	"github.com/pemba-authz/pemba/store"
)

// appliedWaiters notifies goroutines that wait for a revision of the store. Raft's own
// applied index cannot be used, because it runs ahead of the state machine.
type appliedWaiters struct {
	store *store.Store

	mu      sync.Mutex
	waiters waiterHeap // guarded by mu
}

// A waiter represents one goroutine that is waiting for a revision.
type waiter struct {
	rev       uint64
	done      chan struct{} // closed once rev is applied
	heapIndex int           // index in the heap, or -1 after removal
}

// wait returns a channel that is closed once the store has applied rev, and a
// function that cancels the wait. It returns nil, nil if rev has already been
// applied.
func (a *appliedWaiters) wait(rev uint64) (<-chan struct{}, func()) {
	if a.store.Revision() >= rev {
		return nil, nil
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	// Check again under the lock, so that no notification is lost. The revision always changes before
	// a.advance takes the lock.
	if a.store.Revision() >= rev {
		return nil, nil
	}
	w := &waiter{rev: rev, done: make(chan struct{})}
	heap.Push(&a.waiters, w)
	return w.done, func() { a.remove(w) }
}

func (a *appliedWaiters) remove(w *waiter) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if w.heapIndex >= 0 {
		heap.Remove(&a.waiters, w.heapIndex)
	}
}

// advance notifies the goroutines whose revision has been applied. It is called
// after each batch.
func (a *appliedWaiters) advance() {
	a.mu.Lock()
	defer a.mu.Unlock()
	rev := a.store.Revision()
	for len(a.waiters) > 0 && a.waiters[0].rev <= rev {
		close(heap.Pop(&a.waiters).(*waiter).done)
	}
}

// Wait blocks until the store has applied rev. The error is the context's error, ErrFailed or ErrClosed. It
// is ErrDiskHangs if this node's disk hangs and other nodes can serve the request instead.
func (c *core) Wait(ctx context.Context, rev uint64) error {
	done, cancel := c.applied.wait(rev)
	if done == nil {
		return nil
	}
	defer work.Suspend(ctx).Resume(ctx)
	defer cancel()
	select {
	case <-done:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-c.stalled.Changed():
		return ErrDiskHangs
	case <-c.running.Done():
		return context.Cause(c.running)
	}
}

// waiterHeap implements heap.Interface, ordered by revision.
type waiterHeap []*waiter

func (h waiterHeap) Len() int           { return len(h) }
func (h waiterHeap) Less(i, j int) bool { return h[i].rev < h[j].rev }
func (h waiterHeap) Swap(i, j int) {
	h[i], h[j] = h[j], h[i]
	h[i].heapIndex, h[j].heapIndex = i, j
}

func (h *waiterHeap) Push(x any) {
	w := x.(*waiter)
	w.heapIndex = len(*h)
	*h = append(*h, w)
}

func (h *waiterHeap) Pop() any {
	last := len(*h) - 1
	w := (*h)[last]
	(*h)[last] = nil
	*h = (*h)[:last]
	w.heapIndex = -1
	return w
}

// next is like a.wait, but waits for the store's next revision.
func (a *appliedWaiters) next() (<-chan struct{}, func()) { return a.wait(a.store.Revision() + 1) }
