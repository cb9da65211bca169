//go:build unix

// Package pgtest runs real PostgreSQL servers and PgBouncer for tests. Tests that use it have the build tag
// "external". No process outlives the test binary, even if that is killed.
package pgtest

import (
	"errors"
	"fmt"
	"os"
	"strconv"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/bench/postgres"
	"github.com/pemba-authz/pemba/internal/testing/freeport"
)

// A Server is a PostgreSQL server on a loopback port. NewDatabase is safe for concurrent use, but Kill,
// Restart, Pause and Resume are not.
type Server struct {
	installation *postgres.Server
	dir          string
	port         int
	settings     []string
	process      *process
}

var shared = sync.OnceValues(func() (*Server, error) { return start(nil) })

// Shared returns the server that all tests of the binary share. They must not kill or pause it.
func Shared(tb testing.TB) *Server {
	tb.Helper()
	s, err := shared()
	check(tb, err)
	return s
}

// Start starts a server for one test, with settings such as "fsync=on". By default, fsync is off.
func Start(tb testing.TB, settings ...string) *Server {
	tb.Helper()
	s, err := start(settings)
	check(tb, err)
	tb.Cleanup(func() { check(tb, errors.Join(s.process.stop(syscall.SIGQUIT), os.RemoveAll(s.dir))) })
	return s
}

func start(settings []string) (*Server, error) {
	// The server may run as another user, who cannot enter the directory of a test.
	dir, err := os.MkdirTemp("", "pemba-pgtest-*")
	if err != nil {
		return nil, err
	}
	defaults := []string{"fsync=off", "shared_buffers=32MB", "max_connections=200", "dynamic_shared_memory_type=mmap"}
	s := &Server{dir: dir, port: freeport.Ten(), settings: append(defaults, settings...)}
	s.installation, err = postgres.Create(dir)
	if err == nil {
		err = s.run()
	}
	if err != nil {
		return nil, errors.Join(err, os.RemoveAll(dir))
	}
	return s, nil
}

func (s *Server) run() error {
	args := []string{"-D", "postgres", "-h", "127.0.0.1", "-p", strconv.Itoa(s.port), "-k", ""}
	for _, setting := range s.settings {
		args = append(args, "-c", setting)
	}
	p, err := startProcess(s.installation.Command("postgres", args...), s.dir, url(superuser, s.port, "postgres"))
	if err != nil {
		return err
	}
	s.process = p
	return nil
}

const superuser = "bench"

// Password is part of every URL, so that tests can search their output for it. The servers ignore it.
const Password = "pgtest-secret"

func url(role string, port int, database string) string {
	return fmt.Sprintf("postgres://%s:%s@127.0.0.1:%d/%s?sslmode=disable", role, Password, port, database)
}

// Kill ends all processes of the server with SIGKILL.
func (s *Server) Kill(tb testing.TB) {
	tb.Helper()
	check(tb, s.process.stop(syscall.SIGKILL))
}

// Restart kills the server if it is running, starts it on the same port, and waits for its recovery.
func (s *Server) Restart(tb testing.TB) {
	tb.Helper()
	s.Kill(tb)
	// The server refuses to start until the killed children have released their shared memory.
	deadline := time.Now().Add(time.Minute)
	err := s.run()
	for err != nil && time.Now().Before(deadline) {
		err = s.run()
	}
	check(tb, err)
}

// RestartAsStandby restarts the server as a read-only standby without a primary.
func (s *Server) RestartAsStandby(tb testing.TB) {
	tb.Helper()
	check(tb, os.WriteFile(s.dir+"/postgres/standby.signal", nil, 0o666))
	check(tb, os.Chmod(s.dir+"/postgres/standby.signal", 0o666))
	s.Restart(tb)
}

// Pause stops all processes of the server with SIGSTOP.
func (s *Server) Pause(tb testing.TB) {
	tb.Helper()
	check(tb, s.process.signal(syscall.SIGSTOP))
}

// Resume undoes Pause.
func (s *Server) Resume(tb testing.TB) {
	tb.Helper()
	check(tb, s.process.signal(syscall.SIGCONT))
}

func check(tb testing.TB, err error) {
	tb.Helper()
	if err != nil {
		tb.Fatal(err)
	}
}
