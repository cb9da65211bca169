package bench

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"syscall"
)

// A Node is a "pemba serve" process that a benchmark has started. It keeps its data in a temporary directory,
// unless its flags include --database or --follow.
type Node struct {
	// Addr is the address on which the node serves clients.
	Addr string

	binary, dir string
	flags       []string
	cmd         *exec.Cmd
}

// readyLine matches the line that a node prints when it is ready, and captures its address.
var readyLine = regexp.MustCompile(`serves gRPC on (\S+),`)

// StartNode starts a node on a free loopback port and waits until it is ready. The node is killed when
// ctx ends. The caller must call Close.
func StartNode(ctx context.Context, binary string, flags ...string) (*Node, error) {
	dir, err := os.MkdirTemp("", "pemba-bench-*")
	if err != nil {
		return nil, err
	}
	n := &Node{binary: binary, dir: dir, flags: flags}
	if err := n.Start(ctx); err != nil {
		n.Close()
		return nil, err
	}
	return n, nil
}

// Start restarts the node after Stop and waits until it is ready. Addr may change.
func (n *Node) Start(ctx context.Context) error {
	args := append([]string{"serve", "--listen", "127.0.0.1:0", "--admin-addr", "off"}, n.flags...)
	if !slices.Contains(n.flags, "--log-level") {
		args = append(args, "--log-level", "warn")
	}
	if !slices.Contains(n.flags, "--database") && !slices.Contains(n.flags, "--follow") {
		args = append(args, "--data-dir", n.dir)
	}
	n.cmd = exec.CommandContext(ctx, n.binary, args...)
	// Remove the user's PEMBA_ variables, which could make the node join a real cluster or write to that
	// cluster's backups.
	n.cmd.Env = slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, "PEMBA_") })
	n.cmd.Stderr = nodeLog{}
	out, err := n.cmd.StdoutPipe()
	if err == nil {
		err = n.cmd.Start()
	}
	if err != nil {
		return fmt.Errorf("start a server: %w", err)
	}
	line, _ := bufio.NewReader(out).ReadString('\n')
	ready := readyLine.FindStringSubmatch(line)
	if ready == nil {
		return errors.New("the server did not become ready")
	}
	go func() { _, _ = io.Copy(io.Discard, out) }()
	n.Addr = ready[1]
	return nil
}

// nodeLog copies a node's log to standard error. It drops Raft's lines, which would complain about
// nodes that the benchmark has stopped on purpose.
type nodeLog struct{}

func (nodeLog) Write(text []byte) (int, error) {
	for line := range bytes.Lines(text) {
		if !bytes.Contains(line, []byte(" from=raft ")) {
			_, _ = os.Stderr.Write(line)
		}
	}
	return len(text), nil
}

// Process returns the node's current process.
func (n *Node) Process() *os.Process { return n.cmd.Process }

// Stop shuts the node down gracefully.
func (n *Node) Stop() { n.end(syscall.SIGTERM) }

// Close kills the node and removes its data.
func (n *Node) Close() {
	n.end(os.Kill)
	_ = os.RemoveAll(n.dir)
}

func (n *Node) end(signal os.Signal) {
	// Errors only mean that the process has already ended.
	if n.cmd.Process != nil {
		_ = n.cmd.Process.Signal(signal)
		_ = n.cmd.Wait()
	}
}

// FreeAddress returns an unused loopback address. Another program may take it before it is used.
func FreeAddress() (string, error) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return "", err
	}
	defer l.Close()
	return l.Addr().String(), nil
}
