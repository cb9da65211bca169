package cluster

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/pemba-authz/pemba/internal/unixnano"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/tuple"
)

// seeds returns n seeds, or only PEMBA_SEED if it is set. It returns many more in "make sim", and
// a third as many in a short run or under the race detector.
func seeds(t *testing.T, n int) []uint64 {
	t.Helper()
	switch {
	case os.Getenv("PEMBA_SIM") != "":
		n *= 50
	case harness.UnderRace || testing.Short():
		n = (n + 2) / 3
	}
	if s, err := strconv.ParseUint(os.Getenv("PEMBA_SEED"), 10, 64); err == nil {
		return []uint64{s}
	}
	out := make([]uint64, n)
	for i := range out {
		out[i] = newSeed(i)
	}
	return out
}

// newSeed returns the seed of run i: random in simulations, otherwise always the same.
func newSeed(i int) uint64 {
	if os.Getenv("PEMBA_SIM") != "" {
		return rand.Uint64()
	}
	return uint64(i + 1)
}

func newRand(seed uint64) *rand.Rand { return rand.New(rand.NewPCG(seed, 0)) }

// followers returns ids without the leader.
func followers(leader string, ids []string) []string {
	var out []string
	for _, id := range ids {
		if id != leader {
			out = append(out, id)
		}
	}
	return out
}

// Commands that one goroutine submits on a follower take effect in order.
func TestForward_KeepsTheOrderOfSubmits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLab(t)
		ids := l.startThree(t, nil)
		leader := l.leaderOf(t, ids...)
		follower := l.nodes[followers(leader, ids)[0]]
		var pending []Pending
		for i := range 500 {
			c := write(1)
			c.Updates[0].Tuple.ExpireTime = unixnano.Expiry(int64(1+i) * int64(time.Hour) * 1e6)
			if i == 250 {
				if _, err := l.nodes[leader].TransferLeadership(t.Context(), ""); err != nil {
					t.Fatal(err)
				}
			}
			p, err := follower.Submit(t.Context(), c)
			if err != nil {
				continue // no leader at this moment
			}
			pending = append(pending, p)
		}
		last := uint64(0)
		for _, p := range pending {
			out, err := p.Wait(t.Context())
			if err != nil {
				continue
			}
			if out.Revision < last {
				t.Errorf("revision %d after %d", out.Revision, last)
			}
			last = out.Revision
		}
		l.end(t)
	})
}

func TestForward_RejectionsOfTheLeaderKeepTheirMeaning(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLab(t)
		var isFull atomic.Bool
		ids := l.startThree(t, func(c *Config) {
			c.FreeDisk = func() (int64, int64, error) {
				if isFull.Load() {
					return 0, 1 << 40, nil
				}
				return 1 << 40, 1 << 40, nil
			}
		})
		follower := l.nodes[followers(l.leaderOf(t, ids...), ids)[0]]
		isFull.Store(true)
		if _, err := follower.Propose(t.Context(), write(1)); !errors.Is(err, ErrNotProposed) || !errors.Is(err, ErrDiskFull) {
			t.Errorf("got %v, want ErrNotProposed and ErrDiskFull", err)
		}
		isFull.Store(false)
		// The leader may have polled the followers while their disks were full.
		<-time.After(2 * diskInterval)
		c := write(1)
		c.Tenant = "nobody"
		if out, err := follower.Propose(t.Context(), c); err != nil || out.Code != store.CodeTenantUnknown {
			t.Errorf("got %+v, %v; want CodeTenantUnknown", out, err)
		}
		l.end(t)
	})
}

func TestForward_WithoutALeaderGivesUpAfterAWhile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLab(t)
		ids := l.startThree(t, nil)
		for _, id := range ids {
			l.cut(id)
		}
		<-time.After(5 * time.Second)
		start := time.Now()
		if _, err := l.nodes["n1"].Propose(t.Context(), write(1)); !errors.Is(err, ErrNotProposed) || !errors.Is(err, ErrNotLeader) {
			t.Errorf("got %v, want ErrNotProposed and ErrNotLeader", err)
		}
		if _, err := l.nodes["n2"].ReadIndex(t.Context()); !errors.Is(err, ErrNotLeader) {
			t.Errorf("got %v, want ErrNotLeader", err)
		}
		if took := time.Since(start); took < 5*time.Second || took > 12*time.Second {
			t.Errorf("the attempts took %v, want 5s to 12s", took)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := l.nodes["n3"].Propose(ctx, write(1)); !errors.Is(err, ErrNotProposed) {
			t.Errorf("got %v, want ErrNotProposed", err)
		}
		for _, id := range ids {
			l.reconnect(id)
		}
		l.leaderOf(t, ids...)
		l.end(t)
	})
}

// A follower may receive heartbeats but get no responses to its forwarded requests. It must then return an
// error soon enough for the caller to try another node.
func TestForward_GivesUpOnAnUnresponsiveLeader(t *testing.T) {
	labTest(t, func(t *testing.T, l *lab) {
		ids := l.startThree(t, nil)
		follower := l.nodes[followers(l.leaderOf(t, ids...), ids)[0]].Node
		l.unresponsive.Store(true)
		search, attempt := searchTimeouts*follower.cfg.ElectionTimeout, follower.cfg.HeartbeatTimeout
		var wg sync.WaitGroup
		for i := range 5 {
			wg.Go(func() {
				<-time.After(time.Duration(i) * 700 * time.Millisecond)
				start := time.Now()
				_, err := follower.ReadIndex(t.Context())
				if took := time.Since(start); !errors.Is(err, ErrNotLeader) || took > search {
					t.Errorf("a read index took %v: %v", took, err)
				}
			})
		}
		wg.Go(func() {
			start := time.Now()
			_, err := follower.Propose(t.Context(), write(1))
			if took := time.Since(start); !errors.Is(err, ErrNotLeader) || !errors.Is(err, ErrNotProposed) || took > search+attempt {
				t.Errorf("a write took %v: %v", took, err)
			}
		})
		wg.Wait()
	})
}

// ledger records the results that writers have received.
type ledger struct {
	mu sync.Mutex
	// outcomes holds the error of each write, which is nil if it was acknowledged. Guarded by mu.
	outcomes map[int]error
	newest   uint64 // highest acknowledged revision; guarded by mu
}

func (l *ledger) note(i int, rev uint64, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.outcomes[i] = err
	l.newest = max(l.newest, rev)
}

func (l *ledger) acknowledged() uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.newest
}

// work writes and reads on n until ctx ends, and checks each read index.
func (l *ledger) work(ctx context.Context, t *testing.T, n *Node, base int) {
	for i := base; ctx.Err() == nil; i++ {
		if i%4 == 3 {
			want := l.acknowledged()
			limited, cancel := context.WithTimeout(ctx, 3*time.Second)
			if rev, err := n.ReadIndex(limited); err == nil && rev < want {
				t.Errorf("read index %d on %s, acknowledged before: %d", rev, n.cfg.NodeID, want)
			}
			cancel()
			continue
		}
		limited, cancel := context.WithTimeout(ctx, 2*time.Second)
		out, err := n.Propose(limited, write(i))
		cancel()
		if err == nil {
			err = out.Err()
		}
		l.note(i, out.Revision, err)
		if err != nil && errors.Is(err, ErrNotProposed) == errors.Is(err, ErrUnknownOutcome) {
			t.Errorf("write %d: neither or both: %v", i, err)
		}
		<-time.After(20 * time.Millisecond)
	}
}

// check compares the recorded results with the store.
func (l *ledger) check(t *testing.T, n *Node) {
	t.Helper()
	v, err := n.Store().View(DefaultTenant, 0)
	if err != nil {
		t.Fatal(err)
	}
	there := map[string]bool{}
	for tu := range v.Tuples(tuple.Filter{}) {
		there[tu.Object.ID] = true
	}
	counts := [3]int{}
	for i, fate := range l.outcomes {
		is := there[fmt.Sprint(i)]
		switch {
		case fate == nil:
			counts[0]++
			if !is {
				t.Errorf("acknowledged write %d is lost", i)
			}
		case errors.Is(fate, ErrNotProposed):
			counts[1]++
			if is {
				t.Errorf("write %d is there, but surely did not happen: %v", i, fate)
			}
		default:
			counts[2]++
		}
	}
	t.Logf("%d writes acknowledged, %d not proposed, %d unknown", counts[0], counts[1], counts[2])
}

// Writers on all nodes receive correct results while leaders are disconnected,
// transfer leadership and stop.
func TestForward_OutcomesAreTrueWhileLeadersCrash(t *testing.T) {
	for _, seed := range seeds(t, 3) {
		t.Run(fmt.Sprintf("PEMBA_SEED=%d", seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l, rng := newLab(t), newRand(seed)
				ids := l.startThree(t, nil)
				g := &ledger{outcomes: map[int]error{}}
				ctx, stop := context.WithCancel(t.Context())
				var wg sync.WaitGroup
				for i, id := range ids {
					for w := range 2 {
						wg.Go(func() { g.work(ctx, t, l.nodes[id].Node, (2*i+w)*1_000_000) })
					}
				}
				for range 8 {
					<-time.After(time.Duration(rng.IntN(2000)) * time.Millisecond)
					victim := ids[rng.IntN(3)]
					if now, _ := l.nodes["n1"].transport.Leader(); now != "" && rng.IntN(3) > 0 {
						victim = now
					}
					switch rng.IntN(3) {
					case 0:
						limited, cancel := context.WithTimeout(ctx, 2*time.Second)
						_, _ = l.nodes[victim].TransferLeadership(limited, "")
						cancel()
					default:
						l.cut(victim)
						<-time.After(time.Duration(rng.IntN(6000)) * time.Millisecond)
						l.reconnect(victim)
					}
				}
				<-time.After(3 * time.Second)
				stop()
				wg.Wait()
				l.leaderOf(t, ids...)
				if _, err := l.nodes["n1"].ReadIndex(t.Context()); err != nil {
					t.Fatal(err)
				}
				n := l.nodes[l.leaderOf(t, ids...)]
				if err := n.Wait(t.Context(), g.acknowledged()); err != nil {
					t.Fatal(err)
				}
				g.check(t, n.Node)
				l.end(t)
			})
		})
	}
}

// Followers must learn of a commit at once, without waiting for the next write or a CommitTimeout.
func TestPipeline_SendsCommitsAtOnce(t *testing.T) {
	if harness.UnderRace {
		t.Skip("without pipelines, see labWire")
	}
	labTest(t, func(t *testing.T, l *lab) {
		ids := l.startThree(t, func(c *Config) { c.CommitTimeout = 200 * time.Millisecond })
		leader := l.leaderOf(t, ids...)
		<-time.After(time.Second) // until Raft uses pipelines
		for i := range 10 {
			rev := propose(t, l.nodes[leader].Node, write(i)).Revision
			begun := time.Now()
			for _, id := range followers(leader, ids) {
				if err := l.nodes[id].Wait(t.Context(), rev); err != nil {
					t.Fatal(err)
				}
			}
			if took := time.Since(begun); took > 0 {
				t.Errorf("write %d reaches the followers %v after its acknowledgment", i, took)
			}
		}
	})
}
