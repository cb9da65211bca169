package cluster

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/cluster/internal/transport"
	"github.com/pemba-authz/pemba/commitlog/queue"
	"github.com/pemba-authz/pemba/store"
)

// gate is a log whose writes can be blocked or made to fail.
type gate struct {
	raft.LogStore
	hold    atomic.Pointer[chan struct{}] // writes wait until it is closed
	err     atomic.Pointer[error]
	entries atomic.Int64
}

func (g *gate) StoreLogs(logs []*raft.Log) error {
	if c := g.hold.Load(); c != nil {
		<-*c
	}
	if err := g.err.Load(); err != nil {
		return *err
	}
	g.entries.Add(int64(len(logs)))
	return g.LogStore.StoreLogs(logs)
}

// block blocks all writes until the returned function is called.
func (g *gate) block() (open func()) {
	c := make(chan struct{})
	g.hold.Store(&c)
	return sync.OnceFunc(func() {
		g.hold.Store(nil)
		close(c)
	})
}

// gated starts an in-memory node whose log is a gate.
func gated(t testing.TB, change func(*Config)) (*Node, *gate) {
	t.Helper()
	g := &gate{}
	cfg := testConfig("")
	cfg.Disk = inMemory()
	cfg.WrapLog = func(l raft.LogStore) raft.LogStore {
		g.LogStore = l
		return g
	}
	if change != nil {
		change(&cfg)
	}
	return open(t, cfg), g
}

// slowLog takes a millisecond for each write.
type slowLog struct{ raft.LogStore }

func (l slowLog) StoreLogs(logs []*raft.Log) error {
	<-time.After(time.Millisecond)
	return l.LogStore.StoreLogs(logs)
}

func TestPropose_ConcurrentWritersShareEntries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, _ := gated(t, func(c *Config) { c.WrapLog = func(l raft.LogStore) raft.LogStore { return slowLog{l} } })
		before := n.Store().Revision()
		const writers, each = 64, 20
		var wg sync.WaitGroup
		revs := make([]uint64, writers)
		for w := range writers {
			wg.Go(func() {
				for i := range each {
					out, err := n.Propose(t.Context(), write(w*each+i))
					if err != nil || out.Code != store.OK || out.Revision <= revs[w] {
						t.Errorf("writer %d: %+v, %v", w, out, err)
						return
					}
					revs[w] = out.Revision
				}
			})
		}
		wg.Wait()
		entries := n.Store().Revision() - before
		if entries > writers*each/4 {
			t.Errorf("%d writes took %d entries", writers*each, entries)
		}
		for i := range writers * each {
			if !has(t, n, i) {
				t.Errorf("write %d is lost", i)
			}
		}
		closed(t, n)
	})
}

func TestPropose_SoleVoterSendsASecondBatchOnlyIfItIsFull(t *testing.T) {
	large := func(c *store.Command) {
		c.Updates[0].Tuple.Caveat, c.Updates[0].Tuple.Context = "large", fmt.Sprintf(`{"a":%q}`, strings.Repeat("x", 60_000))
	}
	for name, tc := range map[string]struct {
		change func(*store.Command)
		full   int
	}{
		"small": {func(*store.Command) {}, 128},
		"large": {large, 5},
		"metadata": {func(c *store.Command) {
			c.Records = []store.RecordUpdate{{Key: store.MetadataRecord, Value: []byte("{}")}}
		}, 1},
	} {
		synctest.Test(t, func(t *testing.T) {
			n, g := gated(t, nil)
			synctest.Wait()
			open := g.block()
			var wg sync.WaitGroup
			for i := range tc.full + 1 {
				c := write(i)
				tc.change(&c)
				wg.Go(func() { propose(t, n, c) })
				synctest.Wait()
				n.proposer.mu.Lock()
				if got, want := len(n.proposer.sent), 1+i/tc.full; got != want {
					t.Errorf("%s: got %d batches in flight after %d commands, want %d", name, got, i+1, want)
				}
				n.proposer.mu.Unlock()
			}
			start := time.Now()
			open()
			wg.Wait()
			if took := time.Since(start); took > 0 {
				t.Errorf("%s: the remaining commands waited for %v, want no delay", name, took)
			}
			closed(t, n)
		})
	}
}

// The deletions of one revision must be limited even if the commands are small. A small command can
// delete many tuples, or tuples with large contexts.
func TestPropose_LimitsWhatARevisionDeletes(t *testing.T) {
	if testing.Short() {
		t.Skip("writes 40 MB of contexts")
	}
	const rows, tuples = 12, 20 // each object's tuples take 1.2 MB
	context := fmt.Sprintf(`{"a":%q}`, strings.Repeat("x", 60_000))
	for _, op := range []store.Op{store.OpReplace, store.OpDelete, store.OpTouch} {
		n, g := gated(t, nil)
		var deletions []store.Command
		for i := range rows {
			fill, empty := write(i), write(i)
			empty.Updates[0].Op = op
			if op != store.OpReplace {
				empty.Updates = nil
			}
			for j := range tuples {
				tp := viewer(i)
				tp.Subject.ID = fmt.Sprint(j)
				if op != store.OpReplace {
					empty.Updates = append(empty.Updates, store.Update{Op: op, Tuple: tp})
				}
				tp.Caveat, tp.Context = "large", context
				fill.Updates = append(fill.Updates, store.Update{Op: store.OpTouch, Tuple: tp})
			}
			propose(t, n, fill)
			deletions = append(deletions, empty)
		}
		open := g.block()
		var pending []Pending
		for _, c := range deletions {
			p, err := n.Submit(t.Context(), c)
			if err != nil {
				t.Error(err)
				break
			}
			pending = append(pending, p)
		}
		open()
		// commands counts the commands of each revision.
		commands := map[uint64]int{}
		for _, p := range pending {
			out, err := p.Wait(t.Context())
			commands[out.Revision]++
			if err != nil || out.Code != store.OK || commands[out.Revision] > 1+queue.MaxBatchDeleted/(tuples*len(context)) {
				t.Fatalf("operation %d: %+v, %v; commands by revision: %v", op, out, err, commands)
			}
		}
	}
}

// The deletions of a large command are not estimated, so it must be the first command of its revision.
func TestPropose_LargeCommandsBeginABatch(t *testing.T) {
	n, g := gated(t, nil)
	open := g.block()
	var pending []Pending
	for i := range maxInFlight + 4 {
		c := write(i)
		for j := range queue.MaxEstimatedUpdates {
			tp := viewer(i)
			tp.Subject.ID = fmt.Sprint("more", j)
			c.Updates = append(c.Updates, store.Update{Op: store.OpDelete, Tuple: tp})
		}
		p, err := n.Submit(t.Context(), c)
		if err != nil {
			t.Error(err)
			break
		}
		pending = append(pending, p)
	}
	open()
	var previous uint64
	for i, p := range pending {
		out, err := p.Wait(t.Context())
		if err != nil || out.Code != store.OK || out.Revision <= previous {
			t.Fatalf("command %d, after revision %d: %+v, %v", i, previous, out, err)
		}
		previous = out.Revision
	}
}

// A caller that cancels while its command is still queued gets ErrNotProposed. A caller that cancels
// later gets ErrUnknownOutcome.
func TestPropose_CanceledCaller(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, g := gated(t, nil)
		open := g.block()
		why := errors.New("lost interest")
		ctx, leave := context.WithCancelCause(t.Context())
		errs := make([]error, 4)
		var wg sync.WaitGroup
		for i := range errs {
			wg.Go(func() { _, errs[i] = n.Propose(ctx, write(i)) })
			synctest.Wait() // the first command is in flight, and the queue grows
		}
		leave(why)
		wg.Wait()
		for i, err := range errs {
			want := ErrNotProposed
			if i == 0 {
				want = ErrUnknownOutcome
			}
			if !errors.Is(err, want) || !errors.Is(err, why) {
				t.Errorf("caller %d: %v, want %v", i, err, want)
			}
		}
		open()
		propose(t, n, write(9))
		for i := range errs {
			if got, want := has(t, n, i), i == 0; got != want {
				t.Errorf("write %d happened: %v, want %v", i, got, want)
			}
		}
		closed(t, n)
	})
}

func TestPropose_RequestIDTakesEffectOnceAcrossRestart(t *testing.T) {
	cfg := testConfig(fastDir(t))
	n := open(t, cfg)
	c := write(1)
	c.RequestID = requestID(time.Now())
	c.Updates[0].Op = store.OpCreate
	first := propose(t, n, c)
	if again := propose(t, n, c); !again.Replayed || again.Revision != first.Revision {
		t.Errorf("the retry returned %+v, want a replay of %+v", again, first)
	}
	closed(t, n)
	n = open(t, cfg)
	if again := propose(t, n, c); !again.Replayed || again.Revision != first.Revision {
		t.Errorf("the retry after a restart returned %+v, want a replay of %+v", again, first)
	}
}

// requestID returns a UUIDv7 created at that time.
func requestID(at time.Time) string {
	ms := at.UnixMilli()
	return fmt.Sprintf("%08x-%04x-7000-8000-000000000001", ms>>16, ms&0xffff)
}

func TestPropose_RejectsWhenTheQueueIsFull(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, g := gated(t, nil)
		// The queue can hold two small commands.
		n.QueueBudget().Limit = 3 * queue.CommandOverhead
		open := g.block()
		var wg sync.WaitGroup
		for i := range 3 {
			wg.Go(func() { propose(t, n, write(i)) })
			synctest.Wait()
		}
		if _, err := n.Propose(t.Context(), write(9)); !errors.Is(err, ErrOverloaded) || !errors.Is(err, ErrNotProposed) {
			t.Errorf("full queue: %v, want ErrOverloaded and ErrNotProposed", err)
		}
		open()
		wg.Wait()
		closed(t, n)
	})
}

func TestPropose_AlmostFullDiskRejectsWritesNotReads(t *testing.T) {
	var free atomic.Int64
	free.Store(1 << 30)
	cfg := testConfig(fastDir(t))
	cfg.FreeDisk = func() (int64, int64, error) { return free.Load(), 1 << 40, nil }
	n := open(t, cfg)
	propose(t, n, write(1))
	free.Store(63 << 20)
	_, err := n.Propose(t.Context(), write(2))
	if !errors.Is(err, ErrDiskFull) || !errors.Is(err, ErrNotProposed) || !strings.Contains(err.Error(), "63 MiB free") {
		t.Errorf("write: %v", err)
	}
	if _, err := n.ReadIndex(t.Context()); err != nil || !has(t, n, 1) {
		t.Errorf("read: %v", err)
	}
	free.Store(1 << 30)
	propose(t, n, write(2))
}

func TestPropose_TimeNeverRunsBackwards(t *testing.T) {
	var now atomic.Int64
	now.Store(1_000)
	cfg := testConfig(fastDir(t))
	cfg.Now = now.Load
	n := open(t, cfg)
	now.Store(10)
	propose(t, n, write(1))
	if got := n.Store().Time(); got != 1_000 {
		t.Errorf("got time %d, want 1000", got)
	}
}

func TestProposeError_KnowsWhatIsCertain(t *testing.T) {
	for err, want := range map[error]error{
		raft.ErrNotLeader:                    ErrNotProposed,
		raft.ErrLeadershipTransferInProgress: ErrNotProposed,
		raft.ErrEnqueueTimeout:               ErrNotProposed,
		raft.ErrLeadershipLost:               ErrUnknownOutcome,
		raft.ErrAbortedByRestore:             ErrUnknownOutcome,
		raft.ErrRaftShutdown:                 ErrUnknownOutcome,
		errors.New("input/output error"):     ErrUnknownOutcome,
	} {
		if got := transport.ProposalError(err); !errors.Is(got, want) || !errors.Is(got, err) {
			t.Errorf("%v: %v, want %v", err, got, want)
		}
	}
}
