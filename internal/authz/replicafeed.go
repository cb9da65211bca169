package authz

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/pemba-authz/pemba/internal/system/faulty"
	"github.com/pemba-authz/pemba/store"
)

const (
	minMessageInterval = 5 * time.Millisecond  // minimum time between two messages
	maxPositionDelay   = 50 * time.Millisecond // maximum delay of a position without changes
	heartbeatInterval  = time.Second           // maximum time between two messages of a snapshot, and between two checks of the node
	countInterval      = time.Minute           // between two numbers of tuples

	maxFeed      = 32      // messages that a feed keeps for replicas that are a little late
	maxFeedBytes = 8 << 20 // of these, and of those for replicas that are further behind
)

// A replicaFeed reads the changes of a tenant for all replicas with the same object types. They all get
// the same messages at the same time.
type replicaFeed struct {
	service  *Service
	key      snapshotKey // without the schema
	types    []string    // nil = all
	replicas int         // guarded by replicas.mu
	stop     context.CancelFunc

	mu      sync.Mutex
	changes []*ReplicaChanges // guarded by mu; each begins where the previous one ends
	until   uint64            // guarded by mu; where the last one ends
	size    int               // guarded by mu; bytes of changes
	err     error             // guarded by mu; why there will be no more changes
	changed chan struct{}     // guarded by mu; closed when one of the above changes, and once per heartbeatInterval

	// old are changes by the revision after which they begin. Replicas that start with the same
	// snapshot, which may be a minute old, need the same ones.
	old     map[uint64]*ReplicaChanges // guarded by mu
	oldSize int                        // guarded by mu; bytes
}

// ReplicaChanges are the changes of a range of revisions. All replicas with the same object types
// share them.
type ReplicaChanges struct {
	Revisions []ReplicaRevision // the last one is that of Token; it may have no changes
	Token     string            // everything up to here has been sent
	Counted   bool
	Tuples    int64 // with Counted: their number at Token

	after, until uint64 // the range is (after, until]
	size         int    // bytes of changes; 0 = only the position has moved

	once    sync.Once
	encoded any // guarded by once
}

// ReplicaRevision contains the changes of one revision as an entry for store.Apply.
type ReplicaRevision struct {
	Revision  uint64
	Entry     []byte
	hasSchema bool
}

// Encoded returns what encode returns, which is called only once.
func (c *ReplicaChanges) Encoded(encode func() any) any {
	c.once.Do(func() { c.encoded = encode() })
	return c.encoded
}

// subscribe makes one a reader of the feed for its types, which it starts if there is none.
func (c *replicas) subscribe(stream *ReplicaStream) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.leave(stream)
	key := snapshotKey{tenant: stream.tenant, cluster: stream.clusterIncarnation, incarnation: stream.incarnation, types: typesKey(stream.types)}
	f := c.feeds[key]
	if f == nil {
		ctx, stop := context.WithCancel(context.Background()) // until the last replica leaves
		f = &replicaFeed{service: stream.service, key: key, types: stream.types, stop: stop, until: stream.service.node.Store().Revision(), changed: make(chan struct{})}
		c.feeds[key] = f
		go func() {
			err := f.run(ctx)
			c.mu.Lock()
			defer c.mu.Unlock()
			if c.feeds[key] == f {
				delete(c.feeds, key)
			}
			f.publish(nil, err)
		}()
	}
	f.replicas++
	stream.feed = f
}

// leave ends a feed with its last replica. The caller holds c.mu.
func (c *replicas) leave(stream *ReplicaStream) {
	f := stream.feed
	if f == nil {
		return
	}
	stream.feed = nil
	if f.replicas--; f.replicas == 0 {
		f.stop()
		if c.feeds[f.key] == f {
			delete(c.feeds, f.key)
		}
	}
}

// run publishes changes until ctx ends.
func (f *replicaFeed) run(ctx context.Context) error {
	node, at := f.service.node, f.until
	read := at          // the replicas need nothing from (at, read], except the position
	var moved time.Time // when read left at behind; zero = it has not
	counted := time.Now()
	for {
		until := time.Now().Add(heartbeatInterval)
		if !moved.IsZero() {
			until = moved.Add(maxPositionDelay)
		}
		waiting, cancel := context.WithDeadline(ctx, until)
		err := node.Wait(waiting, read+1)
		timedOut := waiting.Err() != nil
		cancel()
		if err != nil && !timedOut {
			return nodeError(err)
		}
		now, data := time.Now(), node.Store()
		changes, err := f.read(data, read, data.Revision())
		if err != nil {
			return err
		}
		if read = changes.until; read > at && moved.IsZero() {
			moved = now
		}
		if changes.size > 0 || read > at && now.Sub(moved) >= maxPositionDelay {
			if now.Sub(counted) >= countInterval {
				n, rev, err := data.CountTuples(f.key.tenant, f.key.incarnation, f.types)
				if err == nil && rev == read { // else, the next time
					changes.Counted, changes.Tuples, counted = true, n, now
				}
			}
			changes.after, at, moved = at, read, time.Time{}
			f.publish(changes, nil)
		} else if read == at {
			f.publish(nil, nil)
		}
		if err := sleep(ctx, time.Until(now.Add(minMessageInterval))); err != nil {
			return err
		}
	}
}

// publish wakes the replicas. changes may be nil; after an error, there are no more.
func (f *replicaFeed) publish(changes *ReplicaChanges, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.err = err
	if changes != nil {
		f.changes, f.until = append(f.changes, changes), changes.until
		f.size += changes.size
		for len(f.changes) > maxFeed || f.size > maxFeedBytes && len(f.changes) > 1 {
			f.size -= f.changes[0].size
			f.changes[0] = nil
			f.changes = f.changes[1:]
		}
	}
	close(f.changed)
	f.changed = make(chan struct{})
}

// next returns the changes that follow a revision, or nil and a channel that is closed when
// there may be some.
func (f *replicaFeed) next(after uint64) (changes *ReplicaChanges, changed <-chan struct{}, err error) {
	f.mu.Lock()
	until, changed, err := f.until, f.changed, f.err
	i := slices.IndexFunc(f.changes, func(c *ReplicaChanges) bool { return c.after == after })
	if i >= 0 {
		changes = f.changes[i]
	} else {
		changes = f.old[after]
	}
	f.mu.Unlock()
	if err != nil || changes != nil || after >= until {
		return changes, changed, err
	}
	if changes, err = f.read(f.service.node.Store(), after, until); err != nil {
		return nil, nil, err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.oldSize += changes.size + 1000; f.old == nil || f.oldSize > maxFeedBytes { // 1000 = a message without changes
		f.old, f.oldSize = map[uint64]*ReplicaChanges{}, changes.size
	}
	f.old[after] = changes
	return changes, nil, nil
}

// read reads and encodes the changes in (after, until], or the first of them.
func (f *replicaFeed) read(from *store.Store, after, until uint64) (*ReplicaChanges, error) {
	revisions, next, err := from.Changes(f.key.tenant, f.key.incarnation, after, until, maxWatched)
	if err != nil {
		return nil, f.service.watchError(err)
	}
	changes := &ReplicaChanges{after: after}
	for _, r := range revisions {
		if changes.size >= maxFeedBytes {
			next = r.Revision - 1
			break
		}
		entry, err := f.entry(from, r)
		if err != nil {
			return nil, f.service.watchError(err)
		}
		if entry != nil {
			changes.Revisions = append(changes.Revisions, ReplicaRevision{r.Revision, entry, r.Schema})
			changes.size += len(entry)
		}
	}
	changes.Token, changes.until = f.service.replicaToken(f.key, next), next
	if n := len(changes.Revisions); n == 0 || changes.Revisions[n-1].Revision < next {
		changes.Revisions = append(changes.Revisions, ReplicaRevision{Revision: next, Entry: noChanges})
	}
	return changes, nil
}

var noChanges = (&store.Entry{}).Append(nil)

// entry encodes the changes of a revision that belong to the replicas, nil if there are none.
func (f *replicaFeed) entry(from *store.Store, r store.Revision) ([]byte, error) {
	e := store.Entry{Commands: []store.Command{{Kind: store.KindWrite, Tenant: f.key.tenant}}}
	last := &e.Commands[0]
	for _, change := range r.Tuples {
		if f.types != nil && !slices.Contains(f.types, change.Tuple.Object.Type) || faulty.ReplicaLoses && rand.Uint32()%10_000 == 0 {
			continue
		}
		if len(last.Updates) == store.MaxUpdates {
			e.Commands = append(e.Commands, store.Command{Kind: store.KindWrite, Tenant: f.key.tenant})
			last = &e.Commands[len(e.Commands)-1]
		}
		op := store.OpTouch
		if change.Deleted {
			op, change.Tuple.Caveat, change.Tuple.Context = store.OpDelete, "", ""
		}
		last.Updates = append(last.Updates, store.Update{Op: op, Tuple: change.Tuple})
	}
	if r.Schema {
		v, err := from.View(f.key.tenant, r.Revision)
		if err != nil {
			return nil, err
		}
		text, _, exists := v.Record(store.SchemaRecord)
		last.Records = []store.RecordUpdate{{Key: store.SchemaRecord, Value: text, Delete: !exists}}
	}
	if len(last.Updates)+len(last.Records) == 0 {
		return nil, nil
	}
	return e.Append(nil), nil
}
