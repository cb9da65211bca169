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

// A sandbox is the environment of a node: a thread of this process, optionally with its
// own network and mount namespace. Processes that the thread starts inherit both.
// They disappear with the thread, even if this process is killed.
type sandbox struct {
	ip   string
	tid  int // of the thread
	work chan func()
	quit chan struct{}
}

// newSandbox starts the thread with the flags of unshare(2). close ends it.
func newSandbox(ip string, flags int) (*sandbox, error) {
	s := &sandbox{ip: ip, work: make(chan func()), quit: make(chan struct{})}
	started := make(chan error)
	go func() {
		runtime.LockOSThread() // never unlocked, so the thread ends with the goroutine
		s.tid = syscall.Gettid()
		err := error(nil)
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

// run runs a command at the sandbox and waits for it.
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

// start starts cmd at the sandbox. It is killed when the sandbox closes.
func (s *sandbox) start(cmd *exec.Cmd) error {
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
	return s.do(cmd.Start)
}

// path returns the path under which this process sees a file of the sandbox, whose
// mounts may differ.
func (s *sandbox) path(name string) string {
	return filepath.Join(fmt.Sprintf("/proc/self/task/%d/root", s.tid), name)
}

// errNotRoot says why nodes cannot have their own networks and mounts.
var errNotRoot = errors.New("only root can give each node a network of its own, and cut it")

// canUnshare returns why nodes cannot have their own networks, or nil. It tries
// once.
var canUnshare = sync.OnceValue(func() error {
	if os.Geteuid() != 0 {
		return errNotRoot
	}
	w, err := separate(1)
	if err != nil {
		return fmt.Errorf("separate networks: %w", err)
	}
	w.close()
	return nil
})
