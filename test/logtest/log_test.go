package logtest

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/tuple"
)

// A pair holds two handles to the default tenant's log. They belong to different nodes, unless the cluster
// has only one.
type pair struct {
	log, other commitlog.Log
	// closeLog closes the node of log.
	closeLog func()
}

// testContract runs all conformance tests. For each test, it calls with, which must set up a new pair and
// pass it to the test.
func testContract(t *testing.T, with func(*testing.T, func(*testing.T, pair))) {
	for name, test := range map[string]func(*testing.T, pair){
		"IsASource":                           isASource,
		"ReadIndexSeesEveryAcknowledgedWrite": readIndexSeesEveryAcknowledgedWrite,
		"CheckAheadDistinguishesFutureAndLag": checkAheadDistinguishesFutureAndLag,
		"WaitEndsWithTheWriteOrTheContext":    waitEndsWithTheWriteOrTheContext,
		"SubmitKeepsOrderAndOwnOutcomes":      submitKeepsOrderAndOwnOutcomes,
		"RequestIDTakesEffectOnce":            requestIDTakesEffectOnce,
		"RefusedCommandsAreNotProposed":       rejectedCommandsAreNotProposed,
		"ClosedLogEndsAllCalls":               closedLogEndsAllCalls,
	} {
		t.Run(name, func(t *testing.T) { with(t, test) })
	}
}

func change(op store.Op, t tuple.Tuple) store.Command {
	return store.Command{Kind: store.KindWrite, Tenant: commitlog.DefaultTenant, Updates: []store.Update{{Op: op, Tuple: t}}}
}

// propose proposes a command that must succeed. Any goroutine may call it.
func propose(t *testing.T, l commitlog.Log, c store.Command) store.Outcome {
	t.Helper()
	out, err := l.Propose(harness.Context(t), c)
	if err := errors.Join(err, out.Err()); err != nil {
		t.Errorf("propose: got the error %q, want none", err)
	}
	return out
}

func isASource(t *testing.T, p pair) {
	Source(t, p.log, func(tp tuple.Tuple) uint64 { return propose(t, p.other, change(store.OpTouch, tp)).Revision })
}

func readIndexSeesEveryAcknowledgedWrite(t *testing.T, p pair) {
	var newest atomic.Uint64
	var wg sync.WaitGroup
	for caller := range 8 {
		writer := []commitlog.Log{p.log, p.other}[caller%2]
		wg.Go(func() {
			for i := range 50 {
				written := viewer("read", caller*100+i)
				revision := propose(t, writer, change(store.OpTouch, written)).Revision
				for old := newest.Load(); old < revision && !newest.CompareAndSwap(old, revision); {
					old = newest.Load()
				}
				want := newest.Load()
				got, err := p.log.ReadIndex(t.Context())
				if err == nil {
					err = p.log.Wait(t.Context(), got)
				}
				if err != nil || got < want || p.log.Store().Revision() < got || !has(p.log, written) {
					t.Errorf("got the read index %d and the error %v, want at least %d, and a store that has the write", got, err, want)
					return
				}
			}
		})
	}
	wg.Wait()
}

func checkAheadDistinguishesFutureAndLag(t *testing.T, p pair) {
	revision := propose(t, p.other, change(store.OpTouch, viewer("ahead", 0))).Revision
	if err := p.log.CheckAhead(t.Context(), revision); err != nil {
		t.Errorf("a committed revision: got the error %q, want none", err)
	}
	if err := p.log.CheckAhead(t.Context(), revision+1); !errors.Is(err, commitlog.ErrFuture) {
		t.Errorf("the next revision: got the error %v, want ErrFuture", err)
	}
}

func waitEndsWithTheWriteOrTheContext(t *testing.T, p pair) {
	next := propose(t, p.other, change(store.OpTouch, viewer("wait", 0))).Revision + 1
	short, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	waited := make(chan error, 1)
	go func() { waited <- p.log.Wait(harness.Context(t), next) }()
	if err := p.log.Wait(short, next); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("without a write: got the error %v, want that of the context", err)
	}
	propose(t, p.other, change(store.OpTouch, viewer("wait", 1)))
	if err := <-waited; err != nil || p.log.Store().Revision() < next {
		t.Errorf("got the error %v at revision %d, want none at %d", err, p.log.Store().Revision(), next)
	}
}

// The commands form a repeating sequence whose outcomes would differ if they were applied in any other order.
func submitKeepsOrderAndOwnOutcomes(t *testing.T, p pair) {
	cycle := []store.Op{store.OpCreate, store.OpCreate, store.OpDelete}
	var submitted []commitlog.Pending
	for i := range 300 {
		pending, err := p.log.Submit(t.Context(), change(cycle[i%len(cycle)], viewer("order", 0)))
		harness.NoError(t, err)
		submitted = append(submitted, pending)
	}
	var previous uint64
	for i, pending := range submitted {
		out, err := pending.Wait(t.Context())
		wantsSuccess := i%len(cycle) != 1
		if err != nil || (out.Code == store.OK) != wantsSuccess || (wantsSuccess && out.Revision < previous) {
			t.Fatalf("command %d, after revision %d: got %+v and the error %v, want success to be %v", i, previous, out, err, wantsSuccess)
		}
		previous = max(previous, out.Revision)
	}
}

func requestIDTakesEffectOnce(t *testing.T, p pair) {
	c := change(store.OpCreate, viewer("once", 0))
	c.RequestID = requestID(time.Now())
	first := propose(t, p.log, c)
	if again := propose(t, p.other, c); !again.Replayed || again.Revision != first.Revision {
		t.Errorf("the retry returned %+v, want a replay of %+v", again, first)
	}
}

// requestID returns a UUIDv7 that was created at a time.
func requestID(at time.Time) string {
	ms := at.UnixMilli()
	return fmt.Sprintf("%08x-%04x-7000-8000-000000000001", ms>>16, ms&0xffff)
}

func rejectedCommandsAreNotProposed(t *testing.T, p pair) {
	rejected := viewer("refused", 0)
	valid, large, invalid := change(store.OpTouch, rejected), change(store.OpTouch, rejected), change(store.OpTouch, rejected)
	large.Records = []store.RecordUpdate{{Key: "large", Value: make([]byte, store.MaxCommandBytes)}}
	invalid.Tenant = "no name"
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	wantRejection := func(ctx context.Context, c store.Command, cause error) {
		_, err := p.log.Propose(ctx, c)
		if !errors.Is(err, commitlog.ErrNotProposed) || errors.Is(err, commitlog.ErrUnknownOutcome) || !errors.Is(err, cause) {
			t.Errorf("got the error %v, want ErrNotProposed because of %q", err, cause)
		}
	}
	wantRejection(t.Context(), large, commitlog.ErrTooLarge)
	wantRejection(t.Context(), invalid, store.ErrInvalidCommand)
	wantRejection(ended, valid, context.Canceled)
	harness.NoError(t, p.log.Wait(t.Context(), propose(t, p.log, change(store.OpTouch, viewer("refused", 1))).Revision))
	if has(p.log, rejected) {
		t.Error("a command that was not proposed has been applied")
	}
}

func closedLogEndsAllCalls(t *testing.T, p pair) {
	waited := make(chan error, 1)
	go func() { waited <- p.log.Wait(harness.Context(t), 1<<40) }()
	p.closeLog()
	if err := <-waited; !errors.Is(err, commitlog.ErrClosed) {
		t.Errorf("wait: got the error %v, want ErrClosed", err)
	}
	if _, err := p.log.Propose(harness.Context(t), change(store.OpTouch, viewer("closed", 0))); !errors.Is(err, commitlog.ErrNotProposed) {
		t.Errorf("propose: got the error %v, want ErrNotProposed", err)
	}
	if _, err := p.log.ReadIndex(harness.Context(t)); !errors.Is(err, commitlog.ErrClosed) && !errors.Is(err, commitlog.ErrNotLeader) {
		t.Errorf("read index: got the error %v, want ErrClosed or ErrNotLeader", err)
	}
}
