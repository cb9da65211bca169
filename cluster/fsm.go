package cluster

import (
	"errors"
	"fmt"
	"io"

	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/internal/audit"
	"github.com/pemba-authz/pemba/store"
)

// fsm applies committed entries to the store. Raft calls ApplyBatch, Apply,
// Snapshot and Restore from one goroutine. Only Restore may wait for the disk.
type fsm struct {
	store      *store.Store
	applied    *appliedWaiters
	log        *logStore
	snaps      *snapshotStore
	hashRounds *hashRounds
	gate       *applyGate
	clock      *clock
	// load restores the store from a snapshot.
	load func(io.Reader) error
	// beforeCapture is called before the state is captured for a snapshot, while no entry is being applied.
	// The node uses that moment to reload its state if it has to reclaim memory.
	beforeCapture func()
	// trail is the audit trail, or nil if the node has none.
	trail *audit.Trail
}

// ApplyBatch returns a []store.Outcome for each command and nil for other
// entries. It panics on a damaged entry: skipping it would make members
// diverge. While the gate is closed, commands have no outcomes.
func (f *fsm) ApplyBatch(logs []*raft.Log) []any {
	results := make([]any, len(logs))
	f.gate.mu.Lock()
	defer f.gate.mu.Unlock()
	f.gate.delivered.Store(logs[len(logs)-1].Index)
	if f.gate.isClosed {
		return results
	}
	for i, l := range logs {
		if l.Type != raft.LogCommand {
			continue
		}
		if err := verifyChecksum(l); err != nil {
			panic(fmt.Errorf("apply entry: %w", err))
		}
		results[i] = f.store.Apply(l.Index, l.Data)
		f.hashRounds.observe(l, f.store)
	}
	record, now := f.store.Clock()
	f.clock.observe(&record, now)
	f.trail.SetCorrections(record.Corrections)
	f.trail.Applied(f.store.Revision(), record.Reliable(now))
	f.applied.advance()
	return results
}

// Apply applies a single entry and returns its result as ApplyBatch does.
func (f *fsm) Apply(l *raft.Log) any { return f.ApplyBatch([]*raft.Log{l})[0] }

// Snapshot captures the state. Its cost does not depend on the number of
// tuples.
func (f *fsm) Snapshot() (raft.FSMSnapshot, error) {
	f.gate.mu.Lock()
	defer f.gate.mu.Unlock()
	if f.gate.isClosed {
		return nil, ErrDiverged
	}
	f.beforeCapture()
	f.snaps.mark(f.log.bytes.Load())
	return fsmSnapshot{f.store.Capture()}, nil
}

// Restore replaces the store's state by the snapshot that was opened last.
func (f *fsm) Restore(r io.ReadCloser) error {
	defer r.Close()
	f.gate.mu.Lock()
	defer f.gate.mu.Unlock()
	index := f.snaps.lastOpened()
	if f.gate.isClosed {
		// The snapshot's last command is unknown. A repair replaces this estimate.
		f.log.commands.restored(index, index)
		f.gate.delivered.Store(index)
		return nil
	}
	if err := f.load(r); err != nil {
		if errors.Is(err, ErrTooSmall) {
			return err
		}
		return f.snaps.corrupt(err)
	}
	f.gate.delivered.Store(index)
	f.log.commands.restored(index, f.store.Revision())
	f.replaced()
	return nil
}

// replaced updates what depends on the store after its whole state has been replaced.
func (f *fsm) replaced() {
	f.trail.Restored(f.store.Revision())
	record, now := f.store.Clock()
	f.clock.observe(&record, now)
	f.trail.SetCorrections(record.Corrections)
	f.applied.advance()
}

// fsmSnapshot writes a captured state while the store continues.
type fsmSnapshot struct{ state *store.Capture }

func (s fsmSnapshot) Persist(sink raft.SnapshotSink) error {
	if _, err := s.state.WriteTo(sink); err != nil {
		return fmt.Errorf("write snapshot: %w", err)
	}
	return nil // Raft closes the sink, which syncs it
}

func (s fsmSnapshot) Release() {}
