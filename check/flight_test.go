package check

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/store"
)

// A scheduler lets a test act when a walk pauses, and limits its memory.
type scheduler struct {
	onPause     func()
	isCheapOnly bool
	// maxBytes limits each lease, unless it is 0.
	maxBytes int64
}

func (s *scheduler) Pause(ctx context.Context) error {
	if s.onPause != nil {
		s.onPause()
	}
	return ctx.Err()
}

func (s *scheduler) Acquire(ctx context.Context) error { return s.Pause(ctx) }
func (s *scheduler) MayWait(context.Context) bool      { return !s.isCheapOnly }
func (s *scheduler) Lease(context.Context) graph.Lease { return s }
func (s *scheduler) Release()                          {}

func (s *scheduler) Raise(bytes int64) error {
	if s.maxBytes != 0 && bytes > s.maxBytes {
		return errors.New("out of memory")
	}
	return nil
}

func (s *scheduler) Wait(ctx context.Context, done <-chan struct{}) {
	select {
	case <-done:
	case <-ctx.Done():
	}
}

// A caller runs one check in the background. If its walk gets long, it blocks until finish is called.
type caller struct {
	BatchItemResult
	isWalking, isDone bool
	resume            chan struct{}
	cancel            context.CancelFunc
}

// start returns once the check is blocked or done.
func (w *world) start(edits ...func(*graph.Query)) *caller {
	c, q, v, pauses := &caller{resume: make(chan struct{})}, w.query("shelf:a#export@user:ann"), w.view(0), 0
	q.Scheduler = &scheduler{onPause: func() {
		if pauses++; pauses == 16 {
			c.isWalking = true
			<-c.resume
		}
	}}
	for _, edit := range edits {
		edit(q)
	}
	ctx, cancel := context.WithCancel(w.t.Context())
	c.cancel = cancel
	go func() {
		c.Result, c.Err = w.checker.Check(ctx, w.graph, v, q)
		c.isDone = true
	}()
	synctest.Wait()
	return c
}

func (c *caller) finish() {
	close(c.resume)
	synctest.Wait()
}

// wantWalking requires that n of the callers are blocked in a walk, and returns them.
func (w *world) wantWalking(n int, callers ...*caller) []*caller {
	w.t.Helper()
	walking := slices.DeleteFunc(slices.Clone(callers), func(c *caller) bool { return !c.isWalking || c.isDone })
	if len(walking) != n {
		w.t.Fatalf("got %d walks in progress, want %d", len(walking), n)
	}
	return walking
}

func (w *world) wantDone(want graph.Decision, callers ...*caller) {
	w.t.Helper()
	for i, c := range callers {
		if !c.isDone || c.Err != nil || c.Result.Decision != want {
			w.t.Errorf("caller %d: got %+v, want %s", i, c, want)
		}
	}
}

func TestFlight(t *testing.T) {
	age := func(years float64) func(*graph.Query) {
		return func(q *graph.Query) { q.Context = map[string]any{"age": years} }
	}

	for name, test := range map[string]func(*testing.T, *world){
		"equal checks share one walk, also across an unrelated write": func(t *testing.T, w *world) {
			leader, first := w.start(), w.start()
			w.change(store.OpTouch, "book:b1#reader@user:bob")
			second := w.start()
			leader.finish()
			w.wantDone(graph.Allowed, leader, first, second)
			if s := w.checker.Stats(); s.Walks != 1 || s.Coalesced != 2 {
				t.Errorf("got %+v, want 1 walk and 2 coalesced checks", s)
			}
		},
		"a revocation starts another flight": func(_ *testing.T, w *world) {
			before := w.start()
			w.change(store.OpDelete, "book:b0#reader@user:ann")
			after, waiter := w.start(), w.start()
			before.finish()
			after.finish()
			w.wantDone(graph.Allowed, before)
			w.wantDone(graph.Denied, after, waiter)
		},
		"a result is not shared across an expiry": func(_ *testing.T, w *world) {
			w.change(store.OpTouch, "book:b0#reader@user:ann[expiration:2030-01-01T13:00:00Z]")
			before, after := w.start(), w.start(func(q *graph.Query) { q.Now += int64(time.Hour) })
			before.finish()
			late := w.start()
			after.finish()
			late.finish()
			w.wantDone(graph.Allowed, before, late)
			w.wantDone(graph.Denied, after)
		},
		"each context has its own flight": func(t *testing.T, w *world) {
			w.change(store.OpTouch, "book:b0#reader@user:ann[over]")
			callers := []*caller{w.start(age(20)), w.start(age(20)), w.start(age(10)), w.start(), w.start()}
			for _, c := range w.wantWalking(3, callers...) {
				c.finish()
			}
			w.wantDone(graph.Allowed, callers[:2]...)
			w.wantDone(graph.Denied, callers[2])
			w.wantDone(graph.Conditional, callers[3:]...)
			if got := callers[4].Result.Missing; !slices.Equal(got, []string{"age"}) {
				t.Errorf("got the missing parameters %q, want age", got)
			}
		},
		"a canceled leader is replaced once, and then all waiters proceed": func(_ *testing.T, w *world) {
			callers := []*caller{w.start(), w.start(), w.start(), w.start(), w.start()}
			for range 2 {
				leader := w.wantWalking(1, callers...)[0]
				leader.cancel()
				leader.finish()
			}
			for _, c := range w.wantWalking(3, callers...) {
				c.finish()
				w.wantDone(graph.Allowed, c)
			}
		},
		"a batch that has waited joins the next flight without asking for a slot": func(t *testing.T, w *world) {
			first, second, pauses := w.start(age(20)), w.start(age(21)), 0
			q := w.query("shelf:a#export@user:ann")
			q.Scheduler = &scheduler{onPause: func() { pauses++ }}
			qs := []graph.Query{*q, *q}
			age(20)(&qs[0])
			age(21)(&qs[1])
			go w.batch(w.graph, w.view(0), qs...)
			synctest.Wait()

			pauses = 0
			first.finish()
			second.finish()
			if s := w.checker.Stats(); s.Coalesced != 2 || pauses != 0 {
				t.Errorf("got %+v and %d pauses in the second check, want 2 coalesced checks and no pause", s, pauses)
			}
		},
		"a waiter can be canceled": func(t *testing.T, w *world) {
			leader, canceled, other := w.start(), w.start(), w.start()
			canceled.cancel()
			synctest.Wait()
			if !errors.Is(canceled.Err, context.Canceled) {
				t.Errorf("got %+v, want context.Canceled", canceled)
			}
			leader.finish()
			w.wantDone(graph.Allowed, leader, other)
		},
		"a cheap-only check does not wait": func(_ *testing.T, w *world) {
			leader := w.start()
			w.wantDone(graph.Allowed, w.start(func(q *graph.Query) { q.Scheduler = &scheduler{isCheapOnly: true} }))
			leader.finish()
		},
		"a panic ends the flight": func(_ *testing.T, w *world) {
			defer func() { _ = recover() }()
			q := w.query("shelf:a#export@user:ann")
			q.Scheduler = &scheduler{onPause: func() {
				if len(w.checker.flights) > 0 {
					panic("a bug")
				}
			}}
			w.t.Errorf("got %+v, want a panic", w.check(q))
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newShelves(t, Options{MaxCost: 1 << 20})
				// A walk reads the newest tuples first, so it reaches b0 last.
				w.many(3000, "shelf:a#book@book:b%d", "book:b%d#reader@user:ann")
				test(t, w)
				if len(w.checker.flights) != 0 {
					t.Errorf("got the flights %v at the end, want none", w.checker.flights)
				}
			})
		})
	}
}
