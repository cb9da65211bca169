//go:build unix

package main

import (
	"bufio"
	"errors"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/pemba-authz/pemba/cluster"
	"github.com/pemba-authz/pemba/internal/failover"
	"github.com/pemba-authz/pemba/internal/testing/freeport"
	"github.com/pemba-authz/pemba/internal/testing/harness"
)

// startsForever returns a data directory with which a node never finishes starting, because the metadata file
// of a snapshot is a pipe to which nothing is written. reached is closed once the node has opened the pipe.
func startsForever(t *testing.T) (dir string, reached <-chan struct{}) {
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
	opened := make(chan struct{})
	go func() {
		defer close(opened)
		// Opening the pipe for writing blocks until the node opens it for reading.
		pipe, err := os.OpenFile(filepath.Join(snapshot, "meta.json"), os.O_WRONLY, 0)
		if err != nil {
			t.Error(err)
			return
		}
		t.Cleanup(func() { pipe.Close() })
	}()
	return dir, opened
}

// A node that is still starting tells clients immediately that it does not serve yet, and stops at the first
// signal.
func TestServe_WhileItStarts(t *testing.T) {
	for sig, want := range map[syscall.Signal]int{syscall.SIGINT: 130, syscall.SIGTERM: 143} {
		t.Run(sig.String(), func(t *testing.T) {
			dir, reached := startsForever(t)
			addr := freeport.Addr()
			cmd := exec.Command("pemba", "serve", "--data-dir", dir, "--listen", addr)
			if err := cmd.Start(); err != nil {
				t.Fatal(err)
			}
			watchdog := time.AfterFunc(time.Minute, func() { _ = cmd.Process.Kill() })
			defer watchdog.Stop()
			<-reached
			if conn, err := net.Dial("tcp", addr); !errors.Is(err, syscall.ECONNREFUSED) {
				t.Errorf("a client connects to a node that cannot answer: %v, %v", conn, err)
			}
			if err := cmd.Process.Signal(sig); err != nil {
				t.Fatal(err)
			}
			_ = cmd.Wait()
			if cmd.ProcessState.ExitCode() != want {
				t.Errorf("%v, want status %d", cmd.ProcessState, want)
			}
		})
	}
}

// A node that waits for other nodes is already serving, so it stops in the same way as a node that is ready.
func TestServe_WhileItWaitsForOthers(t *testing.T) {
	addr := freeport.Addr()
	cmd := exec.Command("pemba", "serve", "--data-dir", t.TempDir(), "--listen", addr, "--admin-addr", "off",
		"--raft-addr", "127.0.0.1:0", "--join", "127.0.0.1:1,127.0.0.1:2", "--bootstrap-expect", "2")
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	watchdog := time.AfterFunc(time.Minute, func() { _ = cmd.Process.Kill() })
	defer watchdog.Stop()
	conn, err := failover.Dial(addr, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if _, err := healthpb.NewHealthClient(conn).Check(t.Context(), &healthpb.HealthCheckRequest{}, grpc.WaitForReady(true)); err != nil {
		t.Error(err)
	}
	if err := cmd.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	if err := cmd.Wait(); err != nil {
		t.Error(err)
	}
}

func TestServe_ReloadsOnSIGHUP(t *testing.T) {
	cmd := exec.Command("pemba", "serve", "--data-dir", t.TempDir(), "--listen", "127.0.0.1:0", "--admin-addr", "off")
	out := harness.Must(cmd.StdoutPipe())
	cmd.Stderr = cmd.Stdout
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	watchdog := time.AfterFunc(time.Minute, func() { _ = cmd.Process.Kill() })
	defer watchdog.Stop()
	reloaded := false
	for lines := bufio.NewScanner(out); lines.Scan(); {
		switch line := lines.Text(); {
		case strings.HasPrefix(line, "pemba serves"):
			if err := cmd.Process.Signal(syscall.SIGHUP); err != nil {
				t.Fatal(err)
			}
		case strings.Contains(line, "reloading the keys file"):
			reloaded = true
			if err := cmd.Process.Signal(syscall.SIGTERM); err != nil {
				t.Fatal(err)
			}
		}
	}
	if err := cmd.Wait(); err != nil || !reloaded {
		t.Errorf("reloaded = %v, %v", reloaded, err)
	}
}
