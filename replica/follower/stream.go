package follower

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/store"
)

const (
	// bytesPerTuple is the estimated memory usage of one tuple. It is used to reject an oversized tenant
	// before loading it.
	bytesPerTuple = 80
	// A replica's size is measured again after measureInterval has passed, or after measureBytes of changes
	// have been applied.
	measureInterval = 5 * time.Second
	measureBytes    = 256 << 10
)

// A stream consumes one replication stream, which is a snapshot followed by changes. It is not safe for concurrent use.
type stream struct {
	follower *Follower
	// loader is not nil while a snapshot is being received.
	loader *snapshotLoader
	// data is nil until the snapshot is complete.
	data *Replica
	// rejected is non-nil if the replica's Reader cannot use the current schema.
	rejected error
	// wasReady is true once the stream has published a replica.
	wasReady bool

	// measuredAt is when the replica's size was last measured. unmeasured is the size of the changes since
	// then, in bytes.
	measuredAt time.Time
	unmeasured int
}

// consume handles messages until the stream fails or ctx ends. It never returns nil.
func (s *stream) consume(ctx context.Context) error {
	f := s.follower
	request := client.ReplicateRequest{Tenant: f.config.Tenant, Version: f.config.Version, MaxAge: f.config.MaxStaleness}
	request.Interrupted = func(err error) {
		// Do not report an interruption that was caused by closing the Follower.
		if ctx.Err() == nil {
			f.interrupted(err)
		}
	}
	for p := range f.config.Permissions {
		request.Permissions = append(request.Permissions, p.Type+"#"+p.Name)
	}
	slices.Sort(request.Permissions)
	for part, err := range client.InternalOf(f.client).Replicate(ctx, request) {
		if err != nil {
			return err
		}
		if err := s.handle(&part); err != nil {
			return err
		}
	}
	return errClosed
}

// handle processes one message of the stream. It loads snapshot data or applies changes, updates the
// replica's freshness, and publishes the replica once it is recent enough.
func (s *stream) handle(part *client.ReplicateMessage) error {
	if part.First {
		if err := s.begin(part.Tuples); err != nil {
			return err
		}
	}
	if s.loader != nil {
		if err := s.load(part); err != nil || s.loader != nil {
			return err
		}
	}

	f := s.follower
	c := s.data
	if c == nil {
		// The server is busy and has not begun to send the snapshot.
		return nil
	}

	if err := s.apply(part); err != nil {
		return err
	}
	if part.Counted {
		if n, _, err := c.store.CountTuples(f.config.Tenant, 0, nil); err != nil || n != part.Tuples {
			return errors.Join(errLostChanges, err)
		}
	}

	if part.Token != "" {
		c.token.Store(&part.Token)
	}
	if !part.PingSentAt.IsZero() {
		c.fresh.Store(&freshness{pingSentAt: part.PingSentAt, age: part.Age, time: serverTime{part.Time.UnixNano(), time.Now()}, syncs: part.Syncs})
	}
	if err := s.measure(); err != nil || c.fresh.Load() == nil {
		return err
	}

	switch isUsed := f.Replica() == c; {
	case s.rejected != nil:
		f.publish(nil, s.rejected, true)
	case !isUsed && c.LastContact() > f.config.MaxStaleness:
		// The data became stale while the snapshot was loading. Wait for the next ping before publishing the
		// replica.
		f.interrupted(errStale)
	case !isUsed, !part.PingSentAt.IsZero() && f.Err() != nil:
		// Either the replica is ready for the first time, or a ping shows that it has recovered from an
		// interruption.
		s.wasReady = true
		f.publish(c, nil, false)
		f.config.Log.Info("the tenant's replica is up to date", "revision", c.store.Revision())
	}
	return nil
}

// begin discards the old replica and prepares to load a snapshot with the given number of tuples. The old
// replica must stop serving queries immediately, because a server sends a new snapshot only if the old schema
// or data is no longer valid.
func (s *stream) begin(tuples int64) error {
	f := s.follower
	f.publish(nil, nil, false)
	s.discard()
	available, err := f.config.Memory.reserve(f, nil, func() int64 { return max(tuples, 1) * bytesPerTuple })
	if err != nil {
		return err
	}
	f.config.Log.Info("loading the tenant", "tuples", tuples)
	s.loader = newSnapshotLoader(store.Options{MaxRestored: available, Symbols: f.config.Symbols, IsReplica: true})
	s.loader.tuples = tuples
	return nil
}

// load passes one chunk of the snapshot to the loader. The last chunk carries a token; after that chunk, load
// sets s.data.
func (s *stream) load(part *client.ReplicateMessage) error {
	l := s.loader
	if _, err := l.pipe.Write(part.Snapshot); err != nil {
		return s.loadError(l, err)
	}
	if part.Token == "" {
		return nil
	}
	s.loader = nil
	loaded, err := l.end()
	if err != nil {
		return s.loadError(l, err)
	}
	s.data = newReplica(s.follower, loaded)
	s.follower.loads.Add(1)
	return nil
}

func (s *stream) loadError(l *snapshotLoader, err error) error {
	if e, ok := errors.AsType[*store.TooLargeError](err); ok {
		// Estimate the full size from the tuples loaded so far.
		size := max(e.Bytes, e.Bytes/max(e.Versions, 1)*l.tuples)
		// Try to reserve that much. This may drop the history of other replicas, so that the next load
		// succeeds.
		if _, err := s.follower.config.Memory.reserve(s.follower, nil, func() int64 { return size }); err != nil {
			return err
		}
	}
	return fmt.Errorf("read the snapshot: %w", err)
}

// apply applies the changes in a message, and refreshes the replica's reader if it has one.
func (s *stream) apply(part *client.ReplicateMessage) error {
	for _, r := range part.Revisions {
		if err := s.data.apply(r.Revision, r.Entry); err != nil {
			return err
		}
		s.unmeasured += len(r.Entry)
	}
	if reader := s.data.Reader; reader != nil {
		err := reader.Refresh(context.Background())
		// The outer error hides the cause, because it is meant for remote clients. Unwrap it for the
		// application.
		s.rejected = cmp.Or(errors.Unwrap(err), err)
	}
	if len(part.Revisions) > 0 {
		s.data.notify()
	}
	return nil
}

// measure periodically updates the replica's memory reservation. It fails if the replica no longer fits in
// Config.Memory, even without its history.
func (s *stream) measure() error {
	memory := s.follower.config.Memory
	if memory == nil || (time.Since(s.measuredAt) < measureInterval && s.unmeasured < measureBytes) {
		return nil
	}
	s.measuredAt = time.Now()
	s.unmeasured = 0
	_, err := memory.reserve(s.follower, s.data, s.data.Size)
	return err
}

// discard stops any snapshot that is being loaded, and releases the replica and its memory.
func (s *stream) discard() {
	if s.loader != nil {
		s.loader.pipe.CloseWithError(errClosed)
		_, _ = s.loader.end()
	}
	if s.data != nil {
		close(s.data.discarded)
	}
	s.follower.config.Memory.release(s.follower)
	*s = stream{follower: s.follower, wasReady: s.wasReady}
}

// A snapshotLoader restores a snapshot into a new store. A background goroutine reads the snapshot from a
// pipe as its chunks arrive.
type snapshotLoader struct {
	pipe   *io.PipeWriter
	store  *store.Store
	result chan error // capacity 1
	// tuples is the server's estimate of the number of tuples in the snapshot.
	tuples int64
}

func newSnapshotLoader(options store.Options) *snapshotLoader {
	reader, writer := io.Pipe()
	l := &snapshotLoader{pipe: writer, store: store.New(options), result: make(chan error, 1)}
	go func() {
		err := l.store.Restore(reader)
		// If err is nil, further writes fail with io.ErrClosedPipe.
		reader.CloseWithError(err)
		l.result <- err
	}()
	return l
}

// end closes the pipe, waits for the restore to finish, and returns the store.
func (l *snapshotLoader) end() (*store.Store, error) {
	l.pipe.Close()
	return l.store, <-l.result
}
