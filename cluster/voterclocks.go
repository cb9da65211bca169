package cluster

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/cluster/member"
	"github.com/pemba-authz/pemba/store"
)

// voterClocks compares the wall clocks of the voters with this node's copy of the cluster's time.
type voterClocks struct {
	member.Clocks
	// known is the latest cluster's time that another voter has reported, or 0 if none knows it.
	known int64
}

// readVoterClocks asks all voters in parallel, and waits at most clockCheckInterval for their answers.
// version is that of the store.Clock.
func (n *Node) readVoterClocks(ctx context.Context, version uint64) voterClocks {
	ctx, cancel := context.WithTimeout(ctx, clockCheckInterval)
	defer cancel()
	voters := slices.DeleteFunc(slices.Clone(n.members()), func(m raft.Server) bool { return m.Suffrage != raft.Voter })
	clocks := voterClocks{Clocks: member.Clocks{Quorum: len(voters)/2 + 1}}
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
		clocks.Offsets = append(clocks.Offsets, offset)
		if s.TimeVersion == version {
			clocks.known = max(clocks.known, s.Time)
		}
	})
	slices.Sort(clocks.Offsets)
	return clocks
}

// downtime returns how far to advance a time that continues from before a restart. It is the lower
// median of the clocks. A minority that is behind is ignored, because the time has passed it already.
func (v *voterClocks) downtime() time.Duration {
	if v.HasQuorum() && v.AtMost() < -store.ClockTolerance {
		return 0
	}
	i := slices.IndexFunc(v.Offsets, func(d time.Duration) bool { return d >= -store.ClockTolerance })
	if i < 0 {
		return 0
	}
	plausible := v.Offsets[i:]
	return max(plausible[(len(plausible)-1)/2], 0)
}
