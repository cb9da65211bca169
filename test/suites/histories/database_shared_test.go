//go:build linux && external

package histories

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/pemba-authz/pemba/internal/wait"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/pgtest"
	"github.com/pemba-authz/pemba/test/testcerts"
)

// TestDatabaseHistory_SharedServer runs the clients against three nodes whose PostgreSQL server allows fewer
// connections than they want. Another program competes for the connections that become free, and the database
// login and the CA are each rotated twice.
func TestDatabaseHistory_SharedServer(t *testing.T) {
	t.Parallel()
	seed, _ := simulation(t)
	server, dir := pgtest.Start(t), t.TempDir()
	s := &sharedServer{t: t, server: server, db: server.NewDatabase(t), urlFile: filepath.Join(dir, "url"), caFile: filepath.Join(dir, "ca.pem")}
	server.Query(t, fmt.Sprintf("ALTER DATABASE %s CONNECTION LIMIT 11", s.db.Name))
	s.rotate()
	p := plan{setup: setup{program: buildProgram(t, false), nodes: 3, databases: []string{s.urlFile, s.urlFile, s.urlFile}}, seed: seed, length: time.Hour}
	p.inspect = func(ctx context.Context, r *run, v *verifier) []string { return inspectTrail(ctx, t, r, v) }
	p.steps = func(ctx context.Context, r *run) error {
		site := &databaseSite{t, r.cluster}
		requireWrites := func(when string) {
			for node := range p.nodes {
				if err := site.createTenant(node, fmt.Sprint(when, "-", s.logins, "-", node)); err != nil {
					t.Errorf("%s %d: node %d accepts no write: %v", when, s.logins, node, err)
				}
			}
		}
		for range 2 {
			s.withRival(ctx, func() {
				wait.Sleep(ctx, 2*time.Second)
				requireWrites("rival")
			})
			s.rotate()
			requireWrites("rotation")
		}
		return nil
	}
	runPlan(t, p)
}

// A sharedServer is a database whose administrator replaces the credentials of the nodes.
type sharedServer struct {
	t               *testing.T
	server          *pgtest.Server
	db              *pgtest.Database
	urlFile, caFile string
	// logins counts the logins that the nodes have had.
	logins int
}

// rotate replaces the database login and the CA, and terminates all connections of the nodes.
func (s *sharedServer) rotate() {
	s.logins++
	s.server.Query(s.t, fmt.Sprintf("CREATE ROLE login%d LOGIN IN ROLE %s", s.logins, s.db.OwnerRole))
	ca := testcerts.New(s.t)
	certFile, keyFile := ca.Issue("database", 2)
	s.server.UseCertificate(s.t, certFile, keyFile)
	harness.NoError(s.t, os.Rename(ca.File, s.caFile))
	url := fmt.Sprintf("postgres://login%d@%s/%s?pool_max_conns=4&sslmode=verify-full&sslrootcert=%s", s.logins, s.server.Addr(), s.db.Name, s.caFile)
	harness.WriteFile(s.t, s.urlFile, url)
	s.server.Query(s.t, fmt.Sprint("DROP ROLE IF EXISTS login", s.logins-1))
	s.terminate("")
}

// terminate terminates database connections of the nodes. limit is an SQL LIMIT clause, or empty for all
// connections.
func (s *sharedServer) terminate(limit string) {
	s.server.Query(s.t, "SELECT pg_terminate_backend(pid) FROM (SELECT pid FROM pg_stat_activity WHERE application_name = 'pemba' "+limit+") AS chosen")
}

// withRival calls f while another program takes every connection that it can get, and has at least one.
func (s *sharedServer) withRival(ctx context.Context, f func()) {
	ctx, cancel := context.WithCancel(ctx)
	var rival sync.WaitGroup
	defer rival.Wait()
	defer cancel()
	hasPlace, gotPlace := context.WithCancel(ctx)
	defer gotPlace()
	rival.Go(func() {
		var held []*pgx.Conn
		for wait.Sleep(ctx, 10*time.Millisecond) {
			if conn, err := pgx.Connect(ctx, s.db.AppURL); err == nil {
				held = append(held, conn)
				gotPlace()
			}
		}
		for _, conn := range held {
			_ = conn.Close(context.Background()) // The socket is closed in any case.
		}
	})
	// Retry, because a node may take the freed connection slot before the rival does.
	harness.Eventually(s.t, "the rival has a connection", func() bool {
		s.terminate("LIMIT 1")
		return !wait.Sleep(hasPlace, 500*time.Millisecond)
	})
	f()
}
