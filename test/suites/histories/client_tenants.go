//go:build linux

package histories

import (
	"context"
	"fmt"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/pemba-authz/pemba/internal/wait"
	"github.com/pemba-authz/pemba/proto/apierr"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/proto/tuplepb"
	"github.com/pemba-authz/pemba/tuple"
)

// clientTenantSchema is the schema of the tenants that churnTenants creates.
const clientTenantSchema = `definition user {}

definition doc {
	relation viewer: user
}
`

// access is the only tuple that clients write and delete in their own tenants.
var access = tuple.Tuple{
	Object:   tuple.Object{Type: "doc", ID: "deed"},
	Relation: "viewer",
	Subject:  tuple.Subject{Type: "user", ID: "somebody"},
}

// A clientTenant is a tenant that one client creates, uses and possibly deletes. No other client uses
// it during the run.
type clientTenant struct {
	name string
	// created is the revision that created the tenant, or 0 if it is not known.
	created uint64
	// token is the token of the newest change in the tenant.
	token token
	// hasAccess is true if the tenant contains the access tuple.
	hasAccess bool
	// unsure is set if the outcome of a change is unknown, so that hasAccess may be wrong.
	unsure bool
	// exists tells whether the tenant exists. It reuses the outcome type:
	//
	//   - done: the tenant exists
	//   - rejected: it was never created, or has been deleted
	//   - unknown: the client cannot tell
	exists outcome
}

// churnTenants creates, uses, deletes and recreates tenants until ctx ends. It sends each new token
// to all nodes, so that lagging nodes are asked about tenants and data that they do not have yet.
func (c *client) churnTenants(ctx context.Context) {
	for n := 0; c.think(ctx); n++ {
		tenant := &clientTenant{name: fmt.Sprintf("t%d-%d", c.number, n)}
		c.runLifecycle(ctx, tenant)
		if tenant.exists != done || c.rand.IntN(2) == 0 {
			continue
		}
		c.deleteTenant(ctx, tenant)
		if tenant.exists == rejected && c.rand.IntN(2) == 0 {
			recreated := &clientTenant{name: tenant.name}
			c.runLifecycle(ctx, recreated)
			c.queryWithOldToken(ctx, tenant, recreated)
		}
	}
}

// runLifecycle creates the tenant, writes its schema, and then grants and revokes access a few times. After
// each change, it verifies the decision on all nodes.
func (c *client) runLifecycle(ctx context.Context, tenant *clientTenant) {
	c.history.addTenant(tenant)
	tenant.exists = c.retryChange(ctx, "create tenant", func(ctx context.Context, conn *grpc.ClientConn, maybeApplied bool) error {
		reply, err := pb.NewTenantServiceClient(conn).CreateTenant(ctx, &pb.CreateTenantRequest{Name: tenant.name})
		if maybeApplied && status.Code(err) == codes.AlreadyExists {
			return nil // an earlier attempt has succeeded
		}
		c.saveToken(tenant, reply.GetConsistencyToken(), err)
		return err
	})
	if tenant.exists != done {
		return
	}
	tenant.created = tenant.token.rev

	wrote := c.retryChange(ctx, "write schema in tenant", func(ctx context.Context, conn *grpc.ClientConn, _ bool) error {
		reply, err := pb.NewSchemaServiceClient(conn).WriteSchema(ctx, &pb.WriteSchemaRequest{Tenant: tenant.name, Schema: clientTenantSchema})
		c.saveToken(tenant, reply.GetConsistencyToken(), err)
		return err
	})
	tenant.unsure = wrote != done

	for changes := c.rand.IntN(4); !tenant.unsure; changes-- {
		c.queryTenantOnAllNodes(ctx, tenant)
		if changes == 0 {
			return
		}

		u := touch(access)
		if tenant.hasAccess {
			u = remove(access)
		}
		request := &pb.WriteRequest{Tenant: tenant.name, Updates: []*pb.Update{u}, RequestId: c.newRequestID()}
		wrote := c.retryChange(ctx, "write in tenant", func(ctx context.Context, conn *grpc.ClientConn, _ bool) error {
			reply, err := pb.NewTupleServiceClient(conn).Write(ctx, request)
			c.saveToken(tenant, reply.GetConsistencyToken(), err)
			return err
		})
		tenant.hasAccess = !tenant.hasAccess
		tenant.unsure = wrote != done
	}
}

// deleteTenant deletes the tenant. If that succeeds, it checks on a random node that the tenant is gone.
func (c *client) deleteTenant(ctx context.Context, tenant *clientTenant) {
	deletion := c.retryChange(ctx, "delete tenant", func(ctx context.Context, conn *grpc.ClientConn, maybeApplied bool) error {
		_, err := pb.NewTenantServiceClient(conn).DeleteTenant(ctx, &pb.DeleteTenantRequest{Name: tenant.name})
		if maybeApplied && reasonOf(err) == apierr.TenantNotFound {
			return nil
		}
		return err
	})
	// The tenant still exists if and only if the deletion was rejected.
	tenant.exists = [...]outcome{unknown: unknown, done: rejected, rejected: done}[deletion]
	if tenant.exists == rejected {
		_ = c.checkTenant(ctx, c.anyNode(), tenant)
	}
}

// retryChange calls f with connections to random nodes until it succeeds or ctx ends, and returns
// the outcome of the change. It tells f whether an earlier attempt may have succeeded.
func (c *client) retryChange(ctx context.Context, action string, f func(ctx context.Context, conn *grpc.ClientConn, maybeApplied bool) error) outcome {
	for maybeApplied := false; ; {
		n := c.anyNode()
		attempt, cancel := context.WithTimeout(ctx, attemptTimeout)
		err := f(attempt, c.cluster.conns[n.index], maybeApplied)
		cancel()
		if err == nil {
			return done
		}
		c.expect(action, n, err)
		o, _ := outcomeOf(err)
		maybeApplied = maybeApplied || o == unknown
		if !wait.Sleep(ctx, time.Duration(20+c.rand.IntN(100))*time.Millisecond) {
			if maybeApplied {
				return unknown
			}
			return rejected
		}
	}
}

// saveToken records the token that a change to the tenant returned. It does nothing if the change failed
// (err is not nil). It records a violation if the token is older than the previous one.
func (c *client) saveToken(tenant *clientTenant, text string, err error) {
	if err != nil {
		return
	}
	rev, err := revisionOf(text)
	if err != nil || rev < tenant.token.rev {
		c.history.violation("tenant %s: revision %d follows %d: %v", tenant.name, rev, tenant.token.rev, err)
		return
	}
	tenant.token = token{text, rev}
}

// queryTenantOnAllNodes asks all nodes concurrently whether access is granted in the tenant, passing its newest token.
// It records a violation for each wrong or stale result.
func (c *client) queryTenantOnAllNodes(ctx context.Context, tenant *clientTenant) {
	var wg sync.WaitGroup
	for _, n := range c.cluster.nodes {
		wg.Go(func() {
			allowed, at, err := c.queryTenant(ctx, n, tenant, atLeast)
			if err != nil {
				c.expect(fmt.Sprintf("check in tenant %s at least at %d", tenant.name, tenant.token.rev), n, err)
			} else if allowed != tenant.hasAccess || at.rev < tenant.token.rev {
				c.history.violation("tenant %s: node %s says %v at revision %d, want %v at least at %d",
					tenant.name, n.name(), allowed, at.rev, tenant.hasAccess, tenant.token.rev)
			}
		})
	}
	wg.Wait()
}

// queryWithOldToken tests a tenant that was deleted and then recreated under the same name. It sends every
// node a check with a token from the old tenant. A lagging node may still serve the check from the old
// tenant, but no node may serve it from the new one.
func (c *client) queryWithOldToken(ctx context.Context, old, tenant *clientTenant) {
	if tenant.exists != done || tenant.created == 0 {
		return
	}
	for _, n := range c.cluster.nodes {
		allowed, at, err := c.queryTenant(ctx, n, old, atLeast)
		if err == nil && (isSameTenant(at, tenant.token) || allowed != old.hasAccess) {
			c.history.violation("tenant %s: node %s answers %v at revision %d under a token of the one that was before %d",
				old.name, n.name(), allowed, at.rev, tenant.created)
		}
	}
}

// queryTenant asks n whether access is granted in the tenant. It returns the decision and the consistency
// token of the response.
func (c *client) queryTenant(ctx context.Context, n *node, tenant *clientTenant, l level) (allowed bool, at token, err error) {
	ctx, cancel := context.WithTimeout(ctx, attemptTimeout)
	defer cancel()
	reply, err := pb.NewPermissionServiceClient(c.cluster.conns[n.index]).Check(ctx, &pb.CheckRequest{
		Tenant:      tenant.name,
		Object:      tuplepb.Object(access.Object),
		Permission:  access.Relation,
		Subject:     tuplepb.Subject(access.Subject),
		Consistency: consistency(l, tenant.token.text),
	})
	if err != nil {
		return false, token{}, err
	}
	rev, err := revisionOf(reply.GetConsistencyToken())
	return reply.GetDecision() == pb.Decision_DECISION_ALLOWED, token{reply.GetConsistencyToken(), rev}, err
}

// checkTenant queries the tenant on n at consistency "latest", and records a violation if the result is
// wrong. It returns an error if n is temporarily unavailable, so that the caller can retry.
func (c *client) checkTenant(ctx context.Context, n *node, tenant *clientTenant) error {
	if tenant.exists == unknown || tenant.unsure {
		return nil
	}
	allowed, at, err := c.queryTenant(ctx, n, tenant, latest)
	switch {
	case tenant.exists == rejected && err == nil:
		c.history.violation("tenant %s: node %s answers at revision %d, but there is no such tenant", tenant.name, n.name(), at.rev)
	case tenant.exists == rejected && reasonOf(err) == apierr.TenantNotFound:
		return nil
	case err == nil && allowed != tenant.hasAccess:
		c.history.violation("tenant %s: node %s says %v at revision %d, want %v", tenant.name, n.name(), allowed, at.rev, tenant.hasAccess)
	}
	// Retrying would not resolve an unexpected error, so record it as a violation.
	if unexpectedError(err) != "" {
		c.expect(fmt.Sprintf("check in tenant %s, made at %d, at latest", tenant.name, tenant.created), n, err)
		return nil
	}
	return err
}

// checkedTenants is the number of tenants that are checked at the end of a run.
const checkedTenants = 40

// checkTenants checks the most recently created tenants on every node.
func (r *run) checkTenants(ctx context.Context, c *client) error {
	newest := map[string]*clientTenant{}
	all := r.history.tenants
	for _, e := range all[max(0, len(all)-checkedTenants):] {
		newest[e.name] = e
	}
	for _, e := range newest {
		for _, n := range r.cluster.nodes {
			if err := retryUntil(ctx, func() error { return c.checkTenant(ctx, n, e) }); err != nil {
				return fmt.Errorf("tenant %s on node %s: %w", e.name, n.name(), err)
			}
		}
	}
	return nil
}
