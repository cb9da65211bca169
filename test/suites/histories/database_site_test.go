//go:build linux && external

package histories

import (
	"context"
	"errors"
	"fmt"
	"syscall"
	"testing"
	"time"

	"github.com/google/uuid"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/proto/tuplepb"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/pgtest"
	"github.com/pemba-authz/pemba/tuple"
)

// A databaseRoute is a database with one proxy for each node. This lets a test cut the connections of a
// single node, or switch each node to a new primary at a different time.
type databaseRoute struct {
	db      *pgtest.Database
	proxies []*pgtest.Proxy
}

// newDatabaseRoute creates a database on server, and makes the nodes of s use it.
func newDatabaseRoute(t testing.TB, server *pgtest.Server, s *setup) *databaseRoute {
	r := &databaseRoute{db: server.NewDatabase(t)}
	for range s.nodes {
		proxy := pgtest.NewProxy(t, server.Addr())
		r.proxies = append(r.proxies, proxy)
		s.databases = append(s.databases, r.db.At(proxy.Addr()).OwnerURL)
	}
	return r
}

// redirect moves all nodes to another server.
func (r *databaseRoute) redirect(to *pgtest.Server) {
	for _, proxy := range r.proxies {
		proxy.Redirect(to.Addr())
		proxy.Cut()
	}
}

// A databaseSite is a set of nodes for tests that cause one fault step by step. Its tenants have the schema
// clientTenantSchema, and all its tuples make a user a viewer of the same document.
type databaseSite struct {
	t testing.TB
	*cluster
}

func newDatabaseSite(t testing.TB, s setup, tenants ...string) *databaseSite {
	t.Helper()
	c, err := launch(t.Context(), t.TempDir(), s)
	harness.NoError(t, err)
	t.Cleanup(func() {
		if t.Failed() {
			t.Log(c.logs())
		}
		c.close()
	})
	site := &databaseSite{t, c}
	for _, tenant := range tenants {
		harness.NoError(t, site.createTenant(0, tenant))
	}
	return site
}

// createTenant creates a tenant with its schema. It is safe for concurrent use.
func (s *databaseSite) createTenant(node int, name string) error {
	ctx, cancel := context.WithTimeout(s.t.Context(), nodeTimeout)
	defer cancel()
	return retryUntil(ctx, func() error {
		_, err := pb.NewTenantServiceClient(s.conns[node]).CreateTenant(ctx, &pb.CreateTenantRequest{Name: name})
		if err != nil && status.Code(err) != codes.AlreadyExists {
			return err
		}
		_, err = pb.NewSchemaServiceClient(s.conns[node]).WriteSchema(ctx, &pb.WriteSchemaRequest{Tenant: name, Schema: clientTenantSchema})
		return err
	})
}

func viewer(user string) tuple.Tuple {
	t := access
	t.Subject.ID = user
	return t
}

// newWrite returns a write request with a request ID, so that it can be retried safely.
func newWrite(tenant string, updates ...*pb.Update) *pb.WriteRequest {
	return &pb.WriteRequest{Tenant: tenant, Updates: updates, RequestId: uuid.Must(uuid.NewV7()).String()}
}

// tryWrite sends a request once, and returns its token.
func (s *databaseSite) tryWrite(ctx context.Context, node int, request *pb.WriteRequest) (string, error) {
	reply, err := pb.NewTupleServiceClient(s.conns[node]).Write(ctx, request)
	return reply.GetConsistencyToken(), err
}

// write retries a request until it is acknowledged, and returns its token.
func (s *databaseSite) write(node int, request *pb.WriteRequest) (token string) {
	s.t.Helper()
	s.retry(func(ctx context.Context) (err error) {
		token, err = s.tryWrite(ctx, node, request)
		return err
	})
	return token
}

// startWrite sends a request once, on another goroutine. The channel receives the result.
func (s *databaseSite) startWrite(ctx context.Context, node int, request *pb.WriteRequest) <-chan error {
	result := make(chan error, 1)
	tuples := pb.NewTupleServiceClient(s.conns[node])
	go func() {
		_, err := tuples.Write(ctx, request)
		result <- err
	}()
	return result
}

// tryCheck asks once whether user is a viewer.
func (s *databaseSite) tryCheck(ctx context.Context, node int, tenant, user string, c *pb.Consistency) (allowed bool, err error) {
	reply, err := pb.NewPermissionServiceClient(s.conns[node]).Check(ctx, &pb.CheckRequest{
		Tenant: tenant, Object: tuplepb.Object(access.Object), Permission: access.Relation, Subject: tuplepb.Subject(viewer(user).Subject), Consistency: c,
	})
	return reply.GetDecision() == pb.Decision_DECISION_ALLOWED, err
}

// isViewer checks at consistency "latest" whether user is a viewer. It retries until the node returns a
// decision.
func (s *databaseSite) isViewer(node int, tenant, user string) (allowed bool) {
	s.t.Helper()
	s.retry(func(ctx context.Context) (err error) {
		allowed, err = s.tryCheck(ctx, node, tenant, user, consistency(latest, ""))
		return err
	})
	return allowed
}

// retry calls f until it succeeds. It stops the test after an error that no fault explains.
func (s *databaseSite) retry(f func(context.Context) error) {
	s.t.Helper()
	ctx := harness.Within(s.t, nodeTimeout)
	harness.NoError(s.t, retryUntil(ctx, func() error {
		err := f(ctx)
		if why := unexpectedError(err); why != "" {
			s.t.Fatalf("got %s, want an answer or a temporary error", why)
		}
		return err
	}))
}

// requireViewer returns an error unless the first decision that each node returns at consistency "latest"
// equals want.
func (s *databaseSite) requireViewer(tenant, user string, want bool) (err error) {
	s.t.Helper()
	for i, n := range s.nodes {
		if got := s.isViewer(i, tenant, user); got != want {
			err = errors.Join(err, fmt.Errorf("wrong answer of %s about %s in %s: got %v, want %v", n.name(), user, tenant, got, want))
		}
	}
	return err
}

// suspend suspends a node's process, and returns a function that resumes it.
func (s *databaseSite) suspend(node int) (resume func()) {
	harness.NoError(s.t, s.nodes[node].signal(syscall.SIGSTOP, false))
	return func() { harness.NoError(s.t, s.nodes[node].signal(syscall.SIGCONT, false)) }
}

// rejectionTime is how long a test waits to confirm that a request does not succeed. On a busy machine, a
// wrong response may arrive later and go unnoticed, but a correct node never fails the test.
const rejectionTime = 700 * time.Millisecond

// cancelWaits keeps canceling the commits on server that wait for a standby, until it receives a value from
// result. It returns that value.
func cancelWaits(t testing.TB, server *pgtest.Server, result <-chan error) error {
	t.Helper()
	harness.Eventually(t, "the request ends", func() bool {
		server.CancelWaits(t)
		return len(result) > 0
	})
	return <-result
}
