package replica

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"time"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/store"
)

const (
	// minBackoff and maxBackoff bound the pause between two attempts to copy the tenant.
	minBackoff, maxBackoff = 100 * time.Millisecond, time.Minute
	// bytesPerTuple estimates the memory of a tuple, to refuse an oversized tenant before loading it.
	bytesPerTuple = 80
)

var (
	errClosed      = errors.New("the replica is closed")
	errLostChanges = errors.New("the replica has a different number of tuples than the server")
	errTooLarge    = errors.New("the replica needs more memory than Config.MaxBytes")
	errStale       = errors.New("the replica is older than Config.MaxStaleness")
)

// run maintains the local copy until ctx ends. After a failure, it discards the copy, pauses, and
// starts again.
func (r *Replica) run(ctx context.Context) {
	pause := minBackoff
	for {
		startedAt := time.Now()
		f := follower{replica: r}
		err := f.follow(ctx)
		f.close()
		if ctx.Err() != nil {
			r.publish(nil, errClosed, true)
			return
		}
		if errors.Is(err, errLostChanges) {
			r.counts.lost.Add(1)
		}
		r.publish(nil, err, !f.wasReady)
		switch {
		case errors.Is(err, errTooLarge):
			pause = maxBackoff
		case f.wasReady && time.Since(startedAt) > maxBackoff:
			pause = minBackoff
		}
		// The random part keeps replicas from reconnecting at the same time.
		timer := time.NewTimer(pause/2 + rand.N(pause))
		select {
		case <-timer.C:
		case <-ctx.Done():
			timer.Stop()
		}
		pause = min(2*pause, maxBackoff)
	}
}

// A follower consumes one replication stream, which is a snapshot followed by changes. It is not safe
// for concurrent use.
type follower struct {
	replica *Replica
	// loader is not nil while a snapshot is being received.
	loader *snapshotLoader
	// data is nil until the snapshot is complete.
	data *dataset
	// wasReady is true once the follower has published a dataset for answering requests.
	wasReady bool
}

// follow handles the messages of a replication stream until the stream fails or ctx ends.
func (f *follower) follow(ctx context.Context) error {
	c := f.replica.config
	for part, err := range f.replica.client.Replicate(ctx, client.ReplicateRequest{
		Tenant: c.Tenant, Permissions: c.Permissions, Version: version(), MaxAge: c.MaxStaleness, Interrupted: f.replica.interrupted,
	}) {
		if err != nil {
			return err
		}
		if err := f.handle(&part); err != nil {
			return err
		}
	}
	return ctx.Err()
}

// handle processes one message of the stream. It loads snapshot data or applies changes, updates the
// dataset's freshness, and publishes the dataset once it is recent enough.
func (f *follower) handle(part *client.ReplicateMessage) error {
	if part.First {
		if err := f.begin(part.Tuples); err != nil {
			return err
		}
	}
	if f.loader != nil {
		if err := f.load(part); err != nil || f.loader != nil {
			return err
		}
	}
	d := f.data
	if d == nil {
		// The server is busy and has not begun to send the snapshot.
		return nil
	}
	if err := f.apply(part); err != nil {
		return err
	}
	if part.Counted {
		if n, _, err := d.store.CountTuples(f.replica.config.Tenant, 0, nil); err != nil || n != part.Tuples {
			return errors.Join(errLostChanges, err)
		}
	}
	if part.Token != "" {
		d.token.Store(&part.Token)
	}
	if !part.Asked.IsZero() {
		d.fresh.Store(&freshness{pingSentAt: part.Asked, receivedAt: time.Now(), age: part.Age, now: part.Time.UnixNano(), syncs: part.Syncs})
	}
	if d.fresh.Load() == nil {
		return nil
	}
	if err := f.checkMemory(); err != nil {
		return err
	}
	switch isUsed := f.replica.data.Load() == d; {
	case d.refused != nil:
		f.replica.publish(nil, d.refused, true)
	case !isUsed && d.LastContact() > f.replica.config.MaxStaleness:
		// The snapshot took so long that its data is stale. The next ping will be answered faster.
		f.replica.interrupted(errStale)
	case !isUsed, !part.Asked.IsZero() && f.replica.lastError() != nil:
		// The copy has become usable, or the answer to a ping shows that an interruption is over.
		f.wasReady = true
		f.replica.publish(d, nil, false)
	}
	return nil
}

// begin discards the old copy and prepares to load a snapshot with the given number of tuples. The old
// copy must stop answering at once, because a server sends a new snapshot only if the old copy's schema
// or data is no longer valid.
func (f *follower) begin(tuples int64) error {
	f.close()
	f.replica.publish(nil, f.replica.lastError(), false)
	if limit := f.replica.config.MaxBytes; limit > 0 && tuples > limit/bytesPerTuple {
		return fmt.Errorf("%w: %d tuples", errTooLarge, tuples)
	}
	f.loader = newSnapshotLoader(f.replica.config.MaxBytes)
	return nil
}

// interrupted records why the copy is not being updated. The next answer to a ping clears the error.
func (r *Replica) interrupted(err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.isFinal {
		r.err = err
	}
}

// lastError returns the reason why there is no copy or why it is not being updated, or nil if there is
// no known problem.
func (r *Replica) lastError() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.err
}

// load passes a piece of the snapshot to the loader. After the last piece, which carries a token, it
// sets f.data.
func (f *follower) load(part *client.ReplicateMessage) error {
	if _, err := f.loader.pipe.Write(part.Snapshot); err != nil {
		return loadError(err)
	}
	if part.Token == "" {
		return nil
	}
	loaded, err := f.loader.end()
	f.loader = nil
	if err != nil {
		return loadError(err)
	}
	f.data = newDataset(f.replica.config.Tenant, loaded, f.replica.checker, f.replica.config.MaxStaleness, f.replica.log)
	return nil
}

func loadError(err error) error {
	if errors.Is(err, store.ErrTooLarge) {
		return errTooLarge
	}
	return fmt.Errorf("read the snapshot: %w", err)
}

// apply applies the changes in a message and compiles the schema if it has changed. If this version of
// pemba cannot compile the schema, apply sets f.data.refused, and requests go to the cluster until the
// schema changes again.
func (f *follower) apply(part *client.ReplicateMessage) error {
	for _, r := range part.Revisions {
		if err := f.data.apply(r.Revision, r.Entry); err != nil {
			return err
		}
	}
	err := f.data.reader.Refresh(context.Background())
	// The outer error hides its cause, as a server's would. The program should see the cause.
	f.data.refused = cmp.Or(errors.Unwrap(err), err)
	if len(part.Revisions) > 0 {
		f.data.notify()
	}
	return nil
}

// checkMemory returns errTooLarge if the copy exceeds Config.MaxBytes. It measures at most once per
// markInterval.
func (f *follower) checkMemory() error {
	limit := f.replica.config.MaxBytes
	if limit == 0 || time.Since(f.data.memoryCheckedAt) < markInterval {
		return nil
	}
	f.data.memoryCheckedAt = time.Now()
	if used := f.data.store.Stats().Memory; used.Total() > limit {
		return fmt.Errorf("%w: %d bytes", errTooLarge, used.Total())
	}
	return nil
}

// close stops any snapshot that is being loaded and releases the dataset.
func (f *follower) close() {
	if f.loader != nil {
		f.loader.pipe.CloseWithError(errClosed)
		_, _ = f.loader.end()
		f.loader = nil
	}
	f.data = nil
}

// A snapshotLoader restores a snapshot into a new store, in the background, while the snapshot's bytes
// are written to the pipe.
type snapshotLoader struct {
	pipe   *io.PipeWriter
	store  *store.Store
	result chan error // capacity 1
}

func newSnapshotLoader(maxBytes int64) *snapshotLoader {
	reader, writer := io.Pipe()
	l := &snapshotLoader{pipe: writer, store: store.New(store.Options{MaxRestored: maxBytes, IsReplica: true}), result: make(chan error, 1)}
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

var _ commitlog.Source = (*dataset)(nil)
