//go:build unix

package main

import (
	"errors"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"sync/atomic"
	"syscall"
	"testing"

	"google.golang.org/grpc"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/pemba-authz/pemba/cluster"
	"github.com/pemba-authz/pemba/test/freeport"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/process"
)

// startsForever returns a data directory with which a node never finishes starting, because the metadata file
// of a snapshot is a pipe to which nothing is written. reached is set once the node has opened the pipe.
func startsForever(t *testing.T) (dir string, reached *atomic.Bool) {
	t.Helper()
	dir = filepath.Join(t.TempDir(), "data")
	node, err := cluster.Open(t.Context(), cluster.Config{DataDir: dir, Logger: slog.New(slog.DiscardHandler)})
	if err == nil {
		err = node.Close()
	}
	snapshot := filepath.Join(dir, "snapshots", "9-9-9")
	err = errors.Join(err, os.MkdirAll(snapshot, 0o700), syscall.Mkfifo(filepath.Join(snapshot, "meta.json"), 0o600))
	if err != nil {
		t.Fatal(err)
	}
	reached = new(atomic.Bool)
	go func() {
		defer reached.Store(true)
		// Opening the pipe for writing blocks until the node opens it for reading.
		pipe, err := os.OpenFile(filepath.Join(snapshot, "meta.json"), os.O_WRONLY, 0)
		if err != nil {
			t.Error(err)
			return
		}
		t.Cleanup(func() { pipe.Close() })
	}()
	return dir, reached
}

// A node that is still starting tells clients immediately that it does not serve yet, and stops at the first
// signal.
func TestServe_WhileItStarts(t *testing.T) {
	for sig, want := range map[syscall.Signal]int{syscall.SIGINT: 130, syscall.SIGTERM: 143} {
		t.Run(sig.String(), func(t *testing.T) {
			dir, reached := startsForever(t)
			addr := freeport.Addr()
			node := process.StartNode(t, exec.Command("pemba", "serve", "--data-dir", dir, "--listen", addr))
			node.Eventually("the node opens the pipe", reached.Load)
			if conn, err := net.Dial("tcp", addr); !errors.Is(err, syscall.ECONNREFUSED) {
				t.Errorf("a client connects to a node that cannot answer: %v, %v", conn, err)
			}
			node.Stop(sig, want)
		})
	}
}

// A node that waits for other nodes is already serving, so it stops in the same way as a node that is ready.
func TestServe_WhileItWaitsForOthers(t *testing.T) {
	addr := freeport.Addr()
	node := process.StartNode(t, exec.Command("pemba", "serve", "--data-dir", t.TempDir(), "--listen", addr,
		"--raft-addr", "127.0.0.1:0", "--join", "127.0.0.1:1,127.0.0.1:2", "--bootstrap-expect", "2"))
	health := healthpb.NewHealthClient(dialPlaintext(t, addr))
	if _, err := health.Check(harness.Context(t), &healthpb.HealthCheckRequest{}, grpc.WaitForReady(true)); err != nil {
		t.Error(err)
	}
	node.Stop(syscall.SIGTERM, 0)
}

func TestServe_ReloadsOnSIGHUP(t *testing.T) {
	node := process.StartNode(t, exec.Command("pemba", "serve", "--data-dir", t.TempDir()))
	node.Await("(?m)^pemba serves")
	node.Signal(syscall.SIGHUP)
	node.Await("reloading the keys file")
	node.Stop(syscall.SIGTERM, 0)
}

func TestServe_LogsTheMemoryLimitAndItsSource(t *testing.T) {
	for limit, want := range map[string]string{"0": `300.*source=\$GOMEMLIMIT`, "400MiB": "400.*source=--memory-limit"} {
		node := process.StartNode(t, exec.Command("env", "GOMEMLIMIT=300MiB", "pemba", "serve", "--data-dir", t.TempDir(), "--memory-limit", limit))
		node.Await("(?m)^pemba serves")
		node.Await("set the memory limit.*" + want)
		node.Stop(syscall.SIGTERM, 0)
	}
}
