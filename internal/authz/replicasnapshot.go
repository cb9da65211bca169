package authz

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pemba-authz/pemba/internal/apierr"
	"github.com/pemba-authz/pemba/internal/system/throttle"
	"github.com/pemba-authz/pemba/store"
)

const (
	maxSnapshots      = 4           // that are sent at a time, and that are kept
	snapshotTTL       = time.Minute // how long a snapshot that is complete is sent to further callers
	snapshotPartBytes = 31 << 10    // bytes; gRPC clears a buffer of 1 MiB for each message above 32 KiB
	snapshotRate      = 32 << 20    // bytes per second of all snapshots together, so that questions are not delayed
	snapshotAttempts  = 10          // to capture a tenant whose schema keeps changing

	// While others wait, a client must read its snapshot at minReadRate, and may be readGracePeriod late.
	minReadRate     = 1 << 20 // bytes per second
	readGracePeriod = 10 * time.Second
)

// replicas is what the replicas of a node share.
type replicas struct {
	waiting atomic.Int32 // replicas that wait to send theirs

	mu         sync.Mutex
	sending    []*ReplicaStream             // guarded by mu; those that have a slot for their snapshot
	slotFreed  chan struct{}                // guarded by mu; closed and replaced when sending shrinks
	nextSendAt time.Time                    // guarded by mu; when the parts that were given out are sent at snapshotRate
	open       map[*ReplicaStream]struct{}  // guarded by mu
	feeds      map[snapshotKey]*replicaFeed // guarded by mu; those that have replicas and have not failed
	recent     []*replicaSnapshot           // guarded by mu; oldest first
}

func (c *replicas) add(stream *ReplicaStream) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.open[stream] = struct{}{}
}

func (c *replicas) remove(stream *ReplicaStream) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.open, stream)
	c.leave(stream)
}

// throttle returns how long to wait before the next n bytes of a snapshot.
func (c *replicas) throttle(n int) time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := time.Now()
	if c.nextSendAt.Before(now) {
		c.nextSendAt = now
	}
	wait := c.nextSendAt.Sub(now)
	c.nextSendAt = c.nextSendAt.Add(time.Second * time.Duration(n) / snapshotRate)
	return wait
}

// Replicas returns the number of replicas and how long ago the slowest was complete.
func (s *Service) Replicas() (n int, lag time.Duration) {
	s.replicas.mu.Lock()
	defer s.replicas.mu.Unlock()
	now := time.Now().UnixNano()
	for c := range s.replicas.open {
		lag = max(lag, time.Duration(now-c.complete.Load()))
	}
	return len(s.replicas.open), lag
}

// A replicaSnapshot is a snapshot for several callers. It is written while they read.
type replicaSnapshot struct {
	key       snapshotKey
	revision  uint64
	tuples    int64
	isCounted bool // tuples is the exact number

	mu      sync.Mutex
	readers int           // guarded by mu
	parts   [][]byte      // guarded by mu
	ended   bool          // guarded by mu; parts is complete, or err is set
	err     error         // guarded by mu
	changed chan struct{} // guarded by mu; closed when one of the above changes
}

// A snapshotKey identifies what a snapshot contains, apart from its revision. Its types are
// those that the permissions of a replica need with one schema, so a snapshot with another
// schema could lack some.
type snapshotKey struct {
	tenant                       string // tenants that one log entry created have the same incarnation
	cluster, incarnation, schema uint64 // incarnations of cluster and tenant, and revision of the schema
	types                        string // "" = all
}

// typesKey returns object types as the text of a snapshotKey.
func typesKey(types []string) string {
	if types == nil {
		return ""
	}
	return " " + strings.Join(types, " ")
}

var errAbandoned = errors.New("no replica reads this snapshot any more")

// beginSnapshot sets the snapshot that c sends, and its types.
func (c *ReplicaStream) beginSnapshot(ctx context.Context) error {
	s := c.service
	for range snapshotAttempts {
		v, err := s.node.Store().View(c.tenant, 0)
		if err != nil {
			return s.watchError(err)
		}
		if v.Incarnation() != c.incarnation {
			return unknownTenant(c.tenant)
		}
		types, _, err := s.replicaTypes(ctx, v, c.permissions)
		if err != nil {
			return err
		}
		_, schema, _ := v.Record(store.SchemaRecord)
		key := snapshotKey{tenant: c.tenant, cluster: c.clusterIncarnation, incarnation: c.incarnation, schema: schema, types: typesKey(types)}
		found, err := s.replicas.snapshot(s.node.Store(), key, types)
		if err != nil {
			return s.watchError(err)
		}
		if found != nil {
			c.snapshot, c.part, c.readTime, c.types, c.needsSnapshot = found, 0, 0, types, false
			return nil
		}
	}
	return &Error{Reason: apierr.SchemaBusy, Message: "the schema changes too often", Fix: "try again later"}
}

// snapshot returns a recent snapshot, or a new one. It returns nil if the schema has changed.
// The caller becomes a reader of the snapshot.
func (c *replicas) snapshot(from *store.Store, key snapshotKey, types []string) (*replicaSnapshot, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, s := range c.recent {
		// After the horizon, the changes that follow the snapshot would be missing.
		if s.key == key && s.revision >= from.Horizon() && s.join() {
			return s, nil
		}
	}
	tuples, counted, err := from.CountTuples(key.tenant, key.incarnation, types)
	if err != nil {
		return nil, err
	}
	capture, err := from.CaptureReplica(key.tenant, key.incarnation, types)
	if err != nil {
		return nil, err
	}
	capture.Yield = new(throttle.Throttle).Yield
	v, err := from.View(key.tenant, capture.Revision())
	if err != nil {
		return nil, err
	}
	if _, schema, _ := v.Record(store.SchemaRecord); schema != key.schema {
		return nil, nil
	}
	s := &replicaSnapshot{key: key, revision: capture.Revision(), tuples: tuples, isCounted: counted == capture.Revision(), readers: 1, changed: make(chan struct{})}
	if len(c.recent) == maxSnapshots {
		c.recent = c.recent[1:]
	}
	c.recent = append(c.recent, s)
	go c.write(s, capture)
	return s, nil
}

// write writes a snapshot, which may take longer than snapshotTTL.
func (c *replicas) write(s *replicaSnapshot, from io.WriterTo) {
	_, err := from.WriteTo(s)
	s.end(err)
	time.AfterFunc(snapshotTTL, func() { c.evict(s) })
}

// evict frees the memory of a snapshot, once its readers have finished.
func (c *replicas) evict(s *replicaSnapshot) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.recent = slices.DeleteFunc(c.recent, func(other *replicaSnapshot) bool { return other == s })
}

// join adds a reader. It returns false if the snapshot has failed.
func (s *replicaSnapshot) join() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.err != nil || !s.ended && s.readers == 0 {
		return false
	}
	s.readers++
	return true
}

func (s *replicaSnapshot) leave() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.readers--
}

// Write adds bytes to the snapshot. It fails when there are no more readers.
func (s *replicaSnapshot) Write(b []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.readers == 0 {
		return 0, errAbandoned
	}
	for part := range slices.Chunk(bytes.Clone(b), snapshotPartBytes) {
		s.parts = append(s.parts, part)
	}
	s.notify()
	return len(b), nil
}

func (s *replicaSnapshot) end(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.ended, s.err = true, err
	s.notify()
}

// notify wakes the readers. The caller holds s.mu.
func (s *replicaSnapshot) notify() {
	close(s.changed)
	s.changed = make(chan struct{})
}

// read returns a part and whether it is the last. It waits until the part has been written, but
// only for heartbeatInterval: then, it returns nil.
func (s *replicaSnapshot) read(ctx context.Context, i int) (part []byte, isLast bool, err error) {
	heartbeat := time.NewTimer(heartbeatInterval)
	defer heartbeat.Stop()
	for {
		s.mu.Lock()
		n, ended, err, changed := len(s.parts), s.ended, s.err, s.changed
		if i < n {
			part = s.parts[i]
		}
		s.mu.Unlock()
		switch {
		case err != nil:
			return nil, false, internal(err)
		case i+1 < n, i < n && ended:
			return part, ended && i+1 == n, nil
		}
		select {
		case <-changed:
		case <-heartbeat.C:
			return nil, false, nil
		case <-ctx.Done():
			return nil, false, contextError(context.Cause(ctx))
		}
	}
}

// acquireSlot waits for up to heartbeatInterval until stream may send a snapshot, and reports whether
// it may. Then the caller calls releaseSlot at the end.
func (c *replicas) acquireSlot(ctx context.Context, stream *ReplicaStream) (acquired bool, err error) {
	c.waiting.Add(1)
	defer c.waiting.Add(-1)
	heartbeat := time.NewTimer(heartbeatInterval)
	defer heartbeat.Stop()
	for {
		acquired, freed := c.trySlot(stream)
		if acquired {
			return true, nil
		}
		select {
		case <-freed:
		case <-heartbeat.C:
			return false, nil
		case <-ctx.Done():
			return false, contextError(context.Cause(ctx))
		}
	}
}

// trySlot takes a slot, or returns a channel that is closed when one is freed. Clients can stall, so a
// tenant gets at most half of the slots, and the last one goes only to a caller that has none.
func (c *replicas) trySlot(stream *ReplicaStream) (acquired bool, freed <-chan struct{}) {
	c.mu.Lock()
	defer c.mu.Unlock()
	available, ofTenant := maxSnapshots, 0
	for _, other := range c.sending {
		if other.caller == stream.caller {
			available = maxSnapshots - 1
		}
		if other.tenant == stream.tenant {
			ofTenant++
		}
	}
	if len(c.sending) >= available || ofTenant >= maxSnapshots/2 {
		return false, c.slotFreed
	}
	c.sending = append(c.sending, stream)
	return true, nil
}

func (c *replicas) releaseSlot(stream *ReplicaStream) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.sending = slices.DeleteFunc(c.sending, func(other *ReplicaStream) bool { return other == stream })
	close(c.slotFreed)
	c.slotFreed = make(chan struct{})
}

var errSlowReplica = &Error{Reason: apierr.SlowReader,
	Message: fmt.Sprintf("the client reads its snapshot at less than %d MiB per second while others wait", minReadRate>>20), Fix: "read faster, or replicate fewer permissions"}

// isSlow reports whether the client reads its snapshot too slowly for those who wait.
func (c *ReplicaStream) isSlow() bool {
	return c.service.replicas.waiting.Load() > 0 && c.readTime > readGracePeriod+time.Duration(c.part*snapshotPartBytes)*time.Second/minReadRate
}

// nextOfSnapshot returns the next part of the snapshot. While too many others are being sent, or
// the part is being written, it returns empty messages.
func (c *ReplicaStream) nextOfSnapshot(ctx context.Context) (ReplicaPart, error) {
	if c.snapshot == nil {
		if acquired, err := c.service.replicas.acquireSlot(ctx, c); !acquired {
			return ReplicaPart{}, err
		}
		if err := c.beginSnapshot(ctx); err != nil {
			c.service.replicas.releaseSlot(c)
			return ReplicaPart{}, err
		}
	} else if c.readTime += time.Since(c.lastPartAt); c.isSlow() {
		return ReplicaPart{}, errSlowReplica
	}
	defer func() { c.lastPartAt = time.Now() }()
	data, isLast, err := c.snapshot.read(ctx, c.part)
	if err != nil || data == nil {
		return ReplicaPart{}, err
	}
	if err := sleep(ctx, c.service.replicas.throttle(len(data))); err != nil {
		return ReplicaPart{}, err
	}
	part := ReplicaPart{Snapshot: data}
	if c.part == 0 {
		part.First, part.Types, part.Tuples = true, c.types, c.snapshot.tuples
		spendReads(ctx, int(c.snapshot.tuples))
	}
	if c.part++; isLast {
		c.at = c.snapshot.revision
		part.Token, part.Counted, part.Tuples = c.token(), c.snapshot.isCounted, c.snapshot.tuples
		c.endSnapshot()
		c.service.replicas.subscribe(c)
	}
	return part, nil
}

// endSnapshot lets others send their snapshots.
func (c *ReplicaStream) endSnapshot() {
	if c.snapshot != nil {
		c.snapshot.leave()
		c.snapshot = nil
		c.service.replicas.releaseSlot(c)
	}
}
