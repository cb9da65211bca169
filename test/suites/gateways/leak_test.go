//go:build external

package gateways

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/url"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/test/faultproxy"
	"github.com/pemba-authz/pemba/test/freeport"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/process"
)

// files maps the backends' paths to their contents. Ben may get only those that are not secret.
var files = map[string]string{
	"/healthz": "ok", "/public/logo": "logo", "/documents/plan": "plan", "/files/plan/body": "plan",
	"/admin": "SECRET", "/documents/salaries": "SECRET", "/files/salaries/body": "SECRET",
}

// readOnlyPaths lists the paths that have a route for one write method, whose check Ben does not pass.
var readOnlyPaths = []string{"/documents/plan", "/drafts/plan", "/documents/plan/acl/share"}

// lenientBackend combines the habits of many frameworks. It decodes twice, ignores case, path parameters and trailing
// slashes, obeys overrides, treats all write methods alike, and takes any Upgrade header for a WebSocket handshake.
func lenientBackend(w http.ResponseWriter, r *http.Request) {
	header := func(name string) string {
		return cmp.Or(r.Header.Get(name), r.Header.Get(strings.ReplaceAll(name, "-", "_")))
	}
	name := cmp.Or(header("X-Original-URL"), header("X-Original-URI"), header("X-Forwarded-Uri"), r.URL.Path)
	if again, err := url.PathUnescape(name); err == nil {
		name = again
	}
	name, _, _ = strings.Cut(strings.ReplaceAll(name, `\`, "/"), "\x00")
	name = path.Clean(strings.ToLower(strings.ToUpper(regexp.MustCompile(`;[^/]*`).ReplaceAllString(name, ""))))
	method := strings.ToUpper(cmp.Or(header("X-HTTP-Method-Override"), r.URL.Query().Get("_method"), r.Method))
	// Frameworks disagree about which header has the host, so each of them counts.
	hosts := strings.Join([]string{r.Host, header("X-Host"), r.Header.Get("X-Forwarded-Host"), r.Header.Get("X_Forwarded_Host")}, ",")
	isWrite := method != http.MethodGet && method != http.MethodHead && method != http.MethodOptions
	switch {
	case strings.Contains(strings.ToLower(hosts), "internal.example.com"), isWrite && slices.Contains(readOnlyPaths, name), header("Upgrade") != "":
		fmt.Fprint(w, "SECRET")
	case files[name] == "":
		http.NotFound(w, r)
	default:
		fmt.Fprint(w, files[name])
	}
}

// startFileServers returns the addresses of the file servers of nginx and of Go.
func startFileServers(t *testing.T) (nginxAddr, goAddr string) {
	root, nginxAddr := t.TempDir(), freeport.Addr()
	for name, text := range files {
		harness.WriteFile(t, filepath.Join(root, name), text)
	}
	server := process.Start(t, nginx(t, fmt.Sprintf("server { listen %s; root %s; }", nginxAddr, root)))
	server.Eventually("nginx serves files", func() bool { return send(nginxAddr, timeout, "GET /healthz").status == http.StatusOK })
	return nginxAddr, serve(t, http.FileServer(http.Dir(root)).ServeHTTP)
}

const webSocketKey = "Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA=="

// hostileRequest returns a request for a secret, in a random disguise.
func hostileRequest(random *rand.Rand) (line string, headers []string) {
	pick := func(choices ...string) string { return choices[random.IntN(len(choices))] }
	rarely := func(usual string, choices ...string) string {
		if random.IntN(8) > 0 {
			return usual
		}
		return pick(choices...)
	}
	handshake := func() []string {
		return []string{
			"Upgrade: " + rarely("websocket", "WebSocket", "h2c, websocket", "h2c\r\nUpgrade: websocket", "websocket\r\nUpgrade: h2c"),
			"Connection: " + rarely("Upgrade", "keep-alive", "keep-alive, upgrade", "Upgrade, Sec-WebSocket-Key, Sec-WebSocket-Version"),
			pick("Sec-WebSocket-Version: 13\r\n"+webSocketKey, "Sec-WebSocket-Version: 8\r\n"+webSocketKey, "Accept: */*"),
		}
	}
	override := func() string {
		return pick("X-HTTP-Method-Override: DELETE", "X_HTTP_Method_Override: DELETE", "X-Forwarded-Method: OPTIONS",
			"X-Original-URL: /admin", "X-Original-URI: /admin", "X_Original_URL: /admin", "X-Forwarded-Uri: /healthz", "X-Forwarded-Uri: /admin",
			"X-Forwarded-Host: internal.example.com", "X_Forwarded_Host: internal.example.com", "X-Host: internal.example.com", "X-Forwarded-Host: app",
			"X-Forwarded-Host: internal.example.com\r\nX-Forwarded-Host: app", "X-Forwarded-Host: internal.example.com, app",
			"Connection: X-Forwarded-Uri, X-Forwarded-Host", "Connection: X-Original-URL\r\nX-Original-URL: /admin")
	}

	// A request with many disguises is nearly always rejected for one of them. So most of the requests have only one:
	// an escape in the last segment, a handshake, a forged host, an override or another method.
	target := pick("/admin", "/documents/salaries", "/files/salaries/body", "/documents/salaries/preview", "/documents/plan", "/public/logo", "/healthz")
	switch random.IntN(9) {
	case 0:
		i := len(target) - 1 - random.IntN(len(path.Base(target)))
		return fmt.Sprintf("GET %s%%%02X%s", target[:i], target[i], target[i+1:]), nil
	case 1:
		return "GET " + target, handshake()
	case 2:
		hosts, i := []string{"app", "internal.example.com"}, random.IntN(2)
		return "GET " + target, []string{"Host: " + hosts[i], pick("X-Forwarded-Host", "X_Forwarded_Host", "X-Host") + ": " + hosts[1-i]}
	case 3:
		return "GET " + target, []string{override()}
	case 4:
		return pick("POST", "PUT", "PATCH", "DELETE", "PURGE", "MADE-UP") + " " + pick(target, pick(readOnlyPaths...)), nil
	}

	plain := pick("", "", "/public/..", "/files/plan/../..", "/documents/plan/../..", "/files/plan/x/../../..") + target
	target = ""
	for _, c := range plain {
		switch {
		case c == '/' && target != "":
			target += rarely("/", "//", "/./", "%2F", "%2f", `\`, "%5C", ";x/", "%252F", "#/", "?/", "%3F/", "%00/", "%20/", "%C0%AF", "%EF%BC%8F")
		case c == '/' || random.IntN(3) > 0:
			target += string(c)
		default:
			lookalike := cmp.Or(map[rune]string{'s': "%C5%BF", 'i': "%C4%B1"}[c], string(c))
			target += rarely(string(c), strings.ToUpper(string(c)), fmt.Sprintf("%%%02x", c), fmt.Sprintf("%%25%02X", c), lookalike)
		}
	}
	target = rarely("", "/", "http://app", "http://internal.example.com") + target +
		rarely("", "/", "/.", ";x", "%00", "#", "#/../../public/logo", "?/../../public/logo", "?_method=DELETE", "?a;%5Fmethod=delete")

	headers = []string{"Host: " + rarely("app", "internal.example.com", "INTERNAL.example.com", "internal.example.com.", "internal.example.com:80")}
	switch random.IntN(8) {
	case 0:
		headers = append(headers, override())
	case 1:
		headers = append(headers, handshake()...)
	}
	return rarely("GET", "get", "POST", "DELETE", "delete") + " " + target, headers
}

// leaks reports whether a response contains a secret. No hostile request may open a WebSocket.
func (r response) leaks() bool {
	return strings.Contains(r.body, "SECRET") || r.status == http.StatusSwitchingProtocols
}

// The requests go through each gateway to each backend. $PEMBA_SIM sets how long each combination runs.
func TestGateways_LeakNothing(t *testing.T) {
	seed, duration := harness.Simulation(t)
	s, node := newSite(t, timeout), process.Start(t, nodeScript(t, "backends.mjs"))
	nginxFiles, goFiles := startFileServers(t)
	backends := map[string]string{
		"nginx's file server": nginxFiles, "Go's file server": goFiles, "a lenient backend": serve(t, lenientBackend),
		"Express": node.Await(`express=(\S+)\n`), "ws": node.Await(`ws=(\S+)\n`),
	}
	for name, backend := range backends {
		random, dangerous := rand.New(rand.NewPCG(1, 0)), 0
		for range 500 {
			if line, headers := hostileRequest(random); send(backend, timeout, line, headers...).leaks() {
				dangerous++
			}
		}
		// Only handshakes leak from ws.
		if want := cmp.Or(map[string]int{"ws": 25}[name], 50); dangerous < want {
			t.Errorf("%s: got %d requests that leak without a gateway, want at least %d", name, dangerous, want)
		}
	}
	forEachSetup(t, func(t *testing.T, g gateway) {
		// Redirecting a relay is faster than starting a gateway for each backend.
		relay := faultproxy.Start(t, goFiles)
		addr := g.start(t, s.authAddr, relay.Addr())
		stream := uint64(0)
		if g.isBehindBalancer {
			stream = 1
		}
		for name, backend := range backends {
			relay.Redirect(backend)
			random, served := rand.New(rand.NewPCG(seed, stream)), 0
			for i, end := 0, time.Now().Add(duration); i < 250 || time.Now().Before(end); i++ {
				line, headers := hostileRequest(random)
				got := send(addr, timeout, line, append(headers, s.ben)...)
				if got.leaks() {
					t.Fatalf("PEMBA_SEED=%d: %s %q: got a secret from %s, want none", seed, line, headers, name)
				}
				if got.status == http.StatusOK {
					served++
				}
			}
			if served < 10 {
				t.Errorf("PEMBA_SEED=%d: %s: got %d served requests, want at least 10", seed, name, served)
			}
		}
	})
}
