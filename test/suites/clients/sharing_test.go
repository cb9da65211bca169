//go:build external

package clients

import (
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/process"
)

const sharing = "../../../examples/sharing/"

func TestSharingExamples(t *testing.T) {
	t.Parallel()
	for language, command := range map[string][]string{"Python": {"python3", "service.py"}, "TypeScript": {"node", "dist/service.js"}} {
		t.Run(language, func(t *testing.T) {
			t.Parallel()
			node := process.StartNode(t, process.Pemba(t, "serve", "--data-dir", filepath.Join(t.TempDir(), "data"), "--load", sharing+"policy.yaml"))
			cmd := exec.Command(command[0], command[1], "127.0.0.1:0")
			cmd.Dir, cmd.Env = sharing, append(os.Environ(), "PEMBA_ADDR="+node.AwaitReady())
			s := service{process.Start(t, cmd).Await(`(http://.+)\n`)}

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
				{"ben", "GET", "/documents/salaries", 403, ""}, // a conditional decision counts as denied
				{"ben", "PUT", "/documents/plan/readers/ben", 403, ""},
				{"ben", "DELETE", "/documents/menu/readers/ben", 403, ""},
				{"", "PUT", "/documents/plan/readers/ben", 401, ""},
				{"ann", "PUT", "/documents/a%20b/readers/ben", 400, ""},
				{"ann", "PUT", "/documents/plan/readers/*", 400, ""},
				{"ann", "PUT", "/documents/plan/readers/ben", 200, ""},
				{"ben", "GET", "/documents/plan", 200, "plan"},
				{"ben", "GET", "/documents", 200, `["menu","plan"]`},
				{"ann", "DELETE", "/documents/plan/readers/ben", 200, ""},
				{"ben", "GET", "/documents/plan", 403, ""},
				{"ben", "GET", "/documents", 200, `["menu"]`},
			} {
				if status, body := s.request(t, step.user, step.method, step.path); status != step.status || !strings.Contains(body, step.body) {
					t.Errorf("%s %s as %q: %d %s, want %d %s", step.method, step.path, step.user, status, body, step.status, step.body)
				}
			}

			node.Kill()
			var requesters sync.WaitGroup
			for _, path := range []string{"/documents/plan", "/documents"} {
				requesters.Go(func() {
					if status, _ := s.request(t, "ann", "GET", path); status != 503 {
						t.Errorf("%s without pemba: got the status %d, want 503", path, status)
					}
				})
			}
			requesters.Wait()
		})
	}
}

// A service is a running process of the example application.
type service struct{ url string }

// request returns the status of a response, and its body without spaces. If there is no response, it returns 0 and the error.
func (s service) request(t *testing.T, user, method, path string) (int, string) {
	r := harness.Must(http.NewRequestWithContext(t.Context(), method, s.url+path, nil))
	r.Header.Set("X-User", user)
	reply, err := http.DefaultClient.Do(r)
	if err != nil {
		return 0, err.Error()
	}
	defer reply.Body.Close()
	body, err := io.ReadAll(reply.Body)
	if err != nil {
		return 0, err.Error()
	}
	return reply.StatusCode, strings.ReplaceAll(string(body), " ", "")
}
