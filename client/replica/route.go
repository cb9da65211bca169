package replica

import (
	"context"
	"sync/atomic"

	"google.golang.org/grpc/codes"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/internal/apierr"
	"github.com/pemba-authz/pemba/internal/authz"
	"github.com/pemba-authz/pemba/internal/system/stripe"
)

// Reason is why a question was asked remotely:
//
//	not ready     there is no usable copy; see Status.Err
//	stale         the copy is older than Config.MaxStaleness
//	other tenant  the question is about another one than Config.Tenant
//	permission    the permission is not in Config.Permissions
//	latest        only the cluster knows the latest revision
//	page          only the cluster issues cursors, and very long lists take too much memory
//	error         the local answer was an error, such as a token that is not readable here; the cluster returns its own
type Reason string

// reason is the index of a Reason.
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
	notReady: "not ready", isStale: "stale", otherTenant: "other tenant", notCovered: "permission",
	latest: "latest", paged: "page", undecided: "error",
}

// counts are the counters for Status.
type counts struct {
	local  counter
	remote [len(reasons)]atomic.Uint64
	lost   atomic.Uint64
}

// A counter has parts on several cache lines, so that processors do not wait for each other.
type counter [8]struct {
	n atomic.Uint64
	_ [120]byte
}

func (c *counter) add() { c[stripe.Index(uint32(len(c)))].n.Add(1) }

func (c *counter) sum() (n uint64) {
	for i := range c {
		n += c[i].n.Load()
	}
	return n
}

// route decides who answers a question. d is the copy if why is local.
func (r *Replica) route(tenant string, asked client.Consistency) (d *dataset, at authz.Consistency, why reason) {
	tenant, effective := r.client.Effective(tenant, asked)
	if tenant != r.config.Tenant && (tenant != "" || r.config.Tenant != defaultTenant) {
		return nil, at, otherTenant
	}
	switch at.Token = effective.Token(); {
	case effective == client.Latest():
		return nil, at, latest
	case isExact(effective):
		at.Mode = authz.Exactly
	case at.Token != "", effective == client.AtLeast(""): // without a token, it is an error
		at.Mode = authz.AtLeast
	}
	switch d = r.data.Load(); {
	case d == nil:
		return nil, at, notReady
	case at.Mode != authz.Any && d.LastContact() > r.config.MaxStaleness:
		// A server would still answer from exactly this revision. But a copy that is cut off does not
		// learn that its tenant was deleted or its key revoked.
		return nil, at, isStale
	}
	return d, at, local
}

// isExact reports whether c selects exactly one revision.
func isExact(c client.Consistency) bool { return c == client.Exactly(c.Token()) }

// remoteConsistency returns the consistency with which the cluster is asked, so that its answer is
// not older than MaxStaleness either: servers have their own bound, which may be longer.
// ask sends the question with the consistency that was asked for.
func (r *Replica) remoteConsistency(ctx context.Context, tenant string, asked client.Consistency, ask func() error) (client.Consistency, error) {
	if asked == client.Latest() || isExact(asked) {
		return asked, nil
	}
	if d, at, why := r.route(tenant, asked); why == local {
		if token, err := d.reader.Token(ctx, d.tenant, at); err == nil { // the copy is recent enough, and has the token's revision
			return client.AtLeast(token), nil
		}
	}
	if asked == client.AtLeast(asked.Token()) {
		return client.Latest(), ask() // Latest includes every valid token, but would hide that one is invalid
	}
	return client.Latest(), nil
}

// covers reports whether the copy has the tuples that a permission depends on.
func (r *Replica) covers(typ, name string) bool {
	return r.covered == nil || r.covered[permission{typ, name}]
}

// acquireRemote counts a question for the cluster. The caller receives from r.remote after the answer.
func (r *Replica) acquireRemote(why reason) error {
	if d := r.data.Load(); why == undecided && d != nil && d.LastContact() > r.config.MaxStaleness {
		why = isStale // that was the error
	}
	r.counts.remote[why].Add(1)
	select {
	case r.remote <- struct{}{}:
		return nil
	default:
		return &client.Error{Code: codes.Code(apierr.TooManyRemote.Code()), Reason: client.ReasonTooManyRemote,
			Message: "the replica cannot answer (" + string(reasons[why]) + "), and too many questions are waiting for the cluster", Fix: "try again later"}
	}
}
