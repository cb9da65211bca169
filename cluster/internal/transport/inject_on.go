//go:build faults

package transport

import (
	"math/rand/v2"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/internal/system/faulty"
)

// slowNetwork delays votes and entries, but not heartbeats. The control file "slow-votes" contains the
// minimum and maximum delay for responses to this node's vote requests. The control file "slow-to" contains
// an address, and the delay for messages to that address.
type slowNetwork struct{ *network }

func withFaults(n *network) raft.Transport { return &slowNetwork{n} }

// delayMessage sleeps if the control file "slow-to" names target.
func delayMessage(target raft.ServerAddress) {
	text, _ := faulty.Control("slow-to")
	if addr, lag, ok := strings.Cut(text, " "); ok && addr == string(target) {
		if d, err := time.ParseDuration(lag); err == nil {
			time.Sleep(d)
		}
	}
}

func (s *slowNetwork) RequestVote(id raft.ServerID, target raft.ServerAddress, args *raft.RequestVoteRequest, resp *raft.RequestVoteResponse) error {
	delayMessage(target)
	err := s.network.RequestVote(id, target, args, resp)
	text, _ := faulty.Control("slow-votes")
	low, high, _ := strings.Cut(text, " ")
	lo, loErr := time.ParseDuration(low)
	hi, hiErr := time.ParseDuration(high)
	if loErr == nil && hiErr == nil && lo < hi {
		time.Sleep(lo + rand.N(hi-lo))
	}
	return err
}

func (s *slowNetwork) AppendEntries(id raft.ServerID, target raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	if !isHeartbeat(args) {
		delayMessage(target)
	}
	return s.network.AppendEntries(id, target, args, resp)
}
