package server

import (
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/pemba-authz/pemba/test/faultproxy"
	"github.com/pemba-authz/pemba/test/harness"
)

// largeTuples returns 1,000 tuples that take about 1 MB, also in a snapshot. With the prefix "-", site.write deletes them.
func largeTuples(prefix string, batch int) (tuples []string) {
	random, id := rand.NewChaCha8([32]byte{byte(batch), byte(batch >> 8)}), make([]byte, 500)
	for range 1000 {
		harness.Must(random.Read(id))
		tuples = append(tuples, fmt.Sprintf("%sdoc:%x#viewer@user:ann", prefix, id))
	}
	return tuples
}

// wantOneLoad fails the test if the edge has had to load a tenant again.
func (s site) wantOneLoad(tenant string) {
	s.t.Helper()
	if want := fmt.Sprintf("loads_total{tenant=%q} 1\n", tenant); !strings.Contains(s.read("/metrics"), want) {
		s.t.Errorf("the metrics lack %s", want)
	}
}

func TestEdge_KeepsItsCopyBehindAnErrorPage(t *testing.T) {
	t.Parallel()
	node := siteOf(t, open(t, Config{}))
	node.fill("default")
	link := faultproxy.Start(t, node.addr)
	edge := openEdge(t, edgeOf(link.Addr()))
	// The status 0 stands for a proxy that sends a gRPC status itself.
	for _, status := range []int{200, 302, 400, 401, 403, 404, 429, 503, 0} {
		var attempts atomic.Int32
		link.Intercept(func(w http.ResponseWriter, _ *http.Request) bool {
			attempts.Add(1)
			if status == 0 {
				w.Header().Set("Content-Type", "application/grpc")
				w.Header().Set("Grpc-Status", "12")
			} else {
				http.Error(w, "down for maintenance", status)
			}
			return true
		})
		harness.Eventually(t, fmt.Sprint("a retry after status ", status), func() bool { return attempts.Load() >= 2 })
		edge.want("ALLOWED", checkRPC, annMay("view"))
		link.Intercept(nil)
		edge.await("ALLOWED", checkRPC, annMay("view", atLeast(node.write("default", fmt.Sprintf("doc:%d#viewer@user:ann", status)))))
	}
	edge.wantOneLoad("default")
}

func TestEdge_DoesNotWaitWhileItIsCutOff(t *testing.T) {
	t.Parallel()
	for name, cut := range map[string]func(*faultproxy.Proxy){
		"hang": (*faultproxy.Proxy).Hang,
		"page": func(p *faultproxy.Proxy) { p.ServePage(http.StatusNotFound, "no such route") },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			node := siteOf(t, open(t, Config{}))
			known := node.fill("default")
			link := faultproxy.Start(t, node.addr)
			edge := openEdge(t, edgeOf(link.Addr()))
			cut(link)
			revoked := node.write("default", "-doc:a#viewer@user:ann")
			// A request that kept waiting would time out instead.
			for _, mode := range []string{atLeast(revoked), exactly(revoked), atLatest} {
				edge.want("NO_LEADER", checkRPC, annMay("view", mode))
			}
			edge.want("ALLOWED", checkRPC, annMay("view", atLeast(known)))
			link.Intercept(nil)
			link.Resume()
			edge.await("DENIED", checkRPC, annMay("view", atLatest))
		})
	}
}

func TestEdge_DropsHistoryBeforeAnyCopy(t *testing.T) {
	t.Parallel()
	node := siteOf(t, open(t, Config{}))
	node.field("consistencyToken", "TenantService/CreateTenant", `{"name": "busy"}`)
	node.fill("default")
	node.fill("busy")
	c := edgeOf(node.addr)
	c.Edge.Tenants, c.MemoryLimit = []string{"default", "busy"}, 12<<20
	edge := openEdge(t, c)
	write := func(tenant string, tuples []string) string {
		token := node.write(tenant, tuples...)
		edge.await("ALLOWED", checkRPC, annMay("view", fmt.Sprintf(`"tenant": %q`, tenant), atLeast(token)))
		return token
	}
	churn := func(batches int) (token string) {
		for batch := range batches {
			token = write("busy", largeTuples("", 100*batches+batch))
			write("busy", largeTuples("-", 100*batches+batch))
		}
		return token
	}
	old := annMay("view", `"tenant": "busy"`, exactly(churn(4)))
	edge.want("ALLOWED", checkRPC, old)
	// An idle tenant's history is dropped to make room, first for another tenant's tuples and then for its
	// own.
	for batch := range 3 {
		write("default", largeTuples("", batch))
	}
	edge.await("NOT_SERVED_BY_EDGE", checkRPC, old)
	churn(5)
	edge.wantOneLoad("default")
	edge.wantOneLoad("busy")
}

func TestEdge_AllLoadOverASlowLink(t *testing.T) {
	if testing.Short() {
		t.Skip("it waits for a slow link")
	}
	t.Parallel()
	node := siteOf(t, open(t, Config{}))
	node.fill("default")
	for batch := range 4 {
		node.write("default", largeTuples("", batch)...)
	}
	link := faultproxy.Start(t, node.addr)
	link.Throttle(400_000)
	var edges []site
	for range 4 {
		edges = append(edges, startEdge(t, edgeOf(link.Addr())))
	}
	// Two edges load for 20 seconds while the others wait.
	harness.Eventually(t, "the link has carried most of two copies", func() bool { return link.ResponseBytes() > 7e6 })
	harness.Eventually(t, "an edge is ready", func() bool {
		return slices.ContainsFunc(edges, func(edge site) bool { return strings.HasPrefix(edge.read("/readyz"), "ok") })
	})
	link.Throttle(0)
	for _, edge := range edges {
		edge.awaitReadiness("^ok")
	}
}
