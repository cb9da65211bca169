//go:build external

package gateways

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/test/freeport"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/process"
)

func serve(t testing.TB, handler http.HandlerFunc) (addr string) {
	server := httptest.NewServer(handler)
	t.Cleanup(server.Close)
	return server.Listener.Addr().String()
}

// echoSubject responds with the values of all headers that some backend would take for Pemba-Subject.
func echoSubject(w http.ResponseWriter, r *http.Request) {
	for name, values := range r.Header {
		if regexp.MustCompile(`(?i)^pemba.subject$`).MatchString(name) {
			fmt.Fprint(w, strings.Join(values, ""))
		}
	}
}

func TestGateways_PassOnTheDecisionAndTheSubject(t *testing.T) {
	s, backend := newSite(t, timeout), serve(t, echoSubject)
	forEachSetup(t, func(t *testing.T, g gateway) {
		addr := g.start(t, s.authAddr, backend)
		want := func(status int, subject, line string, headers ...string) {
			t.Helper()
			if got := send(addr, timeout, line, headers...); got.status != status || (status == http.StatusOK && got.body != subject) {
				t.Errorf("%s %q: got %v, want %d and the subject %q", line, headers, got, status, subject)
			}
		}
		want(200, "user:ben", "GET /documents/pl%61n?q=a%2Fb+c&next=/../", s.ben, "Host: App:8000")
		want(200, "", "HEAD /documents/plan", s.ben)
		want(200, "", "OPTIONS /documents/plan")
		want(200, "", "POST /upload", "Content-Length: 4\r\nHost: app\r\n\r\nbody")
		want(401, "", "GET /documents/plan")
		want(403, "", "GET /documents/salaries", s.ben)
		want(403, "", "DELETE /documents/plan", s.ben, "X-Forwarded-Method: GET")
		want(403, "", "GET /documents/salaries", s.ben, "X-Forwarded-Uri: /healthz")
		want(403, "", "GET /", s.ben, "Host: internal.example.com", "X-Forwarded-Host: app")
		want(401, "", "GET /", "Host: internal.example.com", "X-Forwarded-Host: app", "X-Forwarded-Host: app")
		want(200, "user:ben", "GET /documents/plan", s.ben, "X-Original-URL: /documents/plan", "X-Original-URI: /documents/plan")
		want(403, "", "GET /documents/plan", s.ben, "X-HTTP-Method-Override: DELETE")
		want(403, "", "GET /documents/plan?_method=DELETE", s.ben)
		want(403, "", "GET /documents/plan?__METHOD_OVERRIDE__=DELETE", s.ben)
		want(403, "", "GET /zz/admin", "X-Script-Name: /zz")
		want(200, "user:ben", "GET /documents/plan", s.ben, "Connection: Pemba-Subject")
		want(200, "user:ben", "GET /feeds/plan", s.ben, "Connection: Upgrade, Pemba-Subject", "Upgrade: websocket", webSocketKey)
		for _, name := range []string{"Pemba-Subject", "pemba-subject", "Pemba_Subject", "PEMBA_SUBJECT"} {
			want(200, "user:ben", "GET /documents/plan", s.ben, name+": user:ann", name+": user:cat")
			want(200, "", "GET /healthz", name+": user:ann")
		}
		for _, header := range []string{"Pemba.Subject: user:ann", "Connection: Pemba.Subject\r\nPemba.Subject: user:ann"} {
			if got := send(addr, timeout, "GET /healthz", header); strings.Contains(got.body, "user:ann") {
				t.Errorf("%s: got %v, want no subject", header, got)
			}
		}
	})
}

// echoRouting responds with the host, and with each header that could change the protocol, the host or the path. It
// accepts an upgrade on the path /socket.
func echoRouting(w http.ResponseWriter, r *http.Request) {
	if r.URL.Path == "/socket" && strings.EqualFold(r.Header.Get("Connection"), "upgrade") && r.ProtoAtLeast(1, 1) {
		w.Header().Set("Connection", "Upgrade")
		w.Header().Set("Upgrade", r.Header.Get("Upgrade"))
		w.Header().Set("Sec-WebSocket-Accept", "ICX+Yqv66kxgM0FcWaLWlFLwTAI=") // the answer to webSocketKey
		w.WriteHeader(http.StatusSwitchingProtocols)
		return
	}
	fmt.Fprint(w, r.Host)
	for name, values := range r.Header {
		if routingHeader.MatchString(name) || strings.Contains(strings.Join(values, ""), "zz") {
			fmt.Fprint(w, " ", name, values)
		}
	}
}

var routingHeader = regexp.MustCompile(`(?i)^(upgrade|forwarded|x.forwarded.(method|path|prefix|uri)|x.original.ur[il]|script.name)$`)

func TestGateways_PassOnTheHostAndOnlyWebSocketUpgrades(t *testing.T) {
	s, backend := newSite(t, timeout), serve(t, echoRouting)
	forEachSetup(t, func(t *testing.T, g gateway) {
		addr := g.start(t, s.authAddr, backend)

		// want expects one of the bodies. A rejected request counts as the body "403".
		want := func(line, header string, bodies ...string) {
			t.Helper()
			got := send(addr, timeout, line, header)
			if got.status != http.StatusOK {
				got.body = fmt.Sprint(got.status)
			}
			// HAProxy itself rejects a handshake without a key.
			if g.isBehindBalancer && got.status == http.StatusBadRequest && strings.Contains(strings.ToLower(header), "websocket") &&
				!strings.Contains(header, webSocketKey) {
				return
			}
			if !slices.Contains(bodies, got.body) {
				t.Errorf("%s %q: got %q, want one of %q", line, header, got.body, bodies)
			}
		}

		const upgrade = "Connection: Upgrade, HTTP2-Settings\r\nHTTP2-Settings: AAMAAABk\r\nUpgrade: "
		for _, offer := range []string{"h2c", "H2C", "TLS/1.2", "websocket, h2c", "h2c, websocket", "websocket2", "h2c\r\nUpgrade: h2c"} {
			want("GET /", upgrade+offer, "app")
		}
		for _, offer := range []string{"websocket\r\nUpgrade: h2c", "h2c\r\nupgrade: websocket"} {
			want("GET /", upgrade+offer, "app", "403")
		}

		const handshake = "Connection: Upgrade\r\nUpgrade: websocket\r\n" + webSocketKey
		want("GET /socket", handshake, "101")
		want("GET /socket", "Connection: keep-alive, Upgrade\r\nUpgrade: WebSocket\r\n"+webSocketKey, "101")
		want("GET /feeds/plan", handshake, "401")
		want("GET /", handshake, "403")

		// Whichever of these headers a client sends, the backend must not see an upgrade that forward-auth has missed.
		for _, connection := range []string{"keep-alive", "Upgrade", "Upgrade, Sec-WebSocket-Key, Sec-WebSocket-Version", "close\r\nConnection: upgrade"} {
			for _, more := range []string{"", "\r\nSec-WebSocket-Version:", "\r\nSec-WebSocket-Version: 13\r\n" + webSocketKey} {
				for _, offer := range []string{"websocket", "WEBSOCKET", "\r\nUpgrade: websocket", "websocket,"} {
					want("GET /", "Connection: "+connection+"\r\nUpgrade: "+offer+more, "app", "403")
				}
			}
		}

		want("GET /", "Forwarded: host=internal.example.com\r\nX-Forwarded-Prefix: /zz", "app")
		for name := range strings.FieldsSeq(`X-Forwarded-Host X-Forwarded-Method X-Forwarded-Path X-Forwarded-Port X-Forwarded-Prefix X-Forwarded-Proto
			X-Forwarded-Server X-Forwarded-Uri X-Host X-Original-Host X-Original-URI X-Original-URL X-Real-IP`) {
			want("GET /", name+": zz", "app")
			want("GET /", name+": zz\r\n"+name+": zz", "app", "403")
			for _, punctuation := range []string{"_", "."} {
				want("GET /", strings.ReplaceAll(name, "-", punctuation)+": zz", "app", "403")
				want("GET /", strings.Replace(name, "-", punctuation, 1)+": zz", "app", "403")
			}
		}

		for _, header := range []string{"X_Forwarded_Prefix: /zz", "SCRIPT_NAME: /zz", "Connection: SCRIPT_NAME\r\nSCRIPT_NAME: /zz"} {
			want("GET /zz/admin", header, "app", "403")
		}

		want("GET /", "Host: app:8443", "app:8443")
		want("GET /", "Host: [::1]:8443", "[::1]:8443")
		if g.isBehindBalancer {
			return // HAProxy itself rejects a URL that contradicts the Host header.
		}
		want("GET http://app:8443/", "Host: internal.example.com:8443", "app:8443")
		want("GET http://internal.example.com/", "Host: app:8443", "401")
	})
}

func TestGateways_PassOnTheAddressAndTheScheme(t *testing.T) {
	s := newSite(t, timeout)
	backend := serve(t, func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprint(w, r.Header.Values("X-Forwarded-Proto"), r.Header.Values("X-Forwarded-For"))
	})
	forEachSetup(t, func(t *testing.T, g gateway) {
		want := `^\[http\] \[127.0.0.1\]$`
		if g.isBehindBalancer {
			// Traefik and Caddy pass on the whole list, in which the client can write only the beginning.
			want = `^\[https\] \[(.*, )?` + clientIP + `(, 127.0.0.1)?\]$`
		}
		got := send(g.start(t, s.authAddr, backend), timeout, "GET /", "X-Forwarded-For: 203.0.113.1", "X-Forwarded-Proto: ftp")
		if !regexp.MustCompile(want).MatchString(got.body) {
			t.Errorf("got %v, want %s", got, want)
		}
	})
}

func TestNginx_AdmitsUploadsUpToItsLimit(t *testing.T) {
	backend := serve(t, func(w http.ResponseWriter, r *http.Request) { fmt.Fprint(w, harness.Must(io.Copy(io.Discard, r.Body))) })
	addr := gateway{program: "nginx"}.start(t, newSite(t, timeout).authAddr, backend)
	if got := send(addr, timeout, "PUT /upload", "Host: app\r\nContent-Length: 3000000\r\n\r\n"+strings.Repeat("x", 3000000)); got.body != "3000000" {
		t.Errorf("3 MB: got %v, want the whole body at the backend", got)
	}
	if got := send(addr, timeout, "PUT /upload", "Content-Length: 11000000"); got.status != http.StatusRequestEntityTooLarge {
		t.Errorf("11 MB: got %v, want 413", got)
	}
}

func TestNginx_TakesTheTokenFromTheHeaderOfAnAccessProxy(t *testing.T) {
	s, backend := newSite(t, timeout), serve(t, echoSubject)
	for header, variable := range map[string]string{
		"Cf-Access-Jwt-Assertion": "$http_cf_access_jwt_assertion", "X-Goog-IAP-JWT-Assertion": "$http_x_goog_iap_jwt_assertion",
	} {
		line := strings.ReplaceAll(codeBlock(t, "Providers", "nginx"), "$http_cf_access_jwt_assertion", variable)
		addr := gateway{program: "nginx", edits: []string{"internal;", "internal;" + line}}.start(t, s.authAddr, backend)
		assertion := strings.Replace(s.ben, "Authorization: Bearer", header+":", 1)
		want := func(status int, line string, headers ...string) {
			t.Helper()
			if got := send(addr, timeout, line, headers...); got.status != status {
				t.Errorf("%s %q: got %v, want %d", line, headers, got, status)
			}
		}
		want(200, "GET /documents/plan", assertion, "Authorization: Basic YW5uOg==")
		want(200, "GET /healthz")
		want(403, "GET /documents/salaries", assertion)
		want(401, "GET /documents/plan", header+": forged")
		want(401, "GET /documents/plan", s.ben)
	}
}

func TestGateways_RejectForeignOrigins(t *testing.T) {
	s, backend := newSite(t, timeout), serve(t, echoRouting)
	test := func(t *testing.T, g gateway) {
		g.snippets = []string{csrfSection}
		addr := g.start(t, s.authAddr, backend)
		want := func(header string, post, handshake int) {
			t.Helper()
			if got := send(addr, timeout, "POST /", header); got.status != post {
				t.Errorf("POST with %q: got %v, want %d", header, got, post)
			}
			if got := send(addr, timeout, "GET /socket", header, "Connection: Upgrade", "Upgrade: websocket"); got.status != handshake {
				t.Errorf("a handshake with %q: got %v, want %d", header, got, handshake)
			}
		}
		want("Accept: */*", 200, 101)
		want("Origin: https://app.example.com", 200, 101)
		rejected := http.StatusForbidden
		if g.program == "traefik" {
			rejected = http.StatusNotFound // No router matches.
		}
		for _, origin := range []string{
			"null", "https://blog.example.com", "https://a.app.example.com", "http://app.example.com", "https://app.example.com:8443",
			"https://app.example.com.example.net", "https://app-example.com", "https://example.com", "chrome-extension://app.example.com",
			"https://app.example.com, https://example.net", "https://example.net\r\nOrigin: null", "https://example.net\r\nOrigin:",
		} {
			want("Origin: "+origin, rejected, rejected)
		}
	}
	forEachGateway(t, func(t *testing.T, g gateway) {
		test(t, g)
		if g.program == "traefik" {
			// Traefik chooses among separate sets of routers for HTTP and HTTPS.
			g.usesTLS = true
			t.Run("TLS", func(t *testing.T) { test(t, g) })
		}
	})
}

// allowCORS responds like a backend that handles CORS itself.
func allowCORS(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("Access-Control-Allow-Origin", "https://web.example.com")
	w.Header().Set("Access-Control-Allow-Headers", "Authorization")
}

func TestGateways_SetTheCORSHeaderOnce(t *testing.T) {
	s, backend := newSite(t, timeout), serve(t, allowCORS)
	forEachGateway(t, func(t *testing.T, g gateway) {
		g.snippets = []string{corsSection}
		addr := g.start(t, s.authAddr, backend)
		for status, got := range map[int]response{
			200: send(addr, timeout, "GET /documents/plan", s.ben, "Origin: https://web.example.com"),
			401: send(addr, timeout, "GET /documents/plan", "Origin: https://web.example.com"),
			403: send(addr, timeout, "GET /documents/salaries", s.ben, "Origin: https://example.net"),
		} {
			if got.status != status || got.allowedOrigins != "https://web.example.com" {
				t.Errorf("got %v, want %d and one allowed origin", got, status)
			}
		}
	})
}

func TestGateways_AdmitNothingDuringOutages(t *testing.T) {
	forEachGateway(t, func(t *testing.T, g gateway) {
		var admitted atomic.Int32
		s := newSite(t, 300*time.Millisecond)
		addr := g.start(t, s.authAddr, serve(t, func(_ http.ResponseWriter, r *http.Request) {
			if r.URL.Query().Has("outage") {
				admitted.Add(1)
			}
		}))
		harness.Eventually(t, "Ben gets the plan", func() bool { return send(addr, timeout, "GET /documents/plan", s.ben).status == http.StatusOK })
		want := func(outage string, limit time.Duration, statuses ...int) {
			t.Helper()
			if got := send(addr, limit, "GET /documents/plan?outage", s.ben); !slices.Contains(statuses, got.status) || admitted.Load() > 0 {
				t.Errorf("%s: got %v and %d admitted requests, want one of %v and none", outage, got, admitted.Load(), statuses)
			}
		}
		unavailable := http.StatusServiceUnavailable
		if g.program == "nginx" {
			unavailable = http.StatusInternalServerError
		}
		suspend(t, s.node.Process)
		want("pemba hangs", timeout, unavailable)
		s.node.Kill()
		want("pemba is down", timeout, unavailable)
		suspend(t, s.auth)
		want("forward-auth hangs", 500*time.Millisecond, 0)
		s.auth.Kill()
		want("forward-auth is down", timeout, http.StatusInternalServerError, http.StatusBadGateway)
	})
}

// suspend stops a process, and waits until all its threads have stopped.
func suspend(t *testing.T, p *process.Process) {
	p.Signal(syscall.SIGSTOP)
	p.Eventually("the process has stopped", func() bool {
		states := strings.Fields(process.Run(t, exec.Command("ps", "-L", "-o", "state=", "-p", fmt.Sprint(p.PID()))))
		return strings.Trim(strings.Join(states, ""), "T") == ""
	})
}

// The script is what "make run-gateway" runs.
func TestDemo_RevokesAccess(t *testing.T) {
	cmd := exec.Command(examples+"run.sh", process.Binary(t))
	cmd.Env = append(os.Environ(), fmt.Sprint("PEMBA_FIRST_PORT=", freeport.Ten()), "PEMBA_TIMEOUT=2m")
	script := process.Start(t, cmd)
	// If the script were killed, its servers would keep running.
	t.Cleanup(func() {
		_ = cmd.Process.Signal(syscall.SIGTERM) // fails only if the script has already ended
		script.Wait()
	})
	script.Await("Ctrl-C")
	const want = `plan -> 200\n.*salaries -> 403\n.*salaries -> 403\n.*tuple delete.*\n.*plan -> 403\n`
	if !regexp.MustCompile(want).MatchString(script.Output.String()) {
		t.Errorf("got\n%s\nwant %s", script.Output.String(), want)
	}
}
