//go:build unix

package process

import (
	"fmt"
	"os/exec"
	"runtime"
	"strings"
	"syscall"
	"testing"
)

// A stoppedTest records why a helper has stopped a test.
type stoppedTest struct {
	*testing.T
	message string
}

func (s *stoppedTest) Fatalf(format string, args ...any) {
	s.message = fmt.Sprintf(format, args...)
	runtime.Goexit()
}

func TestProcess_StopsTheTestIfItMisbehaves(t *testing.T) {
	for _, c := range []struct {
		name, script string
		use          func(*Process)
		want         string // empty if the test must continue
	}{
		{"prints and ends", "echo ready", func(p *Process) { p.Wait(); p.Await("ready") }, ""},
		{"ends before it prints", "exit 3", func(p *Process) { p.Await("ready") }, "got exit status 3"},
		{"ends before a signal", "exit 0", func(p *Process) { p.Wait(); p.Stop(syscall.SIGTERM, 0) }, "already finished"},
		{"ends with another status", "exec sleep 600", func(p *Process) { p.Stop(syscall.SIGTERM, 0) }, "want exit status 0"},
	} {
		test, done := &stoppedTest{T: t}, make(chan struct{})
		go func() {
			defer close(done)
			c.use(Start(test, exec.Command("sh", "-c", c.script)))
		}()
		<-done
		if (test.message == "") != (c.want == "") || !strings.Contains(test.message, c.want) {
			t.Errorf("%s: got the failure %q, want %q", c.name, test.message, c.want)
		}
	}
}
