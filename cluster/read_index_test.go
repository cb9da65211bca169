package cluster

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

func TestReadIndex_ManyCallersShareRounds(t *testing.T) {
	labTest(t, func(t *testing.T, l *lab) {
		ids := l.startThree(t, nil)
		n := l.nodes[l.leaderOf(t, ids...)]
		l.delay(30*time.Millisecond, ids...)
		var wg sync.WaitGroup
		rounds := map[*round]bool{}
		var mu sync.Mutex
		for range 10_000 {
			wg.Go(func() {
				r := n.reader.join()
				mu.Lock()
				rounds[r] = true
				mu.Unlock()
				<-r.done
				if r.err != nil {
					t.Error(r.err)
				}
			})
		}
		wg.Wait()
		if len(rounds) > 2 {
			t.Errorf("10,000 callers took %d rounds, want at most 2", len(rounds))
		}
	})
}

func TestReadIndex_NewcomerJoinsTheNextRound(t *testing.T) {
	r := reader{wake: make(chan struct{}, 1)}
	first := r.join()
	if r.join() != first {
		t.Error("two callers before the round starts share it")
	}
	r.take()
	if r.join() == first {
		t.Error("a caller joined a round under way")
	}
}

// No-ops, barriers and configurations never reach the store, so a read must not
// wait for their indexes.
func TestReadIndex_IsACommandsRevision(t *testing.T) {
	cfg := testConfig(fastDir(t))
	n := open(t, cfg)
	propose(t, n, write(1))
	for range 3 {
		want := n.Store().Revision()
		closed(t, n)
		n = open(t, cfg)
		got, err := n.ReadIndex(t.Context())
		if err != nil || got != want || n.Status().CommitIndex <= want {
			t.Errorf("read index %d, %v; want %d; status %+v", got, err, want, n.Status())
		}
	}
}

func TestWait_WakesInOrderAndLeavesOnContext(t *testing.T) {
	n := open(t, testConfig(fastDir(t)))
	base := n.Store().Revision()
	ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
	defer cancel()
	if err := n.Wait(ctx, base+3); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("got %v, want context.DeadlineExceeded", err)
	}
	if len(n.applied.waiters) != 0 {
		t.Error("a waiter that left is still there")
	}
	var wg sync.WaitGroup
	for i := range uint64(50) {
		wg.Go(func() {
			want := base + 1 + i%3
			if err := n.Wait(t.Context(), want); err != nil || n.Store().Revision() < want {
				t.Errorf("wait for %d: %v at %d", want, err, n.Store().Revision())
			}
		})
	}
	for i := range 3 {
		propose(t, n, write(i))
	}
	wg.Wait()
}

// Raft's VerifyLeader also counts the responses of nonvoters. They prove nothing, because the voters may
// follow another leader.
func TestReadIndex_NonvotersDoNotConfirmALeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLab(t)
		ids := l.startThree(t, nil)
		for _, id := range []string{"r1", "r2"} {
			cfg := l.config(id, "n1")
			cfg.Nonvoter = true
			l.start(t, cfg)
		}
		l.awaitReady(t, "r1", "r2")
		leader := l.leaderOf(t, ids...)
		l.partition([]string{leader, "r1", "r2"}, followers(leader, ids))
		<-time.After(50 * time.Millisecond) // pending responses arrive
		n := l.nodes[leader]
		if rev, err := l.nodes["r1"].reader.joinRound(t.Context()); err == nil {
			t.Errorf("confirmed at %d by the nonvoter that asked", rev)
		}
		for n.IsLeader() { // until its lease ends
			if rev, err := n.reader.joinRound(t.Context()); err == nil {
				t.Errorf("confirmed at %d by nonvoters", rev)
				break
			}
			<-time.After(10 * time.Millisecond)
		}
		l.heal()
		l.leaderOf(t, ids...)
		l.end(t)
	})
}

// Fast responses from nearby nonvoters must not keep a leader from waiting for distant voters.
func TestReadIndex_WaitsForVotersFarAway(t *testing.T) {
	labTest(t, func(t *testing.T, l *lab) {
		ids := l.startThree(t, nil)
		leader := l.leaderOf(t, ids...)
		l.delay(30*time.Millisecond, followers(leader, ids)...)
		cfg := l.config("r1", "n1")
		cfg.Nonvoter = true
		l.start(t, cfg)
		l.awaitReady(t, "r1")
		for range 10 {
			if _, err := l.nodes[leader].reader.joinRound(t.Context()); err != nil {
				t.Error(err)
			}
		}
	})
}

// If a leader cannot serve a read, the error must not be ErrUnknownOutcome.
func TestReadIndex_LeaderErrorIsNotAnUnknownOutcome(t *testing.T) {
	labTest(t, func(t *testing.T, l *lab) {
		ids := l.startThree(t, nil)
		leader := l.leaderOf(t, ids...)
		rest := followers(leader, ids)
		l.blockRaft(leader, rest[0])
		l.blockRaft(leader, rest[1])
		for l.nodes[leader].IsLeader() {
			<-time.After(10 * time.Millisecond)
		}
		_, err := l.nodes[rest[0]].reader.requestReadIndex(nil) // the follower has not noticed yet
		if !errors.Is(err, ErrNotLeader) || !strings.Contains(err.Error(), "the leader answers") || errors.Is(err, ErrUnknownOutcome) {
			t.Errorf("got %v, want the leader's ErrNotLeader and not ErrUnknownOutcome", err)
		}
		l.heal()
	})
}

func TestReadIndex_LeaderContactsOnlyItsQuickestFollower(t *testing.T) {
	labTest(t, func(t *testing.T, l *lab) {
		ids := l.startThree(t, nil)
		n := l.nodes[l.leaderOf(t, ids...)]
		read := func() time.Duration {
			began := time.Now()
			if _, err := n.ReadIndex(t.Context()); err != nil {
				t.Fatal(err)
			}
			synctest.Wait()
			return time.Since(began)
		}
		read()
		// The logical clock advances once for each round, and once for each request.
		before := n.transport.Followers.Tick()
		read()
		if requests := n.transport.Followers.Tick() - before - 2; requests != 1 {
			t.Errorf("a read took %d requests, want 1", requests)
		}

		// When that follower becomes slow, one read waits briefly, and later reads use the other follower.
		l.delay(time.Second, string(n.reader.quickVoters[0]))
		if first, second := read(), read(); first > broadcastAfter || second > 0 {
			t.Errorf("beside a slow follower, two reads took %v and %v, want at most %v and 0", first, second, broadcastAfter)
		}
	})
}
