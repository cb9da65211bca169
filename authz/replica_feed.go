package authz

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/internal/wait"
	"github.com/pemba-authz/pemba/internal/work"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/store"
)

const (
	// minMessageInterval is the minimum time between two messages of a feed.
	minMessageInterval = 5 * time.Millisecond
	// maxPositionDelay is how long a feed may wait before it announces revisions without changes.
	maxPositionDelay = 50 * time.Millisecond
	// eagerPeriod is how long a feed stays eager after a ReadIndex call. An eager feed announces revisions
	// without changes immediately, instead of after maxPositionDelay. Edges wait for these announcements to
	// serve reads at Latest.
	eagerPeriod = 10 * time.Second
	// heartbeatInterval is the maximum time between two snapshot messages. It is also how often a stream
	// checks that the node is fresh.
	heartbeatInterval = time.Second
	// countInterval is how often a replica is sent the tenant's tuple count, so that it can detect lost
	// changes.
	countInterval = time.Minute

	// maxFeed is the number of messages that a feed keeps for replicas that are slightly behind.
	maxFeed = 32
	// maxKeptBytes limits the total size of the recent messages that a node's feeds keep. If a replica needs
	// older messages, its changes are read from the store instead.
	maxKeptBytes = 8 << 20
	// maxMessageBytes is the target size of a message. A message may exceed it, because a revision is never
	// split.
	maxMessageBytes = 256 << 10
	// maxTenantFeeds limits the feeds per tenant, because each feed reads and buffers the tenant's changes
	// separately.
	maxTenantFeeds = 64
)

// A replicaFeed reads a tenant's changes once, and shares the resulting messages among all replicas that need
// the same object types.
type replicaFeed struct {
	tenant *Tenant
	key    feedKey
	// types holds the sorted object types whose changes are sent. If it is nil, all changes are sent.
	types []string
	// replicas is the number of subscribers. It is guarded by the mutex of Service.replicas.
	replicas int
	stop     context.CancelFunc

	// mu guards the fields below.
	mu sync.Mutex
	// changes holds the most recent messages, oldest first. They cover consecutive ranges of revisions,
	// ending at f.until. Their size is charged to replicas.keeping.
	changes []*ReplicaChanges
	until   uint64
	// err is set when the feed has ended.
	err error
	// changed is notified when a field above changes, and once every heartbeatInterval.
	changed wait.Signal
}

// A feedKey identifies the changes that a feed reads.
type feedKey struct {
	// log is part of the key because incarnations and revisions are unique only within one log.
	log commitlog.Source
	// tenant is part of the key because tenants that were created by the same log entry have the same
	// incarnation.
	tenant  string
	history historyID
	// incarnation is the incarnation of the tenant.
	incarnation uint64
	// types holds the object types, as encoded by typesKey.
	types string
}

// typesKey encodes a list of object types as a comparable value. A nil list, which means all types, is the
// only one that encodes to "".
func typesKey(types []string) string {
	if types == nil {
		return ""
	}
	return " " + strings.Join(types, " ")
}

// ReplicaChanges holds the changes in a range of revisions. All replicas with the same object types
// share one value.
type ReplicaChanges struct {
	// Revisions ends with the revision of Token, even if that revision has no changes.
	Revisions []ReplicaRevision
	// Token is the token of the last revision in the range.
	Token string
	// Counted is true if Tuples holds the number of tuples at Token.
	Counted bool
	Tuples  int64

	// after and until delimit the range (after, until].
	after, until uint64
	// size is the size of the changes in bytes. It is zero if the range has no changes.
	size int

	once    sync.Once
	encoded any // guarded by once
}

// A ReplicaRevision holds the changes of one revision, as an entry for store.Apply.
type ReplicaRevision struct {
	Revision  uint64
	Entry     []byte
	hasSchema bool
}

// Encoded returns the result of encode. Only the first call runs encode, so all replicas share one
// encoding of the message.
func (c *ReplicaChanges) Encoded(encode func() any) any {
	c.once.Do(func() { c.encoded = encode() })
	return c.encoded
}

// subscribe connects stream to the feed for its object types, and starts that feed if necessary. It fails if the
// tenant has too many feeds.
func (reg *replicas) subscribe(stream *ReplicaStream) error {
	reg.mu.Lock()
	defer reg.mu.Unlock()

	reg.leave(stream)
	key := feedKey{
		log:         stream.tenant.log.Source,
		tenant:      stream.tenant.name.stored,
		history:     stream.history,
		incarnation: stream.incarnation,
		types:       typesKey(stream.types),
	}

	feed := reg.feeds[key]
	if feed == nil {
		owner := work.Tenant(stream.tenant.name.stored)
		if rejection, ok := errors.AsType[*work.BudgetError](reg.feeding.Take(owner, 1)); ok {
			e := BudgetError(apierr.Overloaded, rejection)
			e.RetryDelay = time.Second
			e.Fix = "each set of object types needs a feed, so let more replicas ask for the same permissions, or add nodes"
			return e
		}

		// The feed runs until its last replica leaves, and its work belongs to the tenant.
		task := new(work.Task)
		task.Init(stream.tenant.service.scheduler, work.TaskConfig{Owner: owner})
		ctx, stop := context.WithCancel(work.With(context.Background(), task))
		feed = &replicaFeed{
			tenant: stream.tenant,
			key:    key,
			types:  stream.types,
			stop:   stop,
			until:  stream.tenant.log.Store().Revision(),
		}
		reg.feeds[key] = feed

		go func() {
			err := feed.run(ctx)
			reg.feeding.Release(owner, 1)
			reg.mu.Lock()
			defer reg.mu.Unlock()
			if reg.feeds[key] == feed {
				delete(reg.feeds, key)
			}
			feed.publish(nil, err)
		}()
	}

	feed.replicas++
	stream.feed = feed
	return nil
}

// leave disconnects stream from its feed, and stops the feed if that was its last replica. The caller
// holds reg.mu.
func (reg *replicas) leave(stream *ReplicaStream) {
	f := stream.feed
	if f == nil {
		return
	}
	stream.feed = nil
	f.replicas--
	if f.replicas == 0 {
		f.stop()
		if reg.feeds[f.key] == f {
			delete(reg.feeds, f.key)
		}
	}
}

// run publishes changes until ctx ends.
func (f *replicaFeed) run(ctx context.Context) error {
	node := f.tenant.log.Source
	// Track the last revision that was published and the last one that was read. The revisions in between
	// have no changes for the replicas. unpublishedSince is when the oldest of them was read, or zero if
	// there are none.
	published := f.until
	read := published
	var unpublishedSince time.Time
	countedAt := time.Now()

	for {
		// Wait for a new revision, or until a heartbeat or an announcement is due.
		deadline := time.Now().Add(heartbeatInterval)
		if !unpublishedSince.IsZero() {
			deadline = unpublishedSince.Add(f.positionDelay())
		}
		waiting, cancel := context.WithDeadline(ctx, deadline)
		err := node.Wait(waiting, read+1)
		timedOut := waiting.Err() != nil
		cancel()
		if err != nil && !timedOut {
			return nodeError(err)
		}

		// Read the new revisions.
		now := time.Now()
		data := node.Store()
		changes, err := f.read(ctx, data, read, data.Revision())
		if err != nil {
			return err
		}
		read = changes.until
		if read > published && unpublishedSince.IsZero() {
			unpublishedSince = now
		}

		// Publish changes at once, and revisions without changes after positionDelay.
		if changes.size > 0 || (read > published && now.Sub(unpublishedSince) >= f.positionDelay()) {
			if now.Sub(countedAt) >= countInterval {
				n, rev, err := data.CountTuples(f.key.tenant, f.key.incarnation, f.types)
				// The count is useful only if it is for the revision just read. Otherwise leave it to a later
				// message.
				if err == nil && rev == read {
					changes.Counted, changes.Tuples = true, n
					countedAt = now
				}
			}

			changes.after = published
			published = read
			unpublishedSince = time.Time{}
			f.publish(changes, nil)
		} else if read == published {
			// Nothing has happened. Wake the replicas, so that they check whether the node is fresh.
			f.publish(nil, nil)
		}

		if err := Sleep(ctx, time.Until(now.Add(minMessageInterval))); err != nil {
			return err
		}
	}
}

// positionDelay returns how long the feed may wait before it announces revisions without changes.
func (f *replicaFeed) positionDelay() time.Duration {
	if calledAt := f.tenant.service.replicas.readIndexTime(f.key.incarnation).Load(); time.Since(time.Unix(0, calledAt)) < eagerPeriod {
		return 0
	}
	return maxPositionDelay
}

// publish adds a message to the feed, unless changes is nil, and wakes the replicas. A non-nil err ends the
// feed.
func (f *replicaFeed) publish(changes *ReplicaChanges, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.err = err
	if changes != nil {
		f.until = changes.until
		f.keep(changes)
	}
	for err != nil && len(f.changes) > 0 {
		f.dropOldest()
	}
	f.changed.Notify()
}

// keep appends a message to f.changes, and drops the oldest messages as needed to stay within the limits. A
// message that is larger than the tenant's whole share of memory is not kept. The caller must hold f.mu.
func (f *replicaFeed) keep(changes *ReplicaChanges) {
	for len(f.changes) == maxFeed || f.tenant.service.replicas.keeping.Take(work.Tenant(f.key.tenant), int64(changes.size)) != nil {
		if len(f.changes) == 0 {
			return
		}
		f.dropOldest()
	}
	f.changes = append(f.changes, changes)
}

// dropOldest drops the oldest message. The caller holds f.mu.
func (f *replicaFeed) dropOldest() {
	f.tenant.service.replicas.keeping.Release(work.Tenant(f.key.tenant), int64(f.changes[0].size))
	f.changes = slices.Delete(f.changes, 0, 1)
}

// next returns the changes that follow the given revision. If there are none yet, it returns a channel that
// is closed when there may be some.
func (f *replicaFeed) next(ctx context.Context, after uint64) (changes *ReplicaChanges, changed <-chan struct{}, err error) {
	f.mu.Lock()
	until := f.until
	changed = f.changed.Changed()
	err = f.err
	i := slices.IndexFunc(f.changes, func(c *ReplicaChanges) bool { return c.after == after })
	if i >= 0 {
		changes = f.changes[i]
	}
	f.mu.Unlock()
	if err != nil || changes != nil || after >= until {
		return changes, changed, err
	}

	// The replica is behind the feed's messages, so read its changes from the store.
	changes, err = f.read(ctx, f.tenant.log.Store(), after, until)
	return changes, nil, err
}

// read reads and encodes the changes in the revision range (after, until]. It may stop early if there are
// many.
func (f *replicaFeed) read(ctx context.Context, data *store.Store, after, until uint64) (changes *ReplicaChanges, err error) {
	err = f.tenant.service.readChanges(ctx, f.key.tenant, func() (err error) {
		changes, err = f.changesBetween(data, after, until)
		return err
	})
	return changes, err
}

// changesBetween implements read, without the concurrency limit.
func (f *replicaFeed) changesBetween(data *store.Store, after, until uint64) (*ReplicaChanges, error) {
	revisions, next, err := data.ReplicaChanges(f.key.tenant, f.key.incarnation, after, until, maxWatched)
	if err != nil {
		return nil, f.tenant.watchError(err)
	}

	changes := &ReplicaChanges{after: after}
	for _, r := range revisions {
		if changes.size >= maxMessageBytes {
			next = r.Revision - 1
			break
		}
		entry, err := f.entry(data, r)
		if err != nil {
			return nil, f.tenant.watchError(err)
		}
		if entry != nil {
			changes.Revisions = append(changes.Revisions, ReplicaRevision{Revision: r.Revision, Entry: entry, hasSchema: r.Schema})
			changes.size += len(entry)
		}
	}

	terms, err := data.TermEntries(after, next)
	if err != nil {
		return nil, f.tenant.watchError(err)
	}
	for revision, entry := range terms {
		changes.Revisions = append(changes.Revisions, ReplicaRevision{Revision: revision, Entry: entry})
		changes.size += len(entry)
	}
	slices.SortFunc(changes.Revisions, func(a, b ReplicaRevision) int { return cmp.Compare(a.Revision, b.Revision) })

	history, _ := f.key.history.follow(f.tenant.log.Source)
	changes.Token = history.position(f.key.incarnation, next).String()
	changes.until = next
	if n := len(changes.Revisions); n == 0 || changes.Revisions[n-1].Revision < next {
		changes.Revisions = append(changes.Revisions, ReplicaRevision{Revision: next, Entry: noChanges})
	}
	return changes, nil
}

// noChanges is the encoding of an empty entry, which only advances a replica's revision.
var noChanges = (&store.Entry{}).Append(nil)

// entry encodes r as a store.Entry, keeping only the changes that the feed's replicas need. It returns nil if
// there are none.
func (f *replicaFeed) entry(data *store.Store, r store.Revision) ([]byte, error) {
	e := store.Entry{Commands: []store.Command{{Kind: store.KindWrite, Tenant: f.key.tenant}}}
	last := &e.Commands[0]
	for _, change := range r.Tuples {
		if !includesType(f.types, change.Tuple.Object.Type) {
			continue
		}
		if len(last.Updates) == store.MaxUpdates {
			e.Commands = append(e.Commands, store.Command{Kind: store.KindWrite, Tenant: f.key.tenant})
			last = &e.Commands[len(e.Commands)-1]
		}

		op := store.OpTouch
		if change.Deleted {
			op = store.OpDelete
			change.Tuple.Caveat, change.Tuple.Context = "", ""
		}
		last.Updates = append(last.Updates, store.Update{Op: op, Tuple: change.Tuple})
	}

	if r.Schema {
		v, err := data.View(f.key.tenant, r.Revision)
		if err != nil {
			return nil, err
		}
		text, _, exists := v.Record(store.SchemaRecord)
		// Send the single-relation constraints too, because store.Apply enforces them on the replica. They
		// never cause the replica to reject a command: the constraints are updated first, and deletions are
		// applied before other changes.
		e.Commands[0].Records = []store.RecordUpdate{{Key: store.SchemaRecord, Value: text, Delete: !exists}, singleRecord(v.SingleRelations())}
	}
	e.Commands[0].Records = append(e.Commands[0].Records, r.Records...)

	if len(last.Updates)+len(last.Records) == 0 {
		return nil, nil
	}
	return e.AppendAt(nil, data.FeatureLevel()), nil
}
