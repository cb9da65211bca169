package cluster

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/cluster/member"
)

// A tally holds the hashes that the voters have reported in one round.
type tally struct {
	// voters is the number of all voters, including those without a hash.
	voters int
	// byHash lists the IDs of the voters that have reported each hash.
	byHash map[StateHash][]string
}

// majority returns the hash of a majority of the voters. ok is false if there is none.
func (t tally) majority() (hash StateHash, ok bool) {
	for hash, ids := range t.byHash {
		if len(ids) > t.voters/2 {
			return hash, true
		}
	}
	return StateHash{}, false
}

// contradicting returns the sorted IDs of the voters that have another state than own at the same revision.
func (t tally) contradicting(own StateHash) []string {
	var all []string
	for hash, ids := range t.byHash {
		if hash.Revision == own.Revision && hash.Sum != own.Sum {
			all = append(all, ids...)
		}
	}
	slices.Sort(all)
	return all
}

// pollVoters asks the voters for their hashes in a round. It returns as soon as a majority agrees, and
// otherwise when all have answered or failed.
func (n *Node) pollVoters(ctx context.Context, marker string) tally {
	voters := n.votingMembers()
	return n.pollPresent(ctx, marker, voters, make([]error, len(voters)))
}

// pollPresent is like pollVoters, but skips the voters that startRound has reported as absent. Such a voter
// may have learned of the marker only after applying it, and would not answer before hashMarkerTimeout.
func (n *Node) pollPresent(ctx context.Context, marker string, voters []raft.Server, absent []error) tally {
	ctx, cancel := context.WithTimeout(ctx, defaultHashInterval)
	defer cancel()
	t := tally{voters: len(voters), byHash: map[StateHash][]string{}}
	var mu sync.Mutex // guards t.byHash
	n.forEachMember(voters, func(i int, _ Peer) {
		if absent[i] != nil {
			return
		}
		report, err := n.hasherOf(voters[i]).Hash(ctx, HashRequest{Marker: marker})
		if err != nil || report.Problem != "" {
			return
		}
		mu.Lock()
		defer mu.Unlock()
		t.byHash[report.Hash] = append(t.byHash[report.Hash], string(voters[i].ID))
		if _, ok := t.majority(); ok {
			cancel()
		}
	})
	return t
}

// judge compares this node's hash with those of the voters, and reports whether a majority has confirmed
// it. It isolates the node if a majority has another hash. discards is passed to isolate.
func (n *Node) judge(discards uint64, own StateHash, t tally) (isConfirmed bool) {
	agreed, hasMajority := t.majority()
	others := strings.Join(t.contradicting(own), ", ")
	switch {
	case hasMajority && agreed == own:
		n.alarms.Clear(member.AlarmNoAgreement)
		return true
	case others == "":
		// Too few voters have a hash at this revision.
	case hasMajority:
		n.isolate(discards, divergence{IsOutvoted: true, Detail: fmt.Sprintf(
			"At revision %d, the state had the hash %.16s, but a majority of the voters had %.16s.", own.Revision, own, agreed)})
	default:
		n.alarms.Raise(member.AlarmNoAgreement, fmt.Sprintf(
			"At revision %d, the state differed from that of %s, and no majority of the %d voters had the same state. Some node gives wrong answers. "+
				"Start the voters that are down, and run \"pemba cluster status --hash\".", own.Revision, others, t.voters))
	}
	return false
}
