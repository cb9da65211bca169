package authz

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/pemba-authz/pemba/internal/apierr"
	"github.com/pemba-authz/pemba/internal/audit"
	"github.com/pemba-authz/pemba/internal/consistencytoken"
	"github.com/pemba-authz/pemba/store"
)

// ReplicaRequest asks for a replica of a tenant that follows its changes.
type ReplicaRequest struct {
	Tenant      string
	Permissions []string // TYPE#PERMISSION: only tuples that these depend on; empty = all
	From        string   // token of a replica to resume; "" = start with a snapshot
	Types       []string // with Permissions and From: the object types of that replica
	Version     string   // of pemba, at the client
}

// A ReplicaStream is a stream of the snapshot and the changes of a tenant. Only Ping may be called
// concurrently with other methods.
type ReplicaStream struct {
	service            *Service
	caller             string // see Options.Caller
	tenant             string
	incarnation        uint64
	clusterIncarnation uint64
	permissions        []string
	types              []string     // of the objects whose tuples are sent; nil = all
	feed               *replicaFeed // the changes; nil before the end of the first snapshot

	needsSnapshot bool             // a snapshot is to be sent
	snapshot      *replicaSnapshot // being sent; nil = none
	part          int              // the next one of snapshot
	lastPartAt    time.Time        // when Next returned the last part
	readTime      time.Duration    // how long the client took for all parts until then

	at       uint64    // all changes up to this revision have been sent
	counted  time.Time // when the number of tuples was last sent
	ping     atomic.Pointer[replicaPing]
	pinged   chan struct{} // capacity 1; ping has changed
	complete atomic.Int64  // when the client had taken everything until then, Unix nanoseconds
}

// A replicaPing is a ping without an answer.
type replicaPing struct {
	number   uint64
	revision uint64        // of the node, which had everything that was committed
	age      time.Duration // so long before the ping
	time     int64         // of the node, Unix nanoseconds
}

// ReplicaPart is one message of a ReplicaStream. It may contain nothing.
type ReplicaPart struct {
	First    bool     // a new snapshot begins, which replaces the replica
	Types    []string // with First: the object types of the replica; empty = all
	Tuples   int64    // with First: their approximate number; with Counted: the exact one at Token
	Counted  bool
	Snapshot []byte // a part of the snapshot
	Token    string // everything up to here has been sent; "" = the snapshot is incomplete

	Changes *ReplicaChanges // nil = none; otherwise, there is nothing else

	// Ping is a ping whose data has been sent, 0 = none. Age is how old the node's data could be
	// when it arrived, Time the node's time then, in Unix nanoseconds.
	Ping uint64
	Age  time.Duration
	Time int64
}

// OpenReplica starts the stream of a replica and records that in the audit trail. The caller closes it. The caller must
// be allowed to read and watch the whole tenant.
func (s *Service) OpenReplica(ctx context.Context, by Caller, r ReplicaRequest) (*ReplicaStream, error) {
	if err := s.checkReplicaVersion(r.Version); err != nil {
		return nil, err
	}
	name, err := s.tenantName(ctx, r.Tenant)
	if err != nil {
		return nil, err
	}
	if err := s.checkFresh(); err != nil {
		return nil, err
	}
	c := &ReplicaStream{service: s, tenant: name, permissions: r.Permissions, needsSnapshot: r.From == "", pinged: make(chan struct{}, 1)}
	c.caller, _ = s.scheduler.caller(ctx)
	_, c.clusterIncarnation = s.clusterIncarnation()
	if r.From != "" {
		if c.at, err = s.since(ctx, name, r.From, "from"); err != nil {
			return nil, err
		}
	}
	v, err := s.node.Store().View(name, c.at)
	if err != nil {
		return nil, s.watchError(err)
	}
	c.incarnation = v.Incarnation()
	needed, unknown, err := s.replicaTypes(ctx, v, r.Permissions)
	switch {
	case err != nil:
		return nil, err
	case unknown != nil && r.From == "":
		return nil, unknown
	case r.From != "" && needed != nil:
		c.types = append([]string{}, r.Types...)
		c.needsSnapshot = !c.hasTypes(needed)
	}
	s.recordCall(audit.Replica, by, name, "pemba.v1.TupleService/Replicate")
	c.complete.Store(time.Now().UnixNano())
	s.replicas.add(c)
	if !c.needsSnapshot {
		s.replicas.subscribe(c)
	}
	return c, nil
}

// replicaTypes returns the object types that permissions depend on at v, nil if there are no
// permissions. Those that the schema does not have need no types; unknown is the error about
// the first of them.
func (s *Service) replicaTypes(ctx context.Context, v store.View, permissions []string) (types []string, unknown, err error) {
	if len(permissions) == 0 {
		return nil, nil, nil
	}
	g, _, err := s.graphOf(ctx, v)
	if err != nil {
		return nil, nil, err
	}
	types = []string{}
	for i, p := range permissions {
		typ, name, _ := strings.Cut(p, "#")
		of, err := g.DependsOnTypes(typ, name)
		if err != nil && unknown == nil {
			unknown = questionError(err).at(fmt.Sprintf("permissions[%d]", i))
		}
		types = append(types, of...)
	}
	slices.Sort(types)
	return slices.Compact(types), unknown, nil
}

// hasTypes reports whether the replica contains the tuples of these types.
func (c *ReplicaStream) hasTypes(types []string) bool {
	return c.types == nil || !slices.ContainsFunc(types, func(t string) bool { return !slices.Contains(c.types, t) })
}

// Close ends the replica.
func (c *ReplicaStream) Close() {
	c.endSnapshot()
	c.service.replicas.remove(c)
}

// Ping asks for a message that says when the client has everything that the node has now. n
// increases with each call.
func (c *ReplicaStream) Ping(n uint64) {
	node := c.service.node
	p := &replicaPing{number: n, age: node.LastContact()} // before the revision, which is then at least as new
	p.revision, p.time = node.Store().Revision(), max(c.service.opts.Now(), node.Store().Time())
	c.ping.Store(p)
	select {
	case c.pinged <- struct{}{}:
	default:
	}
}

// Next returns the next message. It fails with the reason STALE when a check with consistency
// Any would.
func (c *ReplicaStream) Next(ctx context.Context) (ReplicaPart, error) {
	for {
		if err := c.service.checkFresh(); err != nil {
			return ReplicaPart{}, err
		}
		if c.needsSnapshot || c.snapshot != nil {
			return c.nextOfSnapshot(ctx)
		}
		ping := c.ping.Load()
		changes, changed, err := c.feed.next(c.at)
		// After the above: neither changes nor an answer to a ping are from after a restore.
		if _, current := c.service.clusterIncarnation(); current != c.clusterIncarnation {
			return ReplicaPart{}, &Error{Reason: apierr.OldIncarnation, Field: "from", Message: "this cluster was restored", Fix: "start again without a token"}
		}
		if err != nil {
			return ReplicaPart{}, err
		}
		if changes != nil {
			if c.needsSnapshot, err = c.needsMoreTypes(ctx, changes); err != nil {
				return ReplicaPart{}, err
			}
			if c.needsSnapshot {
				continue
			}
			if c.at = changes.until; changes.Counted {
				c.counted = time.Now()
			}
			return ReplicaPart{Changes: changes}, nil
		}
		c.complete.Store(time.Now().UnixNano())
		if ping != nil && ping.revision <= c.at {
			c.ping.CompareAndSwap(ping, nil)
			part := ReplicaPart{Token: c.token(), Ping: ping.number, Age: ping.age, Time: ping.time}
			c.count(&part)
			return part, nil
		}
		select {
		case <-changed:
		case <-c.pinged:
		case <-ctx.Done():
			return ReplicaPart{}, contextError(context.Cause(ctx))
		}
	}
}

// count adds the number of tuples if it is due. The feed adds it only to changes, so without them,
// a lost one would not be noticed.
func (c *ReplicaStream) count(part *ReplicaPart) {
	if time.Since(c.counted) < countInterval {
		return
	}
	n, rev, err := c.service.node.Store().CountTuples(c.tenant, c.incarnation, c.types)
	if err == nil && rev == c.at { // else, the next time
		part.Counted, part.Tuples, c.counted = true, n, time.Now()
	}
}

// sleep waits for d, which may be negative. It returns an error if ctx ends before.
func sleep(ctx context.Context, d time.Duration) error {
	if d > 0 {
		timer := time.NewTimer(d)
		defer timer.Stop()
		select {
		case <-timer.C:
		case <-ctx.Done():
		}
	}
	if ctx.Err() != nil {
		return contextError(context.Cause(ctx))
	}
	return nil
}

// token returns the token of the position.
func (c *ReplicaStream) token() string {
	return c.service.replicaToken(snapshotKey{cluster: c.clusterIncarnation, incarnation: c.incarnation}, c.at)
}

// replicaToken returns the token of a revision. It never names a later incarnation of the cluster
// than that of the data: after a restore, no replica may resume from it.
func (s *Service) replicaToken(key snapshotKey, at uint64) string {
	digest, _ := s.clusterIncarnation()
	return consistencytoken.Position{Cluster: digest, Incarnation: key.cluster, Tenant: key.incarnation, Revision: at}.String()
}

// needsMoreTypes reports whether the permissions need further types since a change of the schema.
func (c *ReplicaStream) needsMoreTypes(ctx context.Context, changes *ReplicaChanges) (bool, error) {
	for _, r := range changes.Revisions {
		if c.types == nil || !r.hasSchema {
			continue
		}
		v, err := c.service.node.Store().View(c.tenant, r.Revision)
		if err != nil {
			return false, c.service.watchError(err)
		}
		needed, _, err := c.service.replicaTypes(ctx, v, c.permissions)
		if err != nil || !c.hasTypes(needed) {
			return err == nil, err
		}
	}
	return false, nil
}
