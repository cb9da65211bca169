// Package wait lets a goroutine wait for a change, a call or a delay, until its context ends.
package wait

import (
	"context"
	"sync"
	"time"
)

// A Signal notifies goroutines that wait for a change. The zero value is ready for use.
type Signal struct {
	mu sync.Mutex
	// next is closed at the next change. Guarded by mu.
	next chan struct{}
}

// Changed returns a channel that is closed at the next change.
func (s *Signal) Changed() <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.next == nil {
		s.next = make(chan struct{})
	}
	return s.next
}

// Notify wakes all waiters by closing the channel that they got from Changed.
func (s *Signal) Notify() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.next != nil {
		close(s.next)
		s.next = nil
	}
}

// Sleep waits for d or until ctx is done. It returns false if ctx is done.
func Sleep(ctx context.Context, d time.Duration) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return ctx.Err() == nil
	case <-ctx.Done():
		return false
	}
}

// For runs call in a new goroutine and returns its result. If ctx ends first, For returns the cause and leaves the
// goroutine behind. It is for work that cannot be interrupted and needs no cleanup, such as reading from a network
// file system that may hang.
func For[T any](ctx context.Context, call func() (T, error)) (T, error) {
	type result struct {
		value T
		err   error
	}
	done := make(chan result, 1)
	go func() {
		value, err := call()
		done <- result{value, err}
	}()

	select {
	case r := <-done:
		return r.value, r.err
	case <-ctx.Done():
		var zero T
		return zero, context.Cause(ctx)
	}
}
