package forwardauth

import (
	"bufio"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/iam/oidc/oidctest"
	"github.com/pemba-authz/pemba/server"
	"github.com/pemba-authz/pemba/test/faultproxy"
	"github.com/pemba-authz/pemba/test/harness"
)

const policy = `schema: |-
  caveat on_site(is_on_site bool) { is_on_site }
  caveat begun(now timestamp, start timestamp) { now >= start }
  caveat owns(account int, owner int) { account == owner }
  caveat outsider(email string) { !email.endsWith("@example.com") }
  definition user {}
  definition document {
    relation viewer: user | user:* | user with on_site | user with begun | user with owns | user with outsider
    permission view = viewer
  }
relationships: |-
  document:plan#viewer@user:ben
  document:plan#viewer@user:auth0|123
  document:plan#viewer@user:ann@example.com
  document:plan#viewer@user:cat[on_site]
  document:news#viewer@user:*
`

const documentRoutes = `routes:
  - {match: "GET /documents/{id}", object: "document:{id}", permission: view, consistency: latest}
  - {match: "GET /open/", public: true}
`

// A fixture is an Authorizer that reaches a real node through a proxy.
type fixture struct {
	*Authorizer
	t     *testing.T
	file  string
	proxy *faultproxy.Proxy
	logs  harness.Buffer
}

func newFixture(t *testing.T, routes string, options ...grpc.DialOption) *fixture {
	t.Helper()
	dir := t.TempDir()
	node, err := server.Open(t.Context(), server.Config{
		DataDir: filepath.Join(dir, "data"), Load: harness.WriteFile(t, filepath.Join(dir, "policy.yaml"), policy), Log: harness.Discard,
	})
	harness.NoError(t, err)
	t.Cleanup(func() { _ = node.Close() })
	f := &fixture{t: t, file: harness.WriteFile(t, filepath.Join(dir, "routes.yaml"), routes), proxy: faultproxy.Start(t, node.Addr())}
	c := harness.Must(client.Dial(client.Config{Addrs: f.proxy.Addrs(), DialOptions: options, Merge: client.MergeAlways}))
	t.Cleanup(func() { _ = c.Close() })
	f.Authorizer = New(harness.Must(Parse(f.file, []byte(routes))), c, time.Minute, slog.New(slog.NewTextHandler(&f.logs, nil)))
	f.sleep = func(time.Duration) {}
	return f
}

// ask sends the subrequest for a GET of uri. Each header is "Name: value".
func (f *fixture) ask(uri string, headers ...string) *httptest.ResponseRecorder {
	r := httptest.NewRequest(http.MethodGet, "/open/", nil)
	r.Header = http.Header{methodHeader: {"GET"}, hostHeader: {"app"}, uriHeader: {uri}}
	for _, header := range headers {
		name, value, _ := strings.Cut(header, ": ")
		r.Header.Add(name, value)
	}
	w := httptest.NewRecorder()
	f.ServeHTTP(w, r)
	return w
}

func (f *fixture) want(status int, subject, uri string, headers ...string) {
	f.t.Helper()
	if w := f.ask(uri, headers...); w.Code != status || w.Header().Get(subjectHeader) != subject {
		f.t.Errorf("%s %q: got %d and the subject %q, want %d and %q", uri, headers, w.Code, w.Header().Get(subjectHeader), status, subject)
	}
}

// admin returns a page of the admin listener.
func (f *fixture) admin(path string) string {
	w := httptest.NewRecorder()
	f.adminHandler().ServeHTTP(w, httptest.NewRequest(http.MethodGet, path, nil))
	return w.Body.String()
}

// serve runs Serve in the background. The function stop ends it and returns its result.
func (f *fixture) serve(reloads <-chan os.Signal) (addr string, stop func() error) {
	listener := harness.Listen(f.t)
	ctx, cancel := context.WithCancel(f.t.Context())
	result := make(chan error, 1)
	go func() { result <- f.Serve(ctx, listener, nil, reloads) }()
	stop = sync.OnceValue(func() error {
		cancel()
		return <-result
	})
	f.t.Cleanup(func() { harness.NoError(f.t, stop()) })
	return listener.Addr().String(), stop
}

// send sends a request as user ben over the network, and returns the status.
func send(addr, line string, headers ...string) (int, error) {
	conn, err := net.Dial("tcp", addr)
	if err != nil {
		return 0, err
	}
	defer conn.Close()
	fmt.Fprintf(conn, "%s HTTP/1.1\r\n%s\r\n\r\n", line, strings.Join(append(headers, "Host: app", "X-User: ben"), "\r\n"))
	response, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		return 0, err
	}
	return response.StatusCode, nil
}

func TestAuthorizer_RespondsWithTheDecision(t *testing.T) {
	f := newFixture(t, preamble+documentRoutes)
	f.want(200, "user:ben", "/documents/plan?page=2", "X-User: ben")
	f.want(403, "", "/documents/plan", "X-User: eve")
	f.want(403, "", "/documents/plan", "X-User: cat")
	f.want(403, "", "/healthz", "X-User: ben")
	f.want(403, "", "/open", "X-User: ben")
	f.want(200, "", "/open/x", "X-User: ben", "Pemba-Subject: user:ann")
	f.want(200, "user:eve", "/documents/news", "X-User: eve")
	for _, id := range []string{"", "*", "group:eng#member", "ben\xff"} {
		f.want(401, "", "/documents/news", "X-User: "+id)
	}
	_, err := f.client.Write(t.Context(), client.WriteRequest{Delete: harness.Tuples(t, "document:plan#viewer@user:ben")})
	harness.NoError(t, err)
	f.want(403, "", "/documents/plan", "X-User: ben")

	for outcome, count := range map[string]int{"allowed": 2, "denied": 2, "conditional": 1, "unauthenticated": 4} {
		want := fmt.Sprintf("pemba_forward_auth_requests_total{outcome=%q,route=\"GET /documents/{id}\"} %d\n", outcome, count)
		if got := f.admin("/metrics"); !strings.Contains(got, want) {
			t.Errorf("got the metrics\n%s\nwant %s", got, want)
		}
	}
}

func TestAuthorizer_RejectsAmbiguousHeaders(t *testing.T) {
	f := newFixture(t, preamble+documentRoutes)
	for _, header := range []string{
		"X-User: ben", "X_User: ann", "X.User: ann", "Pemba_Subject: user:ann", "Pemba.Subject: user:ann",
		"X-Forwarded-Uri: /open/", "X_Forwarded_Uri: /open/", "X-Forwarded-Method: GET", "X-Forwarded-Host: app",
		"X-HTTP-Method-Override: DELETE", "x_http_method_override: DELETE", "X-HTTP-Method: DELETE", "X-Method-Override: ",
		"X-Original-URL: /documents/secret", "X-Rewrite-URL: /documents/secret", "X_Forwarded_Prefix: /open",
		"SCRIPT_NAME: /open", "Script-Name: /open", "X-Script-Name: /open", "x_script.name: /open", "X-Forwarded-Script-Name: /open",
		"PATH_INFO: /documents/secret", "REQUEST_URI: /documents/secret", "RAW_URI: /documents/secret", "REQUEST_METHOD: DELETE",
	} {
		f.want(403, "", "/documents/plan", "X-User: ben", header)
		f.want(403, "", "/open/", "X-User: ben", header)
	}
	f.want(403, "", "/documents/news", "X-User: ben,ann")
	f.want(403, "", "/open/", "Authorization: Bearer a", "Authorization: Bearer b")
}

func TestAuthorizer_AdmitsUpgradesOnlyOnWebSocketRoutes(t *testing.T) {
	f := newFixture(t, preamble+documentRoutes+`  - {match: "GET /feeds/{id}", object: "document:{id}", permission: view, websocket: true}
  - {match: "GET /live/", public: true, websocket: true}
  - {match: "GET /live/status", public: true}
`)
	for _, header := range []string{"Upgrade: websocket", "Upgrade: WebSocket", "Sec-WebSocket-Key: a", "Sec-WebSocket-Key1: a", "Sec_WebSocket_Version: "} {
		f.want(200, "user:ben", "/feeds/plan", "X-User: ben", header)
		f.want(401, "", "/feeds/plan", header)
		f.want(200, "", "/live/x", header)
		for _, uri := range []string{"/open/", "/documents/plan", "/live/status", "/live/STATUS"} {
			f.want(403, "", uri, "X-User: ben", header)
		}
	}
	f.want(200, "user:ben", "/feeds/plan", "X-User: ben")
	f.want(200, "", "/open/", "Upgrade: ", "Upgrade-Insecure-Requests: 1", "Connection: Upgrade")
	for _, headers := range [][]string{
		{"Upgrade: h2c"}, {"Upgrade: websocket, h2c"}, {"Upgrade: websocket", "Upgrade: h2c"}, {"Upgrade: ", "Upgrade: websocket"},
	} {
		f.want(403, "", "/live/x", headers...)
		f.want(403, "", "/open/", headers...)
	}
}

func TestAuthorizer_LogsAMissingRouteOrHost(t *testing.T) {
	f := newFixture(t, preamble+documentRoutes)
	f.want(403, "", "/nowhere?token=secret")
	addr, _ := f.serve(nil)
	harness.Must(send(addr, "GET /", "X-Forwarded-Method: GET", "X-Forwarded-Uri: /open/"))
	if !f.logs.Contains("--dry-run") || !f.logs.Contains("the request has no Host") || f.logs.Contains("nowhere") || f.logs.Contains("token=") {
		t.Errorf("got the log\n%s\nwant hints about --dry-run and Host, but no URL", f.logs.String())
	}
}

func TestAuthorizer_NeverFallsBackToAnotherSource(t *testing.T) {
	forwarded := []string{"X-Forwarded-Method: GET", "X-Forwarded-Host: app", "X-Forwarded-Uri: /open/"}
	want := func(addr string, status int, line string, headers ...string) {
		t.Helper()
		if got, err := send(addr, line, headers...); got != status {
			t.Errorf("%s %q: got %d and the error %v, want %d", line, headers, got, err, status)
		}
	}
	addr, _ := newFixture(t, preamble+documentRoutes).serve(nil)
	want(addr, 200, "GET /", forwarded...)
	want(addr, 403, "GET /open/", forwarded[0], forwarded[1])
	want(addr, 403, "GET /open/", forwarded[0], forwarded[2])
	want(addr, 403, "GET /open/", forwarded[1], forwarded[2])

	f := newFixture(t, strings.Replace(preamble, fromHeaders, fromRequestLine, 1)+documentRoutes)
	addr, _ = f.serve(nil)
	want(addr, 200, "GET /documents/plan?x=1")
	want(addr, 403, "GET /open/", forwarded[0])
	want(addr, 403, "GET /open/", forwarded[2])
	if !f.logs.Contains("set original_request to forwarded-headers") {
		t.Errorf("got the log\n%s\nwant a hint about original_request", f.logs.String())
	}
	for _, line := range []string{
		"GET /documents/secret", "DELETE /documents/plan", "GET /open/../documents/secret", "GET /open", "GET //open/", "GET http://app/open/",
		"OPTIONS *", "GET /healthz", "GET /readyz", "GET /metrics",
	} {
		want(addr, 403, line)
	}
}

func TestAuthorizer_AcceptsOnlyValidTokens(t *testing.T) {
	issuer, other := oidctest.New(t), oidctest.New(t)
	f := newFixture(t, fmt.Sprintf("original_request: forwarded-headers\nsubject: {type: user, jwt: {issuer: %q, audience: api, client_ids: [web]}}\n%s",
		issuer.URL, documentRoutes))
	bearer := func(p *oidctest.Provider, changes map[string]any) string {
		claims := map[string]any{"iss": issuer.URL, "sub": "ben", "aud": "api", "azp": "web", "exp": time.Now().Add(time.Hour).Unix()}
		maps.Copy(claims, changes)
		maps.DeleteFunc(claims, func(_ string, value any) bool { return value == nil })
		return "Authorization: Bearer " + p.Token(claims)
	}
	for _, id := range []string{"ben", "auth0|123", "ann@example.com"} {
		header := bearer(issuer, map[string]any{"sub": id})
		f.want(200, "user:"+id, "/documents/plan", header, "X-User: eve")
		f.want(200, "user:"+id, "/documents/plan", strings.Replace(header, "Bearer", "bearer", 1))
	}
	valid := bearer(issuer, nil)
	unsigned := base64.RawURLEncoding.EncodeToString([]byte(`{"alg":"none"}`)) + "." + strings.Split(valid, ".")[1] + "."
	invalid := []string{
		"Authorization: Bearer " + unsigned, "X-User: ben", "Authorization: Bearer", strings.Replace(valid, "Bearer", "Basic", 1), valid + "AAAA", bearer(other, nil),
	}
	for _, changes := range []map[string]any{
		{"aud": "other"}, {"iss": other.URL}, {"exp": time.Now().Add(-time.Hour).Unix()}, {"exp": nil}, {"nbf": time.Now().Add(time.Hour).Unix()},
		{"azp": "other"}, {"azp": nil}, {"sub": nil}, {"sub": "*"}, {"sub": "eng#member"}, {"sub": "ben\r\nX: y"},
	} {
		invalid = append(invalid, bearer(issuer, changes))
	}
	for _, header := range invalid {
		f.loggedAt.Clear()
		f.want(401, "", "/documents/news", header)
	}
	if got := f.ask("/documents/news").Header().Get("WWW-Authenticate"); got != "Bearer" {
		t.Errorf("got the challenge %q, want Bearer", got)
	}
	f.want(403, "", "/documents/..?access_token="+strings.Fields(valid)[2])
	// Every JWT begins with these characters.
	if f.logs.Contains("eyJ") || !f.logs.Contains("its audience is") {
		t.Errorf("got the log\n%s\nwant reasons, but no tokens", f.logs.String())
	}
}

func TestAuthorizer_IsUnavailableWithoutTheIssuersKeys(t *testing.T) {
	issuer := oidctest.New(t)
	issuer.ServeKeys(http.NotFound)
	f := newFixture(t, fmt.Sprintf("original_request: forwarded-headers\nsubject: {type: user, jwt: {issuer: %q, audience: api}}\n%s", issuer.URL, documentRoutes))
	f.want(503, "", "/documents/plan", "Authorization: Bearer "+issuer.Token(map[string]any{"sub": "ben", "aud": "api", "exp": time.Now().Add(time.Hour).Unix()}))
}

func TestTokenCache_ForgetsExpiredAndOldTokens(t *testing.T) {
	var cache tokenCache
	now := time.Now()
	cache.add([32]byte{1}, verifiedToken{user: identity{id: "ben"}, verifyTime: now, expireTime: now.Add(time.Second)})
	cache.add([32]byte{2}, verifiedToken{user: identity{id: "ann"}, verifyTime: now, expireTime: now.Add(time.Hour)})
	for _, c := range []struct {
		digest byte
		age    time.Duration
		want   bool
	}{{1, 0, true}, {1, time.Second, false}, {2, time.Second, true}, {2, maxTokenAge, false}, {3, 0, false}} {
		if _, got := cache.lookup([32]byte{c.digest}, now.Add(c.age)); got != c.want {
			t.Errorf("token %d after %v: got %v, want %v", c.digest, c.age, got, c.want)
		}
	}
	for i := range maxCachedTokens {
		cache.add([32]byte{0, byte(i), byte(i >> 8)}, verifiedToken{})
	}
	if len(cache.tokens) > maxCachedTokens {
		t.Errorf("got %d tokens, want at most %d", len(cache.tokens), maxCachedTokens)
	}
}

func TestAuthorizer_FailsClosed(t *testing.T) {
	f := newFixture(t, preamble+documentRoutes)
	f.want(200, "user:ben", "/documents/plan", "X-User: ben")
	f.timeout = 50 * time.Millisecond
	for _, fail := range []func(){f.proxy.Hang, f.proxy.Close} {
		fail()
		f.want(503, "", "/documents/plan", "X-User: ben")
		f.want(200, "", "/open/")
	}
}

func TestAuthorizer_PropagatesTraces(t *testing.T) {
	const parent = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"
	var sent harness.Buffer
	f := newFixture(t, preamble+documentRoutes, grpc.WithChainUnaryInterceptor(
		func(ctx context.Context, method string, request, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, options ...grpc.CallOption) error {
			md, _ := metadata.FromOutgoingContext(ctx)
			fmt.Fprintln(&sent, map[string][]string(md))
			return invoke(ctx, method, request, reply, conn, options...)
		}))
	f.want(200, "user:ben", "/documents/plan", "X-User: ben", "Traceparent: "+parent, "Tracestate: é", "Authorization: secret", "Pemba-Tenant: secret")
	if !sent.Contains("traceparent:["+parent+"]") || sent.Contains("secret") {
		t.Errorf("got the metadata %s, want the trace and no other header of the client", sent.String())
	}
	for _, unsampled := range []string{strings.TrimSuffix(parent, "1") + "2", "malformed-01"} {
		f.want(200, "user:ben", "/documents/plan", "X-User: ben", "Traceparent: "+unsampled, "Tracestate: a=dropped", "Baggage: a=dropped", "X-Request-Id: r7")
		if !sent.Contains("x-request-id:[r7]") || sent.Contains(unsampled) || sent.Contains("dropped") {
			t.Errorf("got the metadata %s, want the request ID without the trace %s", sent.String(), unsampled)
		}
	}
}

func TestAuthorizer_MeasuresLatency(t *testing.T) {
	f := newFixture(t, preamble+documentRoutes)
	f.want(200, "user:ben", "/documents/plan", "X-User: ben")
	const want = `pemba_forward_auth_request_duration_seconds_count{route="GET /documents/{id}"} 1`
	if got := f.admin("/metrics"); !strings.Contains(got, want) {
		t.Errorf("got the metrics\n%s\nwant %s", got, want)
	}
}

func TestServe_FailsIfTheSchemaLacksAName(t *testing.T) {
	for old, name := range map[string]string{"permission: view": "permission: veiw", "document:": "documnet:", "type: user": "type: usr"} {
		f := newFixture(t, strings.Replace(preamble+documentRoutes, old, name, 1))
		if err := f.Serve(harness.Context(t), harness.Listen(t), nil, nil); err == nil || !strings.HasPrefix(err.Error(), f.file+":4: ") {
			t.Errorf("%s: got the error %v, want one about line 4", name, err)
		}
	}
}

// A gateway cannot know that forward-auth is stopping, so it may send a request on an idle connection.
func TestServe_ServesOneMoreRequestOnAnIdleConnection(t *testing.T) {
	f := newFixture(t, strings.Replace(preamble, fromHeaders, fromRequestLine, 1)+documentRoutes)
	addr, stop := f.serve(nil)
	harness.Eventually(t, "it is ready", f.isReady.Load)
	conn := harness.Must(net.Dial("tcp", addr))
	defer conn.Close()
	get := func() (*http.Response, error) {
		fmt.Fprint(conn, "GET /documents/plan HTTP/1.1\r\nHost: app\r\nX-User: ben\r\n\r\n")
		return http.ReadResponse(bufio.NewReader(conn), nil)
	}
	if harness.Must(get()).Close {
		t.Fatal("the first response closes the connection")
	}

	var last *http.Response
	err := errors.New("no grace period")
	f.sleep = func(time.Duration) { last, err = get() }
	harness.NoError(t, stop())
	if err != nil || last.StatusCode != http.StatusOK || !last.Close {
		t.Errorf(`got the response %v and the error %v, want 200 and "Connection: close"`, last, err)
	}
}

func TestServe_StartsUnreadyIfPembaIsDown(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("waits for the trial check's timeout")
	}
	f := newFixture(t, preamble+documentRoutes)
	f.timeout = time.Second
	f.proxy.Hang()
	f.serve(nil)
	harness.Eventually(t, "the trial check fails", func() bool { return f.logs.Contains("failed to load the routes") })
	if health, readiness := f.admin("/healthz"), f.admin("/readyz"); health != "ok\n" || readiness != "not ready\n" {
		t.Errorf("got %q and %q, want healthy but not ready", health, readiness)
	}
	f.proxy.Resume()
	harness.Eventually(t, "it is ready", func() bool { return f.admin("/readyz") == "ok\n" })
}

func TestReload_KeepsTheOldRoutesUntilTheNewOnesAreValid(t *testing.T) {
	f := newFixture(t, preamble+documentRoutes)
	harness.NoError(t, f.activate(t.Context(), f.config.Load()))
	closed := preamble + strings.Replace(documentRoutes, "public: true", "object: 'document:open', permission: view", 1)
	want := func(status, failed int) {
		t.Helper()
		f.want(status, "", "/open/")
		if got := f.admin("/metrics"); !strings.Contains(got, fmt.Sprintln("pemba_forward_auth_reload_failed", failed)) || !f.isReady.Load() {
			t.Errorf("got the metrics\n%s\nwant reload_failed %d, and readiness", got, failed)
		}
	}
	for _, text := range []string{"", closed + "  - {", strings.Replace(closed, "document:open", "folder:open", 1)} {
		harness.WriteFile(t, f.file, text)
		f.reload(t.Context(), false)
		want(200, 1)
	}
	harness.NoError(t, os.Remove(f.file))
	f.reload(t.Context(), false)
	want(200, 1)

	// The first periodic reload could have read a half-written file.
	harness.WriteFile(t, f.file, closed)
	f.reload(t.Context(), true)
	want(200, 1)
	f.reload(t.Context(), true)
	want(401, 0)
	if !f.logs.Contains("impersonate") {
		t.Errorf("got the log\n%s\nwant a warning about the subject header", f.logs.String())
	}
}

func TestServe_ReloadsAndFinishesRequestsInFlight(t *testing.T) {
	f := newFixture(t, preamble+documentRoutes)
	reloads := make(chan os.Signal)
	addr, stop := f.serve(reloads)
	harness.WriteFile(t, f.file, strings.Replace(preamble, fromHeaders, fromRequestLine, 1)+documentRoutes)
	reloads <- syscall.SIGHUP
	harness.Eventually(t, "the new routes are in use", func() bool { return f.config.Load().OriginalRequest == fromRequestLine })

	var sent harness.Buffer
	f.proxy.HangResponses()
	f.proxy.OnRequest(func(chunk []byte) { _, _ = sent.Write(chunk) })
	statuses := make(chan int, 1)
	go func() {
		status, _ := send(addr, "GET /documents/news")
		statuses <- status
	}()
	harness.Eventually(t, "the check is in flight", func() bool { return sent.Contains("news") })
	go func() { _ = stop() }() // The cleanup checks the result.
	harness.Eventually(t, "it is unready", func() bool { return !f.isReady.Load() })
	f.proxy.Resume()
	if status := <-statuses; status != http.StatusOK {
		t.Errorf("got status %d, want 200", status)
	}
}
