package cluster

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/store"
)

// voterClocks compares the wall clocks of the voters with this node's copy of the cluster's time.
type voterClocks struct {
	// offsets holds how far each voter that answered is ahead, in ascending order.
	offsets []time.Duration
	// quorum is the size of a majority of the voters.
	quorum int
	// known is the latest cluster's time that another voter has reported, or 0 if none knows it.
	known int64
}

// readVoterClocks asks all voters in parallel, and waits at most clockCheckInterval for their answers.
// version is that of the store.Clock.
func (n *Node) readVoterClocks(ctx context.Context, version uint64) voterClocks {
	ctx, cancel := context.WithTimeout(ctx, clockCheckInterval)
	defer cancel()
	voters := slices.DeleteFunc(slices.Clone(n.members()), func(m raft.Server) bool { return m.Suffrage != raft.Voter })
	clocks := voterClocks{quorum: len(voters)/2 + 1}
	var mu sync.Mutex
	n.forEachMember(voters, func(i int, p Peer) {
		asked := n.clock.now()
		s := NodeStatus{Clock: n.cfg.Now()}
		if string(voters[i].ID) != n.cfg.NodeID {
			s = n.statusOf(ctx, voters[i], p)
		}
		if s.Problem != "" {
			return
		}
		offset := n.clock.offsetOf(s.Clock, asked)
		mu.Lock()
		defer mu.Unlock()
		clocks.offsets = append(clocks.offsets, offset)
		if s.TimeVersion == version {
			clocks.known = max(clocks.known, s.Time)
		}
	})
	slices.Sort(clocks.offsets)
	return clocks
}

// hasQuorum reports whether a majority has answered. The methods atLeast, atMost and offset require that.
func (v *voterClocks) hasQuorum() bool { return len(v.offsets) >= v.quorum }

// atLeast returns the highest offset that a majority reaches.
func (v *voterClocks) atLeast() time.Duration { return v.offsets[len(v.offsets)-v.quorum] }

// atMost returns the lowest offset that a majority does not exceed.
func (v *voterClocks) atMost() time.Duration { return v.offsets[v.quorum-1] }

// offset returns how far a majority is ahead, or behind if it is negative. It is 0 if neither is the case.
func (v *voterClocks) offset() time.Duration { return min(max(0, v.atLeast()), v.atMost()) }

// downtime returns how far to advance a time that continues from before a restart. It is the lower
// median of the clocks. A minority that is behind is ignored, because the time has passed it already.
func (v *voterClocks) downtime() time.Duration {
	if v.hasQuorum() && v.atMost() < -store.ClockTolerance {
		return 0
	}
	i := slices.IndexFunc(v.offsets, func(d time.Duration) bool { return d >= -store.ClockTolerance })
	if i < 0 {
		return 0
	}
	plausible := v.offsets[i:]
	return max(plausible[(len(plausible)-1)/2], 0)
}

// returnedFrom returns the total size of the newest jumps from which the clocks of a majority have
// returned, or 0 if they agree with no time before a jump.
func (v *voterClocks) returnedFrom(jumps []store.Jump) (best time.Duration) {
	var total time.Duration
	for _, j := range slices.Backward(jumps) {
		if j.NeedsOperator {
			break
		}
		total += j.By
		agreeing := 0
		for _, offset := range v.offsets {
			if (offset + total).Abs() <= min(store.ClockTolerance, total/2) {
				agreeing++
			}
		}
		if agreeing >= v.quorum && (v.offset()+total).Abs() < (v.offset()+best).Abs() {
			best = total
		}
	}
	return best
}
