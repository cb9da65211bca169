//go:build external

package proxies

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/pgtest"
)

// nodeHeader is the response header in which the test's HAProxy names the node that served the request.
const nodeHeader = "x-node"

// A router is HAProxy with the configuration that routes by tenant.
type router struct {
	*site
	addr   string
	client *client.Client
	// lastNode is the node that has answered the latest unary call of client.
	lastNode string
}

func newRouter(s *site) *router {
	r := &router{site: s, addr: s.proxy("haproxy", "frontend pemba\n", "frontend pemba\n http-response set-header "+nodeHeader+" %s\n")}
	record := func(ctx context.Context, method string, in, out any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, options ...grpc.CallOption) error {
		var header metadata.MD
		err := invoke(ctx, method, in, out, conn, append(options, grpc.Header(&header))...)
		r.lastNode = strings.Join(header[nodeHeader], ",")
		return err
	}
	r.client = s.dial(r.addr, grpc.WithUnaryInterceptor(record))
	return r
}

// nodeOfCheck checks with the Go client that ann may view a document, and returns the node that has answered.
func (r *router) nodeOfCheck(tenant string) string {
	r.t.Helper()
	q := harness.Tuple(r.t, "doc:d#viewer@user:ann")
	request := client.Check{Tenant: tenant, Object: q.Object, Permission: q.Relation, Subject: q.Subject, Consistency: client.Latest()}
	result, err := r.client.Decide(r.t.Context(), request)
	if err != nil || !result.Allowed() {
		r.t.Fatalf("a check in %s: got %v and the error %v, want allowed", tenant, result.Decision, err)
	}
	return r.lastNode
}

// nodeOfRequest sends an HTTP request and returns the node that served it. It fails the test unless the
// response contains want.
func (r *router) nodeOfRequest(path, body, want string, headers ...string) string {
	r.t.Helper()
	response := r.request("https://"+r.addr+path, body, append(headers, "Connection", "close")...)
	r.expect(response, http.StatusOK, want)
	return response.Header.Get(nodeHeader)
}

// createStores creates OpenFGA stores in which ann may view a document, and returns their IDs.
func (r *router) createStores(n int) (ids []string) {
	r.t.Helper()
	const model = `{"schema_version":"1.1","type_definitions":[{"type":"user"},{"type":"doc","relations":{"viewer":{"this":{}}},
		"metadata":{"relations":{"viewer":{"directly_related_user_types":[{"type":"user"}]}}}}]}`
	for i := range n {
		id := fmt.Sprintf("01J%023d", i)
		_, err := client.InternalOf(r.client).CreateStore(r.t.Context(), id, "")
		harness.NoError(r.t, err)
		r.expect(r.request("https://"+r.addr+"/stores/"+id+"/authorization-models", model, "Connection", "close"), http.StatusCreated, "authorization_model_id")
		_, err = r.client.Write(r.t.Context(), client.WriteRequest{Tenant: id, Touch: harness.Tuples(r.t, "doc:d#viewer@user:ann")})
		harness.NoError(r.t, err)
		ids = append(ids, id)
	}
	return ids
}

func TestRouting_SendsEachTenantToOneNode(t *testing.T) {
	s := newDatabaseSite(t, pgtest.Shared(t).NewDatabase(t).ThroughPgBouncer(t))
	r, second := newRouter(s), newRouter(s)
	const (
		fgaCheck    = `{"tuple_key":{"object":"doc:d","relation":"viewer","user":"user:ann"}}`
		nativeCheck = `{"tenant":%q,"object":{"type":"doc","id":"d"},"permission":"viewer","subject":{"type":"user","id":"ann"}}`
		evaluation  = `{"resource":{"type":"doc","id":"d"},"action":{"name":"viewer"},"subject":{"type":"user","id":"ann"}}`
	)
	tenants := r.createStores(24)
	home := map[string]string{}
	tenantsOf, keysOf := map[string]int{}, map[string]int{}
	for i, tenant := range tenants {
		home[tenant] = r.nodeOfCheck(tenant)
		tenantsOf[home[tenant]]++
		key := fmt.Sprint("Bearer key", i)
		check := fmt.Sprintf(nativeCheck, tenant)
		for kind, got := range map[string]string{
			"a second proxy": second.nodeOfCheck(tenant),
			"OpenFGA":        r.nodeOfRequest("/stores/"+tenant+"/check", fgaCheck, `"allowed":true`, "Authorization", key),
			"JSON":           r.nodeOfRequest("/pemba.v1.PermissionService/Check", check, "ALLOWED", "Pemba-Tenant", tenant, "Authorization", key),
			"a gateway":      r.nodeOfRequest("/access/v1/evaluation", evaluation, `"decision":true`, "Grpc-Metadata-Pemba-Tenant", tenant),
		} {
			if got != home[tenant] {
				t.Errorf("%s for %s: got the node %q, want %q, as for the Go client", kind, tenant, got, home[tenant])
			}
		}

		// A request that names no tenant is routed by its API key.
		first := r.nodeOfRequest("/healthz", "", "SERVING", "Authorization", key)
		keysOf[first]++
		if again := r.nodeOfRequest("/healthz", "", "SERVING", "Authorization", key); again != first {
			t.Errorf("%s: got the nodes %q and %q, want the same", key, first, again)
		}
	}
	if len(tenantsOf) != len(s.nodes) || len(keysOf) != len(s.nodes) {
		t.Fatalf("got the tenants %v and the keys %v, want some of both on each of %d nodes", tenantsOf, keysOf, len(s.nodes))
	}

	// The header is used only for routing. The request message determines the tenant.
	r.expect(r.request("https://"+r.addr+"/pemba.v1.PermissionService/Check", fmt.Sprintf(nativeCheck, "unknown"), "Pemba-Tenant", tenants[0]),
		http.StatusNotFound, "unknown")

	// Only the failed node's tenants move to other nodes, and they move back when it recovers.
	s.nodes[0].Kill()
	for _, tenant := range tenants {
		if got := r.nodeOfCheck(tenant); got == "n1" || (home[tenant] != "n1" && got != home[tenant]) {
			t.Errorf("without n1, %s has moved from %s to %s", tenant, home[tenant], got)
		}
	}
	s.nodes[0] = s.startNode(0)
	for _, tenant := range tenants {
		harness.Eventually(t, tenant+" is on "+home[tenant], func() bool { return r.nodeOfCheck(tenant) == home[tenant] })
	}
}
