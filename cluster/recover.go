package cluster

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/cluster/internal/disk"
	"github.com/pemba-authz/pemba/store"
)

// Recovered is the result of Recover.
type Recovered struct {
	NodeID      string
	Revision    uint64   // revision of the newest write that survived
	Incarnation uint64   // the cluster's new incarnation
	Lost        []string // IDs of the former members
}

// Recover makes the node in cfg's data directory the only member of its cluster. It is the last resort for a
// cluster that has permanently lost its quorum. The node must not be running.
//
// Acknowledged writes that are not on this disk are lost, and entries that were never committed may take
// effect. A consistency token remains valid for "at least as fresh" reads if this node knew that its revision
// was committed.
//
// The other members must not run again with their old data, but they can join with new data directories.
func Recover(cfg Config) (Recovered, error) {
	cfg, err := cfg.withDefaults()
	if err != nil {
		return Recovered{}, fmt.Errorf("recover: %w", err)
	}
	n, err := newNode(cfg)
	if err != nil {
		return Recovered{}, fmt.Errorf("recover: %w", err)
	}
	r, err := n.recover()
	err = errors.Join(err, n.disk.Close())
	disk.ChownLike(cfg.DataDir, cfg.DataDir)
	if err != nil {
		return Recovered{}, fmt.Errorf("recover: %w", err)
	}
	return r, nil
}

// recover implements Recover. The node must not have been started.
func (n *Node) recover() (r Recovered, err error) {
	if id := n.disk.Identity.Get(); id.Unusable != "" {
		return r, fmt.Errorf(`%w; recover another member or restore a backup; to use this data nevertheless, `+
			`remove the entries "unusable" and "checksum" from node.json`, id.RequireUsable())
	}

	members, err := n.scan(true)
	if err != nil {
		return r, err
	}
	if len(members) == 0 {
		return r, errors.New("the data directory has no cluster data")
	}

	if err := n.beginRecovery(members); err != nil {
		return r, err
	}
	if err := n.replaceLogWithSnapshot(); err != nil {
		return r, err
	}

	id, incarnation := n.store.Cluster()
	if id == "" {
		return r, errors.New("the data directory has no cluster data")
	}

	self := n.disk.Identity.Get()
	// Use the time of the recovery as the new incarnation. A counter would give two separately recovered
	// nodes the same incarnation, and they would accept each other's tokens. Use microseconds, so that the
	// value fits in a JSON number.
	incarnation = max(incarnation+1, self.RecoveryEpoch/1000)
	next := *self.Recovery
	next.Incarnation = incarnation
	next.Committed = min(next.Committed, n.store.Revision())

	err = n.disk.Identity.Change(func(me *disk.Identity) error {
		me.ClusterID = id
		me.Joining = ""
		me.Plan = nil
		me.Recovery = &next
		return nil
	})
	return Recovered{NodeID: n.cfg.NodeID, Revision: n.store.Revision(), Incarnation: incarnation, Lost: next.Lost}, err
}

// beginRecovery records in node.json that the log is about to be replaced, and which members are lost. If an
// earlier attempt was interrupted, its list of lost members is preserved.
func (n *Node) beginRecovery(members []raft.Server) error {
	snapshot, err := n.disk.Snapshots.Newest()
	if err != nil {
		return err
	}

	return n.disk.Identity.Change(func(id *disk.Identity) error {
		// Raft does not store its commit index. Derive a lower bound from the snapshot and the audit trail,
		// which contain only committed entries.
		next := disk.Recovery{Committed: max(snapshot.Index, n.disk.Trail.AppliedAtOpen())}
		if id.Recovery != nil {
			// Keep the value from the interrupted attempt. That attempt may have applied uncommitted entries,
			// which would make the estimate above too high.
			next.Committed = id.Recovery.Committed
			next.Lost = slices.Clone(id.Recovery.Lost)
			next.Addrs = slices.Clone(id.Recovery.Addrs)
		}

		// A retry of an interrupted attempt keeps that attempt's recovery epoch.
		if id.Recovery == nil || id.Recovery.Incarnation != 0 {
			// Add a random amount, so that two copies of this directory get different epochs even if their
			// clocks are behind the old epoch.
			id.RecoveryEpoch = max(id.RecoveryEpoch+1+rand.Uint64N(uint64(time.Second)), uint64(n.cfg.Now()))
		}

		for _, m := range members {
			if string(m.ID) != id.NodeID {
				next.Lost = append(next.Lost, string(m.ID))
				next.Addrs = append(next.Addrs, string(m.Address))
			}
		}
		slices.Sort(next.Lost)
		next.Lost = slices.Compact(next.Lost)

		id.Recovery = &next
		return nil
	})
}

// replaceLogWithSnapshot replaces the log and the existing snapshot with a new snapshot of the whole state.
// The new snapshot lists this node as the only member.
func (n *Node) replaceLogWithSnapshot() error {
	addr := n.cfg.recoveredAddr()
	conf := n.cfg.raftConfig()
	_, trans := raft.NewInmemTransport(addr)
	self := raft.Configuration{Servers: []raft.Server{{ID: conf.LocalID, Address: addr}}}
	err := raft.RecoverCluster(conf, n.newFSM(), n.disk.Log, n.disk.Stable, n.disk.Snapshots, trans, self)
	if corruption := n.disk.Snapshots.Corruption(); corruption != nil {
		return corruption
	}
	return err
}

// recoveredAddr returns this node's address for the Raft configuration that Recover and Restore
// write. If the node later starts with another address, it corrects the configuration.
func (c *Config) recoveredAddr() raft.ServerAddress {
	addr := raft.ServerAddress(c.AdvertiseAddr)
	setDefault(&addr, raft.ServerAddress(c.RaftAddr))
	setDefault(&addr, raft.ServerAddress(c.NodeID))
	return addr
}

// requireRecovered returns an error if a recovery was interrupted.
func requireRecovered(id disk.Identity) error {
	if id.Recovery != nil && id.Recovery.Incarnation == 0 {
		return errors.New("the recovery of this data directory was interrupted; run \"pemba cluster recover\" again")
	}
	return nil
}

// finishRecovery completes a recovery once the recovered node leads. It records the old incarnation
// as a predecessor, begins the new incarnation, and deletes the records of the lost members. It
// does nothing if no recovery is pending.
func (ms *membership) finishRecovery() error {
	id := ms.disk.Identity.Get()
	if id.Recovery == nil {
		return nil
	}

	if cluster, current := ms.store.Cluster(); current < id.Recovery.Incarnation {
		old := store.Predecessor{Cluster: store.ClusterDigest(cluster), Incarnation: current, Revision: id.Recovery.Committed}
		e := recordEdit{membership: ms}
		// The predecessor may be recorded already, if this node lost leadership in the middle of an earlier
		// call.
		if list := ms.systemRecord(store.PredecessorsRecord); !bytes.HasSuffix(list, store.AppendPredecessor(nil, old)) {
			e.set(store.PredecessorsRecord, store.AppendPredecessor(list, old))
		}
		if err := e.commit(); err != nil {
			return err
		}

		c := store.Command{Kind: store.KindIncarnation, NewIncarnation: id.Recovery.Incarnation, Actor: actor}
		if _, err := ms.proposer.proposeLocal(c); err != nil {
			return err
		}
	}

	e := recordEdit{membership: ms}
	for _, lost := range id.Recovery.Lost {
		if ms.systemRecord(memberKey+lost) != nil {
			e.set(memberKey+lost, nil)
		}
	}
	if err := e.commit(); err != nil {
		return err
	}

	return ms.disk.Identity.Change(func(id *disk.Identity) error {
		id.Recovery = nil
		return nil
	})
}
