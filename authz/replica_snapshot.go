package authz

import (
	"bytes"
	"context"
	"errors"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pemba-authz/pemba/internal/system/throttle"
	"github.com/pemba-authz/pemba/internal/work"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/store"
)

const (
	// maxSnapshots limits how many snapshots a node sends concurrently. A slow client is allowed to keep its
	// slot, since a new attempt over the same link would be just as slow. Package guard disconnects clients
	// that stall completely.
	maxSnapshots = 4
	// snapshotPartBytes is the size of one message of a snapshot. It is below 32 KiB because gRPC would zero
	// a 1 MiB buffer for each larger message.
	snapshotPartBytes = 31 << 10
	// snapshotWindow is how many parts the writer of a snapshot may be ahead of its reader.
	snapshotWindow = 32
	// snapshotAttempts limits the attempts to capture a tenant whose schema keeps changing.
	snapshotAttempts = 10
)

// newReplicas returns the initial state for a node's replica streams. One tenant may use at most half of the
// snapshot slots, because its clients can stall.
func newReplicas() replicas {
	return replicas{
		sending: work.Budget{Name: "replica_snapshots", Size: maxSnapshots, Limit: maxSnapshots / 2},
		feeding: work.Budget{Name: "replica_feeds", Limit: maxTenantFeeds},
		keeping: work.Budget{Name: "replica_changes", Size: maxKeptBytes},
		open:    map[*ReplicaStream]struct{}{},
		feeds:   map[feedKey]*replicaFeed{},
	}
}

// replicas holds the state that all replica streams of a node share.
type replicas struct {
	// sending is the budget of snapshot slots, which all tenants share. The feeding budget limits the number
	// of feeds per tenant.
	sending, feeding work.Budget
	// keeping is the memory budget for the recent messages that feeds keep. All tenants share it.
	keeping work.Budget
	// readIndexTimes records when ReadIndex was last called, hashed by tenant. See readIndexTime.
	readIndexTimes [64]atomic.Int64

	// mu guards the fields below.
	mu   sync.Mutex
	open map[*ReplicaStream]struct{}
	// feeds holds the feeds that have replicas and have not failed.
	feeds map[feedKey]*replicaFeed
}

// readIndexTime returns the variable that records when ReadIndex was last called for a tenant, in Unix
// nanoseconds. The tenant is identified by its incarnation. Several tenants may share one variable.
func (reg *replicas) readIndexTime(incarnation uint64) *atomic.Int64 {
	return &reg.readIndexTimes[incarnation%uint64(len(reg.readIndexTimes))]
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

// Replicas returns the number of open replica streams, and the lag of the slowest one. A stream's lag is the
// time since it last had nothing left to send.
func (s *Service) Replicas() (n int, lag time.Duration) {
	s.replicas.mu.Lock()
	defer s.replicas.mu.Unlock()
	now := time.Now().UnixNano()
	for c := range s.replicas.open {
		lag = max(lag, time.Duration(now-c.caughtUpAt.Load()))
	}
	return len(s.replicas.open), lag
}

// A replicaSnapshot passes a snapshot from the goroutine that writes it to the stream that sends it. The writer waits
// for the stream, so a snapshot takes little memory whatever its size.
type replicaSnapshot struct {
	revision uint64
	tuples   int64
	// isCounted is true if tuples is the exact number of tuples rather than an estimate.
	isCounted bool

	// parts buffers up to snapshotWindow parts. The writer closes it after setting err.
	parts chan []byte
	err   error
	// abandoned is closed when the stream stops reading.
	abandoned chan struct{}
	// newest is the most recent part. It is held back until it is known whether more parts follow.
	newest []byte
}

var errAbandoned = errors.New("the replica no longer reads this snapshot")

// startSnapshot returns a new replicaSnapshot, and starts a goroutine that fills it from the given
// io.WriterTo. The caller must eventually close the snapshot's abandoned channel.
func startSnapshot(from io.WriterTo) *replicaSnapshot {
	s := &replicaSnapshot{parts: make(chan []byte, snapshotWindow), abandoned: make(chan struct{})}
	go func() {
		defer close(s.parts)
		_, s.err = from.WriteTo(s)
	}()
	return s
}

// beginSnapshot starts the snapshot that rs sends next, and sets the stream's object types to match it.
func (rs *ReplicaStream) beginSnapshot(ctx context.Context) error {
	for range snapshotAttempts {
		v, err := rs.tenant.log.Store().View(rs.tenant.name.stored, 0)
		if err != nil {
			return rs.tenant.watchError(err)
		}
		if v.Incarnation() != rs.incarnation {
			return unknownTenant(rs.tenant.name.shown)
		}

		types, _, err := rs.tenant.replicaTypes(ctx, v, rs.permissions)
		if err != nil {
			return err
		}
		_, schema, _ := v.Record(store.SchemaRecord)
		found, err := rs.capture(types, schema)
		if err != nil {
			return rs.tenant.watchError(err)
		}

		if found != nil {
			rs.snapshot = found
			rs.types = types
			rs.part = 0
			rs.needsSnapshot = false
			return nil
		}
	}
	return &Error{Reason: apierr.ConcurrentChange, Message: "the schema changes too often", Fix: "try again later"}
}

// capture starts a snapshot of the tuples with the given object types. It returns nil if the schema has
// changed since schemaRevision, because the replica's permissions may then need other types.
func (rs *ReplicaStream) capture(types []string, schemaRevision uint64) (*replicaSnapshot, error) {
	data := rs.tenant.log.Store()
	tuples, countedRevision, err := data.CountTuples(rs.tenant.name.stored, rs.incarnation, types)
	if err != nil {
		return nil, err
	}

	capture, err := data.CaptureReplica(rs.tenant.name.stored, rs.incarnation, types)
	if err != nil {
		return nil, err
	}
	capture.Pause = new(throttle.Throttle).Pause

	v, err := data.View(rs.tenant.name.stored, capture.Revision())
	if err != nil {
		return nil, err
	}
	if _, schema, _ := v.Record(store.SchemaRecord); schema != schemaRevision {
		return nil, nil
	}

	s := startSnapshot(capture)
	s.revision = capture.Revision()
	s.tuples = tuples
	s.isCounted = countedRevision == capture.Revision()
	return s, nil
}

// Write implements io.Writer. It blocks while the reading stream is too far behind, and fails once that
// stream has abandoned the snapshot.
func (s *replicaSnapshot) Write(b []byte) (int, error) {
	for part := range slices.Chunk(bytes.Clone(b), snapshotPartBytes) {
		select {
		case s.parts <- part:
		case <-s.abandoned:
			return 0, errAbandoned
		}
	}
	return len(b), nil
}

// read returns the next part, and reports whether it is the last. It waits for the part to be written, and
// returns nil if that takes longer than heartbeatInterval.
func (s *replicaSnapshot) read(ctx context.Context) (part []byte, isLast bool, err error) {
	heartbeat := time.NewTimer(heartbeatInterval)
	defer heartbeat.Stop()
	for part == nil && !isLast {
		select {
		case next, isOpen := <-s.parts:
			if !isOpen && s.err != nil {
				return nil, false, internal(s.err)
			}
			part = s.newest
			isLast = !isOpen
			s.newest = next
		case <-heartbeat.C:
			return nil, false, nil
		case <-ctx.Done():
			return nil, false, contextError(context.Cause(ctx))
		}
	}
	return part, isLast, nil
}

// acquireSlot waits up to heartbeatInterval for a slot to send a snapshot. If it succeeds, the caller must
// call releaseSlot later.
func (reg *replicas) acquireSlot(ctx context.Context, stream *ReplicaStream) (acquired bool, err error) {
	waiting, cancel := context.WithTimeout(ctx, heartbeatInterval)
	defer cancel()
	acquired = reg.sending.Await(waiting, work.Tenant(stream.tenant.name.stored), 1) == nil
	if !acquired && ctx.Err() != nil {
		return false, contextError(context.Cause(ctx))
	}
	return acquired, nil
}

func (reg *replicas) releaseSlot(stream *ReplicaStream) {
	reg.sending.Release(work.Tenant(stream.tenant.name.stored), 1)
}

// nextOfSnapshot returns the next part of the snapshot. While it waits for a slot or for the part to be
// written, it returns an empty message every heartbeatInterval.
func (rs *ReplicaStream) nextOfSnapshot(ctx context.Context) (ReplicaPart, error) {
	if rs.snapshot == nil {
		if acquired, err := rs.tenant.service.replicas.acquireSlot(ctx, rs); !acquired {
			return ReplicaPart{}, err
		}
		if err := rs.beginSnapshot(ctx); err != nil {
			rs.tenant.service.replicas.releaseSlot(rs)
			return ReplicaPart{}, err
		}
	}

	data, isLast, err := rs.snapshot.read(ctx)
	if err != nil || data == nil {
		return ReplicaPart{}, err
	}

	part := ReplicaPart{Snapshot: data}
	if rs.part == 0 {
		part.First = true
		part.Types = rs.types
		part.Tuples = rs.snapshot.tuples
	}
	rs.part++

	if isLast {
		rs.sentRevision = rs.snapshot.revision
		part.Token = rs.token()
		part.Counted = rs.snapshot.isCounted
		part.Tuples = rs.snapshot.tuples
		rs.endSnapshot()
		if err := rs.tenant.service.replicas.subscribe(rs); err != nil {
			return ReplicaPart{}, err
		}
	}
	return part, nil
}

// endSnapshot stops the snapshot that is being sent, if any, and releases its slot.
func (rs *ReplicaStream) endSnapshot() {
	if rs.snapshot != nil {
		close(rs.snapshot.abandoned)
		rs.snapshot = nil
		rs.tenant.service.replicas.releaseSlot(rs)
	}
}
