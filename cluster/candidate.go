package cluster

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/internal/system/throttle"
	"github.com/pemba-authz/pemba/store"
)

// deliveryPollInterval is how often a candidate checks whether the entries that it needs are committed.
const deliveryPollInterval = 10 * time.Millisecond

// A candidate is a state that may replace the discarded state of an isolated node. It has a store of its
// own, so no request can read it before it has been verified. It is not safe for concurrent use.
type candidate struct {
	node  *Node
	store *store.Store
	// index is the last log index that the store reflects.
	index uint64
	// baseIndex and baseRevision are the log index and the revision of the state that was loaded.
	baseIndex, baseRevision uint64
}

func (n *Node) newCandidate() *candidate {
	if n.cfg.MemoryLimit > 0 {
		// Free the discarded state, or the previous candidate.
		n.cfg.MemoryUsed(true)
	}
	c := &candidate{node: n, store: store.New(n.cfg.Store)}
	// Compactions would need memory that the node does not account for.
	c.store.SetCopyBudget(0, false)
	return c
}

// WriteState writes this node's newest state to w, in the format of a snapshot, for the repair of another
// member. It refuses while the node is not ready, or is already doing so for another call.
func (s *Service) WriteState(w io.Writer) error {
	n := s.node
	if !n.isSendingState.CompareAndSwap(false, true) {
		return notProposed(fmt.Errorf("%w: the node is sending its state to another member", ErrOverloaded))
	}
	defer n.isSendingState.Store(false)
	capture := n.store.Capture()
	if capture.IsDropped() || !n.Ready() {
		return notProposed(errors.New("the node is not ready"))
	}
	capture.Yield = new(throttle.Throttle).Yield
	_, err := capture.WriteTo(w)
	return err
}

// fetch loads the newest state of the member m.
func (c *candidate) fetch(ctx context.Context, m raft.Server) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	state, err := c.node.peer(m).ReadState(ctx)
	if err != nil {
		return err
	}
	if err := c.store.Restore(state); err != nil {
		return err
	}
	c.setBase(c.store.Revision())
	return nil
}

// loadSnapshot loads this node's newest snapshot, if there is one.
func (c *candidate) loadSnapshot() error {
	snaps := c.node.disk.snaps
	meta, err := snaps.newestMeta()
	if err != nil || meta.Index == 0 {
		return err
	}
	// snapshotStore.Open is reserved for Raft, because it notes the snapshot for fsm.Restore.
	_, file, err := snaps.openVerified(meta.ID)
	if err != nil {
		return err
	}
	defer file.Close()
	if err := c.store.Restore(file); err != nil {
		return err
	}
	c.setBase(meta.Index)
	return nil
}

// setBase notes that the store has been loaded with the state at a log index.
func (c *candidate) setBase(index uint64) {
	c.index = index
	c.baseIndex = index
	c.baseRevision = c.store.Revision()
}

// trust makes the entries that are applied from now on part of the audit trail. The trail fetches the
// records that it has missed before that from other members.
func (c *candidate) trust() {
	if trail := c.node.disk.trail; trail != nil {
		trail.Restored(c.store.Revision())
		c.store.OnEffect(trail.Changed)
	}
}

// advance waits until this node knows that the log is committed up to index and up to the candidate's
// own state, and then applies the entries up to index.
func (c *candidate) advance(ctx context.Context, index uint64) error {
	needed := max(index, c.index)
	wait, cancel := context.WithTimeout(ctx, hashMarkerTimeout)
	defer cancel()
	for c.node.gate.delivered.Load() < needed {
		if !sleep(wait, deliveryPollInterval) {
			return fmt.Errorf("wait for log entry %d: %w", needed, context.Cause(wait))
		}
	}
	return c.replay(ctx, index)
}

// replay applies the entries of this node's log up to index, which must be committed.
func (c *candidate) replay(ctx context.Context, index uint64) error {
	for ; c.index < index; c.index++ {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		var e raft.Log
		if err := c.node.logs.GetLog(c.index+1, &e); err != nil {
			return fmt.Errorf("read log entry %d: %w", c.index+1, err)
		}
		if e.Type == raft.LogCommand {
			c.store.Apply(e.Index, e.Data)
		}
	}
	return nil
}

// install applies the rest of the committed log, and makes the candidate the node's state.
func (c *candidate) install(ctx context.Context) error {
	n := c.node
	// Most entries are applied before the gate is locked, because Raft has to wait during that time.
	if err := c.advance(ctx, n.gate.delivered.Load()); err != nil {
		return err
	}
	return n.gate.open(func(delivered uint64) error {
		if err := c.replay(ctx, delivered); err != nil {
			return err
		}
		n.store.Adopt(c.store)
		n.logs.commands.restored(c.baseIndex, c.baseRevision)
		// The trail has seen the replayed entries, so it must learn of them before it looks for a gap.
		record, now := n.store.Clock()
		n.disk.trail.Applied(n.store.Revision(), record.Reliable(now))
		n.newFSM().replaced()
		return nil
	})
}
