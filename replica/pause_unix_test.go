//go:build unix

package replica

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/test/faultproxy"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/tuple"
)

const pausedStaleness = 200 * time.Millisecond

// TestMain lets the test binary be the service of TestCheck_AfterAPauseOfTheService.
func TestMain(m *testing.M) {
	if addr := os.Getenv("PEMBA_TEST_SERVICE"); addr != "" {
		if err := serve(addr); err != nil {
			fmt.Println(err)
		}
		return
	}
	os.Exit(m.Run())
}

// serve reads one check per line, and prints each decision with the number of local decisions so far.
func serve(addr string) error {
	c, err := client.Dial(client.Config{Addrs: []string{addr}, Timeout: 50 * time.Millisecond})
	if err != nil {
		return err
	}
	r, err := Open(context.Background(), c, Config{MaxStaleness: pausedStaleness})
	if err != nil {
		return err
	}
	for queries := bufio.NewScanner(os.Stdin); queries.Scan(); {
		q, err := tuple.ParseTuple(queries.Text())
		if err != nil {
			return err
		}
		a, _ := r.Decide(context.Background(), client.Check{Object: q.Object, Permission: q.Relation, Subject: q.Subject})
		fmt.Println(a.Decision, r.Status().Local)
	}
	return nil
}

// A service is suspended for longer than MaxStaleness, and cannot reach the server when it resumes. Its first
// decision must not be based on the data from before the suspension.
func TestCheck_AfterAPauseOfTheService(t *testing.T) {
	if testing.Short() {
		t.Skip("stops and continues a real process")
	}
	t.Parallel()

	w := newWorld(t, "document:a#viewer@user:ann")
	proxy := faultproxy.Start(t, w.server.Addr())
	service := exec.Command(os.Args[0])
	service.Env = append(os.Environ(), "PEMBA_TEST_SERVICE="+proxy.Addr())
	queries, err := service.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	out, err := service.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}

	if err := service.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = service.Process.Kill()
		_ = service.Wait()
	})

	outputLines := bufio.NewScanner(out)
	sendCheck := func() {
		if _, err := io.WriteString(queries, "document:a#view@user:ann\n"); err != nil {
			t.Fatal(err)
		}
	}
	readResult := func() string {
		if !outputLines.Scan() {
			t.Fatalf("the service has ended: %v", outputLines.Err())
		}
		return outputLines.Text()
	}
	signal := func(s os.Signal) {
		if err := service.Process.Signal(s); err != nil {
			t.Fatal(err)
		}
	}

	harness.Eventually(t, "a local answer", func() bool { sendCheck(); return readResult() == "allowed 1" })

	signal(syscall.SIGSTOP)
	if _, err := syscall.Wait4(service.Process.Pid, nil, syscall.WUNTRACED, nil); err != nil { // until all threads have stopped
		t.Fatal(err)
	}
	proxy.Hang()
	w.remove("document:a#viewer@user:ann")
	sendCheck()
	<-time.After(pausedStaleness)

	signal(syscall.SIGCONT)
	if a := readResult(); strings.HasPrefix(a, "allowed") {
		t.Errorf("%s by the copy from before the pause", a)
	}

	proxy.Resume()
	harness.Eventually(t, "the revocation", func() bool { sendCheck(); return strings.HasPrefix(readResult(), "denied") })
}
