//go:build unix

package main

import (
	"errors"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/cluster/member"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/test/freeport"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/process"
)

// startLimited runs "pemba serve" as a process with a limit on its open file descriptors. The process
// runs until the test ends or kill is called.
func startLimited(t *testing.T, descriptors, dir string, flags ...string) (s testNode, kill func()) {
	t.Helper()
	node := process.StartNode(t, exec.Command("sh", append([]string{"-c", `ulimit -n ` + descriptors + ` && exec pemba serve "$@"`, "sh",
		"--data-dir", dir, "--node-id", filepath.Base(dir)}, flags...)...))
	return testNode{addr: node.AwaitReady(), log: &node.Output}, node.Kill
}

// These are the first bytes that a client sends on a connection. A server either responds to them or closes
// the connection.
const (
	// clientHello is the preface of HTTP/2, followed by a SETTINGS frame.
	clientHello = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\x00\x00\x00\x04\x00\x00\x00\x00\x00"
	// nodeHello begins a connection to the node port. See package cluster.
	nodeHello = string(rune(member.Protocol)) + "N"
)

// connect opens a connection that stays open until the test ends, and reports whether the server keeps it.
func connect(t *testing.T, addr, hello string) (kept bool) {
	t.Helper()
	conn, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	if _, err = io.WriteString(conn, hello); err == nil {
		if err := conn.SetReadDeadline(time.Now().Add(time.Minute)); err != nil {
			t.Fatal(err)
		}
		_, err = conn.Read(make([]byte, 1))
	}
	if errors.Is(err, os.ErrDeadlineExceeded) {
		t.Fatalf("%s neither serves a new connection nor closes it", addr)
	}
	return err == nil
}

// rejections is the number of connections that a port must close before it counts as full.
const rejections = 10

// fill opens connections until the server closes new ones.
func fill(t *testing.T, addr, hello string) {
	t.Helper()
	for rejected := 0; rejected < rejections; {
		if !connect(t, addr, hello) {
			rejected++
		}
	}
}

// Anybody can open connections without a key, so connections must not use up a node's file descriptors.
func TestServe_ConnectionsLeaveDescriptorsFree(t *testing.T) {
	if testing.Short() {
		t.Skip("floods a real process with connections")
	}
	t.Parallel()

	dir, nodePort, adminPort := t.TempDir(), freeport.Addr(), freeport.Addr()
	s, _ := startLimited(t, "64", filepath.Join(dir, "n1"), "--raft-addr", nodePort, "--admin-addr", adminPort)
	s.admin = adminPort
	startReplica := func() (kill func()) {
		_, kill = startLimited(t, "1024", filepath.Join(dir, "n2"), "--raft-addr", "127.0.0.1:0", "--join", s.addr, "--nonvoter")
		return kill
	}
	killReplica := startReplica()

	client := dialPlaintext(t, s.addr)
	// write writes a schema with a comment of the given size in bytes.
	write := func(comment int) {
		t.Helper()
		schema := crashSchema + "\n// " + strings.Repeat("x", comment)
		if _, err := pb.NewSchemaServiceClient(client).WriteSchema(t.Context(), &pb.WriteSchemaRequest{Schema: schema}); err != nil {
			t.Fatalf("write: %v\n%s", err, s.log)
		}
	}
	write(0)

	// The client port closes its oldest connections to make room.
	for range 200 {
		conn, err := net.Dial("tcp", s.addr)
		harness.NoError(t, err)
		t.Cleanup(func() { conn.Close() })
	}
	// This connection gets its response after all the others have had their turn.
	harness.Eventually(t, "a new connection is served", func() bool { return connect(t, s.addr, clientHello) })
	if status, text := s.get(t, "/readyz"); status != 200 {
		t.Errorf("/readyz: status %d, %s", status, text)
	}

	killReplica()
	// The new node becomes ready only if its connections are accepted.
	startReplica()()

	fill(t, nodePort, nodeHello)
	// Write enough for a snapshot, which is taken after 64 MiB.
	for range 140 {
		write(500_000)
	}
	harness.Eventually(t, "the node has taken a snapshot", func() bool {
		reply, err := pb.NewClusterServiceClient(client).GetStatus(t.Context(), &pb.GetStatusRequest{})
		if err != nil {
			t.Fatal(err)
		}
		return reply.GetSnapshotIndex() > 0
	})

	if n := strings.Count(s.log.String(), "running out of file descriptors"); n == 0 || n >= rejections {
		t.Errorf("%d lines in the log for %d connections, want one a minute for each port:\n%s", n, rejections, s.log)
	}
}
