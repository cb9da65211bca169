//go:build unix

package main

import (
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/test/freeport"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/process"
)

// fullPipe returns a pipe on which every write blocks.
func fullPipe(t *testing.T) *os.File {
	t.Helper()
	reader, writer, err := os.Pipe()
	harness.NoError(t, err)
	t.Cleanup(func() { reader.Close() })

	descriptor := int(writer.Fd())
	harness.NoError(t, syscall.SetNonblock(descriptor, true))
	for err == nil {
		_, err = syscall.Write(descriptor, make([]byte, 512))
	}
	harness.NoError(t, syscall.SetNonblock(descriptor, false))
	return writer
}

// closedPipe returns a pipe on which every write raises SIGPIPE.
func closedPipe(t *testing.T) *os.File {
	t.Helper()
	reader, writer, err := os.Pipe()
	harness.NoError(t, err)
	harness.NoError(t, reader.Close())
	return writer
}

// startWithOutput starts pemba with both output streams on pipe, and with gRPC's log turned on.
func startWithOutput(t *testing.T, pipe *os.File, args ...string) *process.Process {
	t.Helper()
	defer pipe.Close()

	cmd := exec.Command("pemba", args...)
	cmd.Env = append(os.Environ(), "GRPC_GO_LOG_SEVERITY_LEVEL=info")
	cmd.Stdout = pipe
	cmd.Stderr = pipe
	return process.Start(t, cmd)
}

// awaitPage waits until a GET request succeeds with a body that matches pattern.
func awaitPage(t *testing.T, p *process.Process, url, pattern string) {
	t.Helper()
	request := harness.Must(http.NewRequestWithContext(harness.Context(t), http.MethodGet, url, nil))
	request.Close = true

	p.Eventually(url+" succeeds and matches "+pattern, func() bool {
		response, err := http.DefaultClient.Do(request)
		if err != nil {
			return false
		}
		defer response.Body.Close()

		body, err := io.ReadAll(response.Body)
		return err == nil && response.StatusCode == http.StatusOK && regexp.MustCompile(pattern).Match(body)
	})
}

func TestBrokenLog_StopsNoServer(t *testing.T) {
	if testing.Short() {
		t.Skip("each process waits for its log before it exits")
	}
	routes := harness.WriteFile(t, filepath.Join(t.TempDir(), "routes.yaml"), `original_request: forwarded-headers
subject: {type: user, header: X-User}
routes: [{match: "GET /", public: true}]
`)

	for _, c := range []struct {
		name    string
		newPipe func(*testing.T) *os.File
		metric  string
	}{
		{"blocked", fullPipe, "pemba_log_dropped_total 0"},
		{"closed", closedPipe, "pemba_log_dropped_total [1-9]"},
	} {
		t.Run(c.name+"/serve", func(t *testing.T) {
			addr := freeport.Addr()
			admin := freeport.Addr()
			node := startWithOutput(t, c.newPipe(t), "serve", "--data-dir", t.TempDir(), "--listen", addr, "--admin-addr", admin, "--slow-request-threshold", "1ns")
			awaitPage(t, node, "http://"+addr+"/healthz", "")

			if status, _, stderr := pemba("", "tenant", "create", "shop", "--addr", addr, "--timeout", "1m"); status != cli.ExitOK {
				t.Errorf("got the status %d and %q, want a successful write", status, stderr)
			}
			awaitPage(t, node, "http://"+admin+"/metrics", c.metric)
			node.Stop(syscall.SIGTERM, cli.ExitOK)
		})

		t.Run(c.name+"/play", func(t *testing.T) {
			addr := freeport.Addr()
			play := startWithOutput(t, c.newPipe(t), "play", "--no-open", "--listen", addr)
			awaitPage(t, play, "http://"+addr+"/healthz", "")
			play.Stop(syscall.SIGTERM, cli.ExitOK)
		})

		t.Run(c.name+"/forward-auth", func(t *testing.T) {
			admin := freeport.Addr()
			gateway := startWithOutput(t, c.newPipe(t), "forward-auth", "--routes", routes, "--addr", "127.0.0.1:1", "--listen", "127.0.0.1:0", "--admin-addr", admin)
			awaitPage(t, gateway, "http://"+admin+"/readyz", "")
			awaitPage(t, gateway, "http://"+admin+"/metrics", c.metric)
			gateway.Stop(syscall.SIGTERM, cli.ExitOK)
		})
	}
}

func TestBrokenLog_DoesNotBlockTheFinalError(t *testing.T) {
	if testing.Short() {
		t.Skip("each process waits for its log before it exits")
	}

	commands := map[string]*process.Process{}
	for _, line := range []string{"serve --unknown", "forward-auth", "sync follow", "migrate openfga http://127.0.0.1:1 --follow --parallel 0"} {
		commands[line+", blocked"] = startWithOutput(t, fullPipe(t), strings.Fields(line)...)
		commands[line+", closed"] = startWithOutput(t, closedPipe(t), strings.Fields(line)...)
	}

	for name, command := range commands {
		if got := command.Wait(); got != cli.ExitError {
			t.Errorf("%s: got the exit status %d, want %d", name, got, cli.ExitError)
		}
	}
}

// A command that prints data must still end when its reader does, as in "pemba tuple watch | head".
func TestBrokenLog_StillEndsOtherCommands(t *testing.T) {
	if got := startWithOutput(t, closedPipe(t), "version").Wait(); got != -1 {
		t.Errorf("got the exit status %d, want SIGPIPE", got)
	}
}
