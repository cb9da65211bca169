//go:build external

package clients

import (
	"bufio"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/pemba-authz/pemba/proto/consistencytoken"
	"github.com/pemba-authz/pemba/test/faultproxy"
	"github.com/pemba-authz/pemba/test/freeport"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/process"
)

func TestMain(m *testing.M) { process.Main(m) }

type scenario struct {
	name string
	run  func(*session)
}

// scenarios run through every client.
var scenarios = []scenario{
	{"OnlyAllowedIsAllowed", func(s *session) {
		s.store("document:plan#viewer@user:ann", "document:shift#viewer@user:ann[on_duty]")
		s.want("check plan view ann", "allowed true")
		s.want("check plan view ben", "denied false")
		s.want("check shift view ann", "conditional false")
		s.want("check shift view ann 10", "allowed true")
		s.want("check shift view ann 8", "denied false")
		s.want("check plan veiw ann", "error RELATION_NOT_FOUND")
		s.want("explain plan ben", "denied no: user:ben cannot view document:plan")
		// Send more checks than fit into one merged request.
		const queries, results = " plan/view shift/view plan/veiw menu/view", ", true, false, error RELATION_NOT_FOUND, false"
		for _, command := range []string{"checks", "batch"} {
			s.want(command+" ann"+strings.Repeat(queries, 20), strings.Repeat(results, 20)[2:])
		}
	}},
	{"TheUserAgentHasANameAndAVersion", func(s *session) {
		want := regexp.MustCompile(`(?i)user-agent: pemba-` + strings.TrimPrefix(s.name, "Async") + `/\d+\.\d+\.\d+`)
		if got := s.proxy.TakeRequests(); !want.MatchString(got) {
			s.t.Errorf("got the request %q, want a match of %s", got, want)
		}
	}},
	{"Lists", func(s *session) {
		s.store("document:plan#viewer@user:ann", "document:shift#viewer@user:ann[on_duty]", "document:news#viewer@user:*", "document:news#banned@user:rex")
		s.want("objects ann", "news plan")
		s.want("objects rex", "")
		s.want("objects *", "error INVALID_FIELD")
		s.want("subjects news", "*-rex=allowed")
		s.want("subjects shift", "")
		s.want("read news", "banned/rex/ viewer/*/")
		s.want("read shift", "viewer/ann/on_duty")
	}},
	{"ThePageCheckSeesWhatTheRowFilterCannot", func(s *session) {
		s.store("folder:f#viewer@user:ann", "document:a#folder@folder:f", "document:b#folder@folder:f", "document:b#banned@user:ann",
			"document:c#viewer@user:ann[on_duty]", "document:d#folder@folder:f", "document:e#viewer@user:ben")
		const rows = " x#1/f new/f d/f b/f c/g lent/g x/g a/f"
		s.want("filter ann {}"+rows, "x#1/f new/f d/f lent/g a/f hour?")
		s.want("page"+rows, "d/f lent/g a/f")
		s.want("page", "")

		s.want(`filter ann {"hour":10}`+rows, "x#1/f new/f d/f c/g lent/g a/f")
		s.store("document:new#folder@folder:f", "document:new#banned@user:ann", "document:d#banned@user:ann")
		s.proxy.TakeRequests()
		s.want("page"+rows, "c/g lent/g a/f")
		if !tokenPattern.MatchString(s.proxy.TakeRequests()) {
			s.t.Error("got a page check without a consistency token, want the filter's")
		}

		s.want(`filter ben {"hour":"late"} e/g`, "e/g")
		s.store("document:c#viewer@user:ben[on_duty]")
		s.want("page e/g c/g", "error INVALID_CONTEXT")
	}},
	{"AnAuthorizedWriteNeedsEveryCheck", func(s *session) {
		s.store("document:plan#viewer@user:ann", "document:shift#viewer@user:ann[on_duty]")
		s.want("authorized create plan ben eve - - plan/view", "error NOT_ALLOWED preconditions[0]")
		s.want("authorized create plan ben ann - - plan/view menu/view", "error NOT_ALLOWED preconditions[1]")
		s.want("authorized create plan ben ann - - shift/view", "error NOT_ALLOWED preconditions[0]")
		s.want("authorized create plan ben ann 8 - shift/view", "error NOT_ALLOWED preconditions[0]")
		s.want("authorized create plan ben ann - - plan/veiw", "error RELATION_NOT_FOUND")
		s.want("authorized - plan ben eve - - plan/view", "error MISSING_FIELD")
		s.want("authorized create plan ben ann 10 menu plan/view shift/view menu/view", "+1 -0 TOKEN")
		s.want("read menu", "")
		s.change("touch", "document:plan#banned@user:ann")
		s.want("authorized delete plan ben ann - - plan/view", "error NOT_ALLOWED preconditions[0]")
	}},
	{"ARetryOfLeavingReturnsTheFirstResult", func(s *session) {
		s.store("document:plan#viewer@user:ann")
		const leave = "authorized delete plan ann ann - - plan/view"
		s.proxy.HangResponses()
		s.send(leave)
		harness.Eventually(s.t, "the write takes effect", func() bool { return !s.isViewer("plan", "ann") })
		s.cut()
		s.wantResult(leave, "+0 -1 TOKEN")
		s.want(leave, "error NOT_ALLOWED preconditions[0]")
	}},
	{"NotAllowedAfterALostResponseIsAnUnknownOutcome", func(s *session) {
		const share = "authorized create plan mallory mallory - - plan/view"
		s.proxy.HangResponses()
		s.send(share)
		var sent strings.Builder
		harness.Eventually(s.t, "the first attempt is sent", func() bool {
			sent.WriteString(s.proxy.TakeRequests())
			return strings.Contains(sent.String(), "mallory")
		})
		s.cut()
		s.wantResult(share, "error UNKNOWN_OUTCOME")
		if s.isViewer("plan", "mallory") {
			s.t.Error("got a new viewer, want every attempt to carry the check")
		}
	}},
	{"Writes", func(s *session) {
		s.want("write create plan ann", "+1 -0 TOKEN")
		s.want("write create plan ann", "error TUPLE_ALREADY_EXISTS")
		s.want("write touch plan ann", "+0 -0 TOKEN")
		s.want("write touch menu ann plan", "error PRECONDITION_FAILED")
		s.want("write replace plan ben menu", "+1 -1 TOKEN")
		s.want("purge", "error FILTER_TOO_BROAD")
		s.want("purge plan", "-1 TOKEN")
		s.want("read plan", "")
	}},
	{"Removals", func(s *session) {
		s.store("folder:f#viewer@user:ann", "document:plan#folder@folder:f", "document:plan#viewer@user:eve", "document:menu#banned@user:eve",
			"document:news#viewer@user:*")
		s.want("remove folder f dry", "deleted=plan,f kept= TOKEN")
		s.want("remove folder f safe", "deleted=plan,f kept= TOKEN")
		s.want("remove folder f safe", "deleted= kept= TOKEN")
		s.want("remove folders f safe", "error TYPE_NOT_FOUND")
		s.want("remove user eve safe", "deleted=plan kept=menu TOKEN")
		s.want("remove user eve safe", "deleted= kept=menu TOKEN")
		s.want("remove user eve gain", "deleted=menu kept= TOKEN")
	}},
	{"EveryReadSendsTheTokenOfTheLastRevocation", func(s *session) {
		for _, revocation := range [][2]string{
			{"write delete plan eve", "+0 -1 TOKEN"}, {"purge plan", "-1 TOKEN"}, {"remove document plan safe", "deleted=plan kept= TOKEN"},
			{"remove user eve safe", "deleted=plan kept= TOKEN"},
		} {
			s.want("write create plan eve", "+1 -0 TOKEN")
			token := s.want(revocation[0], revocation[1])
			for command, want := range map[string]string{
				"check plan view eve": "denied false", "checks eve plan/view plan/view": "false, false", "batch eve plan/view": "false",
				"explain plan eve": "denied no: user:eve cannot view document:plan", "objects eve": "", "subjects plan": "", "read plan": "",
				"filter eve {} plan/f": "",
			} {
				s.proxy.TakeRequests()
				s.want(command, want)
				if !strings.Contains(s.proxy.TakeRequests(), token) {
					s.t.Errorf("%s after %s: got a request without the token, want one with it", command, revocation[0])
				}
			}
		}
	}},
	{"ATokenOfADeletedTenantIsDropped", func(s *session) {
		for command, want := range map[string]string{"check plan view eve": "denied false", "objects eve": ""} {
			s.want("write create plan eve", "+1 -0 TOKEN")
			harness.NoError(s.t, s.cluster.admin.DeleteTenant(s.t.Context(), s.tenant))
			s.createTenant()
			s.want(command, want)
		}
	}},
	{"ListsAndWatchesResumeWithoutGapsOrDuplicates", func(s *session) {
		var ids, tuples []string
		for i := range 4000 {
			ids = append(ids, fmt.Sprintf("%060d", i))
			tuples = append(tuples, "document:"+ids[i]+"#viewer@user:ann")
		}
		before := s.change("touch", "document:plan#viewer@user:ben")
		s.store(tuples...)
		s.change("delete", "document:plan#viewer@user:ben")
		for command, want := range map[string]string{"objects ann": strings.Join(ids, " "), "watch " + before + " 2": "+4000 -0, +0 -1"} {
			wasCut := s.proxy.CutAfter(200_000)
			s.want(command, want)
			if !wasCut() {
				s.t.Errorf("%s: got a short response, want one that is cut", command)
			}
		}
		// A dry run is retried until its first message has arrived.
		wasCut := s.proxy.CutAfter(2000)
		s.want("remove user ann dry", "deleted="+strings.Join(ids, ",")+" kept= TOKEN")
		if !wasCut() {
			s.t.Error("got a complete response to the dry run, want one that is cut")
		}
	}},
	{"ALostResponseIsAnUnknownOutcome", func(s *session) {
		s.connect(2)
		s.proxy.HangResponses()
		s.want("write create plan ann", "error UNKNOWN_OUTCOME")
	}},
	{"ADeletionIsNotRetried", func(s *session) {
		for _, command := range []string{"purge plan", "remove document plan safe"} {
			s.store("document:plan#viewer@user:ann")
			// The Go client sends nothing on a connection whose handshake is incomplete.
			s.connect(120)
			s.proxy.HangResponses()
			s.send(command)
			harness.Eventually(s.t, "the deletion takes effect", func() bool { return !s.isViewer("plan", "ann") })
			s.store("document:plan#viewer@user:ann")
			s.cut()
			s.wantResult(command, "error UNKNOWN_OUTCOME")
			if !s.isViewer("plan", "ann") {
				s.t.Errorf("%s: got a second deletion, want one", command)
			}
		}
	}},
	{"NoNodeIsAnErrorAndNoUnknownOutcome", func(s *session) {
		s.want("connect default 1 - "+freeport.Addr()+" "+freeport.Addr(), "ok")
		// On a busy machine, an attempt can time out before fetch reports that it has sent nothing.
		harness.Eventually(s.t, "the write fails without a reason", func() bool { return s.roundTrip("write create plan ann") == "error" })
		s.want("checks ann plan/view plan/view", "error, error")
	}},
	{"EmptyRequestsAreNotSent", func(s *session) { s.want("empty", "0 none, +0 -0 none, error MISSING_FIELD") }},
	{"ALargeBatchIsEvaluatedAtOneRevision", func(s *session) {
		s.store("document:d0#viewer@user:ann", "document:d1000#viewer@user:ann", "document:d2499#viewer@user:ann")
		// The proxy revokes a grant while the second request is in flight. It recognizes that request as the
		// first one that carries a token.
		var seen harness.Buffer
		revoke := sync.OnceFunc(func() { s.awaitEverywhere(s.change("delete", "document:d2499#viewer@user:ann")) })
		s.proxy.OnRequest(func(data []byte) {
			_, _ = seen.Write(data)
			if tokenPattern.MatchString(seen.String()) {
				revoke()
			}
		})
		s.want("many ann 2500", "2500 3 TOKEN")
		s.want("many ann 2500", "2500 2 TOKEN")
	}},
	{"TheTimeoutEndsAResponseThatTrickles", func(s *session) {
		s.store("document:plan#viewer@user:ann")
		for _, command := range []string{"check plan view ann", "objects ann"} {
			s.proxy.Throttle(0)
			s.cut()
			s.connect(1)
			// At this rate, the response takes at least 10 seconds, but no gap between its bytes reaches the
			// timeout.
			s.proxy.Throttle(10)
			s.want(command, "error")
		}
	}},
	{"ADeadNodeIsSkipped", func(s *session) {
		// The client begins at a random node.
		for i := range 5 {
			s.want(fmt.Sprint("connect ", s.tenant, " 120 - ", freeport.Addr(), " ", s.proxy.Addr()), "ok")
			s.want(fmt.Sprint("write create plan user", i), "+1 -0 TOKEN")
		}
	}},
	{"AKeyNeedsTLS", func(s *session) {
		s.want("connect default 1 secret 192.0.2.1:50051", "refused")
		s.want("connect default 1 @file 192.0.2.1:50051", "refused")
		s.want("connect default 1 secret localhost:50051 [::1]:50051 127.0.0.2:50051", "ok")
	}},
}

// httpScenarios run only through the TypeScript and Python clients. For Go, the tests of package client cover
// the same rules.
var httpScenarios = []scenario{
	{"InvalidArgumentsAreRejected", func(s *session) { s.want("invalid", "refused") }},
	{"AWrongClockIsCorrected", func(s *session) {
		for i, seconds := range []string{"3600", "-3600", "0"} {
			s.want("skew "+seconds, "ok")
			s.want(fmt.Sprint("write create plan user", i), "+1 -0 TOKEN")
		}
	}},
	{"AnOlderTokenDoesNotReplaceANewerOne", func(s *session) {
		type position = consistencytoken.Position
		for _, c := range []struct {
			first, second position
			isSecondNewer bool
		}{
			{position{Revision: 256}, position{Revision: 255}, false},
			{position{Revision: 127}, position{Revision: 128}, true},
			{position{Revision: 1<<60 + 1}, position{Revision: 1 << 60}, false},
			{position{Tenant: 2, Revision: 1}, position{Tenant: 1, Revision: 900}, false},
			{position{Incarnation: 1, Revision: 900}, position{Incarnation: 2, Revision: 1}, true},
			{position{Revision: 900}, position{Cluster: [16]byte{1}, Revision: 1}, true},
		} {
			if got := s.roundTrip(fmt.Sprint("newest ", c.first, " ", c.second)); strings.HasSuffix(got, c.second.String()) != c.isSecondNewer {
				s.t.Errorf("got the token %s after %s and %s, want the second: %t", got, c.first, c.second, c.isSecondNewer)
			}
		}
	}},
	{"StrangeResponsesAreErrors", func(s *session) {
		const part = `{"result": {"objects": [{"id": "plan", "decision": "DECISION_ALLOWED"}], "cursor": "more"}}` + "\n"
		for _, c := range []struct {
			status              int
			body, command, want string
		}{
			{200, `{"decision": "DECISION_PERHAPS"}`, "check plan view ann", "error INVALID_RESPONSE"},
			{200, `{"results": [{"decision": "DECISION_ALLOWED"}]}`, "batch ann plan/view menu/view", "error INVALID_RESPONSE"},
			{200, `{"results": [{"decision": "DECISION_ALLOWED"}]}`, "checks ann plan/view menu/view", "error INVALID_RESPONSE, error INVALID_RESPONSE"},
			{200, part, "objects ann", "error"},
			{403, `{"decision": "DECISION_ALLOWED"}`, "check plan view ann", "error"},
			{307, "", "check plan view ann", "error"},
			{413, "<html>", "write create plan ann", "error"},
			{200, "{}", "write create plan ann", "error UNKNOWN_OUTCOME"},
			{200, "", "purge plan", "error UNKNOWN_OUTCOME"},
			{200, `{"result": {"deletedTuples": [], "keptTuples": [], "consistencyToken": ""}}` + "\n", "remove document plan safe", "error UNKNOWN_OUTCOME"},
			{200, "", "remove user eve safe", "error UNKNOWN_OUTCOME"},
			{200, "", "remove user eve dry", "error"},
			{200, `{"result": {"deletedTuples": [], "keptTuples": [], "consistencyToken": ""}}` + "\n{", "remove user eve dry", "error"},
			{200, "{}\n", "purge plan", "error UNKNOWN_OUTCOME"},
		} {
			server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				w.Header().Set("Location", "http://"+s.proxy.Addr()+r.URL.Path)
				w.WriteHeader(c.status)
				_, _ = io.WriteString(w, c.body)
			}))
			s.want(fmt.Sprint("connect ", s.tenant, " 120 - ", server.URL), "ok")
			s.want(c.command, c.want)
			server.Close()
		}
	}},
	{"AShortenedResponseHidesNoRows", func(s *session) {
		// Write more IDs than fit into one stream message.
		var tuples []string
		for i := range 1500 {
			tuples = append(tuples, fmt.Sprintf("document:d%04d#viewer@user:ann", i))
		}
		s.store(tuples...)
		proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: s.proxy.Addr()})
		proxy.ModifyResponse = func(r *http.Response) error {
			defer r.Body.Close()
			firstLine, _ := bufio.NewReader(r.Body).ReadString('\n') // A response without a line break stays whole.
			r.Body = io.NopCloser(strings.NewReader(firstLine))
			r.Header.Del("Content-Length")
			return nil
		}
		server := httptest.NewServer(proxy)
		defer server.Close()
		s.want(fmt.Sprint("connect ", s.tenant, " 120 - ", server.URL), "ok")
		s.want("filter ann {} x/g d0000/g d1499/g", "d0000/g d1499/g")
	}},
	{"AnUnknownCertificateIsRejected", func(s *session) {
		server := httptest.NewTLSServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { s.t.Error("got a request with the key, want none") }))
		defer server.Close()
		s.want("connect default 1 secret "+server.URL, "ok")
		s.want("check plan view ann", "error")
	}},
}

func TestScenarios(t *testing.T) {
	t.Parallel()
	c := startCluster(t)
	forEachClient(t, func(t *testing.T, name string) {
		s, list := startSession(t, c, name), scenarios
		if name != "Go" {
			list = slices.Concat(list, httpScenarios)
		}
		for _, scenario := range list {
			t.Run(scenario.name, func(t *testing.T) {
				s.reset(t)
				scenario.run(s)
			})
		}
	})
	t.Run("Rules", func(t *testing.T) { testRules(t, c) })
	t.Run("TheLeaderIsKilled", func(t *testing.T) { testKilledLeader(t, c) })
}

// testKilledLeader kills the leader while three instances of each client are busy: one has lost the response to a
// write, one watches that write, and one keeps granting and revoking access.
func testKilledLeader(t *testing.T, c *cluster) {
	type trio struct{ writer, watcher, revoker *session }
	var trios []trio
	for _, name := range clients {
		trios = append(trios, trio{startSession(t, c, name), startSession(t, c, name), startSession(t, c, name)})
	}
	for _, s := range trios {
		s.writer.reset(t)
		s.revoker.reset(t)
		s.watcher.tenant, s.watcher.proxy = s.writer.tenant, faultproxy.Start(t, c.addrs...).Record()
		s.watcher.connect(120)
	}

	// Starting a driver can be slow, so send no write until all drivers are ready. The write could otherwise
	// time out.
	for _, s := range trios {
		s.watcher.send("watch " + s.writer.change("touch", "document:first#viewer@user:ann") + " 3")

		// The write takes effect, and another client then undoes it. If a retry applied it again, Eve would
		// regain access.
		s.writer.proxy.HangResponses()
		s.writer.send("write create plan eve")
		harness.Eventually(t, "the write takes effect", func() bool { return s.writer.isViewer("plan", "eve") })
		s.writer.change("delete", "document:plan#viewer@user:eve")
	}

	var isKilled atomic.Bool
	var started, running sync.WaitGroup
	defer running.Wait()
	defer isKilled.Store(true)
	for _, s := range trios {
		started.Add(1)
		hasStarted := sync.OnceFunc(started.Done)
		running.Go(func() {
			defer hasStarted()
			for roundsAfterKill := 0; roundsAfterKill < 10 && !t.Failed(); {
				s.revoker.want("write create plan eve", "+1 -0 TOKEN")
				s.revoker.want("check plan view eve", "allowed true")
				s.revoker.want("write delete plan eve", "+0 -1 TOKEN")
				s.revoker.want("check plan view eve", "denied false")
				hasStarted()
				if isKilled.Load() {
					roundsAfterKill++
				}
			}
		})
	}

	started.Wait()
	c.killLeader(t)
	isKilled.Store(true)

	for _, s := range trios {
		s.writer.cut()
		s.watcher.cut()
	}

	for _, s := range trios {
		s.writer.wantResult("the repeated write", "+1 -0 TOKEN")
		if s.writer.isViewer("plan", "eve") {
			t.Errorf("%s: got a write that took effect twice, want once", s.writer.name)
		}
		s.writer.change("touch", "document:last#viewer@user:ann", "document:last#viewer@user:ben")
		s.watcher.wantResult("the watch", "+1 -0, +0 -1, +2 -0")
	}
}
