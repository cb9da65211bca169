package cluster

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/commitlog/clock"
)

// problems returns what the running nodes report about themselves and each other. It takes up to a second.
func (s *sim) problems() []commitlog.Problem {
	ids := s.running()
	lists := make([][]commitlog.Problem, len(ids))
	var wg sync.WaitGroup
	for i, id := range ids {
		n := s.l.nodes[id]
		wg.Go(func() {
			for _, other := range n.Nodes(context.Background()) {
				if other.ID != id {
					// A node that is stale reports that itself.
					lists[i] = append(lists[i], other.Problems(false)...)
				}
			}
			lists[i] = append(lists[i], n.Problems()...)
		})
	}
	wg.Wait()
	return slices.Concat(lists...)
}

func isCritical(p commitlog.Problem) bool { return p.Severity == commitlog.Critical }

// tupleCounts returns the number of tuples on each running node. Unlike the revision, it changes only with the clients' writes.
func (s *sim) tupleCounts() map[string]int64 {
	counts := map[string]int64{}
	for id, n := range s.l.nodes {
		counts[id] = n.store.Stats().Tuples
	}
	return counts
}

// checkOutageIsReported leaves the faults in place. If no write commits for a minute, a node must report a critical
// problem at the end of that minute.
func (s *sim) checkOutageIsReported() {
	s.log.Info("the faults stay")
	s.runFor(2 * time.Second) // The last fault may need a large write to take effect.
	began, acks, counts := time.Now(), s.clients.acks(), s.tupleCounts()
	isReported := false
	for time.Since(began) < time.Minute {
		if !isReported && time.Since(began) >= 55*time.Second {
			isReported = slices.ContainsFunc(s.problems(), isCritical)
		}
		s.runFor(500 * time.Millisecond)
		if s.clients.acks() > acks || !maps.Equal(counts, s.tupleCounts()) {
			return
		}
	}
	s.totals.outages++
	if !isReported {
		s.errorf("no write has committed for a minute, but no node reports a critical problem: %+v", s.problems())
	}
}

// checkRecovery ends all faults. Without any other help, all problems must clear, and all nodes must accept writes again.
func (s *sim) checkRecovery() {
	s.heal()
	s.repairClocks()
	s.repairDisks()
	s.restart()
	s.runFor(simCallTimeout) // Pending operations end.
	// A watermark that is ahead advances at half speed until the clock has caught up.
	limit := time.Minute + 2*s.smallLeaps
	for began := time.Now(); ; s.runFor(250 * time.Millisecond) {
		err := s.requireRecovered()
		if err == nil {
			s.log.Info("the cluster has recovered")
			return
		}
		if time.Since(began) > limit {
			s.errorf("%v after the faults have ended, %v", limit, err)
			s.t.FailNow()
		}
	}
}

// requireRecovered returns an error that describes why the cluster is not healthy yet, or nil if it is.
func (s *sim) requireRecovered() error {
	if n := s.l.network.inTransit.Load(); n > 0 {
		return fmt.Errorf("%d delayed messages have not arrived", n)
	}
	if list := s.problems(); len(list) > 0 {
		return fmt.Errorf("problems remain: %+v", list)
	}
	ctx, cancel := context.WithTimeout(context.Background(), simCallTimeout)
	defer cancel()
	for _, id := range s.running() {
		out, err := s.l.nodes[id].Propose(ctx, enlarged(write(0)))
		if err != nil {
			return fmt.Errorf("a write on %s fails: %w", id, err)
		}
		if err := out.Err(); err != nil {
			return fmt.Errorf("a write on %s is rejected: %w", id, err)
		}
	}
	for _, id := range s.running() {
		if !s.hasConverged(id) {
			return fmt.Errorf("%s is not an up-to-date member", id)
		}
	}
	return nil
}

// hasConverged reports whether the leader considers the node an up-to-date member.
func (s *sim) hasConverged(id string) bool {
	n := s.l.nodes[id]
	to, _ := n.transport.Leader()
	leader := s.l.nodes[to]
	if !n.Ready() || n.LastContact() > time.Second || leader == nil || len(leader.membership.lock) > 0 {
		return false
	}
	m, is := leader.member(id)
	r, has, err := leader.memberRecord(id)
	return is && string(m.Address) == n.addr() && has && err == nil && !r.Removed
}

// checkTime checks that one faulty clock moves neither the log's time nor another node's time.
func (s *sim) checkTime() {
	limit := clock.Tolerance + time.Second + s.smallLeaps
	for id, n := range s.l.nodes {
		if d := time.Until(time.Unix(0, n.store.Time())); d > limit {
			s.errorf("the log's time on %s is %v ahead, want at most %v", id, d, limit)
			s.t.FailNow()
		}
		if d := time.Until(n.Now()); d.Abs() > limit && id != s.faultyClock {
			s.errorf("%s has a correct clock, but its time is off by %v, want at most %v", id, d, limit)
			s.t.FailNow()
		}
	}
}
