package server

import (
	"fmt"
	"net"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/pemba-authz/pemba/api/guard"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/test/harness"
)

// openSmall starts a node whose pools for callers without credentials have eight requests.
func openSmall(t *testing.T) *conformanceNode {
	return openConformance(t, func(c *guard.Config) {
		c.MaxRequests, c.MaxReads, c.MaxBytes, c.MaxStall = 64, 8, 1<<20, time.Hour
	})
}

// floodFromAddresses begins calls from more addresses than it takes to fill a pool of openSmall.
func (n *conformanceNode) floodFromAddresses(method string, how attack) {
	var all []*attacker
	for i := range 12 {
		all = append(all, n.newAttackerOn(n.dialFrom(net.IPv4(127, 0, 1, byte(i+1)))))
		all[i].begin(method, "", 2, how)
		n.awaitCounted(method, all...)
	}
}

// awaitCounted waits until each call of the attackers is counted or has ended.
func (n *conformanceNode) awaitCounted(method string, attackers ...*attacker) {
	uncounted := 0
	if slices.ContainsFunc(n.guard.Methods(), func(m guard.Method) bool { return m.Name == method && m.Auth == guard.AuthProbe && !m.IsStream }) {
		// Each connection may have one health check beyond the pool.
		uncounted = len(attackers)
	}
	n.eventually(method+": each call is counted or has ended", func() bool {
		open := -uncounted
		for _, a := range attackers {
			open += len(a.open) - int(a.ended.Load())
		}
		return n.used("requests")+n.used("spare_requests") >= open
	})
}

func TestConformance_HealthChecksAreAlwaysServed(t *testing.T) {
	complete := completeAttack(t, &healthpb.HealthCheckRequest{}, false)
	for name, how := range map[string]attack{"no request": {}, "no end": {data: complete.data}, "unread responses": complete} {
		n := openSmall(t)
		n.floodFromAddresses("grpc.health.v1.Health/Watch", complete)
		n.newAttacker().begin("grpc.health.v1.Health/Check", "", 6, how)
		n.eventually("the pool is full", func() bool { return n.usedIn("health", "requests") == 6 })
		if _, err := healthpb.NewHealthClient(n.conn).Check(t.Context(), &healthpb.HealthCheckRequest{}); err != nil {
			t.Errorf("%s: got %v, want an answer over gRPC", name, err)
		}
		response := n.sendRoute(guard.Method{}, "", "", http.MethodGet, "/healthz", "")
		response.Body.Close()
		if response.StatusCode != http.StatusOK {
			t.Errorf("%s: got the status %d from /healthz, want 200", name, response.StatusCode)
		}
	}
}

func (n *conformanceNode) usedIn(pool, limit string) int64 {
	for _, u := range n.guard.Usage() {
		if u.Pool == pool && u.Limit == limit {
			return u.Used
		}
	}
	return 0
}

func TestConformance_UnfinishedSignInsArePreempted(t *testing.T) {
	n := openSmall(t)
	n.floodFromAddresses("yandex.cloud.iam.v1.IamTokenService/Create", attack{})
	n.iamToken() // fails the test if the sign-in is rejected

	n = openSmall(t)
	for i := range 12 {
		conn := n.dialFrom(net.IPv4(127, 0, 1, byte(i+1)))
		defer conn.Close()
		fmt.Fprint(conn, "POST /oauth/token HTTP/1.1\r\nHost: localhost\r\nContent-Length: 100\r\nExpect: 100-continue\r\n\r\n")
		harness.Must(conn.Read(make([]byte, 1)))
	}
	// The server asks for a body only once it has listed the request as unfinished.
	n.iamToken()
}

// However many keys a tenant has, they cannot lock out the one that has to revoke them.
func TestConformance_UnfinishedRequestsOfOtherKeysArePreempted(t *testing.T) {
	large := &pb.WriteSchemaRequest{Tenant: "shop", Schema: customerSchema + "\n" + strings.Repeat("// padding\n", 5000)}
	for budget, flood := range map[string]struct {
		method string
		how    attack
	}{
		"requests":    {pb.PermissionService_Check_FullMethodName, attack{}},
		"reads":       {pb.PermissionService_Expand_FullMethodName, attack{}},
		"write_bytes": {pb.TupleService_Write_FullMethodName, attack{data: message(0, 40<<10, []byte("begin"))}},
	} {
		n := openSmall(t)
		n.createTenant("shop")
		var keys []string
		for i := range 8 {
			keys = append(keys, fmt.Sprint("editor", i))
			n.keys.add(t, keys[i], "scopes=check,read,write", "tenants=shop")
		}
		n.keys.write(t, "")
		n.Reload()
		n.eventually("the keys are loaded", func() bool {
			return n.client.callEmpty(n.keys.of[keys[7]], pb.CallerService_WhoAmI_FullMethodName).GetReason() == ""
		})
		n.awaitIdle()
		a := n.newAttacker()
		for _, key := range keys {
			a.flood(flood.method[1:], n.keys.of[key], 16, flood.how)
		}
		// A call is listed as unfinished a moment after it has been counted.
		n.eventually(budget+": the ninth key is served", func() bool {
			_, err := n.send(n.keys.of[shopKeys[0]], pb.SchemaService_WriteSchema_FullMethodName, large)
			reason, _ := n.callForTenant("shop", n.keys.of[shopKeys[0]], pb.PermissionService_Expand_FullMethodName)
			return err == nil && reason == "answered"
		})
		a.reset()
	}
}

// Unread responses and streams are not unfinished. There are more keys than spare requests.
func TestConformance_OtherKeysLeaveSpareRequests(t *testing.T) {
	for method, how := range map[string]attack{
		pb.PermissionService_Check_FullMethodName: unreadCheck(t),
		healthpb.Health_Watch_FullMethodName:      completeAttack(t, &healthpb.HealthCheckRequest{}, false),
	} {
		n := openSmall(t)
		n.createTenant("shop")
		var keys []string
		for i := range 24 {
			keys = append(keys, fmt.Sprint("editor", i))
			n.keys.add(t, keys[i], "scopes=check,read,write", "tenants=shop")
		}
		n.keys.write(t, "")
		n.Reload()
		n.eventually("the keys are loaded", func() bool {
			return n.client.callEmpty(n.keys.of[keys[23]], pb.CallerService_WhoAmI_FullMethodName).GetReason() == ""
		})
		n.awaitIdle()
		var all []*attacker
		for _, key := range keys {
			a := n.newAttacker()
			all = append(all, a)
			// One call at a time, so that none is unfinished.
			for ended := a.ended.Load(); a.ended.Load() == ended; {
				responded := a.responses.Load()
				a.begin(method[1:], n.keys.of[key], 1, how)
				n.eventually("the call is answered", func() bool { return a.responses.Load() > responded })
			}
		}
		if spare := n.used("spare_requests"); spare != 16 {
			t.Errorf("%s: the keys hold %d spare requests, want all 16", method, spare)
		}
		if reason, text := n.callForTenant("shop", n.keys.of[shopKeys[0]], pb.TupleService_Write_FullMethodName); reason != "answered" {
			t.Errorf("%s: a write of another key: %s", method, text)
		}
		for _, a := range all {
			a.conn.Close()
		}
		n.awaitIdle()
	}
}

// A small caller's request is also unfinished for a moment. A flood from a larger caller must not preempt it.
func TestConformance_OnlyTheLargestConsumerIsPreempted(t *testing.T) {
	n := openSmall(t)
	n.createTenant("shop")
	slow, flooder := n.newAttacker(), n.newAttacker()
	check := pb.PermissionService_Check_FullMethodName[1:]
	n.awaitIdle()
	slow.flood(check, n.keys.of["other"], 1, attack{})
	flooder.begin(check, n.keys.of["admin"], 100, unreadCheck(t))
	n.awaitCounted(check, slow, flooder)
	if slow.ended.Load() != 0 || flooder.ended.Load() == 0 {
		t.Errorf("%d calls of the small caller and %d of the flooder have ended, want only some of the latter", slow.ended.Load(), flooder.ended.Load())
	}
}
