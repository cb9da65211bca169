package cluster

import (
	"context"
	"errors"
	"fmt"

	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/internal/apierr"
)

// JoinRequest asks the leader to add a node, or tells it what a member is.
// Members send it after every start and when they have lost the leader.
type JoinRequest struct {
	ID, Disk   string
	Addr       string // of the node port
	ClientAddr string
	Voter      bool // whether a new node should become a voter
	Level      int
	Cluster    string // the cluster that the node belongs to or that has accepted it, "" = none
	Generation uint64 // of Cluster; see identity.Generation
	Ready      bool   // the node has caught up with Cluster and saved that it is a member
	Revision   uint64 // of its store
	Process    string // see newProcessID
}

// Joined is the leader's answer.
type Joined struct {
	Cluster    string
	Generation uint64
	Known      bool // the disk was already known
	Done       bool // the configuration is up to date; otherwise ask again
}

// promotionLag is how many revisions a nonvoter may be behind when it becomes a
// voter. From then on, the leader may have to wait for it.
const promotionLag = 10_000

// Join adds or updates a member. It runs on the leader. The first request of a
// fresh node only registers its ID and disk: the node must first save that it
// was accepted, and so admit Raft messages, before the leader counts on it.
func (s *Service) Join(ctx context.Context, r JoinRequest) (Joined, error) {
	n := s.node
	if err := n.lockMembership(ctx); err != nil {
		if disk := n.diskOf(r.ID); r.Cluster == "" && disk != "" && disk != r.Disk {
			return Joined{}, diskMismatchError(r.ID)
		}
		return Joined{}, err
	}
	defer n.unlockMembership()
	cluster, _ := n.store.Cluster()
	if err := n.finishRemoved(r.ID); err != nil {
		return Joined{}, err
	}
	known, has, err := n.checkJoin(&r, cluster)
	if err == nil && has && known.Addr != r.Addr {
		err = n.checkCopy(ctx, &r, known.Addr)
	}
	if err != nil {
		return Joined{}, err
	}
	want := record{Disk: r.Disk, Addr: r.Addr, Client: r.ClientAddr, Voter: r.Voter, Level: r.Level}
	if has {
		want.Voter = known.Voter // an operator may have changed it since
	}
	if !has || want != known {
		if err := n.setMember(r.ID, &want); err != nil {
			return Joined{}, err
		}
	}
	reply := Joined{Cluster: cluster, Generation: n.disk.identity.get().Generation, Known: has}
	if r.Cluster == "" {
		return reply, nil
	}
	reply.Done, err = n.configureMember(&r, want.Voter)
	return reply, err
}

// finishRemoved completes the removal of a node that an earlier leader has
// already removed from the configuration, which frees its ID.
func (n *Node) finishRemoved(id string) error {
	r, has, err := n.memberRecord(id)
	if _, isIn := n.member(id); err != nil || !has || !r.Removed || isIn {
		return err
	}
	return n.noteRemoved(id, r)
}

// lockMembership gives the caller the exclusive right to change the members,
// until unlockMembership. It fails unless this node is a leader that has
// applied everything that earlier leaders committed.
func (n *Node) lockMembership(ctx context.Context) error {
	select {
	case n.membership <- struct{}{}:
	case <-ctx.Done():
		return notProposed(context.Cause(ctx))
	case <-n.stop:
		return notProposed(ErrClosed)
	}
	// If the node is ready, prepareCluster has completed.
	if t := n.leaderTerm.Load(); t != nil && t.isReady() && n.Ready() {
		return nil
	}
	n.unlockMembership()
	return notProposed(ErrNotLeader)
}

func (n *Node) unlockMembership() { <-n.membership }

// checkJoin returns what is known about r's node, or why it must not be a
// member.
func (n *Node) checkJoin(r *JoinRequest, cluster string) (known record, has bool, err error) {
	if known, has, err = n.memberRecord(r.ID); err != nil {
		return known, has, err
	}
	_, isIn := n.member(r.ID)
	generation := n.disk.identity.get().Generation
	switch {
	case r.Cluster != "" && r.Cluster != cluster:
		err = &RefusedError{apierr.OtherCluster, fmt.Sprintf("node %s belongs to cluster %s, but this is cluster %s", r.ID, r.Cluster, cluster),
			"set --join to the addresses of its own cluster, or move its data directory aside and start it again"}
	case r.Cluster != "" && r.Generation != generation:
		err = &RefusedError{apierr.OtherCluster, fmt.Sprintf("the cluster was recovered from a lost majority without the data of node %s", r.ID),
			"move its data directory aside and start it again"}
	case n.systemRecord(removedKey+r.Disk) != nil || has && known.Removed && known.Disk == r.Disk:
		err = &RefusedError{apierr.Removed, fmt.Sprintf("node %s was removed from the cluster", r.ID), "to add it again, move its data directory aside and start it"}
	case has && known.Disk != r.Disk, !has && isIn && r.Cluster == "":
		err = diskMismatchError(r.ID)
	case r.Level < n.FeatureLevel():
		err = &RefusedError{apierr.Level, fmt.Sprintf("node %s has feature level %d, but the cluster has %d", r.ID, r.Level, n.FeatureLevel()),
			"start it with a newer version of pemba"}
	default:
		err = n.checkAddress(r)
	}
	return known, has, err
}

func diskMismatchError(id string) *RefusedError {
	return &RefusedError{apierr.OtherDisk, fmt.Sprintf("node %s is a member with another data directory", id),
		fmt.Sprintf("if this node is a new one, give it another --node-id; otherwise mount the disk with this directory or, if it is lost, run \"pemba cluster remove %s\", and this node can join", id)}
}

// checkCopy refuses a node with a new address if another process with the same
// disk still runs at the old one: a copy must not replace the original.
func (n *Node) checkCopy(ctx context.Context, r *JoinRequest, before string) error {
	ctx, cancel := context.WithTimeout(ctx, n.cfg.LeaseTimeout)
	defer cancel()
	s, err := n.cfg.Peers.Peer(before).Info(ctx)
	if err != nil || s.DiskID != r.Disk || s.Process == r.Process {
		return nil
	}
	return copiedDiskError(s)
}

// copiedDiskError returns the error for a process whose disk is in use by another one.
func copiedDiskError(s NodeInfo) *RefusedError {
	return &RefusedError{apierr.Copied, fmt.Sprintf("node %s runs at %s with a copy of the same data directory", s.NodeID, s.Addr),
		"run only one of them; start additional nodes with a new ID and a new data directory"}
}

// checkAddress refuses an address that belongs to another member.
func (n *Node) checkAddress(r *JoinRequest) error {
	for _, m := range n.members() {
		if n.hasSameAddress(m, r) && n.transport.addresses.current(m.ID, m.Address) == m.Address {
			return &RefusedError{apierr.AddressInUse, fmt.Sprintf("node %s uses address %s, which belongs to member %s", r.ID, r.Addr, m.ID),
				fmt.Sprintf("if %s is lost permanently, run \"pemba cluster remove %s\"", m.ID, m.ID)}
		}
	}
	return nil
}

// hasSameAddress reports whether m is another node with r's address.
func (n *Node) hasSameAddress(m raft.Server, r *JoinRequest) bool {
	return string(m.Address) == r.Addr && string(m.ID) != r.ID
}

// configureMember makes one change, if necessary, towards the Raft
// configuration that r's node should have. done reports that nothing is left to
// change.
func (n *Node) configureMember(r *JoinRequest, voter bool) (done bool, err error) {
	id, addr := raft.ServerID(r.ID), raft.ServerAddress(r.Addr)
	m, isIn := n.member(r.ID)
	for _, other := range n.members() {
		if n.hasSameAddress(other, r) { // other has moved; otherwise checkAddress would have refused r
			// Two members may swap addresses, but the configuration must never
			// contain an address twice. Other gets a placeholder until it
			// announces its new address.
			none := "moved-" + raft.ServerAddress(other.ID)
			n.transport.addresses.set(other.ID, none, n.transport.addresses.current(other.ID, other.Address))
			return false, n.awaitChange(n.raft.AddNonvoter(other.ID, none, 0, 0)) // does not demote a voter
		}
	}
	switch {
	case !isIn, m.Suffrage != raft.Voter && m.Address != addr:
		n.log.Info("adding a member", "id", r.ID, "addr", r.Addr)
		return false, n.awaitChange(n.raft.AddNonvoter(id, addr, 0, 0))
	case m.Address != addr:
		n.log.Info("updating the address of a member", "id", r.ID, "addr", r.Addr, "was", m.Address)
		return false, n.awaitChange(n.raft.AddVoter(id, addr, 0, 0))
	case !r.Ready:
		return false, nil
	case voter && m.Suffrage != raft.Voter:
		if r.Revision+promotionLag < n.store.Revision() {
			return false, nil
		}
		n.log.Info("a member has caught up and becomes a voter", "id", r.ID)
		return false, n.awaitChange(n.raft.AddVoter(id, addr, 0, 0))
	}
	return true, nil
}

// awaitChange waits for a change of Raft's configuration.
func (n *Node) awaitChange(f raft.IndexFuture) error {
	err := f.Error()
	switch {
	case err == nil:
		return nil
	case errors.Is(err, raft.ErrNotLeader), errors.Is(err, raft.ErrLeadershipTransferInProgress):
		return notProposed(fmt.Errorf("%w: %w", ErrNotLeader, err))
	}
	return unknownOutcome(fmt.Errorf("change the members: %w", err))
}
