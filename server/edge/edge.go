// Package edge is the backend of an edge, a read-only node without a log of its own. It follows some of a
// cluster's tenants as an ordinary client, and exposes its copies to package authz as read-only logs. See
// ../DESIGN.md.
// This package is not part of the supported API and may change in any version.
package edge

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"log/slog"
	"maps"
	"math"
	"slices"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"

	"github.com/pemba-authz/pemba/audit"
	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/commitlog/clock"
	"github.com/pemba-authz/pemba/internal/clienttls"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/replica/follower"
	"github.com/pemba-authz/pemba/store"
)

// Config configures a Node. All fields except Key, TLS and Insecure are required.
type Config struct {
	// Addrs, Key, TLS and Insecure configure the connection to the cluster; see client.Config. Key
	// corresponds to client.Config.KeyFunc.
	Addrs    []string
	Key      func(context.Context) (string, error)
	TLS      *clienttls.Loader
	Insecure bool

	// Tenants lists the tenants to copy. It maps each tenant's name to the permissions that its copy must
	// support.
	Tenants map[string]authz.PermissionSet
	// MaxStaleness, Retention and Version are passed to follower.Config.
	MaxStaleness, Retention time.Duration
	Version                 string
	// MemoryLimit is the memory limit of the process, in bytes. The tenant copies may use only part of it;
	// see copiesPercent.
	MemoryLimit int64

	NodeID string
	Log    *slog.Logger
}

const (
	// copiesPercent is the percentage of the memory limit that tenant copies may use. The rest is for
	// requests, caches, garbage and compactions.
	copiesPercent = 50
	// readyInterval is how often AwaitReady polls for readiness.
	readyInterval = 50 * time.Millisecond
)

// A Node holds an edge's tenant copies and exposes them as a commitlog.Directory. It also implements
// authz.Node, but its own log is always empty. It is safe for concurrent use.
type Node struct {
	readOnly
	config Config
	client *client.Client
	// followers maps each tenant to its follower. The map never changes after Start.
	followers map[string]*follower.Follower
	// empty is the store that Node.Store returns, which has no tenants. The copies share its symbol table.
	empty  *store.Store
	clock  *clock.Clock
	alarms *commitlog.Alarms
	// hasStarted is set once the node has been ready.
	hasStarted atomic.Bool
}

// Start starts to copy the tenants, and returns at once. It fails only if c is invalid. Close the Node after use.
func Start(c Config) (*Node, error) {
	dial := client.Config{Addrs: c.Addrs, KeyFunc: c.Key, Insecure: c.Insecure}
	if c.TLS != nil {
		// Set dial.TLS only so that the client agrees to send the key. The connection actually uses the
		// credentials from the dial option, which reload the CA file.
		dial.TLS = c.TLS.Config()
		dial.DialOptions = []grpc.DialOption{grpc.WithTransportCredentials(c.TLS.Credentials())}
	}
	conn, err := client.Dial(dial)
	if err != nil {
		return nil, err
	}

	n := &Node{config: c, client: conn, followers: map[string]*follower.Follower{}, empty: store.New(store.Options{}), alarms: commitlog.NewAlarms(c.Log)}
	n.clock = clock.NewManual(n.now)

	memory := &follower.Memory{
		Limit: c.MemoryLimit / 100 * copiesPercent,
		Fix:   fmt.Sprintf("all copies together may take %d %% of --memory-limit, so raise that, or copy less with --follow-permissions", copiesPercent),
	}
	for tenant, permissions := range c.Tenants {
		n.followers[tenant] = follower.Start(conn, follower.Config{
			Tenant:       tenant,
			Permissions:  permissions,
			Version:      c.Version,
			MaxStaleness: c.MaxStaleness,
			Retention:    c.Retention,
			Memory:       memory,
			Symbols:      n.empty.Symbols(),
			Log:          c.Log,
		})
	}
	return n, nil
}

// Close discards the copies and closes the connections to the cluster.
func (n *Node) Close() {
	for _, f := range n.followers {
		f.Close()
	}
	n.client.Close()
}

// copies yields the copies that exist, in no particular order.
func (n *Node) copies(yield func(*follower.Replica) bool) {
	for _, f := range n.followers {
		if c := f.Replica(); c != nil && !yield(c) {
			return
		}
	}
}

// now returns the cluster's time in Unix nanoseconds, for checking whether callers' keys have expired. If the
// edge has no copy yet, it returns the local time.
func (n *Node) now() int64 {
	for c := range n.copies {
		return c.Clock().Read().Time()
	}
	return time.Now().UnixNano()
}

// Ready reports whether the edge has a copy of at least one tenant.
//
// Startup is stricter: the edge also waits for its other tenants (see blocksStartup). Once the edge has been
// ready, one failing tenant does not take the others out of service.
func (n *Node) Ready() bool {
	hasCopy, isBlocked := false, false
	for _, f := range n.followers {
		if f.Replica() != nil {
			hasCopy = true
		} else if blocksStartup(f.FinalErr()) {
			isBlocked = true
		}
	}
	if hasCopy && !isBlocked {
		n.hasStarted.Store(true)
	}
	return hasCopy && n.hasStarted.Load()
}

// blocksStartup reports whether a new edge must wait for a tenant that it has not copied yet. The argument is
// the result of Follower.FinalErr.
//
// The edge waits if the tenant is still loading. It also waits if the error shows that the edge is
// misconfigured, so that a rollout does not replace healthy pods with broken ones.
func blocksStartup(err error) bool {
	if e, ok := errors.AsType[*client.Error](err); ok {
		return e.Reason == client.ReasonTypeNotFound || e.Reason == client.ReasonRelationNotFound ||
			e.Code == codes.InvalidArgument || e.Code == codes.Unauthenticated || e.Code == codes.PermissionDenied
	}
	return err == nil
}

// AwaitReady waits until the node is ready. It fails only if ctx ends.
func (n *Node) AwaitReady(ctx context.Context) error {
	tick := time.NewTicker(readyInterval)
	defer tick.Stop()
	for !n.Ready() {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	return nil
}

// LastContact returns the staleness of the most up-to-date copy.
func (n *Node) LastContact() time.Duration {
	age := time.Duration(math.MaxInt64)
	for c := range n.copies {
		age = min(age, c.LastContact())
	}
	return age
}

// HasLeader reports whether any copy is receiving updates from the cluster.
func (n *Node) HasLeader() bool {
	for c := range n.copies {
		if c.HasLeader() {
			return true
		}
	}
	return false
}

// Health describes the node.
func (n *Node) Health() commitlog.Health {
	h := commitlog.Health{
		NodeID:       n.config.NodeID,
		State:        commitlog.StateDisconnected,
		Ready:        n.Ready(),
		LastContact:  n.LastContact(),
		Level:        store.FeatureLevel,
		Memory:       commitlog.MemoryUse{Limit: n.config.MemoryLimit},
		Alarms:       n.alarms.Active(),
		AlarmsRaised: n.alarms.TimesRaised(),
	}
	if n.HasLeader() {
		h.State = commitlog.StateConnected
	}
	for c := range n.copies {
		h.Memory.Used += c.Size()
	}
	return h
}

// Nodes returns the status of this node only, because an edge is not a cluster member.
func (n *Node) Nodes(context.Context) []commitlog.NodeStatus {
	h := n.Health()
	return []commitlog.NodeStatus{{
		ID:          h.NodeID,
		State:       h.State,
		Version:     n.config.Version,
		Level:       h.Level,
		Ready:       h.Ready,
		LastContact: h.LastContact,
		Memory:      h.Memory,
		Alarms:      h.Alarms,
	}}
}

// FeatureLevel returns the highest feature level among the tenant copies. The edge's own level may be too
// high: if the edge is newer than the cluster, it would issue tokens that the cluster cannot read.
func (n *Node) FeatureLevel() int {
	level := 1
	for c := range n.copies {
		level = max(level, c.Store().FeatureLevel())
	}
	return level
}

// Stats adds up the statistics of the copies.
func (n *Node) Stats() (sum store.Stats) {
	for c := range n.copies {
		s := c.Store().Stats()
		sum.Tenants++
		sum.Tuples += s.Tuples
		sum.Versions += s.Versions
		sum.Objects += s.Objects
		sum.Records += s.Records
		sum.Changes += s.Changes
	}
	return sum
}

// A TenantStatus describes the copy of one tenant.
type TenantStatus struct {
	Name    string
	HasCopy bool
	// Age is an upper bound on the copy's staleness. It is valid only if HasCopy is true.
	Age time.Duration
	// Loads counts the snapshots that have been loaded.
	Loads uint64
	// Err is the reason why there is no copy, or why the copy is not being updated. It is nil while a
	// snapshot is being loaded.
	Err error
}

// Tenants describes all tenants, ordered by name.
func (n *Node) Tenants() []TenantStatus {
	var all []TenantStatus
	for _, name := range slices.Sorted(maps.Keys(n.followers)) {
		f := n.followers[name]
		status := TenantStatus{Name: name, Loads: f.Loads(), Err: f.Err()}
		if c := f.Replica(); c != nil {
			status.HasCopy = true
			status.Age = c.LastContact()
		}
		all = append(all, status)
	}
	return all
}

// Open implements commitlog.Directory. Every request passes through it.
//
// Open rejects a stale copy regardless of the request's consistency mode. A disconnected edge would not
// notice if the tenant were deleted or its own key were revoked, so it must not keep serving indefinitely.
func (n *Node) Open(_ context.Context, tenant string) (commitlog.Log, error) {
	f := n.followers[tenant]
	if f == nil {
		return nil, commitlog.ErrNotReplicated
	}
	c := f.Replica()
	if c == nil {
		return nil, noCopy(tenant, f.Err())
	}
	if err := c.RequireFresh(); err != nil {
		return nil, err
	}
	return copyLog{Replica: c}, nil
}

// noCopy returns the error for a configured tenant whose data the edge does not have. The cause is the result
// of Follower.Err.
func noCopy(tenant string, cause error) error {
	e := &authz.Error{Reason: apierr.NodeNotReady, Message: fmt.Sprintf("this edge is loading the tenant %q", tenant), Fix: "ask the cluster, or try again later"}
	if rejection, ok := errors.AsType[*client.Error](cause); ok && rejection.Reason == client.ReasonTenantNotFound {
		return commitlog.ErrNotReplicated
	}
	if cause != nil {
		e.Message = fmt.Sprintf("this edge has no copy of the tenant %q (%v)", tenant, cause)
	}
	return e
}

// Peek implements commitlog.Directory.
func (n *Node) Peek(tenant string) commitlog.Log {
	if f := n.followers[tenant]; f != nil {
		if c := f.Replica(); c != nil {
			return copyLog{Replica: c}
		}
	}
	return n
}

// Loaded implements commitlog.Directory.
func (n *Node) Loaded() iter.Seq[commitlog.Log] {
	return func(yield func(commitlog.Log) bool) {
		for c := range n.copies {
			if !yield(copyLog{Replica: c}) {
				return
			}
		}
	}
}

// Follow implements commitlog.Directory. It always fails, because only the cluster serves change streams.
func (n *Node) Follow(context.Context, string) (commitlog.Log, error) {
	return nil, commitlog.ErrNotReplicated
}

// List implements commitlog.Directory. It always fails, because only the cluster knows all tenants.
func (n *Node) List(context.Context, string, int) ([]commitlog.Tenant, error) {
	return nil, commitlog.ErrNotReplicated
}

// Describe implements commitlog.Directory. It always fails, because only the cluster knows all tenants.
func (n *Node) Describe(context.Context, []string) ([]commitlog.Tenant, error) {
	return nil, commitlog.ErrNotReplicated
}

// Alarms returns the node's alarms. This package raises none, but the server does.
func (n *Node) Alarms() *commitlog.Alarms { return n.alarms }

// The remaining methods implement authz.Node for a node with an empty log and no audit trail.

func (n *Node) Store() *store.Store                       { return n.empty }
func (n *Node) Clock() *clock.Clock                       { return n.clock }
func (n *Node) Wait(context.Context, uint64) error        { return commitlog.ErrNotReplicated }
func (n *Node) ReadIndex(context.Context) (uint64, error) { return 0, commitlog.ErrNotReplicated }
func (n *Node) CheckAhead(context.Context, uint64) error  { return commitlog.ErrNotReplicated }
func (n *Node) Retention() time.Duration                  { return n.config.Retention }
func (n *Node) IsLeader() bool                            { return false }
func (n *Node) Rejected(audit.Rejection)                  {}

func (n *Node) Audit(context.Context, audit.Query) (*audit.Page, error) {
	return nil, commitlog.ErrNoTrail
}

func (n *Node) HoldLevel(context.Context, commitlog.Actor, bool) (int, error) {
	return 0, commitlog.ErrNotReplicated
}
