package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/cluster/member"
	"github.com/pemba-authz/pemba/store"
)

// These constants bound the pause after a failed attempt to repair the node.
const (
	minRepairPause = 250 * time.Millisecond
	maxRepairPause = 10 * time.Second
)

// A repair replaces the state of an isolated node. Its fields record the steps that have succeeded, so
// that another attempt does not repeat them.
type repair struct {
	node  *Node
	cause divergence
	// isAnnounced says that store.DivergenceRecord has been written.
	isAnnounced bool
	// copies counts the attempts to copy the state of another node.
	copies int
	// source describes where the new state is from. It is empty until the store has been replaced.
	source string
	// hasSuspectSnapshots says that the new state is not from this node's snapshots, which must be replaced.
	hasSuspectSnapshots bool
}

// repairDivergence runs until the node stops, and repairs the node whenever it has been isolated.
func (n *Node) repairDivergence() {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	n.cancelOnStop(ctx, cancel)
	for n.awaitIsolation(true, nil) && ctx.Err() == nil {
		r := &repair{node: n, cause: n.isolation.latestCause()}
		r.run(ctx)
	}
}

// run repeats the repair until it succeeds or ctx ends.
func (r *repair) run(ctx context.Context) {
	n := r.node
	for pause := minRepairPause; ; pause = min(2*pause, maxRepairPause) {
		began := time.Now()
		err := r.attempt(ctx)
		if err == nil {
			break
		}
		if ctx.Err() != nil {
			return
		}
		n.log.Warn("replace the diverged state", "err", err)
		n.alarms.Raise(member.AlarmDiverged, fmt.Sprintf("%s The node answers no requests, and could not replace its data yet: %v.", r.cause.Detail, err))
		// A long attempt has also cost other members much work.
		if !sleep(ctx, pause+time.Since(began)/2) {
			return
		}
	}
	n.log.Warn("the diverged state has been replaced, and the node answers again", "source", r.source, "finding", r.cause.Detail)
	// A node that has rebuilt its state by itself may have had no leader so far.
	for pause := time.Duration(0); !r.isAnnounced && !n.isIsolated() && sleep(ctx, pause); pause = minRepairPause {
		_ = r.announce(ctx) // the loop tries again
	}
}

// attempt takes the remaining steps of the repair.
func (r *repair) attempt(ctx context.Context) error {
	n := r.node
	if r.source == "" {
		if err := r.replaceStore(ctx); err != nil {
			return err
		}
	}
	if r.hasSuspectSnapshots {
		if err := n.Snapshot(); err != nil {
			return err
		}
		if err := n.disk.snaps.removeOlder(); err != nil {
			return fmt.Errorf("remove the old snapshots: %w", err)
		}
	}
	return n.endIsolation()
}

// announce records the divergence in the cluster's state, which makes all replicas load their data again.
func (r *repair) announce(ctx context.Context) error {
	if r.isAnnounced {
		return nil
	}
	if err := r.node.writeSystemRecord(ctx, store.DivergenceRecord, r.node.cfg.NodeID); err != nil {
		return fmt.Errorf("record the divergence: %w", err)
	}
	r.isAnnounced = true
	return nil
}

// replaceStore replaces the discarded state by that of the majority. If too many voters are isolated
// to form one, a node that has never been outvoted uses its own disk instead.
func (r *repair) replaceStore(ctx context.Context) error {
	n := r.node
	voters := n.votingMembers()
	ready, isolated := n.surveyVoters(ctx, voters)
	majority := len(voters)/2 + 1
	if len(voters)-isolated < majority && !r.cause.IsOutvoted {
		return r.rebuildFromDisk(ctx)
	}
	if err := r.announce(ctx); err != nil {
		return err
	}
	if len(voters)-1 < majority && n.hasVote() {
		return fmt.Errorf(`too few other voters exist to confirm the data; add a voter, or run "pemba cluster demote %s"`, n.cfg.NodeID)
	}
	if len(ready) < majority {
		return fmt.Errorf("only %d of the %d voters are ready, and a majority must confirm the data; start the others", len(ready), len(voters))
	}
	// The source may be busy or may have diverged, too, so the voters take turns.
	r.copies++
	return r.copyFrom(ctx, ready[r.copies%len(ready)])
}

// surveyVoters returns the voters that are ready, and the number of those that are isolated.
func (n *Node) surveyVoters(ctx context.Context, voters []raft.Server) (ready []raft.Server, isolated int) {
	for i, s := range n.statusesOf(ctx, voters) {
		switch {
		case s.Ready:
			ready = append(ready, voters[i])
		case slices.ContainsFunc(s.Alarms, func(a member.Alarm) bool { return a.Cause == member.AlarmDiverged }):
			isolated++
		}
	}
	return ready, isolated
}

// copyFrom loads the state of the voter m, and installs it if a majority confirms its hash. This node
// has no hash of its own in that round, so a copy never counts as a second witness for its source.
func (r *repair) copyFrom(ctx context.Context, m raft.Server) error {
	n := r.node
	c := n.newCandidate()
	if err := c.fetch(ctx, m); err != nil {
		return fmt.Errorf("copy the state of node %s: %w", m.ID, err)
	}
	voters := n.votingMembers()
	marker, absent, err := n.startRound(ctx, voters)
	if err != nil {
		return err
	}
	agreed, ok := n.pollPresent(ctx, marker, voters, absent).majority()
	if !ok {
		return errors.New("no majority of the voters has reported the same hash")
	}
	if err := c.advance(ctx, agreed.Revision); err != nil {
		return err
	}
	hash, err := n.hashCapture(ctx, c.store.Capture())
	if err != nil {
		return fmt.Errorf("verify the state of node %s: %w", m.ID, err)
	}
	if hash != agreed {
		return fmt.Errorf("the state of node %s is not that of the majority", m.ID)
	}
	c.trust()
	if err := c.install(ctx); err != nil {
		return err
	}
	r.source = "node " + string(m.ID)
	r.hasSuspectSnapshots = true
	return nil
}

// rebuildFromDisk rebuilds the state from this node's snapshot and log, as a restart would, and installs
// it if it does not contradict itself.
func (r *repair) rebuildFromDisk(ctx context.Context) error {
	n := r.node
	c := n.newCandidate()
	if err := c.loadSnapshot(); err != nil {
		return fmt.Errorf("load this node's snapshot: %w; restore a backup", err)
	}
	c.trust()
	if err := c.advance(ctx, n.gate.delivered.Load()); err != nil {
		return err
	}
	if _, err := n.hashCapture(ctx, c.store.Capture()); err != nil {
		return fmt.Errorf("verify the state that was rebuilt from this node's disk: %w; restore a backup", err)
	}
	if err := c.install(ctx); err != nil {
		return err
	}
	r.source = "this node's snapshot and log"
	// No majority has confirmed this state yet.
	n.hashRounds.schedule(time.Now())
	return nil
}
