// Package follower keeps an in-memory replica of one tenant up to date, as a client of the cluster. Package
// replica and edge nodes both use it to serve queries locally. See ../DESIGN.md.
// This package is not part of the supported API and may change in any version.
package follower

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/internal/wait"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// Config configures a Follower. Tenant, MaxStaleness and Retention are required.
type Config struct {
	Tenant string
	// Permissions limits replication to the tuples that these permissions depend on. Create it with
	// ParsePermissions. By default, all tuples are replicated.
	Permissions authz.PermissionSet
	// Version is the version of pemba that evaluates queries on the replica.
	Version string
	// MaxStaleness is how far the replica may lag behind the cluster and still serve queries.
	MaxStaleness time.Duration
	// Retention is how long old revisions stay readable. A negative value means forever. Revisions are
	// dropped sooner if they do not fit in Memory.
	Retention time.Duration
	// Memory limits the size of the replica. By default there is no limit.
	Memory *Memory
	// Symbols is passed to the store of each replica, as store.Options.Symbols.
	Symbols *store.Symbols
	// NewReader, if set, is called to create the Reader for each new replica. The Follower refreshes the
	// reader after each change. If the reader rejects the schema, the replica is unavailable until that is
	// fixed.
	NewReader func(*Replica) *authz.Reader
	// Log receives a message when the replica is loaded, falls behind or is discarded. By default nothing is
	// logged.
	Log *slog.Logger
}

// ParsePermissions parses texts of the form TYPE#PERMISSION. If texts is empty, it returns the nil set, which
// stands for all permissions.
func ParsePermissions(texts []string) (authz.PermissionSet, error) {
	if len(texts) == 0 {
		return nil, nil
	}
	set := authz.PermissionSet{}
	for _, text := range texts {
		typ, name, ok := strings.Cut(text, "#")
		if !ok || !tuple.ValidType(typ) || !tuple.ValidName(name) {
			return nil, fmt.Errorf("permission %q: expected TYPE#PERMISSION, for example document#view", text)
		}
		set[authz.PermissionName{Type: typ, Name: name}] = true
	}
	return set, nil
}

const (
	// minBackoff and maxBackoff bound the delay between two attempts to load the tenant.
	minBackoff, maxBackoff = 100 * time.Millisecond, time.Minute
	// maxRejectionBackoff bounds the delay after the cluster has rejected the stream. It is short because a
	// rejection costs the cluster little.
	maxRejectionBackoff = 2 * time.Second
)

var (
	errClosed      = errors.New("the copy is closed")
	errLostChanges = errors.New("the copy has a different number of tuples than the server")
	errStale       = errors.New("the copy is older than its maximum staleness")
)

// A Follower loads a replica of a tenant, and keeps it up to date in the background. It is safe for
// concurrent use.
type Follower struct {
	// These two clients share their connections. The second has client.Config.FailFast set.
	client, failFast *client.Client
	config           Config
	// current is the replica that may serve requests, or nil if there is none. It is written only while mu is
	// held.
	current atomic.Pointer[Replica]
	// These counters hold the results of the methods Loads and Lost.
	loads, lost atomic.Uint64
	readIndexes readIndexes

	stop context.CancelFunc
	// goroutines tracks the background goroutines, which are Follower.run and readIndexes.send.
	goroutines sync.WaitGroup

	// mu guards the fields below.
	mu sync.Mutex
	// err explains why there is no replica or why it is not being updated.
	err error
	// isFinal is true if retrying is unlikely to fix the current error.
	isFinal bool
	// isCutOff is true while the cluster is considered unreachable. It is set when a reconnect fails or the
	// stream has been silent for connectedAge, and cleared when the replica has caught up. A single broken
	// stream does not set it, because another node usually takes over within milliseconds.
	isCutOff bool
	// changed signals any change to f.current or to the fields above.
	changed wait.Signal
}

// Start starts to replicate a tenant and returns immediately. The caller must close the Follower before it
// closes c.
func Start(c *client.Client, config Config) *Follower {
	f := newFollower(c, config)
	ctx, stop := context.WithCancel(context.Background())
	f.stop = stop
	f.goroutines.Go(func() { f.run(ctx) })
	f.goroutines.Go(func() { f.readIndexes.send(ctx, f.fetchReadIndex) })
	return f
}

func newFollower(c *client.Client, config Config) *Follower {
	config.Log = cmp.Or(config.Log, slog.New(slog.DiscardHandler)).With("tenant", config.Tenant)
	return &Follower{
		client:      c,
		failFast:    client.InternalOf(c).WithFailFast(true),
		config:      config,
		readIndexes: readIndexes{wanted: make(chan struct{}, 1)},
	}
}

// Close stops the Follower and discards its replica.
func (f *Follower) Close() {
	f.stop()
	f.goroutines.Wait()
}

// Replica returns the current replica, or nil if there is none. The replica may be stale. Each new snapshot
// creates a new Replica, so do not keep the result beyond one request.
func (f *Follower) Replica() *Replica { return f.current.Load() }

// Err returns an error that explains why there is no replica or why it is not being updated. It returns nil
// if there is no known problem.
func (f *Follower) Err() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.err
}

// FinalErr returns the result of Err if retries are unlikely to help, and nil otherwise.
func (f *Follower) FinalErr() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if !f.isFinal {
		return nil
	}
	return f.err
}

// cutOff reports whether the cluster is known to be unreachable. The channel is closed when that may have changed.
func (f *Follower) cutOff() (bool, <-chan struct{}) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.isCutOff, f.changed.Changed()
}

// Loads returns the number of snapshots that the Follower has loaded completely.
func (f *Follower) Loads() uint64 { return f.loads.Load() }

// Lost returns how many times the replica was discarded because it had missed a change. A missed change is
// detected by comparing tuple counts with the server.
func (f *Follower) Lost() uint64 { return f.lost.Load() }

// Wait blocks until a replica is available or ctx ends. It returns an error immediately if replication cannot
// succeed without intervention. Even then, the Follower keeps retrying.
func (f *Follower) Wait(ctx context.Context) error {
	for {
		f.mu.Lock()
		err := f.err
		isFinal := f.isFinal
		changed := f.changed.Changed()
		f.mu.Unlock()
		switch {
		case f.Replica() != nil:
			return nil
		case isFinal:
			return fmt.Errorf("replicate tenant %s: %w", f.config.Tenant, err)
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return errors.Join(context.Cause(ctx), f.Err())
		}
	}
}

// run maintains the replica until ctx ends. After a failure, it discards the replica, backs off, and starts
// again.
func (f *Follower) run(ctx context.Context) {
	backoff := minBackoff
	var logged string
	for {
		startedAt := time.Now()
		s := stream{follower: f}
		err := s.consume(ctx)
		if ctx.Err() != nil {
			err = errClosed
		}
		if errors.Is(err, errLostChanges) {
			f.lost.Add(1)
		}

		f.publish(nil, err, !s.wasReady || ctx.Err() != nil)
		s.discard()
		if ctx.Err() != nil {
			return
		}

		if s.wasReady || err.Error() != logged {
			f.config.Log.Error("the tenant has no replica; retrying", "err", err)
			logged = err.Error()
		}

		switch {
		case errors.Is(err, ErrTooLarge):
			backoff = maxBackoff
		case s.wasReady && time.Since(startedAt) > maxBackoff:
			backoff = minBackoff
		case errors.As(err, new(*client.Error)):
			backoff = min(backoff, maxRejectionBackoff)
		}

		// Add jitter, so that followers do not all reconnect at the same time.
		timer := time.NewTimer(backoff/2 + rand.N(backoff))
		select {
		case <-timer.C:
		case <-ctx.Done():
			timer.Stop()
		}
		backoff = min(2*backoff, maxBackoff)
	}
}

// publish makes r the replica that serves requests, and wakes the callers of Wait. A nil r means that there
// is no usable replica, and the other arguments then give the cause.
func (f *Follower) publish(r *Replica, err error, isFinal bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.current.Store(r)
	f.err = err
	f.isFinal = isFinal
	f.isCutOff = false
	f.changed.Notify()
}

// interrupted records why the replica is not being updated. The next response to a ping clears the error.
func (f *Follower) interrupted(err error) {
	f.mu.Lock()
	wasHealthy := f.err == nil
	if !f.isFinal {
		f.err = err
	}
	c := f.Replica()
	f.isCutOff = c != nil && (!wasHealthy || c.LastContact() > connectedAge)
	f.changed.Notify()
	f.mu.Unlock()
	if wasHealthy {
		f.config.Log.Warn("failed to receive the tenant's changes; retrying", "err", err)
	}
}
