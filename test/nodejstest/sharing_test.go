//go:build external

package nodejstest

import (
	"io"
	"log/slog"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/server"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/process"
)

const sharing = "../../examples/sharing/"

func TestSharingExamples(t *testing.T) {
	for language, command := range map[string][]string{"Python": {"python3", "service.py"}, "TypeScript": {"node", "dist/service.js"}} {
		t.Run(language, func(t *testing.T) {
			node := openSharing(t, "")
			s := startService(t, command, node.Addr())
			for _, step := range []struct {
				user, method, path string
				status             int
				body               string
			}{
				{"", "GET", "/documents/plan", 401, ""},
				{"ann", "GET", "/documents/a%20b", 400, ""},
				{"ben", "GET", "/documents/plan", 403, ""},
				{"ben", "GET", "/documents/menu", 200, "menu"}, // the service passes the address that the caveat needs
				{"ben", "GET", "/documents/prices", 403, ""},
				{"ben", "GET", "/documents/salaries", 403, ""}, // a conditional answer counts as denied
				{"ben", "PUT", "/documents/plan/readers/ben", 403, ""},
				{"ann", "PUT", "/documents/plan/readers/ben", 200, ""},
				{"ben", "GET", "/documents/plan", 200, "plan"},
				{"ben", "GET", "/documents", 200, `["menu","plan"]`},
				{"ann", "DELETE", "/documents/plan/readers/ben", 200, ""},
				{"ben", "GET", "/documents/plan", 403, ""},
				{"ben", "GET", "/documents", 200, `["menu"]`},
			} {
				if status, body := s.ask(t, step.user, step.method, step.path); status != step.status || !strings.Contains(body, step.body) {
					t.Errorf("%s %s as %q: %d %s, want %d %s", step.method, step.path, step.user, status, body, step.status, step.body)
				}
			}

			// Another cluster at the same address would allow these requests if they came without the token.
			node.Close()
			if status, _ := s.ask(t, "ann", "GET", "/documents/plan"); status != 503 {
				t.Errorf("without pemba: got the status %d, want 503", status)
			}
			openSharing(t, node.Addr())
			for _, path := range []string{"/documents/plan", "/documents"} {
				// Repeat the request until it reaches pemba, because the service may not have reconnected yet.
				for before := s.refusedTokens(t); s.refusedTokens(t) == before; {
					if status, _ := s.ask(t, "ann", "GET", path); status != 503 {
						t.Fatalf("%s with the token of another cluster: got status %d, want 503", path, status)
					}
				}
			}
		})
	}
}

func openSharing(t *testing.T, addr string) *server.Server {
	node, err := server.Open(t.Context(), server.Config{Addr: addr, DataDir: t.TempDir(), Load: sharing + "policy.yaml", Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { node.Close() })
	return node
}

// A service is a running process of the example application.
type service struct{ url, logFile string }

func startService(t *testing.T, command []string, pemba string) service {
	log, err := os.Create(filepath.Join(t.TempDir(), "log"))
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	cmd := exec.Command(command[0], command[1], "127.0.0.1:0")
	cmd.Dir, cmd.Stderr, cmd.Env = sharing, log, append(os.Environ(), "PEMBA_ADDR="+pemba)
	t.Cleanup(func() {
		if t.Failed() {
			t.Log(harness.ReadFile(t, log.Name()))
		}
	})
	return service{process.Start(t, cmd).Await(`(.+)\n`), log.Name()}
}

// ask returns the status of a response, and its body without spaces.
func (s service) ask(t *testing.T, user, method, path string) (int, string) {
	r, err := http.NewRequestWithContext(t.Context(), method, s.url+path, nil)
	if err != nil {
		t.Fatal(err)
	}
	r.Header.Set("X-User", user)
	reply, err := http.DefaultClient.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer reply.Body.Close()
	body, err := io.ReadAll(reply.Body)
	if err != nil {
		t.Fatal(err)
	}
	return reply.StatusCode, strings.ReplaceAll(string(body), " ", "")
}

func (s service) refusedTokens(t *testing.T) int {
	text := harness.ReadFile(t, s.logFile)
	return strings.Count(text, "token")
}
