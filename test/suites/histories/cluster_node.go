//go:build linux

package histories

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/pemba-authz/pemba/internal/wait"
)

// A program is a built pemba binary.
type program struct {
	path   string
	faulty bool // built with the tag "faults"
}

// A node is a process of a cluster with its data directory. It keeps its ID when it is replaced.
type node struct {
	id      string
	index   int // index in cluster.nodes and network.sandboxes
	sandbox *sandbox
	// grpc and raft are the node's original addresses for clients and for other nodes. Faults can move a
	// node, so use currentAddr to get the addresses in use.
	grpc           string
	raft           string
	dir            string       // holds the data, the log and the control files
	addressChanges atomic.Int64 // the number of address changes
	starts         atomic.Int64 // the number of calls of start

	// isEdge is true if the process is an edge instead of a cluster member. An edge's index is valid only in
	// cluster.conns.
	isEdge bool

	// wasCorrupt is set once a fault may have corrupted one of the node's files.
	wasCorrupt atomic.Bool

	// program, if set, is the path of a binary that this node runs instead of the cluster's binary.
	program string
	// env holds environment variables for this node only. They are added to the cluster's variables.
	env []string

	mu      sync.Mutex  // guards process
	process *processRun // nil while the node is not started
}

// A processRun is one run of a node's process.
type processRun struct {
	cmd          *exec.Cmd
	logStart     int64         // the offset of its output in the log file
	ended        chan struct{} // closed after the process has ended
	exitExpected bool          // the process is expected to end; guarded by node.mu
	stopped      bool          // the process is suspended by SIGSTOP; guarded by node.mu
}

// currentAddr translates one of the node's original addresses to its current address. Each address change
// increments the port. The increment wraps at 1,000, which keeps the port below the ephemeral range.
func (n *node) currentAddr(addr string) string {
	host, text, _ := net.SplitHostPort(addr)
	port, _ := strconv.Atoi(text)
	return net.JoinHostPort(host, fmt.Sprint(port+int(n.addressChanges.Load())%1000))
}

// name returns the node's ID.
func (n *node) name() string { return n.id }

// disk returns the mount point of the node's own disk, or a plain directory if it has no disk.
func (n *node) disk() string    { return filepath.Join(n.dir, "disk") }
func (n *node) dataDir() string { return filepath.Join(n.disk(), "data") }
func (n *node) logFile() string { return filepath.Join(n.dir, "log") }

// control returns the node's fault control directory. Creating a file there turns on a hook of package
// faulty.
func (n *node) control() string { return filepath.Join(n.dir, "control") }

// start runs binary in the node's sandbox and appends its output to the node's log file.
func (n *node) start(binary string, args, env []string) error {
	n.starts.Add(1)
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.process != nil {
		return fmt.Errorf("node %s runs", n.id)
	}

	log, err := os.OpenFile(n.logFile(), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer log.Close()
	logStart, err := log.Seek(0, io.SeekEnd)
	if err != nil {
		return err
	}

	cmd := exec.Command(binary, args...)
	cmd.Env = append(os.Environ(), env...)
	cmd.Stdout, cmd.Stderr = log, log
	if err := n.sandbox.start(cmd); err != nil {
		return fmt.Errorf("start node %s: %w", n.id, err)
	}

	l := &processRun{cmd: cmd, logStart: logStart, ended: make(chan struct{})}
	n.process = l
	go func() {
		_ = cmd.Wait()
		close(l.ended)
	}()
	return nil
}

// current returns the node's process, or nil if the node is not started.
func (n *node) current() *processRun {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.process
}

// signal sends sig to the node's process. If expectExit is set, the end of the process is no longer
// reported as a violation.
func (n *node) signal(sig syscall.Signal, expectExit bool) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.process == nil {
		return fmt.Errorf("node %s does not run", n.id)
	}
	n.process.exitExpected = n.process.exitExpected || expectExit
	n.process.stopped = sig == syscall.SIGSTOP
	err := n.process.cmd.Process.Signal(sig)
	if errors.Is(err, os.ErrProcessDone) {
		return nil
	}
	return err
}

// expectExit marks the process as expected to end.
func (n *node) expectExit() {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.process != nil {
		n.process.exitExpected = true
	}
}

// isRunning reports whether the node has been started and is not suspended.
func (n *node) isRunning() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.process != nil && !n.process.stopped
}

// hasExited reports whether the node's process has exited and has not yet been cleaned up by n.end.
func (n *node) hasExited() bool {
	l := n.current()
	if l == nil {
		return false
	}
	select {
	case <-l.ended:
		return true
	default:
		return false
	}
}

// output returns what the node's current process has written. It returns "" if that cannot be read.
func (n *node) output() string {
	l := n.current()
	text, err := os.ReadFile(n.logFile())
	if l == nil || err != nil {
		return ""
	}
	return string(text[l.logStart:])
}

// nodeTimeout limits every wait for a node. It is generous because test machines can be busy.
const nodeTimeout = 2 * time.Minute

// end waits for the node's process to exit, and kills it if it is still running after the given time. It
// returns the exit status, which is -1 if a signal ended the process.
func (n *node) end(wait time.Duration) int {
	l := n.current()
	if l == nil {
		return 0
	}
	select {
	case <-l.ended:
	case <-time.After(wait):
		_ = l.cmd.Process.Kill()
		<-l.ended
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.process = nil
	return l.cmd.ProcessState.ExitCode()
}

// kill sends SIGKILL to the node's process and waits until it has ended.
func (n *node) kill() error {
	if err := n.signal(syscall.SIGKILL, true); err != nil {
		return err
	}
	n.end(nodeTimeout)
	return nil
}

// unexpectedExit returns a description if the node's process has ended unexpectedly, and otherwise "".
func (n *node) unexpectedExit() string {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.process == nil || n.process.exitExpected {
		return ""
	}
	select {
	case <-n.process.ended:
		return fmt.Sprintf("node %s ended by itself: %v\n%s", n.id, n.process.cmd.ProcessState, n.tail(30))
	default:
		return ""
	}
}

// tail returns the last lines of the node's log.
func (n *node) tail(lines int) string {
	text, err := os.ReadFile(n.logFile())
	if err != nil {
		return err.Error()
	}
	all := strings.Split(strings.TrimSpace(string(text)), "\n")
	return strings.Join(all[max(0, len(all)-lines):], "\n")
}

// wipe removes the data directory.
func (n *node) wipe() error { return os.RemoveAll(n.sandbox.path(n.dataDir())) }

// retryUntil calls f every few milliseconds until it returns nil. When ctx ends, it
// returns f's last error.
func retryUntil(ctx context.Context, f func() error) error {
	for {
		err := f()
		if err == nil {
			return nil
		}
		if !wait.Sleep(ctx, 20*time.Millisecond) {
			return errors.Join(err, ctx.Err())
		}
	}
}

// indexesExcept returns the indexes from 0 to n-1, leaving out the given ones.
func indexesExcept(n int, except ...int) []int {
	var out []int
	for i := range n {
		if !slices.Contains(except, i) {
			out = append(out, i)
		}
	}
	return out
}

// expectNoExit reverses expectExit.
func (n *node) expectNoExit() {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.process != nil {
		n.process.exitExpected = false
	}
}
