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
	"github.com/pemba-authz/pemba/internal/authz"
	"github.com/pemba-authz/pemba/store"
)

const (
	minBackoff, maxBackoff = 100 * time.Millisecond, time.Minute // between two attempts to copy
	bytesPerTuple          = 80                                  // estimate, to refuse a copy before it is loaded
)

var (
	errClosed      = errors.New("the replica is closed")
	errLostChanges = errors.New("the replica has a different number of tuples than the server")
	errTooLarge    = errors.New("the replica needs more memory than Config.MaxBytes")
	errStale       = errors.New("the replica is older than Config.MaxStaleness")
)

// appliedError says that the local store has refused a change.
type appliedError struct {
	rev     uint64
	command int
	out     store.Outcome
}

func (e *appliedError) Error() string {
	return fmt.Sprintf("apply command %d of revision %d: outcome %d: %s", e.command, e.rev, e.out.Code, e.out.Detail)
}

// run copies the tenant until ctx ends, again after each failure.
func (r *Replica) run(ctx context.Context) {
	pause := minBackoff
	for {
		startedAt := time.Now()
		f := follower{replica: r}
		err := f.follow(ctx)
		f.close()
		if ctx.Err() != nil {
			r.set(nil, errClosed, true)
			return
		}
		if errors.Is(err, errLostChanges) {
			r.counts.lost.Add(1)
		}
		r.set(nil, err, !f.wasReady)
		switch {
		case errors.Is(err, errTooLarge):
			pause = maxBackoff
		case f.wasReady && time.Since(startedAt) > maxBackoff:
			pause = minBackoff
		}
		timer := time.NewTimer(pause/2 + rand.N(pause))
		select {
		case <-timer.C:
		case <-ctx.Done():
			timer.Stop()
		}
		pause = min(2*pause, maxBackoff)
	}
}

// A follower receives one copy and its changes. One goroutine uses it.
type follower struct {
	replica  *Replica
	loader   *snapshotLoader // a snapshot that is being received; nil = none
	data     *dataset        // nil = the snapshot is incomplete
	wasReady bool
}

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

// handle processes a message.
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
		return nil // the server is busy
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
		d.fresh.Store(&freshness{pingSentAt: part.Asked, receivedAt: time.Now(), age: part.Age, now: part.Time.UnixNano()})
	}
	if d.fresh.Load() == nil {
		return nil
	}
	if err := f.checkMemory(); err != nil {
		return err
	}
	switch isUsed := f.replica.data.Load() == d; {
	case d.refused != nil:
		f.replica.set(nil, d.refused, true)
	case !isUsed && d.LastContact() > f.replica.config.MaxStaleness:
		f.replica.interrupted(errStale) // the snapshot took long; the next ping is answered faster
	case !isUsed, !part.Asked.IsZero() && f.replica.lastError() != nil:
		f.wasReady = true
		f.replica.set(d, nil, false)
	}
	return nil
}

// begin deletes the old copy and starts to load another one. It must not answer any more: its
// schema or its data is no longer valid.
func (f *follower) begin(tuples int64) error {
	f.close()
	f.replica.set(nil, f.replica.lastError(), false)
	if limit := f.replica.config.MaxBytes; limit > 0 && tuples > limit/bytesPerTuple {
		return fmt.Errorf("%w: %d tuples", errTooLarge, tuples)
	}
	f.loader = newSnapshotLoader(f.replica.config.MaxBytes)
	return nil
}

// interrupted sets why the copy may become too old. The next answer to a ping resets it.
func (r *Replica) interrupted(err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.isFinal {
		r.err = err
	}
}

// lastError returns why there is no copy, or why it is not updated; nil = neither is known.
func (r *Replica) lastError() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.err
}

// load passes on a part of the snapshot. After the last one, f.data is set.
func (f *follower) load(part *client.ReplicateMessage) error {
	if _, err := f.loader.to.Write(part.Snapshot); err != nil {
		return loadError(err)
	}
	if part.Token == "" {
		return nil
	}
	loaded, err := f.loader.end()
	if f.loader = nil; err != nil {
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

// apply applies the changes of a message. If this version of pemba does not understand the schema, the
// cluster is asked until it changes.
func (f *follower) apply(part *client.ReplicateMessage) error {
	for _, r := range part.Revisions {
		if err := f.data.apply(r.Revision, r.Entry); err != nil {
			return err
		}
	}
	err := f.data.reader.Refresh(context.Background(), f.replica.config.Tenant)
	f.data.refused = cmp.Or(errors.Unwrap(err), err) // servers hide the cause from clients
	if len(part.Revisions) > 0 {
		f.data.notify()
	}
	return nil
}

// checkMemory returns errTooLarge if the copy has become too large.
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

// close frees what f has received.
func (f *follower) close() {
	if f.loader != nil {
		f.loader.to.CloseWithError(errClosed)
		_, _ = f.loader.end()
		f.loader = nil
	}
	f.data = nil
}

// snapshotLoader is a snapshot that is loaded while it is received.
type snapshotLoader struct {
	to     *io.PipeWriter
	store  *store.Store
	result chan error // capacity 1
}

func newSnapshotLoader(maxBytes int64) *snapshotLoader {
	from, to := io.Pipe()
	l := &snapshotLoader{to: to, store: store.New(store.Options{MaxRestored: maxBytes}), result: make(chan error, 1)}
	go func() {
		err := l.store.Restore(from)
		from.CloseWithError(err) // nil = io.ErrClosedPipe
		l.result <- err
	}()
	return l
}

// end waits until everything has been loaded.
func (l *snapshotLoader) end() (*store.Store, error) {
	l.to.Close()
	return l.store, <-l.result
}

var _ authz.Source = (*dataset)(nil)
