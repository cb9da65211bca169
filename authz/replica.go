package authz

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/mod/semver"

	"github.com/pemba-authz/pemba/audit"
	"github.com/pemba-authz/pemba/internal/wait"
	"github.com/pemba-authz/pemba/internal/work"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/store"
)

// A ReplicaRequest asks for the stream that feeds a replica of a tenant.
type ReplicaRequest struct {
	// Permissions limits the stream to the tuples that these permissions depend on. Each has the form
	// TYPE#PERMISSION. If it is empty, the stream has all tuples.
	Permissions []string
	// StartToken is the consistency token at which an existing replica resumes. If it is empty, the stream
	// starts with a snapshot.
	StartToken string
	// Types holds the object types that the resuming replica already has. It is used only if both Permissions
	// and StartToken are set.
	Types []string
	// Version is the client's version of pemba.
	Version string
}

// A ReplicaStream produces a snapshot of a tenant and then its changes. Only Ping may be called
// concurrently with other methods.
type ReplicaStream struct {
	tenant      *Tenant
	incarnation uint64
	history     historyID
	permissions []string
	// types holds the object types whose tuples are sent. If it is nil, all tuples are sent.
	types []string
	// feed supplies the changes. It is nil until the first snapshot has been sent.
	feed *replicaFeed
	// permit is held while a large message of changes is being sent. See maxLargeWatches.
	permit watchPermit

	// needsSnapshot is true if the stream must start a new snapshot.
	needsSnapshot bool
	// snapshot is the snapshot that is being sent, if any, and part is the index of its next part.
	snapshot *replicaSnapshot
	part     int

	// sentRevision is the revision up to which all changes have been sent.
	sentRevision uint64
	// countedAt is when the number of tuples was last sent.
	countedAt time.Time
	// ping is the newest unanswered ping. The pinged channel signals its arrival, and has capacity 1.
	ping   atomic.Pointer[replicaPing]
	pinged chan struct{}
	// caughtUpAt is when the stream last had nothing left to send, in Unix nanoseconds.
	caughtUpAt atomic.Int64
}

// A replicaPing records the state of the node at the moment when a ping arrived.
type replicaPing struct {
	number uint64
	// revision is the node's newest revision when the ping arrived, and age is how stale the node's data was.
	// The revision includes every write that was committed earlier than the arrival time minus age.
	revision uint64
	age      time.Duration
	// time is the node's time, in Unix nanoseconds.
	time int64
	// syncs holds the syncs that have a maximum age.
	syncs []SyncAge
	// err is set if the node could not read its clock or the tenant.
	err error
}

// A ReplicaPart is one message of a ReplicaStream. It may be empty.
type ReplicaPart struct {
	// First is true if this message starts a new snapshot, which replaces all of the replica's data.
	First bool
	// Types accompanies First, and holds the object types in the snapshot. Empty means all types.
	Types []string
	// Tuples is the number of tuples. If Counted is true, it is the exact number as of Token. Otherwise it is
	// an estimate for the snapshot, and is meaningful only if First is true.
	Tuples  int64
	Counted bool
	// Snapshot holds the next bytes of the snapshot.
	Snapshot []byte
	// Token is the token up to which everything has been sent. It is empty while the snapshot is
	// incomplete.
	Token string

	// Changes, if set, is the only content of the message.
	Changes *ReplicaChanges

	// Ping, if not zero, is the number of the ping that this message answers. It confirms that the stream has
	// sent all data that the node had when the ping arrived. Age is how stale the node's data may have been
	// at that moment, and Time is the node's time at that moment, in Unix nanoseconds.
	Ping uint64
	Age  time.Duration
	Time int64
	// Syncs accompanies Ping, and holds the syncs that had a maximum age at that moment.
	Syncs []SyncAge
}

// OpenReplica starts the stream for a replica, and records that in the audit trail. The client must
// be allowed to read and watch the whole tenant. Close the stream after use.
func (s *Service) OpenReplica(ctx context.Context, by Caller, tenant string, r ReplicaRequest) (*ReplicaStream, error) {
	tn, err := s.follow(ctx, tenant)
	if err != nil {
		return nil, err
	}
	if err := s.checkReplicaVersion(r.Version); err != nil {
		return nil, err
	}
	if err := tn.log.checkFresh(); err != nil {
		return nil, err
	}

	rs := &ReplicaStream{tenant: &tn, permissions: r.Permissions, needsSnapshot: r.StartToken == "", pinged: make(chan struct{}, 1)}
	rs.history = historyOf(tn.log.Source)
	if r.StartToken != "" {
		rs.sentRevision, err = tn.revisionOfToken(ctx, r.StartToken, "start_token")
		if err != nil {
			return nil, err
		}
	}

	v, err := tn.log.Store().View(tn.name.stored, rs.sentRevision)
	if err != nil {
		return nil, tn.watchError(err)
	}
	tn.chargeRequest(ctx)
	rs.incarnation = v.Incarnation()

	needed, unknown, err := tn.replicaTypes(ctx, v, r.Permissions)
	switch {
	case err != nil:
		return nil, err
	case unknown != nil && r.StartToken == "":
		// An unknown permission is an error only for a new replica. A resuming replica may name a permission
		// that has since been removed.
		return nil, unknown
	case r.StartToken != "" && needed != nil:
		// Start from an empty slice, because nil would mean all types.
		rs.types = append([]string{}, r.Types...)
		slices.Sort(rs.types)
		rs.needsSnapshot = !rs.hasTypes(needed)
	}

	if !rs.needsSnapshot {
		if err := s.replicas.subscribe(rs); err != nil {
			return nil, err
		}
	}
	s.trail.recordCall(ctx, audit.Replica, by, tn.name.stored, "pemba.internalapi.v1.ReplicationService/Replicate")
	rs.caughtUpAt.Store(time.Now().UnixNano())
	s.replicas.add(rs)
	return rs, nil
}

// ReadIndex returns a consistency token that covers every write acknowledged before the call, and the node's
// current time. A replica can serve a read at Latest once it has caught up to both.
func (tn *Tenant) ReadIndex(ctx context.Context) (token string, now time.Time, err error) {
	v, err := tn.view(ctx, Consistency{Mode: Latest})
	if err != nil {
		return "", now, err
	}
	reading, err := tn.log.readClock(ctx)
	if err != nil {
		return "", now, err
	}
	tn.service.replicas.readIndexTime(v.Incarnation()).Store(time.Now().UnixNano())
	return tn.log.token(v), time.Unix(0, reading.Time()), nil
}

// replicaTypes returns the sorted object types whose tuples are needed to evaluate the given permissions at
// v. If permissions is empty, it returns nil, which means all types.
//
// It skips permissions that the schema does not define. The second result is the error for the first such
// permission.
func (tn *Tenant) replicaTypes(ctx context.Context, v store.View, permissions []string) (types []string, unknown, err error) {
	if len(permissions) == 0 {
		return nil, nil, nil
	}

	ctx, step := work.BeginStep(ctx)
	defer step.End()
	g, _, err := tn.graphOf(ctx, v)
	if err != nil {
		return nil, nil, err
	}

	needed := map[string]bool{}
	for i, p := range permissions {
		if err := Yield(ctx); err != nil {
			return nil, nil, err
		}
		typ, name, _ := strings.Cut(p, "#")
		dependencies, err := g.DependsOnTypes(typ, name)
		if err != nil && unknown == nil {
			unknown = queryError(err).underField(fmt.Sprintf("permissions[%d]", i))
		}
		for _, typ := range dependencies {
			needed[typ] = true
		}
	}

	// The result must not be nil, which would mean all types.
	types = slices.AppendSeq([]string{}, maps.Keys(needed))
	slices.Sort(types)
	return types, unknown, nil
}

// hasTypes reports whether the replica contains the tuples of these types.
func (rs *ReplicaStream) hasTypes(types []string) bool {
	return !slices.ContainsFunc(types, func(t string) bool { return !includesType(rs.types, t) })
}

// includesType reports whether a sorted list of types includes typ. A nil list includes all types.
func includesType(types []string, typ string) bool {
	_, isFound := slices.BinarySearch(types, typ)
	return isFound || types == nil
}

// Close ends the stream and releases its resources.
func (rs *ReplicaStream) Close() {
	rs.endSnapshot()
	rs.permit.release()
	rs.tenant.service.replicas.remove(rs)
}

// Ping asks the stream to send a confirmation once it has sent everything that the node has now. n identifies
// the ping, and must increase with each call.
//
// The confirmation carries the node's time, which the replica adopts. If the node's clock may be wrong, the
// stream therefore fails instead of confirming.
func (rs *ReplicaStream) Ping(ctx context.Context, n uint64) {
	node := rs.tenant.log.Source
	// Read the ages before the revision, so that the revision is at least as fresh as the ages claim.
	p := &replicaPing{number: n, age: node.LastContact()}
	if v, err := node.Store().View(rs.tenant.name.stored, 0); err == nil {
		p.syncs = rs.tenant.service.syncAgesIn(v, func(SyncAge) bool { return true })
	} else {
		p.err = rs.tenant.watchError(err)
	}
	p.revision = node.Store().Revision()

	now, err := rs.tenant.log.readClock(ctx)
	p.time = now.Time()
	if err != nil {
		p.err = err
	}

	rs.ping.Store(p)
	select {
	case rs.pinged <- struct{}{}:
	default:
	}
}

// Next waits for the next message. It fails with the reason NODE_STALE if the node's data is no longer
// fresh.
func (rs *ReplicaStream) Next(ctx context.Context) (ReplicaPart, error) {
	for {
		rs.permit.release()
		if err := rs.tenant.log.checkFresh(); err != nil {
			return ReplicaPart{}, err
		}
		if rs.needsSnapshot || rs.snapshot != nil {
			return rs.nextOfSnapshot(ctx)
		}

		ping := rs.ping.Load()
		if ping != nil && ping.err != nil {
			return ReplicaPart{}, ping.err
		}

		changes, changed, err := rs.nextChanges(ctx)
		// Check for a restore after reading the changes and the ping, so that nothing from after a restore is
		// sent.
		if _, isIntact := rs.history.follow(rs.tenant.log.Source); !isIntact {
			return ReplicaPart{}, &Error{Reason: apierr.ClusterRestored, Field: "start_token", Message: "this cluster was restored", Fix: "start again without a token"}
		}
		if err != nil {
			return ReplicaPart{}, err
		}

		// If a member has been removed, the replica may need a new snapshot. Check this after the read too,
		// so that no changes from after the removal are sent first.
		if rs.sentRevision < lastMemberRemoval(rs.tenant.log.Store()) {
			rs.needsSnapshot = true
			continue
		}

		if changes != nil {
			rs.needsSnapshot, err = rs.needsMoreTypes(ctx, changes)
			if err != nil {
				return ReplicaPart{}, err
			}
			if rs.needsSnapshot {
				continue
			}
			rs.sentRevision = changes.until
			if changes.Counted {
				rs.countedAt = time.Now()
			}
			return ReplicaPart{Changes: changes}, nil
		}

		// Everything has been sent. Answer a pending ping, or wait for more changes.
		rs.caughtUpAt.Store(time.Now().UnixNano())
		if ping != nil && ping.revision <= rs.sentRevision {
			rs.ping.CompareAndSwap(ping, nil)
			part := ReplicaPart{Token: rs.token(), Ping: ping.number, Age: ping.age, Time: ping.time, Syncs: ping.syncs}
			rs.addTupleCount(&part)
			return part, nil
		}
		select {
		case <-changed:
		case <-rs.pinged:
		case <-ctx.Done():
			return ReplicaPart{}, contextError(context.Cause(ctx))
		}
	}
}

// nextChanges is like replicaFeed.next, but first waits for a watchPermit if the changes are large.
func (rs *ReplicaStream) nextChanges(ctx context.Context) (*ReplicaChanges, <-chan struct{}, error) {
	changes, changed, err := rs.feed.next(ctx, rs.sentRevision)
	if err != nil || changes == nil || changes.size <= largeWatchBytes {
		return changes, changed, err
	}
	permits := &rs.tenant.service.largeWatches
	owner := work.Tenant(rs.tenant.name.stored)
	if permits.Take(owner, 1) == nil {
		rs.permit.hold(ctx, func() { permits.Release(owner, 1) })
		return changes, changed, nil
	}
	// Drop the changes while waiting for the permit, to free their memory, and fetch them again afterward.
	release, err := permits.Acquire(ctx, owner)
	if err != nil {
		return nil, nil, contextError(err)
	}
	rs.permit.hold(ctx, release)
	return rs.feed.next(ctx, rs.sentRevision)
}

// lastMemberRemoval returns the revision at which a member was last removed from the cluster, or 0. A replica
// that is older than this revision must load a new snapshot. It may have received data from the removed
// member, and that data may have been corrupt.
func lastMemberRemoval(data *store.Store) uint64 {
	if _, exists := data.Tenant(store.SystemTenant); !exists {
		return 0
	}
	v, err := data.View(store.SystemTenant, 0)
	if err != nil {
		// This cannot happen, because the system tenant is never deleted or dropped.
		return 0
	}
	_, rev, _ := v.Record(store.RemovalRecord)
	return rev
}

// addTupleCount adds the tenant's tuple count to the message, at most once per countInterval. A replica
// compares the count with its own to detect a lost change. The feed sends counts too, but only along with
// changes, so it does not cover idle tenants.
func (rs *ReplicaStream) addTupleCount(part *ReplicaPart) {
	if time.Since(rs.countedAt) < countInterval {
		return
	}
	n, rev, err := rs.tenant.log.Store().CountTuples(rs.tenant.name.stored, rs.incarnation, rs.types)
	// The count is useful only if it is for the revision just sent. Otherwise leave it to a later message.
	if err == nil && rev == rs.sentRevision {
		part.Counted, part.Tuples = true, n
		rs.countedAt = time.Now()
	}
}

// Sleep waits for d, which may be negative. It returns an error if ctx has ended by then.
func Sleep(ctx context.Context, d time.Duration) error {
	if d > 0 {
		defer work.Suspend(ctx).Resume(ctx)
		wait.Sleep(ctx, d)
	}
	if ctx.Err() != nil {
		return contextError(context.Cause(ctx))
	}
	return nil
}

// token returns the token of the revision up to which everything has been sent.
func (rs *ReplicaStream) token() string {
	history, _ := rs.history.follow(rs.tenant.log.Source)
	return history.position(rs.incarnation, rs.sentRevision).String()
}

// needsMoreTypes reports whether the changes include a new schema that requires object types that the replica
// does not have.
func (rs *ReplicaStream) needsMoreTypes(ctx context.Context, changes *ReplicaChanges) (bool, error) {
	for _, r := range changes.Revisions {
		if rs.types == nil || !r.hasSchema {
			continue
		}
		v, err := rs.tenant.log.Store().View(rs.tenant.name.stored, r.Revision)
		if err != nil {
			return false, rs.tenant.watchError(err)
		}
		needed, _, err := rs.tenant.replicaTypes(ctx, v, rs.permissions)
		if err != nil {
			return false, err
		}
		if !rs.hasTypes(needed) {
			return true, nil
		}
	}
	return false, nil
}

// checkReplicaVersion rejects a replica whose version of pemba is older than Options.MinReplicaVersion,
// because it may make wrong decisions. An invalid version counts as older than all others.
func (s *Service) checkReplicaVersion(version string) error {
	oldest := s.opts.MinReplicaVersion
	if oldest == "" || semver.Compare(version, oldest) >= 0 {
		return nil
	}
	return &Error{
		Reason:  apierr.ReplicaVersionTooOld,
		Field:   "version",
		Value:   version,
		Message: fmt.Sprintf("this server accepts only replicas with pemba %s or later, not %q", oldest, truncate(version)),
		Fix:     "rebuild the application with a newer version; until then, its checks are answered by the servers",
	}
}

// IsVersion reports whether s is a complete semantic version, such as v1.2.3 or v1.2.3-rc.1.
func IsVersion(s string) bool { return semver.IsValid(s) && semver.Canonical(s)+semver.Build(s) == s }
