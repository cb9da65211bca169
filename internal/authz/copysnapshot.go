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

	"github.com/pemba-authz/pemba/internal/backup"
	"github.com/pemba-authz/pemba/store"
)

const (
	maxSnapshots  = 4           // that are sent at a time, and that are kept
	snapshotShare = time.Minute // how long a snapshot that is complete is sent to further callers
	snapshotPart  = 31 << 10    // bytes; gRPC clears a buffer of 1 MiB for each message above 32 KiB
	snapshotRate  = 32 << 20    // bytes per second of all snapshots together, so that questions are not delayed
	snapshotTries = 10          // to capture a tenant whose schema keeps changing

	// While others wait, a client must read its snapshot at readerRate, and may be readerDelay late.
	readerRate  = 1 << 20 // bytes per second
	readerDelay = 10 * time.Second
)

// copies is what the copies of a node share.
type copies struct {
	sending chan struct{} // holds one element for each snapshot that is being sent
	waiting atomic.Int32  // copies that wait to send theirs

	mu     sync.Mutex
	idle   time.Time                 // guarded by mu; when the parts that were given out are sent at snapshotRate
	open   map[*Copy]struct{}        // guarded by mu
	feeds  map[snapshotKey]*copyFeed // guarded by mu; those that have copies and have not failed
	recent []*copySnapshot           // guarded by mu; oldest first
}

func (c *copies) add(one *Copy) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.open[one] = struct{}{}
}

func (c *copies) remove(one *Copy) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.open, one)
	c.leave(one)
}

// turn returns how long to wait before the next n bytes of a snapshot.
func (c *copies) turn(n int) time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := time.Now()
	if c.idle.Before(now) {
		c.idle = now
	}
	wait := c.idle.Sub(now)
	c.idle = c.idle.Add(time.Second * time.Duration(n) / snapshotRate)
	return wait
}

// Copies returns the number of copies and how long ago the slowest was complete.
func (s *Service) Copies() (n int, lag time.Duration) {
	s.copies.mu.Lock()
	defer s.copies.mu.Unlock()
	now := time.Now().UnixNano()
	for c := range s.copies.open {
		lag = max(lag, time.Duration(now-c.complete.Load()))
	}
	return len(s.copies.open), lag
}

// A copySnapshot is a snapshot for several callers. It is written while they read.
type copySnapshot struct {
	key       snapshotKey
	revision  uint64
	tuples    int64
	isCounted bool // tuples is the exact number

	mu      sync.Mutex
	readers int           // guarded by mu
	parts   [][]byte      // guarded by mu
	ended   bool          // guarded by mu; parts is complete, or err is set
	err     error         // guarded by mu
	grown   chan struct{} // guarded by mu; closed when one of the above changes
}

// A snapshotKey identifies what a snapshot contains, apart from its revision. Its types are
// those that the permissions of a copy need with one schema, so a snapshot with another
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

var errAbandoned = errors.New("no copy reads this snapshot any more")

// begin sets the snapshot that c sends, and its types.
func (c *Copy) begin(ctx context.Context) error {
	s := c.service
	for range snapshotTries {
		v, err := s.node.Store().View(c.tenant, 0)
		if err != nil {
			return s.watchError(err)
		}
		if v.Incarnation() != c.incarnation {
			return unknownTenant(c.tenant)
		}
		types, _, err := s.copyTypes(ctx, v, c.permissions)
		if err != nil {
			return err
		}
		_, schema, _ := v.Record(store.SchemaRecord)
		key := snapshotKey{tenant: c.tenant, cluster: c.clusterIncarnation, incarnation: c.incarnation, schema: schema, types: typesKey(types)}
		found, err := s.copies.snapshot(s.node.Store(), key, types)
		if err != nil {
			return s.watchError(err)
		}
		if found != nil {
			c.snapshot, c.part, c.reading, c.types, c.starts = found, 0, 0, types, false
			return nil
		}
	}
	return &Error{Code: Unavailable, Reason: "SCHEMA_BUSY", Message: "the schema changes too often", Fix: "try again later"}
}

// snapshot returns a recent snapshot, or a new one. It returns nil if the schema has changed.
// The caller becomes a reader of the snapshot.
func (c *copies) snapshot(from *store.Store, key snapshotKey, types []string) (*copySnapshot, error) {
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
	capture, err := from.CaptureCopy(key.tenant, key.incarnation, types)
	if err != nil {
		return nil, err
	}
	capture.Yield = backup.Yield()
	v, err := from.View(key.tenant, capture.Revision())
	if err != nil {
		return nil, err
	}
	if _, schema, _ := v.Record(store.SchemaRecord); schema != key.schema {
		return nil, nil
	}
	s := &copySnapshot{key: key, revision: capture.Revision(), tuples: tuples, isCounted: counted == capture.Revision(), readers: 1, grown: make(chan struct{})}
	if len(c.recent) == maxSnapshots {
		c.recent = c.recent[1:]
	}
	c.recent = append(c.recent, s)
	go c.write(s, capture)
	return s, nil
}

// write writes a snapshot, which may take longer than snapshotShare.
func (c *copies) write(s *copySnapshot, from io.WriterTo) {
	_, err := from.WriteTo(s)
	s.end(err)
	time.AfterFunc(snapshotShare, func() { c.forget(s) })
}

// forget frees the memory of a snapshot, once its readers have finished.
func (c *copies) forget(s *copySnapshot) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.recent = slices.DeleteFunc(c.recent, func(other *copySnapshot) bool { return other == s })
}

// join adds a reader. It returns false if the snapshot has failed.
func (s *copySnapshot) join() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.err != nil || !s.ended && s.readers == 0 {
		return false
	}
	s.readers++
	return true
}

func (s *copySnapshot) leave() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.readers--
}

// Write adds bytes to the snapshot. It fails when there are no more readers.
func (s *copySnapshot) Write(b []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.readers == 0 {
		return 0, errAbandoned
	}
	for part := range slices.Chunk(bytes.Clone(b), snapshotPart) {
		s.parts = append(s.parts, part)
	}
	s.notify()
	return len(b), nil
}

func (s *copySnapshot) end(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.ended, s.err = true, err
	s.notify()
}

// notify wakes the readers. The caller holds s.mu.
func (s *copySnapshot) notify() {
	close(s.grown)
	s.grown = make(chan struct{})
}

// read returns a part and whether it is the last. It waits until the part has been written, but
// only for copyBeat: then, it returns nil.
func (s *copySnapshot) read(ctx context.Context, i int) (part []byte, isLast bool, err error) {
	beat := time.NewTimer(copyBeat)
	defer beat.Stop()
	for {
		s.mu.Lock()
		n, ended, err, grown := len(s.parts), s.ended, s.err, s.grown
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
		case <-grown:
		case <-beat.C:
			return nil, false, nil
		case <-ctx.Done():
			return nil, false, contextError(context.Cause(ctx))
		}
	}
}

// enter waits for up to copyBeat until a snapshot may be sent, and reports whether it may. Then the
// caller receives from sending at the end.
func (c *copies) enter(ctx context.Context) (sends bool, err error) {
	c.waiting.Add(1)
	defer c.waiting.Add(-1)
	beat := time.NewTimer(copyBeat)
	defer beat.Stop()
	select {
	case c.sending <- struct{}{}:
		return true, nil
	case <-beat.C:
		return false, nil
	case <-ctx.Done():
		return false, contextError(context.Cause(ctx))
	}
}

var errSlowCopy = &Error{Code: ResourceExhausted, Reason: "SLOW_READER",
	Message: fmt.Sprintf("the client reads its snapshot at less than %d MiB per second while others wait", readerRate>>20), Fix: "read faster, or copy fewer permissions"}

// isSlow reports whether the client reads its snapshot too slowly for those who wait.
func (c *Copy) isSlow() bool {
	return c.service.copies.waiting.Load() > 0 && c.reading > readerDelay+time.Duration(c.part*snapshotPart)*time.Second/readerRate
}

// nextOfSnapshot returns the next part of the snapshot. While too many others are being sent, or
// the part is being written, it returns empty messages.
func (c *Copy) nextOfSnapshot(ctx context.Context) (CopyPart, error) {
	if c.snapshot == nil {
		if sends, err := c.service.copies.enter(ctx); !sends {
			return CopyPart{}, err
		}
		if err := c.begin(ctx); err != nil {
			<-c.service.copies.sending
			return CopyPart{}, err
		}
	} else if c.reading += time.Since(c.given); c.isSlow() {
		return CopyPart{}, errSlowCopy
	}
	defer func() { c.given = time.Now() }()
	data, isLast, err := c.snapshot.read(ctx, c.part)
	if err != nil || data == nil {
		return CopyPart{}, err
	}
	if err := pause(ctx, c.service.copies.turn(len(data))); err != nil {
		return CopyPart{}, err
	}
	part := CopyPart{Snapshot: data}
	if c.part == 0 {
		part.First, part.Types, part.Tuples = true, c.types, c.snapshot.tuples
	}
	if c.part++; isLast {
		c.at = c.snapshot.revision
		part.Token, part.Counted, part.Tuples = c.token(), c.snapshot.isCounted, c.snapshot.tuples
		c.endSnapshot()
		c.service.copies.follow(c)
	}
	return part, nil
}

// endSnapshot lets others send their snapshots.
func (c *Copy) endSnapshot() {
	if c.snapshot != nil {
		c.snapshot.leave()
		c.snapshot = nil
		<-c.service.copies.sending
	}
}
