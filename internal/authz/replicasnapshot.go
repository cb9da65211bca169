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
	"github.com/pemba-authz/pemba/internal/work"
	"github.com/pemba-authz/pemba/store"
)

const (
	// maxSnapshots limits both the snapshots that are sent at a time and those that are kept for reuse.
	maxSnapshots = 4
	// snapshotTTL is how long a complete snapshot is reused for further replicas.
	snapshotTTL = time.Minute
	// snapshotPartBytes is the size of a part. For each message above 32 KiB, gRPC would clear a
	// buffer of 1 MiB.
	snapshotPartBytes = 31 << 10
	// snapshotWindow is how many parts the writer of an oversized snapshot may be ahead of its slowest reader.
	snapshotWindow = 32
	// snapshotRate limits the bytes per second of all snapshots together, so that they do not delay
	// questions.
	snapshotRate = 32 << 20
	// snapshotAttempts limits the attempts to capture a tenant whose schema keeps changing.
	snapshotAttempts = 10

	// While other replicas wait, a client must read its snapshot at minReadRate. It may fall behind
	// this rate by readGracePeriod.
	minReadRate     = 1 << 20 // bytes per second
	readGracePeriod = 10 * time.Second
)

// replicas holds the state that all replica streams of a node share.
type replicas struct {
	// waiting is the number of streams that wait for a slot to send their snapshot.
	waiting atomic.Int32

	// mu guards the fields below.
	mu sync.Mutex
	// sending holds the streams that have a slot. slotFreed is closed and replaced when one leaves.
	sending   []*ReplicaStream
	slotFreed chan struct{}
	// nextSendAt is the earliest time at which snapshotRate allows the next part.
	nextSendAt time.Time
	open       map[*ReplicaStream]struct{}
	// feeds holds the feeds that have replicas and have not failed.
	feeds map[snapshotKey]*replicaFeed
	// recent holds the snapshots that can be reused, oldest first.
	recent []*replicaSnapshot
}

func (reg *replicas) add(stream *ReplicaStream) {
	reg.mu.Lock()
	defer reg.mu.Unlock()
	reg.open[stream] = struct{}{}
}

func (reg *replicas) remove(stream *ReplicaStream) {
	reg.mu.Lock()
	defer reg.mu.Unlock()
	delete(reg.open, stream)
	reg.leave(stream)
}

// throttle returns how long to wait before the next n bytes of a snapshot.
func (reg *replicas) throttle(n int) time.Duration {
	reg.mu.Lock()
	defer reg.mu.Unlock()
	now := time.Now()
	if reg.nextSendAt.Before(now) {
		reg.nextSendAt = now
	}
	wait := reg.nextSendAt.Sub(now)
	reg.nextSendAt = reg.nextSendAt.Add(time.Second * time.Duration(n) / snapshotRate)
	return wait
}

// Replicas returns the number of open replica streams, and the time since the slowest of them last
// had nothing left to send.
func (s *Service) Replicas() (n int, lag time.Duration) {
	s.replicas.mu.Lock()
	defer s.replicas.mu.Unlock()
	now := time.Now().UnixNano()
	for c := range s.replicas.open {
		lag = max(lag, time.Duration(now-c.caughtUpAt.Load()))
	}
	return len(s.replicas.open), lag
}

// A replicaSnapshot is a snapshot that several streams share. They read it while it is being written.
// If it is too large to be kept, it is only passed through to the streams that already read it.
type replicaSnapshot struct {
	key      snapshotKey
	revision uint64
	tuples   int64
	// isCounted reports that tuples is the exact number of tuples, not an estimate.
	isCounted bool
	// maxBytes returns the size up to which the snapshot may be kept now.
	maxBytes func() int64

	// mu guards the fields below.
	mu sync.Mutex
	// readers has the index of the next part of each reader.
	readers map[*ReplicaStream]int
	parts   [][]byte
	size    int64
	// isOversized is set once size has exceeded maxBytes. The first freed parts, which all readers have passed, are then nil.
	isOversized bool
	freed       int
	// ended reports that parts is complete or err is set.
	ended bool
	err   error
	// changed is closed and replaced when a part is added, a reader of an oversized snapshot advances or
	// leaves, or the snapshot ends.
	changed chan struct{}
}

// A snapshotKey identifies the content of a snapshot, apart from its revision. It includes the schema,
// because the schema determines which object types a replica's permissions need. A snapshot with
// another schema could lack some of them.
type snapshotKey struct {
	// log gives the incarnations and revisions their meaning.
	log Log
	// tenant is needed because tenants that were created by one log entry have the same incarnation.
	tenant  string
	history historyID
	// incarnation is the incarnation of the tenant.
	incarnation    uint64
	schemaRevision uint64
	// types is the result of typesKey.
	types string
}

// typesKey converts object types to a comparable value. Only nil, which means all types, becomes "".
func typesKey(types []string) string {
	if types == nil {
		return ""
	}
	return " " + strings.Join(types, " ")
}

var errAbandoned = errors.New("no replica reads this snapshot any more")

// beginSnapshot chooses the snapshot that rs sends next, and sets the stream's object types to match it.
func (rs *ReplicaStream) beginSnapshot(ctx context.Context) error {
	s := rs.service
	for range snapshotAttempts {
		v, err := s.node.Store().View(rs.tenant, 0)
		if err != nil {
			return s.watchError(err)
		}
		if v.Incarnation() != rs.incarnation {
			return unknownTenant(rs.tenant)
		}
		types, _, err := s.replicaTypes(ctx, v, rs.permissions)
		if err != nil {
			return err
		}
		_, schema, _ := v.Record(store.SchemaRecord)
		key := snapshotKey{
			log:            s.node,
			tenant:         rs.tenant,
			history:        rs.history,
			incarnation:    rs.incarnation,
			schemaRevision: schema,
			types:          typesKey(types),
		}
		found, err := s.replicas.snapshot(rs, key, types)
		if err != nil {
			return s.watchError(err)
		}
		if found != nil {
			rs.snapshot, rs.types = found, types
			rs.part, rs.readTime = 0, 0
			rs.needsSnapshot = false
			return nil
		}
	}
	return &Error{Reason: apierr.SchemaBusy, Message: "the schema changes too often", Fix: "try again later"}
}

// snapshot returns a recent snapshot with this key, or starts a new one, and adds rs to its
// readers. It returns nil if the schema is no longer the one in key.
func (reg *replicas) snapshot(rs *ReplicaStream, key snapshotKey, types []string) (*replicaSnapshot, error) {
	data := rs.service.node.Store()
	reg.mu.Lock()
	defer reg.mu.Unlock()
	for _, s := range reg.recent {
		// A snapshot from before the horizon is useless, because the changes that follow it are gone.
		// One from before the removal of a member may be wrong.
		if s.key == key && s.revision >= max(data.Horizon(), lastRemoval(data)) && s.join(rs) {
			return s, nil
		}
	}
	tuples, countedRevision, err := data.CountTuples(key.tenant, key.incarnation, types)
	if err != nil {
		return nil, err
	}
	capture, err := data.CaptureReplica(key.tenant, key.incarnation, types)
	if err != nil {
		return nil, err
	}
	capture.Yield = new(throttle.Throttle).Yield
	v, err := data.View(key.tenant, capture.Revision())
	if err != nil {
		return nil, err
	}
	if _, schema, _ := v.Record(store.SchemaRecord); schema != key.schemaRevision {
		return nil, nil
	}
	s := &replicaSnapshot{
		key: key, revision: capture.Revision(), tuples: tuples, isCounted: countedRevision == capture.Revision(),
		maxBytes: rs.service.maxSnapshotBytes, readers: map[*ReplicaStream]int{rs: 0}, changed: make(chan struct{}),
	}
	if len(reg.recent) == maxSnapshots {
		reg.recent = reg.recent[1:]
	}
	reg.recent = append(reg.recent, s)
	go reg.write(s, capture)
	return s, nil
}

// maxSnapshotBytes returns the size up to which a snapshot is kept for further replicas. A snapshot can be as large
// as its tenant.
func (s *Service) maxSnapshotBytes() int64 { return s.scheduler.Memory.MaxShare(work.Owner{}) / 3 }

// write fills a snapshot and schedules its eviction. snapshotTTL counts from the end, because writing
// may take longer than that.
func (reg *replicas) write(s *replicaSnapshot, from io.WriterTo) {
	_, err := from.WriteTo(s)
	s.end(err)
	time.AfterFunc(snapshotTTL, func() { reg.evict(s) })
}

// evict stops the reuse of a snapshot. Its memory is freed once its readers have finished.
func (reg *replicas) evict(s *replicaSnapshot) {
	reg.mu.Lock()
	defer reg.mu.Unlock()
	reg.recent = slices.DeleteFunc(reg.recent, func(other *replicaSnapshot) bool { return other == s })
}

// join adds a reader. It returns false if the snapshot is oversized or has failed, or is about to fail because
// it has lost all its readers.
func (s *replicaSnapshot) join(rs *ReplicaStream) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.err != nil || s.isOversized || !s.ended && len(s.readers) == 0 {
		return false
	}
	s.readers[rs] = 0
	return true
}

// advance notes that rs has passed the parts before next.
func (s *replicaSnapshot) advance(rs *ReplicaStream, next int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.readers[rs] = next
	s.freePassed()
}

func (s *replicaSnapshot) leave(rs *ReplicaStream) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.readers, rs)
	s.freePassed()
}

// freePassed frees the parts of an oversized snapshot that no reader needs, and wakes the writer. The caller holds s.mu.
func (s *replicaSnapshot) freePassed() {
	if !s.isOversized {
		return
	}
	needed := len(s.parts)
	for _, next := range s.readers {
		needed = min(needed, next)
	}
	clear(s.parts[s.freed:needed])
	s.freed = needed
	s.notify()
}

// Write adds bytes to the snapshot. If that is oversized, Write first waits for its slowest reader. It fails when
// there are no more readers.
func (s *replicaSnapshot) Write(b []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.size += int64(len(b))
	s.isOversized = s.isOversized || s.size > s.maxBytes()
	s.freePassed()
	for s.isOversized && len(s.parts)-s.freed >= snapshotWindow {
		changed := s.changed
		s.mu.Unlock()
		<-changed
		s.mu.Lock()
	}
	if len(s.readers) == 0 {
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

// notify wakes the readers and the writer. The caller holds s.mu.
func (s *replicaSnapshot) notify() {
	close(s.changed)
	s.changed = make(chan struct{})
}

// read returns part i, and reports whether it is the last. It waits for the part to be written, and
// returns nil if that takes longer than heartbeatInterval.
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
			// The newest part is held back until it is known whether it is the last.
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

// acquireSlot waits up to heartbeatInterval for a slot in which stream may send a snapshot. If it
// acquires one, the caller must call releaseSlot later.
func (reg *replicas) acquireSlot(ctx context.Context, stream *ReplicaStream) (acquired bool, err error) {
	reg.waiting.Add(1)
	defer reg.waiting.Add(-1)
	heartbeat := time.NewTimer(heartbeatInterval)
	defer heartbeat.Stop()
	for {
		acquired, freed := reg.trySlot(stream)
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

// trySlot takes a slot, or returns a channel that is closed when a slot is freed. Clients can stall,
// so a tenant gets at most half of the slots, and the last slot goes only to a caller that has none.
func (reg *replicas) trySlot(stream *ReplicaStream) (acquired bool, freed <-chan struct{}) {
	reg.mu.Lock()
	defer reg.mu.Unlock()
	available := maxSnapshots
	ofTenant := 0
	for _, other := range reg.sending {
		if other.owner == stream.owner {
			available = maxSnapshots - 1
		}
		if other.tenant == stream.tenant {
			ofTenant++
		}
	}
	if len(reg.sending) >= available || ofTenant >= maxSnapshots/2 {
		return false, reg.slotFreed
	}
	reg.sending = append(reg.sending, stream)
	return true, nil
}

func (reg *replicas) releaseSlot(stream *ReplicaStream) {
	reg.mu.Lock()
	defer reg.mu.Unlock()
	reg.sending = slices.DeleteFunc(reg.sending, func(other *ReplicaStream) bool { return other == stream })
	close(reg.slotFreed)
	reg.slotFreed = make(chan struct{})
}

var errSlowReplica = &Error{Reason: apierr.SlowReader,
	Message: fmt.Sprintf("the client reads its snapshot at less than %d MiB per second while others wait", minReadRate>>20),
	Fix:     "read faster, or replicate fewer permissions"}

// isSlow reports whether other replicas are waiting while this client reads its snapshot too slowly.
func (rs *ReplicaStream) isSlow() bool {
	allowed := readGracePeriod + time.Duration(rs.part*snapshotPartBytes)*time.Second/minReadRate
	return rs.service.replicas.waiting.Load() > 0 && rs.readTime > allowed
}

// nextOfSnapshot returns the next part of the snapshot. While it waits for a slot or for the part to be
// written, it returns an empty message every heartbeatInterval.
func (rs *ReplicaStream) nextOfSnapshot(ctx context.Context) (ReplicaPart, error) {
	if rs.snapshot == nil {
		if acquired, err := rs.service.replicas.acquireSlot(ctx, rs); !acquired {
			return ReplicaPart{}, err
		}
		if err := rs.beginSnapshot(ctx); err != nil {
			rs.service.replicas.releaseSlot(rs)
			return ReplicaPart{}, err
		}
	} else {
		rs.readTime += time.Since(rs.lastPartAt)
		if rs.isSlow() {
			return ReplicaPart{}, errSlowReplica
		}
	}
	defer func() { rs.lastPartAt = time.Now() }()
	data, isLast, err := rs.snapshot.read(ctx, rs.part)
	if err != nil || data == nil {
		return ReplicaPart{}, err
	}
	if err := sleep(ctx, rs.service.replicas.throttle(len(data))); err != nil {
		return ReplicaPart{}, err
	}
	part := ReplicaPart{Snapshot: data}
	if rs.part == 0 {
		part.First = true
		part.Types = rs.types
		part.Tuples = rs.snapshot.tuples
		spendReads(ctx, int(rs.snapshot.tuples))
	}
	rs.part++
	rs.snapshot.advance(rs, rs.part)
	if isLast {
		rs.sentRevision = rs.snapshot.revision
		part.Token = rs.token()
		part.Counted = rs.snapshot.isCounted
		part.Tuples = rs.snapshot.tuples
		rs.endSnapshot()
		if err := rs.service.replicas.subscribe(rs); err != nil {
			return ReplicaPart{}, err
		}
	}
	return part, nil
}

// endSnapshot leaves the snapshot that is being sent, if any, and releases its slot.
func (rs *ReplicaStream) endSnapshot() {
	if rs.snapshot != nil {
		rs.snapshot.leave(rs)
		rs.snapshot = nil
		rs.service.replicas.releaseSlot(rs)
	}
}
