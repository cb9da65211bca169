//go:build external

package gateways

import (
	"bufio"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/iam/oidc/oidctest"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/process"
)

func TestMain(m *testing.M) { process.Main(m) }

// timeout bounds each wait. Only a test that fails reaches it.
const timeout = 2 * time.Minute

// moreRoutes adds a public catch-all, a checked one that Ben passes, and their exceptions to the example's routes.
const moreRoutes = `  - {match: "/", public: true}
  - {match: "/documents/", object: "document:plan", permission: view}
  - {match: "GET /admin", object: "document:admin", permission: view}
  - {match: "GET /files/{id}/", object: "document:{id}", permission: view}
  - {match: "GET /documents/{id}/{slug}", object: "document:{id}", permission: view}
  - {match: "GET /documents/{id}/preview", public: true}
  - {match: "GET /feeds/{id}", object: "document:{id}", permission: view, websocket: true}
  - {match: "PUT /drafts/{id}", object: "document:{id}", permission: delete}
  - {match: "POST /documents/{id}/acl/share", object: "document:{id}", permission: delete}
  - {match: "GET /socket", public: true, websocket: true}
  - {match: "internal.example.com/", object: "document:internal", permission: view}
`

// A site is a node and "pemba forward-auth", whose key has only the check scope.
type site struct {
	node     *process.Node
	auth     *process.Process
	authAddr string
	// ben is Ben's Authorization header.
	ben string
}

// newSite starts a site with the example's policy and routes. Ben may view only the plan.
func newSite(t testing.TB, decisionTimeout time.Duration) *site {
	t.Helper()
	issuer := oidctest.New(t)
	s := startSite(t, examples+"policy.yaml", example(t, "routes.yaml", "https://login.example.com", issuer.URL)+moreRoutes, decisionTimeout)
	s.ben = "Authorization: Bearer " + issuer.Token(map[string]any{"sub": "ben", "aud": "documents-api", "exp": time.Now().Add(24 * time.Hour).Unix()})
	return s
}

func startSite(t testing.TB, policyFile, routesText string, decisionTimeout time.Duration) *site {
	t.Helper()
	s, dir := &site{}, t.TempDir()
	keys, key := filepath.Join(dir, "keys"), filepath.Join(dir, "key")
	process.Run(t, process.Pemba(t, "key", "create", "gateway", "--keys-file", keys, "--scopes", "check", "--out", key))
	s.node = process.StartNode(t, process.Pemba(t, "serve", "--data-dir", filepath.Join(dir, "data"), "--keys-file", keys, "--load", policyFile))
	routes := harness.WriteFile(t, filepath.Join(dir, "routes.yaml"), routesText)
	s.auth = process.Start(t, process.Pemba(t, "forward-auth", "--routes", routes, "--addr", s.node.AwaitReady(), "--key-file", key,
		"--listen", "127.0.0.1:0", "--timeout", decisionTimeout.String()))
	s.authAddr = s.auth.Await(`serving subrequests" addr=(\S+)\n`)
	s.auth.Await("loaded the routes")
	return s
}

// example returns a file of the example. replacements holds pairs of an old and a new text.
func example(t testing.TB, name string, replacements ...string) string {
	return strings.NewReplacer(replacements...).Replace(harness.ReadFile(t, examples+name))
}

// nodeScript returns the command for a Node.js script in testdata.
func nodeScript(t testing.TB, name string) *exec.Cmd {
	t.Helper()
	cmd := exec.Command("node", "--input-type=module", "--eval", harness.ReadFile(t, "testdata/"+name))
	// Node.js looks for packages in its working directory.
	cmd.Dir = filepath.Dir(requireEnv(t, "NODE_MODULES"))
	return cmd
}

func requireEnv(t testing.TB, name string) string {
	t.Helper()
	value := os.Getenv(name)
	if value == "" {
		t.Fatalf(`%s is not set; run "make integration ONLY=gateways" or "make integration ONLY=gateways-browser"`, name)
	}
	return value
}

// A response has the status 0 if the request has failed.
type response struct {
	status int
	body   string
	// allowedOrigins joins the values of Access-Control-Allow-Origin.
	allowedOrigins string
}

// send sends a request exactly as it is written. The default host is "app". It uses TLS if addr begins with "https://".
func send(addr string, limit time.Duration, line string, headers ...string) response {
	addr, usesTLS := strings.CutPrefix(addr, "https://")
	conn, err := net.DialTimeout("tcp", addr, limit)
	if err != nil {
		return response{body: err.Error()}
	}
	if usesTLS {
		conn = tls.Client(conn, &tls.Config{InsecureSkipVerify: true}) // Traefik makes up a certificate.
	}
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(limit)) // It fails only on a closed connection.
	text := strings.Join(append([]string{""}, headers...), "\r\n")
	if !strings.Contains(text, "\nHost:") {
		text += "\r\nHost: app"
	}
	fmt.Fprintf(conn, "%s HTTP/1.1%s\r\n\r\n", line, text)
	r, err := http.ReadResponse(bufio.NewReader(conn), &http.Request{Method: strings.Fields(line)[0]})
	if err != nil {
		return response{body: err.Error()}
	}
	if r.StatusCode == http.StatusSwitchingProtocols {
		return response{status: r.StatusCode}
	}
	body, _ := io.ReadAll(r.Body) // A partial body can leak, too.
	return response{r.StatusCode, string(body), strings.Join(r.Header.Values("Access-Control-Allow-Origin"), ",")}
}
