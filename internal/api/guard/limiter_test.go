package guard

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"sync"
	"testing"
	"time"
	"unique"

	"github.com/pemba-authz/pemba/internal/testing/harness"
	"github.com/pemba-authz/pemba/internal/work"
)

// otherCaller is a caller that differs from every client in the tests.
var otherCaller = unique.Make(callerIdentity{name: "other"})

func newTestLimiter(limit int) *limiter {
	return newLimiter(resource{"things", "TOO_MANY", "things"}, "tests", limit, clientShare)
}

func awaitWaiters(t *testing.T, l *limiter, want int) {
	t.Helper()
	harness.Eventually(t, "requests wait", func() bool {
		l.mu.Lock()
		defer l.mu.Unlock()
		n := 0
		for _, queue := range l.waiters {
			n += len(queue)
		}
		return n == want
	})
}

func TestLimiter_EachCallerLeavesSomeForTheNext(t *testing.T) {
	l := newTestLimiter(64)
	for i, want := range []int{48, 12, 3, 1, 0} {
		id, got := unique.Make(callerIdentity{name: fmt.Sprint(i)}), 0
		for l.acquire(id, 1) == nil {
			got++
		}
		if got != want {
			t.Errorf("caller %d gets %d, want %d", i, got, want)
		}
	}
}

func TestLimiter_AGroupHasTheShareOfOneCaller(t *testing.T) {
	l := newTestLimiter(64)
	for range 2 {
		held := map[callerID]int64{}
		for i, want := range []int64{36, 9, 2, 1, 0, 9} {
			id := unique.Make(callerIdentity{fmt.Sprint(i), work.Tenant(fmt.Sprint(i / 5))})
			for l.acquire(id, 1) == nil {
				held[id]++
			}
			if held[id] != want {
				t.Errorf("caller %d gets %d, want %d", i, held[id], want)
			}
		}
		for id, n := range held {
			l.release(id, n)
		}
	}
}

func TestLimiter_NeverExceedsItsLimit(t *testing.T) {
	l := newTestLimiter(100 << 10)
	seed := rand.Uint64()
	t.Log("seed", seed)
	var wg sync.WaitGroup
	for i := range 8 {
		r, id := rand.New(rand.NewPCG(seed, uint64(i))), unique.Make(callerIdentity{name: fmt.Sprint(i / 2)})
		wg.Go(func() {
			for range 2000 {
				n := l.weight(r.IntN(150 << 10))
				if r.IntN(2) == 0 {
					if err := l.await(t.Context(), id, n, math.MaxInt64, time.Minute); err != nil {
						t.Error(err)
						return
					}
				} else if l.acquire(id, n) != nil {
					continue
				}
				if u := l.usage(); u.Used > u.Max {
					t.Errorf("%d units are used, want at most %d", u.Used, u.Max)
				}
				l.release(id, n)
			}
		})
	}
	wg.Wait()
	if l.used != 0 || len(l.usedBy)+len(l.waiters) != 0 {
		t.Errorf("%d units are used by %v, and %v wait; want none", l.used, l.usedBy, l.waiters)
	}
}

func TestLimiter_Waiters(t *testing.T) {
	l, id := newTestLimiter(100), unique.Make(callerIdentity{name: "a"})
	l.force(id, 50)
	large, cancel := context.WithCancel(t.Context())
	canceled, served := make(chan error), make(chan error)
	go func() { canceled <- l.await(large, id, 35, 50, time.Minute) }()
	awaitWaiters(t, l, 1)
	go func() { served <- l.await(t.Context(), id, 10, 50, time.Minute) }()
	awaitWaiters(t, l, 2)
	if err := l.await(t.Context(), id, 10, 50, time.Hour); DomainError(err).Reason != "TOO_MANY" {
		t.Errorf("with a full queue: got %v, want TOO_MANY", err)
	}
	if err := l.await(t.Context(), otherCaller, 5, 50, time.Minute); err != nil {
		t.Errorf("another caller: %v", err)
	}
	cancel()
	if err := <-canceled; !errors.Is(err, context.Canceled) {
		t.Errorf("got %v, want context.Canceled", err)
	}
	if err := <-served; err != nil || l.usage().Used != 65 {
		t.Errorf("behind a canceled waiter: got %v and %+v, want no error and 65 units in use", err, l.usage())
	}
	if err := l.await(t.Context(), id, 35, 50, time.Millisecond); DomainError(err).Reason != "TOO_MANY" {
		t.Errorf("after the timeout: got %v, want TOO_MANY", err)
	}
}

// A caller can first fill its share, and then lower the limit by filling the heap.
func TestLimiter_ALowerLimitLeavesRoomBesideAFullShare(t *testing.T) {
	for _, group := range []work.Owner{{}, work.Tenant("shop")} {
		l := newTestLimiter(4096)
		greedy := unique.Make(callerIdentity{"greedy", group})
		l.force(greedy, l.largestShare(greedy))
		l.resize(1024)
		if err := l.acquire(greedy, 1); err == nil {
			t.Errorf("%v: the greedy caller got more, want a refusal", group)
		}
		if err := l.acquire(unique.Make(callerIdentity{name: "other"}), 192); err != nil {
			t.Errorf("%v: another caller got %v, want three quarters of the last quarter", group, err)
		}
	}
}

func TestLimiter_ExchangesDoNotBlockEachOther(t *testing.T) {
	l, id := newTestLimiter(100), unique.Make(callerIdentity{name: "a"})
	// Three messages have arrived and fill the share. Each needs all of it to be decoded, as does a fourth.
	l.force(id, 75)
	var messages sync.WaitGroup
	finish := func(err error) {
		if used := l.usage().Used; err != nil || used != 75 {
			t.Errorf("got %v with %d units in use, want success and 75", err, used)
		}
		l.release(id, 75)
	}
	messages.Go(func() { finish(l.await(t.Context(), id, 75, math.MaxInt64, time.Minute)) })
	awaitWaiters(t, l, 1)
	for range 3 {
		messages.Go(func() { finish(l.exchange(t.Context(), id, 25, 75, time.Minute)) })
	}
	messages.Wait()
}
