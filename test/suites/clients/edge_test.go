//go:build external

package clients

import (
	"crypto/sha256"
	"fmt"
	"net/http"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/test/faultproxy"
	"github.com/pemba-authz/pemba/test/freeport"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/process"
)

// An edge is a real edge process, with a fault-injecting proxy on each side.
type edge struct {
	*process.Process
	addr string
	// front is the proxy between the client and the edge. link is the proxy between the edge and the cluster.
	front, link *faultproxy.Proxy
}

// startEdge starts an edge that follows the session's tenant on nodes, and configures the driver's future
// clients to use it. It does not wait for the edge to become ready.
func (s *session) startEdge(nodes []string, key string, args ...string) *edge {
	e := &edge{addr: freeport.Addr(), link: faultproxy.Start(s.t, nodes...).Record()}
	e.front = faultproxy.Start(s.t, e.addr).Record()
	args = append([]string{"serve", "--listen", e.addr, "--admin-addr", "off",
		"--follow", strings.Join(e.link.Addrs(), ","), "--follow-tenants", s.tenant}, args...)
	if s.cluster.key != "" {
		args = append(args, "--follow-key-file", harness.WriteFile(s.t, filepath.Join(s.t.TempDir(), "key"), "pk1_follower"))
	}
	e.Process = process.Start(s.t, process.Pemba(s.t, args...))
	s.want("edge "+e.front.Addr()+" "+key, "ok")
	return e
}

// nowhere returns an address that refuses connections.
func nowhere() []string { return []string{freeport.Addr()} }

// trace sends a check for a unique document, and reports whether the edge and the cluster received it.
func (s *session) trace(e *edge) (atEdge, atCluster bool) {
	s.t.Helper()
	document := fmt.Sprint("traced", s.cluster.tenants.Add(1), "x")
	s.want("check "+document+" view ann", "denied false")
	return strings.Contains(e.front.TakeRequests(), document), strings.Contains(s.proxy.TakeRequests(), document)
}

// awaitEdge waits until a check is served by the edge without reaching the cluster. On a busy machine, the
// client may send some checks to the cluster as well.
func (s *session) awaitEdge(e *edge) {
	e.Eventually("only the edge gets a check", func() bool {
		atEdge, atCluster := s.trace(e)
		return atEdge && !atCluster
	})
}

// eventuallyReturns retries a command, each time with a new client, until its output is want.
func (s *session) eventuallyReturns(timeoutSeconds int, command, want string) {
	s.t.Helper()
	harness.Eventually(s.t, command+" answers "+want, func() bool {
		s.connectWith(timeoutSeconds, s.cluster.key)
		return s.roundTrip(command) == want
	})
}

// edgeQueries maps a command for each kind of query to its expected output when only Ann may view the plan.
var edgeQueries = map[string]string{
	"check plan view ann": "allowed true", "checks ann plan/view menu/view": "true, false", "batch ann plan/view menu/view": "true, false",
	"explain plan ben": "denied no: user:ben cannot view document:plan", "objects ann": "plan", "subjects plan": "ann=allowed",
	"filter ann {} menu/g plan/g": "plan/g", "many ann 2500": "2500 0 TOKEN", "expand plan": "ok",
}

func (s *session) wantAllResults() {
	s.t.Helper()
	for command, want := range edgeQueries {
		s.want(command, want)
	}
}

// An edgeScenario is a test that starts with a ready edge. The edge has its own keys file.
type edgeScenario struct {
	name string
	args []string
	run  func(*session, *edge)
}

var edgeScenarios = []edgeScenario{
	{"QuestionsNeedNoCluster", []string{"--max-staleness", "1h"}, func(s *session, e *edge) {
		s.proxy.Redirect(nowhere()...)
		e.link.Redirect(nowhere()...)
		s.wantAllResults()
		// Make the function that supplies the cluster's key fail, as it would if it depended on an
		// unreachable cluster.
		s.connectWith(120, "@"+filepath.Join(s.t.TempDir(), "missing"))
		harness.Eventually(s.t, "the edge answers", func() bool { return s.roundTrip("checks ann plan/view menu/view") == "true, false" })
	}},
	{"OnlyQueriesGoToTheEdgeAndEachSideGetsItsKey", nil, func(s *session, e *edge) {
		s.want("write create secret eve", "+1 -0 TOKEN")
		s.want("read secret", "viewer/eve/")
		s.want("purge secret", "-1 TOKEN")
		s.wantAllResults()
		if requests := e.front.TakeRequests(); strings.Contains(requests, "secret") || strings.Contains(requests, s.cluster.key) {
			s.t.Error("got a write, a read of tuples or the cluster's key at the edge, want only questions")
		}
	}},
	{"RefusalsAreFinal", nil, func(s *session, e *edge) {
		// The cluster would serve both checks.
		s.want("edge "+e.front.Addr()+" -", "ok")
		s.eventuallyReturns(120, "check plan view ann", "error "+string(client.ReasonMissingKey))
		s.want("edge "+e.front.Addr()+" pk1_slow", "ok")
		s.connectWith(30, s.cluster.key)
		harness.Eventually(s.t, "a check fails with RATE_LIMIT_EXCEEDED", func() bool {
			// The batch exhausts the key's rate limit for minutes.
			s.roundTrip("many ann 1000")
			return s.roundTrip("check plan view ann") == "error RATE_LIMIT_EXCEEDED"
		})
	}},
	{"TheClusterServesWhatIsNotReplicated", []string{"--follow-permissions", "document#view", "--max-staleness", "1h"}, func(s *session, e *edge) {
		s.store("folder:f#viewer@user:ann", "document:plan#banned@user:rex")
		s.want("check plan banned rex", "allowed true")
		s.want("batch ann plan/view plan/banned", "true, false")
		s.want("checks ann"+strings.Repeat(" plan/view plan/banned", 20), strings.Repeat(", true, false", 20)[2:])
		// A check that the edge can serve must succeed, even if other checks in the same request need the
		// cluster.
		s.proxy.Redirect(nowhere()...)
		s.eventuallyReturns(2, "checks ann"+strings.Repeat(" plan/view plan/banned", 3), strings.Repeat(", true, error", 3)[2:])
	}},
	{"AnEdgeThatLagsHidesNoWrite", []string{"--max-staleness", "1h"}, func(s *session, e *edge) {
		s.want("write create plan eve", "+1 -0 TOKEN")
		s.want("check plan view eve", "allowed true")
		s.awaitEdge(e)
		e.link.HangResponses()
		s.want("write delete plan eve", "+0 -1 TOKEN")
		s.want("check plan view eve", "denied false")
		s.want("objects eve", "")
		// The edge is alive, so the client must keep using it after one check has timed out there.
		harness.Eventually(s.t, "the edge gets two checks in a row", func() bool {
			first, _ := s.trace(e)
			second, _ := s.trace(e)
			return first && second
		})
	}},
	{"AStaleEdgeIsPassedOver", []string{"--max-staleness", "2s"}, func(s *session, e *edge) {
		e.link.Redirect(nowhere()...)
		s.store("document:news#viewer@user:ben")
		s.proxy.Redirect(nowhere()...)
		s.eventuallyReturns(1, "check news view ben", "error NODE_STALE")
		s.proxy.Redirect(s.cluster.addrs...)
		s.connect(120)
		s.want("check news view ben", "allowed true")
		s.wantAllResults()
		e.link.Redirect(s.cluster.addrs...)
		s.awaitEdge(e)
	}},
	{"ADeadOrLoadingEdgeIsPassedOver", nil, func(s *session, e *edge) {
		e.Kill()
		s.wantAllResults()
		loading := s.startEdge(nowhere(), "-")
		s.proxy.Redirect(nowhere()...)
		s.eventuallyReturns(1, "check plan view ann", "error NODE_NOT_READY")
		s.proxy.Redirect(s.cluster.addrs...)
		s.connect(120)
		s.wantAllResults()
		// A call that waits for the cluster notices that the edge is ready.
		s.proxy.Redirect(nowhere()...)
		s.send("check plan view ann")
		loading.link.Redirect(s.cluster.addrs...)
		s.wantResult("the waiting check", "allowed true")
	}},
	{"AFrozenEdgeDelaysOnlyTheFirstQueries", nil, func(s *session, e *edge) {
		e.Signal(syscall.SIGSTOP)
		s.wantAllResults()
		if atEdge, _ := s.trace(e); atEdge {
			s.t.Error("got a further check at the frozen edge, want none")
		}
		for _, command := range []string{"checks ann plan/view menu/view", "objects ann"} {
			s.eventuallyReturns(1, command, edgeQueries[command])
		}
		s.connect(120)
		e.Signal(syscall.SIGCONT)
		s.awaitEdge(e)
	}},
	{"AListStaysWithTheEdgeThatHasBegunIt", nil, func(s *session, e *edge) {
		var ids, tuples []string
		for i := range 4000 {
			ids = append(ids, fmt.Sprintf("%060d", i))
			tuples = append(tuples, "document:"+ids[i]+"#viewer@user:ben")
		}
		s.store(tuples...)
		s.want("write create menu eve", "+1 -0 TOKEN")
		all := strings.Join(ids, " ")
		wasCut := e.front.CutAfter(200_000)
		harness.Eventually(s.t, "a list from the edge is cut", func() bool {
			s.want("objects ben", all)
			return wasCut()
		})
		// This time the edge stays down after the cut, and the cluster cannot continue a list that the edge
		// began.
		harness.Eventually(s.t, "the list fails", func() bool {
			e.front.OnRequest(nil)
			e.front.Redirect(e.addr)
			s.connectWith(2, s.cluster.key)
			wasCut := e.front.CutAfter(200_000)
			e.front.OnRequest(func([]byte) { e.front.SetTargets(nowhere()...) })
			got := s.roundTrip("objects ben")
			if got != all && got != "error" && got != "error DEADLINE_EXCEEDED" {
				s.t.Fatalf("got %.200q, want the whole list or an error of the connection", got)
			}
			return got != all && wasCut()
		})
	}},
	{"AKeyNeedsTLSForTheEdgeToo", nil, func(s *session, _ *edge) {
		for _, c := range []struct{ edge, key, want string }{
			{"192.0.2.1:50051 -", "secret", "ok"}, {"192.0.2.1:50051 -", "@file", "ok"}, {"192.0.2.1:50051 secret", "-", "refused"},
			{"192.0.2.1:50051 -", "-", "ok"}, {"localhost:50051 secret", "secret", "ok"},
		} {
			s.want("edge "+c.edge, "ok")
			s.want("connect default 1 "+c.key+" 127.0.0.1:1", c.want)
		}
	}},
}

// TestEdges runs each scenario through each client, with an edge of its own.
func TestEdges(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	clusterKeys := harness.WriteFile(t, filepath.Join(dir, "keys"), keyLine("admin", "")+keyLine("follower", "scopes=read,watch"))
	edgeKeys := harness.WriteFile(t, filepath.Join(dir, "edge-keys"), keyLine("local", "")+keyLine("slow", "rate-limit=2"))
	c := startSingle(t, "pk1_admin", "--data-dir", filepath.Join(dir, "data"), "--keys-file", clusterKeys)
	forEachClient(t, func(t *testing.T, name string) {
		s := startSession(t, c, name)
		for _, scenario := range edgeScenarios {
			t.Run(scenario.name, func(t *testing.T) {
				s.t = t
				s.want("edge - -", "ok")
				s.reset(t)
				s.store("document:plan#viewer@user:ann")
				e := s.startEdge(c.addrs, "pk1_local", append([]string{"--keys-file", edgeKeys}, scenario.args...)...)
				s.connect(120)
				s.awaitEdge(e)
				scenario.run(s, e)
			})
		}
	})
}

// TestAnEdgeGetsNoClusterCredential records all that an edge receives, including the probes after a failure.
func TestAnEdgeGetsNoClusterCredential(t *testing.T) {
	t.Parallel()
	const key, gatewayToken = "pk1_admin", "gateway-secret"
	dir := t.TempDir()
	keys := harness.WriteFile(t, filepath.Join(dir, "keys"), keyLine("admin", "")+keyLine("follower", "scopes=read,watch"))
	keyFunction := "@" + harness.WriteFile(t, filepath.Join(dir, "key"), key)
	c := startSingle(t, key, "--data-dir", filepath.Join(dir, "data"), "--keys-file", keys)
	forEachClient(t, func(t *testing.T, name string) {
		s := startSession(t, c, name)
		s.reset(t)
		s.store("document:plan#viewer@user:ann")
		e := s.startEdge(c.addrs, "-")
		s.connect(120)
		s.awaitEdge(e)
		s.want("gateway "+gatewayToken, "ok")
		for _, keys := range []struct{ cluster, edge string }{{key, "-"}, {keyFunction, "-"}, {key, "pk1_local"}, {keyFunction, "pk1_local"}} {
			front := faultproxy.Start(t, e.addr).Record()
			s.want("edge "+front.Addr()+" "+keys.edge, "ok")
			s.connectWith(120, keys.cluster)
			var atEdge string
			receives := func(text string) bool {
				s.want("tagged ann plan", "true")
				s.want("check plan view ann", "allowed true")
				atEdge += front.TakeRequests()
				return strings.Contains(atEdge, text)
			}
			harness.Eventually(t, "the edge gets a request ID", func() bool { return receives("req-plan") })
			s.wantAllResults()
			front.ServePage(http.StatusServiceUnavailable, "<html>")
			harness.Eventually(t, "the edge gets a probe", func() bool { return receives("health") })

			atCluster := s.proxy.TakeRequests()
			for _, secret := range []string{key, gatewayToken} {
				if leaked, arrived := strings.Contains(atEdge, secret), strings.Contains(atCluster, secret); leaked || !arrived {
					t.Errorf("%+v: got %s at the edge: %t, and at the cluster: %t; want it only at the cluster", keys, secret, leaked, arrived)
				}
			}
			if got, want := strings.Contains(atEdge, "Bearer "), keys.edge != "-"; got != want {
				t.Errorf("%+v: got a key at the edge: %t, want %t", keys, got, want)
			}
		}
	})
}

// keyLine returns the line of a keys file for the key pk1_NAME.
func keyLine(name, options string) string {
	return fmt.Sprintf("%s %x %s\n", name, sha256.Sum256([]byte("pk1_"+name)), options)
}

// TestLostWritesBesideAnEdge moves each client to a restored cluster, while its edge still follows the old one.
func TestLostWritesBesideAnEdge(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	old := startSingle(t, "", "--data-dir", filepath.Join(dir, "old"))
	sessions := map[string][]*session{}
	for _, name := range clients {
		for range 3 {
			s := startSession(t, old, name)
			s.reset(t)
			s.store("document:plan#viewer@user:eve")
			sessions[name] = append(sessions[name], s)
		}
	}

	archive, restoredDir := filepath.Join(dir, "backup"), filepath.Join(dir, "restored")
	process.Run(t, process.Pemba(t, "backup", "--addr", old.addrs[0], "--out", archive))
	process.Run(t, process.Pemba(t, "restore", archive, "--data-dir", restoredDir))
	restored := startSingle(t, "", "--data-dir", restoredDir)

	forEachClient(t, func(t *testing.T, name string) {
		const loss = "error " + string(client.ReasonClusterMismatch)
		for i, s := range sessions[name] {
			s.t = t
			e := s.startEdge(old.addrs, "-", "--max-staleness", "1h")
			s.connect(120)
			s.awaitEdge(e)

			if i > 0 {
				s.want("write delete plan eve", "+0 -1 TOKEN")
				s.want("check plan view eve", "denied false")
			}

			s.proxy.Redirect(restored.addrs...)
			switch i {
			case 0:
				// The edge rejects the token of this write, but the write is not lost.
				s.want("write create menu ann", "+1 -0 TOKEN")
			case 1:
				// The edge would accept the token of the lost write.
				s.want("write create menu ann", "+1 -0 TOKEN")
				s.want("check plan view eve", loss)
			case 2:
				e.link.Redirect(restored.addrs...)
				harness.Eventually(t, "the edge loads again", func() bool {
					got := s.roundTrip("check plan view eve")
					if got != loss && got != "denied false" {
						t.Fatalf("got %q, want the write's effect or its loss", got)
					}
					return got == loss
				})
			}

			s.want("check plan view eve", "allowed true")
			s.want("objects eve", "plan")
			e.Kill()
		}
	})
}
