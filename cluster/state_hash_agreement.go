package cluster

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/pemba-authz/pemba/commitlog"
)

// A tally holds the state hashes that the voters have reported in one hash round.
type tally struct {
	// voters is the total number of voters, including voters that reported no hash.
	voters int
	// byHash lists the IDs of the voters that have reported each hash.
	byHash map[StateHash][]string
}

// majority returns the hash that a majority of the voters has reported. ok is false if no hash has a
// majority.
func (t tally) majority() (hash StateHash, ok bool) {
	for hash, ids := range t.byHash {
		if len(ids) > t.voters/2 {
			return hash, true
		}
	}
	return StateHash{}, false
}

// contradicting returns the sorted IDs of the voters that disagree with the given hash: they reported a
// different hash for the same revision.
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

// pollVoters collects the voters' hashes for round r. It returns as soon as a majority agrees, or else when
// every request has completed. It ignores hashes from nodes that run a different version.
func (vf *verifier) pollVoters(r *hashRound) tally {
	voters := vf.transport.Voters()
	ctx, cancel := context.WithTimeout(r.ctx, DefaultVerifyInterval)
	defer cancel()

	t := tally{voters: len(voters), byHash: map[StateHash][]string{}}
	var mu sync.Mutex // guards t.byHash
	vf.forEachMember(voters, func(i int, p Peer) {
		report, err := vf.fetchHash(ctx, p, r.marker)
		if err != nil || report.Problem != "" || report.Version != vf.cfg.Version {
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

// judgeIndex handles a failed index check, which means that an index on this node contradicts the node's
// data. Normally it stops the node, because a restart rebuilds the index.
//
// If there are other voters and no majority has passed the check, judgeIndex only raises an alarm. The check
// itself may then have a bug, which must not stop every node.
func (vf *verifier) judgeIndex(corruption error, t tally) {
	if _, hasPassed := t.majority(); hasPassed || vf.isSoleVoter() {
		vf.fail(fmt.Errorf("%w; check the memory of the machine, and start the node again, which rebuilds its indexes", corruption))
		return
	}
	vf.alarms.Raise(commitlog.AlarmDataDiverged, fmt.Sprintf("The node's index check failed: %s. No majority of the voters has passed the same "+
		"check, so the node continues, but it may give wrong answers. Restart one node at a time, and run \"pemba cluster status --hash\".", problemText(corruption)))
}

// judgeHash compares this node's hash with the voters' hashes, and reports whether a majority agrees with it.
// If a majority agrees on a different hash, judgeHash stops the node permanently.
func (vf *verifier) judgeHash(own StateHash, t tally) (isConfirmed bool) {
	agreed, hasMajority := t.majority()
	others := strings.Join(t.contradicting(own), ", ")
	switch {
	case hasMajority && agreed == own:
		vf.alarms.Clear(commitlog.AlarmDataDiverged)
		return true
	case others == "":
		// Too few voters have a hash at this revision.
	case hasMajority && agreed.Revision == own.Revision:
		vf.stopPermanently(fmt.Sprintf("at revision %d, its state had the hash %.16s, but a majority of the voters had %.16s; check the memory of its machine",
			own.Revision, own, agreed))
	default:
		vf.alarms.Raise(commitlog.AlarmDataDiverged, fmt.Sprintf(
			"At revision %d, the state differed from that of %s, and no majority of the %d voters had the same state. At least one node returns wrong results. "+
				"Start the voters that are down, and run \"pemba cluster status --hash\".", own.Revision, others, t.voters))
	}
	return false
}
