package cluster

import (
	"errors"
	"fmt"
	"slices"

	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/store"
)

// recovery is what a recovered node still has to do when it first leads.
type recovery struct {
	// Incarnation is the cluster's new incarnation. 0 = the log has not been
	// replaced yet, and Recover must be called again.
	Incarnation uint64 `json:"incarnation"`
	// Committed is the newest revision that the node knew to be committed. The
	// old cluster may have replaced later entries of this log by other writes.
	Committed uint64 `json:"committed,omitempty"`
	// Lost contains the IDs, and Addrs the node ports, of the cluster's other
	// members.
	Lost  []string `json:"lost"`
	Addrs []string `json:"addrs,omitempty"`
}

// Recovered is the result of Recover.
type Recovered struct {
	NodeID      string
	Revision    uint64   // of the newest remaining write
	Incarnation uint64   // the cluster's new incarnation
	Lost        []string // IDs of the former members
}

// Recover makes the node in cfg's data directory, which must not be running,
// the only member of its cluster. It is for clusters that have lost their
// quorum for good. Acknowledged writes that are not on this disk are lost, and
// entries that were never committed may take effect. Consistency tokens stay
// valid for "at least" up to the last write that this node knew to be
// committed. The other members must not run again; they can join with new data
// directories.
func Recover(cfg Config) (Recovered, error) {
	cfg, err := cfg.withDefaults()
	if err != nil {
		return Recovered{}, fmt.Errorf("recover: %w", err)
	}
	d, err := openDisk(&cfg)
	if err != nil {
		return Recovered{}, fmt.Errorf("recover: %w", err)
	}
	r, err := newNode(cfg, d).recover()
	err = errors.Join(err, d.close())
	chownLike(cfg.DataDir, cfg.DataDir)
	if err != nil {
		return Recovered{}, fmt.Errorf("recover: %w", err)
	}
	return r, nil
}

// recover implements Recover. The node must not have been started.
func (n *Node) recover() (r Recovered, err error) {
	stable := stableStore{n.disk.stable, n.logs.watchdog}
	s := &scanner{log: n.logs, stable: stable, store: n.store, nodeID: n.cfg.NodeID, file: n.disk.logName(), alone: true}
	if err := s.scan(n.disk.snaps); err != nil {
		return r, err
	}
	if len(s.members.Servers) == 0 {
		return r, errors.New("the data directory has no cluster data")
	}
	if err := n.beginRecovery(s.members.Servers); err != nil {
		return r, err
	}
	if err := n.replaceLogWithSnapshot(stable); err != nil {
		return r, err
	}
	id, incarnation := n.store.Cluster()
	if id == "" {
		return r, errors.New("the data directory has no cluster data")
	}
	// A counter would give two nodes that are both recovered the same incarnation,
	// and each would accept the other's tokens. Microseconds fit a JSON number.
	self := n.disk.identity.get()
	incarnation = max(incarnation+1, self.Generation/1000)
	next := *self.Recovery
	next.Incarnation, next.Committed = incarnation, min(next.Committed, n.store.Revision())
	err = n.disk.identity.change(func(me *identity) error {
		me.ClusterID, me.Joining, me.Plan, me.Recovery = id, "", nil, &next
		return nil
	})
	return Recovered{n.cfg.NodeID, n.store.Revision(), incarnation, next.Lost}, err
}

// beginRecovery saves that the log is about to be replaced, and which members
// are lost, including those of an interrupted attempt.
func (n *Node) beginRecovery(members []raft.Server) error {
	snapshot, err := n.disk.snaps.newest()
	if err != nil {
		return err
	}
	return n.disk.identity.change(func(id *identity) error {
		// Raft does not store its commit index, but snapshots and the audit trail
		// contain only what was applied.
		next := recovery{Committed: max(snapshot, n.disk.trail.AppliedAtOpen())}
		if id.Recovery != nil {
			next.Committed = id.Recovery.Committed // the earlier attempt has applied the whole log
			next.Lost, next.Addrs = slices.Clone(id.Recovery.Lost), slices.Clone(id.Recovery.Addrs)
		}
		if id.Recovery == nil || id.Recovery.Incarnation != 0 {
			id.Generation = max(id.Generation+1, uint64(n.cfg.Now()))
		}
		for _, m := range members {
			if string(m.ID) != id.NodeID {
				next.Lost, next.Addrs = append(next.Lost, string(m.ID)), append(next.Addrs, string(m.Address))
			}
		}
		slices.Sort(next.Lost)
		next.Lost = slices.Compact(next.Lost)
		id.Recovery = &next
		return nil
	})
}

// replaceLogWithSnapshot replaces snapshot and log by one snapshot of the whole state, with
// this node as the only member.
func (n *Node) replaceLogWithSnapshot(stable raft.StableStore) error {
	addr := n.cfg.recoveredAddr()
	conf := n.cfg.raftConfig()
	_, trans := raft.NewInmemTransport(addr)
	self := raft.Configuration{Servers: []raft.Server{{ID: conf.LocalID, Address: addr}}}
	err := raft.RecoverCluster(conf, n.newFSM(), n.logs, stable, n.disk.snaps, trans, self)
	if damage := n.disk.snaps.damage(); damage != nil {
		return damage
	}
	return err
}

// recoveredAddr returns the address of the only member in a configuration that is written
// while no node runs. A node that starts with another address corrects it.
func (c *Config) recoveredAddr() raft.ServerAddress {
	addr := raft.ServerAddress(c.AdvertiseAddr)
	setDefault(&addr, raft.ServerAddress(c.RaftAddr))
	setDefault(&addr, raft.ServerAddress(c.NodeID))
	return addr
}

// checkRecovered returns an error if a recovery was interrupted.
func (id *identity) checkRecovered() error {
	if id.Recovery != nil && id.Recovery.Incarnation == 0 {
		return errors.New("the recovery of this data directory was interrupted; run \"pemba cluster recover\" again")
	}
	return nil
}

// finishRecovery begins the new incarnation, with the old one as its
// predecessor, and deletes the records of lost members, if this node has just
// been recovered.
func (n *Node) finishRecovery() error {
	id := n.disk.identity.get()
	if id.Recovery == nil {
		return nil
	}
	if cluster, now := n.store.Cluster(); now < id.Recovery.Incarnation {
		old := store.Predecessor{Cluster: store.ClusterDigest(cluster), Incarnation: now, Revision: id.Recovery.Committed}
		e := recordEdit{node: n}
		e.set(store.PredecessorsRecord, store.AppendPredecessor(n.systemRecord(store.PredecessorsRecord), old))
		if err := e.commit(); err != nil {
			return err
		}
		c := store.Command{Kind: store.KindIncarnation, NewIncarnation: id.Recovery.Incarnation, Actor: actor}
		if _, err := n.proposeLocal(c); err != nil {
			return err
		}
	}
	e := recordEdit{node: n}
	for _, lost := range id.Recovery.Lost {
		if n.systemRecord(memberKey+lost) != nil {
			e.set(memberKey+lost, nil)
		}
	}
	if err := e.commit(); err != nil {
		return err
	}
	return n.noteIdentity(n.disk.identity.change(func(id *identity) error {
		id.Recovery = nil
		return nil
	}))
}
