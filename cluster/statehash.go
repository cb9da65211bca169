package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/store"
)

// hashMarkers lets all members hash their state at the same revision while
// writes continue: each member is told to wait for a marker, then the marker is
// written as a record, and each member hashes its state right after applying
// that write.
type hashMarkers struct {
	// waiting is the number of markers. While it is 0, observe does not have to decode entries.
	waiting atomic.Int32

	mu      sync.Mutex
	markers map[string]*hashMarker // keyed by marker; guarded by mu
}

// A hashMarker is one request for a hash of this node's state.
type hashMarker struct {
	// once ensures that only the first write of the marker sets hash. A proposal that was retried
	// can be in the log twice, and all members must hash at the same revision.
	once sync.Once
	done chan struct{} // closed after hash is set
	hash StateHash
}

const (
	// maxHashMarkers limits the markers that a node waits for at the same time.
	maxHashMarkers = 8
	// hashMarkerTimeout is the time after which a node stops waiting for a marker.
	hashMarkerTimeout = time.Minute
)

// Mark makes this node hash its state when it applies the write of marker. Repeating the call
// has no effect.
func (s *Service) Mark(_ context.Context, marker string) error {
	m := &s.node.hashMarkers
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.markers[marker] != nil {
		return nil
	}
	if len(m.markers) >= maxHashMarkers {
		return notProposed(ErrOverloaded)
	}
	if m.markers == nil {
		m.markers = map[string]*hashMarker{}
	}
	m.markers[marker] = &hashMarker{done: make(chan struct{})}
	m.waiting.Add(1)
	time.AfterFunc(hashMarkerTimeout, func() { m.drop(marker) })
	return nil
}

// drop stops waiting for marker.
func (m *hashMarkers) drop(marker string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if _, ok := m.markers[marker]; ok {
		delete(m.markers, marker)
		m.waiting.Add(-1)
	}
}

// Hash waits until the marker has been applied and returns the hash.
func (s *Service) Hash(ctx context.Context, marker string) (StateHash, error) {
	m := &s.node.hashMarkers
	defer m.drop(marker)
	m.mu.Lock()
	request := m.markers[marker]
	m.mu.Unlock()
	if request == nil {
		return StateHash{}, errors.New("this hash was not requested, or too long ago")
	}
	select {
	case <-request.done:
		return request.hash, nil
	case <-ctx.Done():
		return StateHash{}, context.Cause(ctx)
	case <-s.node.stop:
		return StateHash{}, ErrClosed
	}
}

// observe hashes s if the entry just applied writes a marker that this node
// waits for.
func (m *hashMarkers) observe(e *raft.Log, s *store.Store) {
	if m.waiting.Load() == 0 {
		return
	}
	entry, err := s.DecodeEntry(e.Data)
	if err != nil {
		return // cannot happen: the entry has been applied
	}
	for _, c := range entry.Commands {
		if c.Tenant == systemTenant && len(c.Records) == 1 && c.Records[0].Key == markKey {
			m.hashAt(string(c.Records[0].Value), s)
		}
	}
}

// hashAt hashes s for marker, unless this node does not wait for the marker or has already hashed.
func (m *hashMarkers) hashAt(marker string, s *store.Store) {
	m.mu.Lock()
	request := m.markers[marker]
	m.mu.Unlock()
	if request == nil {
		return
	}
	request.once.Do(func() {
		request.hash.Revision, request.hash.Sum = s.Hash()
		close(request.done)
	})
}

// hasher is a member that can hash its state: a Peer or this node's Service.
type hasher interface {
	Mark(ctx context.Context, marker string) error
	Hash(ctx context.Context, marker string) (StateHash, error)
}

// collectHashes makes all members hash their state at one revision, and stores each hash in the member's
// element of nodes. It skips members that have a Problem.
func (n *Node) collectHashes(ctx context.Context, members []raft.Server, nodes []NodeStatus) error {
	if !n.hasPeers() {
		i := slices.IndexFunc(nodes, func(s NodeStatus) bool { return s.ID == n.cfg.NodeID })
		rev, sum := n.store.Hash()
		nodes[i].Hash = &StateHash{Revision: rev, Sum: sum}
		return nil
	}
	marker := newUUID()
	n.forEachHasher(members, nodes, func(h hasher, _ *NodeStatus) error { return h.Mark(ctx, marker) })
	if err := n.writeMarker(ctx, marker); err != nil {
		return fmt.Errorf("mark a revision: %w", err)
	}
	n.forEachHasher(members, nodes, func(h hasher, s *NodeStatus) error {
		hash, err := h.Hash(ctx, marker)
		if err == nil {
			s.Hash = &hash
		}
		return err
	})
	return nil
}

// forEachHasher calls f concurrently for each member whose status has no Problem. If f fails, its error
// becomes that member's Problem.
func (n *Node) forEachHasher(members []raft.Server, nodes []NodeStatus, f func(hasher, *NodeStatus) error) {
	n.forEachMember(members, func(i int, p Peer) {
		var h hasher = &Service{n}
		if p != nil {
			h = p
		}
		if nodes[i].Problem != "" {
			return
		}
		if err := f(h, &nodes[i]); err != nil {
			nodes[i].Problem = problemText(err)
		}
	})
}

// writeMarker proposes the write at which the members that wait for marker hash their state.
func (n *Node) writeMarker(ctx context.Context, marker string) error {
	out, err := n.Propose(ctx, store.Command{
		Kind: store.KindWrite, Tenant: systemTenant, Actor: actor,
		Records: []store.RecordUpdate{{Key: markKey, Value: []byte(marker)}},
	})
	if err != nil {
		return err
	}
	return out.Err()
}
