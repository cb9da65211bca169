//go:build external && unix

package compatibility

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/internal/iam/credential"
	"github.com/pemba-authz/pemba/internal/testing/harness"
)

const (
	// masterKey is the IAM's master key in all fixtures. It is not a secret.
	masterKey = "0000000000000000000000000000000000000000000000000000000000000000"
	// forever is a retention of 100 years, so that the age of a fixture does not matter.
	forever = "876000h"
	// ownerKey is the file with the key of the service account that owns the IAM's organization.
	ownerKey = "owner.json"
)

// A node is a process of "pemba serve". Relative paths in its flags and in commands refer to dir.
type node struct {
	t    *testing.T
	dir  string
	addr string
	cmd  *exec.Cmd
	// exited is closed when the process has ended. Only then may log be read.
	exited chan struct{}
	log    bytes.Buffer
	// iamToken is a token of the owner, or empty before the first call of the IAM.
	iamToken string
}

// command prepares a command of the binary under test.
func command(t *testing.T, dir string, args ...string) *exec.Cmd {
	t.Helper()
	binary := os.Getenv("PEMBA_BINARY")
	if binary == "" {
		t.Fatal(`PEMBA_BINARY is not set; run "make integration ONLY=compatibility"`)
	}
	cmd := exec.Command(binary, args...)
	cmd.Dir = dir
	cmd.Env = []string{"HOME=" + dir, "PEMBA_TIMEOUT=1m"}
	return cmd
}

// output runs cmd, and returns its standard output without surrounding space.
func output(t *testing.T, cmd *exec.Cmd) string {
	t.Helper()
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	stdout, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s: %v\n%s%s", cmd, err, stdout, &stderr)
	}
	return strings.TrimSpace(string(stdout))
}

// start starts a node that keeps all history unless flags say otherwise, and waits until it is ready. The node takes no
// snapshot when it stops.
func start(t *testing.T, dir string, flags ...string) *node {
	t.Helper()
	addrFile := filepath.Join(t.TempDir(), "addr")
	n := &node{t: t, dir: dir, exited: make(chan struct{})}
	n.cmd = command(t, dir, slices.Concat([]string{
		"serve", "--listen", "127.0.0.1:0", "--addr-file", addrFile, "--admin-addr", "off", "--shutdown-timeout", "0",
	}, flags)...)
	n.cmd.Env = append(n.cmd.Env, "PEMBA_IAM_MASTER_KEY="+masterKey, "PEMBA_HISTORY_RETENTION="+forever, "PEMBA_AUDIT_KEEP="+forever)
	n.cmd.Stderr = &n.log
	harness.NoError(t, n.cmd.Start())
	go func() {
		_ = n.cmd.Wait() // stop reads the exit status.
		close(n.exited)
	}()
	t.Cleanup(func() {
		_ = n.cmd.Process.Kill() // The process may have ended.
		<-n.exited
		if t.Failed() {
			t.Logf("the log of the node:\n%s", &n.log)
		}
	})
	harness.Eventually(t, "the node is ready", func() bool {
		select {
		case <-n.exited:
			t.Fatalf("got %s, want a running node", n.cmd.ProcessState)
		default:
		}
		addr, err := os.ReadFile(addrFile)
		n.addr = strings.TrimSpace(string(addr))
		return err == nil
	})
	return n
}

func (n *node) stop() {
	n.t.Helper()
	harness.NoError(n.t, n.cmd.Process.Signal(syscall.SIGTERM))
	<-n.exited
	if !n.cmd.ProcessState.Success() {
		n.t.Fatalf("stop the node: got %s, want success", n.cmd.ProcessState)
	}
}

// run runs a command against the node, and returns its output.
func (n *node) run(args ...string) string {
	n.t.Helper()
	cmd := command(n.t, n.dir, args...)
	cmd.Env = append(cmd.Env, "PEMBA_ADDR="+n.addr, "PEMBA_IAM_KEY_FILE="+ownerKey)
	return output(n.t, cmd)
}

// A document is a JSON object.
type document = map[string]any

// call sends a request over HTTP, and returns the answer with the additional field "http_status". The request has the
// method GET if body is empty. Requests to the IAM come from its owner.
func (n *node) call(path, body string) document {
	n.t.Helper()
	method := http.MethodPost
	if body == "" {
		method = http.MethodGet
	}
	request, err := http.NewRequestWithContext(harness.Context(n.t), method, "http://"+n.addr+path, strings.NewReader(body))
	harness.NoError(n.t, err)
	request.Header.Set("Content-Type", "application/json")
	if strings.HasPrefix(path, "/pemba.iam.") {
		if n.iamToken == "" {
			n.iamToken = n.signIn()
		}
		request.Header.Set("Authorization", "Bearer "+n.iamToken)
	}
	response, err := http.DefaultClient.Do(request)
	harness.NoError(n.t, err)
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	harness.NoError(n.t, err)
	answer := document{"http_status": float64(response.StatusCode)}
	if len(text) > 0 {
		if err := json.Unmarshal(text, &answer); err != nil {
			n.t.Fatalf("%s: got %s, want a JSON object: %v", path, text, err)
		}
	}
	return answer
}

// signIn returns an IAM token of the owner. It signs the assertion with the node's time, which is not that of
// this machine if the machine's clock is behind the fixture's.
func (n *node) signIn() string {
	n.t.Helper()
	now, err := time.Parse(time.RFC3339Nano, fmt.Sprint(n.call(checkPath, question("default", "doc:memo", "ann", latest))["decisionTime"]))
	harness.NoError(n.t, err)
	key, err := credential.ParseKeyFile([]byte(readFile(n.t, n.dir, ownerKey)))
	harness.NoError(n.t, err)
	assertion, err := key.Assertion(now, credential.VendorAudience)
	harness.NoError(n.t, err)
	answer := n.call("/iam/v1/tokens", fmt.Sprintf(`{"jwt": %q}`, assertion))
	token, ok := answer["iamToken"].(string)
	if !ok {
		n.t.Fatalf("got %v, want an IAM token for the owner's key", answer)
	}
	return token
}
