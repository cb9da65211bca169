package cluster

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/cluster/internal/transport"
	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/proto/apierr"
)

// membership adds, removes, promotes and demotes the members of the cluster. Only the leader makes these
// changes; other nodes forward operators' requests to it.
type membership struct {
	*core
	leadership *leadership
	proposer   *proposer
	// lock serializes membership changes. It is a channel of capacity 1, so that waiting for it can be
	// canceled.
	lock chan struct{}
	// preparing serializes calls of prepareCluster.
	preparing sync.Mutex
	// operation is the operator request in progress, or nil. It determines who is named in the audit trail
	// when a member record changes.
	operation atomic.Pointer[Operation]
	// loggedDisks maps member IDs to disk IDs, according to the log at startup, including uncommitted
	// entries. A removed member maps to "". The map does not change after startup.
	loggedDisks map[string]string
}

// JoinRequest describes a node to the leader. A fresh node sends it to ask to be added. A member
// sends it after every start, and whenever it has lost contact with the leader.
type JoinRequest struct {
	// ID and Disk are the node's ID and the ID of its data directory.
	ID, Disk string
	// Addr is the address of the node port, at which other members reach the node.
	Addr string
	// ClientAddr is the address at which clients reach the node.
	ClientAddr string
	// Voter is true if a new node should become a voter. It is ignored for existing members.
	Voter bool
	// Level is the highest feature level that the node supports.
	Level int
	// Cluster is the ID of the cluster that the node belongs to, or that has accepted it. It is empty
	// in the first request of a fresh node.
	Cluster string
	// RecoveryEpoch identifies the latest recovery of Cluster that the node knows of.
	RecoveryEpoch uint64
	// Ready is true if the node has caught up with Cluster, and has recorded on disk that it is a member.
	Ready bool
	// Revision is the newest revision that the node's store has applied.
	Revision uint64
	// Process identifies the node's process. It changes with each start.
	Process string
}

// Joined is the leader's response to a JoinRequest.
type Joined struct {
	// Cluster and RecoveryEpoch identify the leader's cluster and its latest recovery.
	Cluster       string
	RecoveryEpoch uint64
	// Known is true if the cluster had a record of the node and its disk before this request.
	Known bool
	// Done is true if Raft's configuration is up to date for the node. If it is false, the node must send the
	// request again.
	Done bool
}

// promotionLag is how many revisions a nonvoter may lag behind the leader and still be promoted. A voter that
// lags further could delay commits.
const promotionLag = 10_000

// admit implements Service.Join.
func (ms *membership) admit(ctx context.Context, r JoinRequest) (Joined, error) {
	if err := ms.lockMembership(ctx); err != nil {
		// Reject a fresh node that reuses a member's ID. This check does not need the lock.
		if disk := ms.diskOf(r.ID); r.Cluster == "" && disk != "" && disk != r.Disk {
			return Joined{}, diskMismatchError(r.ID)
		}
		return Joined{}, err
	}
	defer ms.unlockMembership()

	// Check that the node may be a member.
	cluster, _ := ms.store.Cluster()
	if err := ms.finishRemoved(r.ID); err != nil {
		return Joined{}, err
	}
	known, hasRecord, err := ms.checkJoin(&r, cluster)
	if err != nil {
		return Joined{}, err
	}
	if hasRecord && known.Addr != r.Addr {
		if err := ms.checkCopy(ctx, &r, known.Addr); err != nil {
			return Joined{}, err
		}
	}

	// Bring its member record up to date.
	want := record{Disk: r.Disk, Addr: r.Addr, Client: r.ClientAddr, Voter: r.Voter, Level: r.Level}
	if hasRecord {
		want.Voter = known.Voter // an operator may have changed it since
	}
	if !hasRecord || want != known {
		if err := ms.setMember(r.ID, &want); err != nil {
			return Joined{}, err
		}
	}

	// Bring Raft's configuration up to date, unless this is the node's first request.
	reply := Joined{Cluster: cluster, RecoveryEpoch: ms.disk.Identity.Get().RecoveryEpoch, Known: hasRecord}
	if r.Cluster == "" {
		return reply, nil
	}
	reply.Done, err = ms.configureMember(&r, want.Voter)
	return reply, err
}

// finishRemoved frees the ID of a node whose removal was interrupted. An earlier leader has already taken the
// node out of the configuration.
func (ms *membership) finishRemoved(id string) error {
	r, hasRecord, err := ms.memberRecord(id)
	if _, isMember := ms.member(id); err != nil || !hasRecord || !r.Removed || isMember {
		return err
	}
	return ms.noteRemoved(id, r)
}

// lockMembership acquires the exclusive lock for membership changes, which unlockMembership releases. It
// fails unless this node is the leader and has applied everything that earlier leaders committed.
func (ms *membership) lockMembership(ctx context.Context) error {
	select {
	case ms.lock <- struct{}{}:
	case <-ctx.Done():
		return commitlog.NotProposed(context.Cause(ctx))
	case <-ms.ctx.Done():
		return commitlog.NotProposed(ErrClosed)
	}
	// If the node is ready, prepareCluster has completed.
	if t := ms.leaderTerm.Load(); t != nil && t.isReady() && ms.Ready() {
		return nil
	}
	ms.unlockMembership()
	return commitlog.NotProposed(ErrNotLeader)
}

func (ms *membership) unlockMembership() { <-ms.lock }

// checkJoin looks up the member record of the node that sent r, and reports whether the record exists. It
// returns a *RejectedError if the node is not allowed in the given cluster.
func (ms *membership) checkJoin(r *JoinRequest, cluster string) (known record, hasRecord bool, err error) {
	known, hasRecord, err = ms.memberRecord(r.ID)
	if err != nil {
		return known, hasRecord, err
	}

	_, isMember := ms.member(r.ID)
	epoch := ms.disk.Identity.Get().RecoveryEpoch
	switch {
	case r.Cluster != "" && r.Cluster != cluster:
		err = &RejectedError{joinRejected, fmt.Sprintf("node %s belongs to cluster %s, but this is cluster %s", r.ID, r.Cluster, cluster),
			"set --join to the addresses of its own cluster, or move its data directory aside and start it again"}
	case r.Cluster != "" && r.RecoveryEpoch != epoch:
		err = &RejectedError{joinRejected, fmt.Sprintf("the cluster was recovered from a lost majority without the data of node %s", r.ID),
			"move its data directory aside and start it again"}
	case ms.systemRecord(removedKey+r.Disk) != nil:
		err = &RejectedError{nodeRemoved, fmt.Sprintf("node %s was removed from the cluster", r.ID), "to add it again, move its data directory aside and start it"}
	case hasRecord && known.Disk != r.Disk, !hasRecord && isMember && r.Cluster == "":
		err = diskMismatchError(r.ID)
	case r.Level < ms.FeatureLevel():
		err = &RejectedError{apierr.FeatureLevelTooLow, fmt.Sprintf("node %s has feature level %d, but the cluster has %d", r.ID, r.Level, ms.FeatureLevel()),
			"start it with a newer version of pemba"}
	default:
		err = ms.checkAddress(r)
	}
	return known, hasRecord, err
}

func diskMismatchError(id string) *RejectedError {
	return &RejectedError{joinRejected, fmt.Sprintf("node %s is a member with another data directory", id),
		fmt.Sprintf("if this node is a new one, give it another --node-id; otherwise mount the disk with this directory or, "+
			"if it is lost, run \"pemba cluster remove %s\", and this node can join", id)}
}

// checkCopy keeps a copied data directory from replacing the original. It is called when a member reports a
// new address, and returns an error if a process with the same disk ID is still running at oldAddr.
func (ms *membership) checkCopy(ctx context.Context, r *JoinRequest, oldAddr string) error {
	ctx, cancel := context.WithTimeout(ctx, ms.cfg.LeaseTimeout)
	defer cancel()
	s, err := ms.anyNodeAt(oldAddr).Info(ctx)
	if err != nil || s.DiskID != r.Disk || s.Process == r.Process {
		return nil
	}
	return copiedDiskError(s)
}

// copiedDiskError returns the error for a process that has the same disk ID as the given running node.
func copiedDiskError(info NodeInfo) *RejectedError {
	return &RejectedError{duplicateNode, fmt.Sprintf("node %s runs at %s with a copy of the same data directory", info.NodeID, info.Addr),
		"run only one of them; start additional nodes with a new ID and a new data directory"}
}

// checkAddress returns an error if the address in r belongs to another member.
func (ms *membership) checkAddress(r *JoinRequest) error {
	for _, m := range ms.transport.Members() {
		if ms.hasSameAddress(m, r) && ms.transport.Addresses.Current(m.ID, m.Address) == m.Address {
			return &RejectedError{joinRejected, fmt.Sprintf("node %s uses address %s, which belongs to member %s", r.ID, r.Addr, m.ID),
				fmt.Sprintf("if %s is lost permanently, run \"pemba cluster remove %s\"", m.ID, m.ID)}
		}
	}
	return nil
}

// hasSameAddress reports whether server is another node with r's address.
func (ms *membership) hasSameAddress(server raft.Server, r *JoinRequest) bool {
	return string(server.Address) == r.Addr && string(server.ID) != r.ID
}

// configureMember updates Raft's configuration for the node that sent r. It makes at most one change per
// call, and reports whether the node's address and role are up to date. A new node is first added as a
// nonvoter. A later call promotes it once it has caught up.
func (ms *membership) configureMember(r *JoinRequest, voter bool) (done bool, err error) {
	id := raft.ServerID(r.ID)
	addr := raft.ServerAddress(r.Addr)
	m, isMember := ms.member(r.ID)

	for _, other := range ms.transport.Members() {
		if ms.hasSameAddress(other, r) {
			// Raft does not allow duplicate addresses, so give the other member a placeholder until it
			// announces its new address. We know that it has moved, because checkAddress accepted r.
			//
			// Despite its name, AddNonvoter does not demote an existing voter. It only changes the address.
			placeholder := "moved-" + raft.ServerAddress(other.ID)
			ms.transport.Addresses.Set(other.ID, placeholder, ms.transport.Addresses.Current(other.ID, other.Address))
			return false, ms.awaitChange(ms.raft.AddNonvoter(other.ID, placeholder, 0, 0))
		}
	}

	switch {
	case !isMember, m.Suffrage != raft.Voter && m.Address != addr:
		if !isMember {
			ms.transport.Followers.Forget(id)
		}
		ms.log.Info("adding a member", "id", r.ID, "addr", r.Addr)
		return false, ms.awaitChange(ms.raft.AddNonvoter(id, addr, 0, 0))
	case m.Address != addr:
		ms.log.Info("updating the address of a member", "id", r.ID, "addr", r.Addr, "was", m.Address)
		return false, ms.awaitChange(ms.raft.AddVoter(id, addr, 0, 0))
	case !r.Ready:
		return false, nil
	case voter && m.Suffrage != raft.Voter:
		if r.Revision+promotionLag < ms.store.Revision() {
			return false, nil
		}
		ms.log.Info("promoting a member to voter because it has caught up", "id", r.ID)
		return false, ms.awaitChange(ms.raft.AddVoter(id, addr, 0, 0))
	}
	return true, nil
}

// awaitChange waits for a change of Raft's configuration to be committed.
func (ms *membership) awaitChange(f raft.IndexFuture) error {
	if err := f.Error(); err != nil {
		return transport.ProposalError(fmt.Errorf("change the members: %w", err))
	}
	return nil
}
