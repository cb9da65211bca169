//go:build linux

package histories

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"syscall"
)

// A sandbox is the environment in which a node runs. It is an OS thread of this process, optionally with its
// own network and mount namespaces. Child processes started from the thread inherit its namespaces. The
// kernel kills them when the thread ends, so they cannot outlive the test.
type sandbox struct {
	ip   string
	tid  int // the kernel's ID of the thread
	work chan func()
	quit chan struct{}
}

// newSandbox starts a sandbox whose thread calls unshare(2) with flags. Call close to end it.
func newSandbox(ip string, flags int) (*sandbox, error) {
	s := &sandbox{ip: ip, work: make(chan func()), quit: make(chan struct{})}
	started := make(chan error)
	go func() {
		runtime.LockOSThread() // never unlocked, so the thread ends with the goroutine
		s.tid = syscall.Gettid()
		var err error
		if flags != 0 {
			err = syscall.Unshare(flags)
		}
		if err == nil && flags&syscall.CLONE_NEWNS != 0 {
			err = syscall.Mount("", "/", "", syscall.MS_REC|syscall.MS_PRIVATE, "")
		}
		started <- err
		for {
			select {
			case f := <-s.work:
				f()
			case <-s.quit:
				return
			}
		}
	}()
	if err := <-started; err != nil {
		s.close()
		return nil, fmt.Errorf("unshare: %w", err)
	}
	return s, nil
}

// errSandboxClosed is returned by methods of a closed sandbox.
var errSandboxClosed = errors.New("the sandbox is closed")

// do runs f on the sandbox's thread.
func (s *sandbox) do(f func() error) error {
	done := make(chan error)
	select {
	case s.work <- func() { done <- f() }:
		return <-done
	case <-s.quit:
		return errSandboxClosed
	}
}

func (s *sandbox) close() { close(s.quit) }

// run runs a command in the sandbox and waits for it. The command is split at white space.
func (s *sandbox) run(command string) error {
	words := strings.Fields(command)
	cmd := exec.Command(words[0], words[1:]...)
	var out strings.Builder
	cmd.Stdout, cmd.Stderr = &out, &out
	if err := s.do(cmd.Start); err != nil {
		return fmt.Errorf("%s: %w", command, err)
	}
	if err := cmd.Wait(); err != nil {
		return fmt.Errorf("%s: %w: %s", command, err, strings.TrimSpace(out.String()))
	}
	return nil
}

// start starts cmd in the sandbox. The process is killed when the sandbox is closed.
func (s *sandbox) start(cmd *exec.Cmd) error {
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
	return s.do(cmd.Start)
}

// path translates a path inside the sandbox, which may have its own mounts, to a path that the rest
// of this process can open.
func (s *sandbox) path(name string) string {
	return filepath.Join(fmt.Sprintf("/proc/self/task/%d/root", s.tid), name)
}

// errNotRoot is returned by canUnshare if the process lacks root privileges.
var errNotRoot = errors.New("only root can give each node a network of its own, and cut it")

// canUnshare returns an error if this process cannot give nodes their own networks. The first call finds out
// by creating a network.
var canUnshare = sync.OnceValue(func() error {
	if os.Geteuid() != 0 {
		return errNotRoot
	}
	w, err := newSwitchedNetwork(1)
	if err != nil {
		return fmt.Errorf("separate networks: %w", err)
	}
	w.close()
	return nil
})
