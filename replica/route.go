package replica

import (
	"context"
	"sync/atomic"

	"google.golang.org/grpc/codes"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/internal/system/stripe"
	"github.com/pemba-authz/pemba/proto/apierr"
)

// A Reason explains why a request was sent to the cluster instead of being served locally:
//
//	not ready     The replica has no usable data. See Status.Err.
//	stale         The local data is older than Config.MaxStaleness.
//	other tenant  The request is for a tenant other than Config.Tenant.
//	permission    The permission is not in Config.Permissions.
//	latest        The request needs the latest revision, which only the cluster knows.
//	page          The list is paginated, or is too long to collect in memory.
//	error         The local evaluation failed, for example because the replica has not reached a token's revision.
type Reason string

// A reason is the result of routing a request. It is either the constant local, if the replica can serve the
// request, or the cause of a fallback to the cluster. It indexes the reasons table.
type reason int

const (
	local reason = iota
	notReady
	isStale
	otherTenant
	notCovered
	latest
	paged
	undecided
)

var reasons = [...]Reason{
	notReady:    "not ready",
	isStale:     "stale",
	otherTenant: "other tenant",
	notCovered:  "permission",
	latest:      "latest",
	paged:       "page",
	undecided:   "error",
}

// counts are the counters for Status.
type counts struct {
	local  counter
	remote [len(reasons)]atomic.Uint64
}

// A counter is a sharded counter. It is spread over several cache lines, so that CPUs can increment it
// without contention.
type counter [8]struct {
	n atomic.Uint64
	_ [120]byte // pads each element to 128 bytes
}

func (c *counter) add() { c[stripe.Index(uint32(len(c)))].n.Add(1) }

func (c *counter) sum() (n uint64) {
	for i := range c {
		n += c[i].n.Load()
	}
	return n
}

// route decides whether a request can be served locally. If so, it returns the data to read, the requested
// consistency converted for package authz, and the constant local. Otherwise it returns the reason to use the
// cluster.
func (r *Replica) route(tenant string, requested client.Consistency) (d dataset, consistency authz.Consistency, why reason) {
	tenant, effective := client.InternalOf(r.client).Effective(tenant, requested)
	if tenant != r.config.Tenant {
		return dataset{}, consistency, otherTenant
	}
	consistency.Token = effective.Token()
	switch {
	case effective == client.Latest():
		return dataset{}, consistency, latest
	case isExact(effective):
		consistency.Mode = authz.Exactly
	case consistency.Token != "", effective == client.AtLeast(""):
		// Use this mode even if the token is empty. The request then fails, instead of silently reading any
		// revision.
		consistency.Mode = authz.AtLeast
	}
	d = dataset{r.follower.Replica()}
	switch {
	case d.Replica == nil:
		return dataset{}, consistency, notReady
	case consistency.Mode != authz.Any && d.LastContact() > r.config.MaxStaleness:
		// Unlike a server, a stale replica rejects even requests for an exact revision. It may have missed
		// that its tenant was deleted or its key was revoked.
		return dataset{}, consistency, isStale
	}
	return d, consistency, local
}

// isExact reports whether c selects exactly one revision.
func isExact(c client.Consistency) bool { return c == client.Exactly(c.Token()) }

// remoteConsistency returns the consistency for a request that falls back to the cluster. The server may
// tolerate staler data than Config.MaxStaleness allows, so the result can be stronger than the requested
// consistency.
//
// If the request's token needs to be validated by the server, remoteConsistency calls the send function,
// which must send the request with its original consistency.
func (r *Replica) remoteConsistency(ctx context.Context, tenant string, requested client.Consistency, send func() error) (client.Consistency, error) {
	if requested == client.Latest() || isExact(requested) {
		return requested, nil
	}
	if d, consistency, why := r.route(tenant, requested); why == local {
		// If the replica is fresh and has reached the requested revision, its own revision is new enough.
		if token, err := d.Reader.Token(ctx, consistency); err == nil {
			return client.AtLeast(token), nil
		}
	}
	if _, effective := client.InternalOf(r.client).Effective(tenant, requested); effective != requested || requested == client.AtLeast(requested.Token()) {
		// Latest satisfies every valid token. But it would hide a token that is invalid or belongs to a lost
		// write, so first let the server validate the token.
		return client.Latest(), send()
	}
	return client.Latest(), nil
}

// acquireRemote counts a request that goes to the cluster and takes a slot in r.remote for it. It fails
// if all slots are taken. The caller frees the slot by receiving from r.remote.
func (r *Replica) acquireRemote(why reason) error {
	if d := r.follower.Replica(); why == undecided && d != nil && d.LastContact() > r.config.MaxStaleness {
		// The local evaluation failed because the replica is stale.
		why = isStale
	}
	r.counts.remote[why].Add(1)
	select {
	case r.remote <- struct{}{}:
		return nil
	default:
		return &client.Error{
			Code:    codes.Code(apierr.ReplicaOverloaded.Code()),
			Reason:  client.ReasonReplicaOverloaded,
			Message: "the replica cannot answer (" + string(reasons[why]) + "), and too many queries are waiting for the cluster",
			Fix:     "try again later",
		}
	}
}

// queryCluster runs a query on the cluster. It chooses a consistency with remoteConsistency and passes it to
// the send function. It also enforces Config.MaxRemote and records the fallback reason for Status.
func queryCluster[A any](ctx context.Context, r *Replica, why reason, tenant string, requested client.Consistency,
	send func(client.Consistency) (A, error)) (none A, err error) {
	if err := r.acquireRemote(why); err != nil {
		return none, err
	}
	defer func() { <-r.remote }()
	consistency, err := r.remoteConsistency(ctx, tenant, requested, func() error {
		_, err := send(requested)
		return err
	})
	if err != nil {
		return none, err
	}
	return send(consistency)
}
