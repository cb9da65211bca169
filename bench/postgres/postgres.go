//go:build unix

// Package postgres runs a temporary PostgreSQL server for benchmarks.
//
// This package is not part of the supported API and may change in any version.
package postgres

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
)

// A Server is a running PostgreSQL server. It listens only on a Unix socket in its directory.
type Server struct{ dir, bin string }

// Start creates a database in dir and starts a server with settings such as "fsync=off". The caller
// must call Stop.
func Start(dir string, settings ...string) (*Server, error) {
	ctl, err := exec.LookPath("pg_ctl")
	if err != nil {
		// Debian does not put pg_ctl in the PATH.
		installed, _ := filepath.Glob("/usr/lib/postgresql/*/bin/pg_ctl")
		if len(installed) == 0 {
			return nil, errors.New("pg_ctl is not in the PATH; install PostgreSQL")
		}
		ctl = installed[len(installed)-1]
	}
	// Follow symbolic links to the directory that also holds psql.
	ctl, err = filepath.EvalSymlinks(ctl)
	if err != nil {
		return nil, err
	}
	if os.Geteuid() == 0 {
		if err := os.Chown(dir, unprivileged, unprivileged); err != nil {
			return nil, err
		}
	}
	s := &Server{dir, filepath.Dir(ctl)}
	if _, err := s.run("pg_ctl", "initdb", "-D", "postgres", "-o", "-U bench -A trust --no-locale --no-sync"); err != nil {
		return nil, err
	}
	options := strings.Join(append([]string{"-h '' -k " + dir}, settings...), " -c ")
	if _, err := s.run("pg_ctl", "start", "-D", "postgres", "-l", "postgres.log", "-o", options); err != nil {
		return nil, err
	}
	return s, nil
}

// unprivileged is the user and group ID of "nobody". PostgreSQL refuses to run as root, so root runs
// its programs under this ID.
const unprivileged = 65534

// run runs one of PostgreSQL's programs in the server's directory and returns its output.
func (s *Server) run(program string, args ...string) (string, error) {
	cmd := exec.Command(filepath.Join(s.bin, program), args...)
	cmd.Dir = s.dir
	if os.Geteuid() == 0 {
		cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: unprivileged, Gid: unprivileged}}
	}
	out, err := cmd.CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("%s %s: %w\n%s", program, args[0], err, out)
	}
	return strings.TrimSpace(string(out)), nil
}

// URI returns the address of the database.
func (s *Server) URI() string { return "postgres://bench@/postgres?sslmode=disable&host=" + s.dir }

// Query runs a statement and returns its rows as text.
func (s *Server) Query(statement string) (string, error) {
	return s.run("psql", "-XAtc", statement, s.URI())
}

// Stop ends the server without a checkpoint.
func (s *Server) Stop() { _, _ = s.run("pg_ctl", "stop", "-D", "postgres", "-m", "immediate") }
