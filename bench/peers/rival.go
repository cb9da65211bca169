package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"time"

	v1 "github.com/authzed/authzed-go/proto/authzed/api/v1"
	fga "github.com/openfga/api/proto/openfga/v1"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/pemba-authz/pemba/bench"
	"github.com/pemba-authz/pemba/bench/postgres"
)

// A rival describes a server that pemba is compared with: OpenFGA or SpiceDB, running on PostgreSQL.
type rival struct {
	name   string
	binary func(*options) string
	// These fields hold command-line arguments. The migrate arguments create the database tables, the serve
	// arguments start a server, and uriFlag is the flag for the database URI.
	migrate, serve, uriFlag string
	// configs lists the server configurations. Each is measured, because the fastest depends on the workload.
	// configs[0] has the default cache settings and is not measured with repeating queries. The notes field
	// gives the reason.
	configs []rivalConfig
	// open returns a client of the rival's API, which pemba implements too.
	open func(addr, key string, connections int) (backend, error)
	// ping waits for the connection, and sends a request that works on an empty server.
	ping func(context.Context, *grpc.ClientConn) error
	// share lets a second backend use the data that the first backend has installed. Both servers must use
	// the same database.
	share func(first, other backend)
	// These fields hold sentences for the results page. The notes describe how stale the server's results may
	// be. The expiry sentence says whether memberships in the "teams" workload expire on this server.
	notes, expiry string
}

type rivalConfig struct{ name, flags string }

const (
	postgresSettings = "shared_buffers=1GB max_connections=400 jit=off track_commit_timestamp=on"
	// rivalKey is the API key for all rivals. SpiceDB does not start without one.
	rivalKey = "bench"
	// rivalTimeout is the time after which a request counts as timed out. The same value is hard-coded in
	// OpenFGA's flags and in the caption of the charts.
	rivalTimeout = 15 * time.Second

	fgaCaches = "--check-cache-limit 1000000 --check-query-cache-enabled --check-query-cache-ttl 10m --check-iterator-cache-enabled " +
		"--check-iterator-cache-ttl 10m --list-objects-iterator-cache-enabled --list-objects-iterator-cache-ttl 10m"
	// SpiceDB's caches go cold whenever the clock reaches a multiple of this interval, which must be less than a day.
	spiceCaches = "--datastore-revision-quantization-interval 12h"
)

// Both rivals are configured to allow long lists, to keep database connections open, and not to contact other
// machines.
var (
	openFGARival = &rival{
		name:    "OpenFGA",
		binary:  func(o *options) string { return o.openfgaBinary },
		migrate: "migrate",
		serve: "run --http-enabled=false --metrics-enabled=false --playground-enabled=false --log-level error --request-timeout 15s " +
			"--listUsers-max-results 0 --listUsers-deadline 15s --listObjects-deadline 15s --datastore-max-open-conns 90 --datastore-max-idle-conns 90",
		uriFlag: "--datastore-uri",
		configs: []rivalConfig{
			{"OpenFGA, no caches", ""},
			{"OpenFGA, caches", fgaCaches},
			{"OpenFGA, caches and experiments", fgaCaches + " --shared-iterator-enabled " +
				"--experimentals pipeline_list_objects,enable-check-optimizations,enable-list-objects-optimizations,weighted_graph_check"},
		},
		open: func(addr, key string, connections int) (backend, error) {
			return openOpenFGA(addr, key, connections, fast)
		},
		ping: func(ctx context.Context, conn *grpc.ClientConn) error {
			_, err := fga.NewOpenFGAServiceClient(conn).ListStores(ctx, &fga.ListStoresRequest{}, grpc.WaitForReady(true))
			return err
		},
		share: func(first, other backend) {
			from, to := first.(*openFGA), other.(*openFGA) // r.open created both backends
			to.store, to.model = from.store, from.model
		},
		notes:  "OpenFGA's cached results can be ten minutes stale. With caching disabled (its default), repeated checks are no faster.",
		expiry: "OpenFGA has no tuple expiration, so `teams` memberships do not expire on either server.",
	}
	spiceDBRival = &rival{
		name:    "SpiceDB",
		binary:  func(o *options) string { return o.spicedbBinary },
		migrate: "datastore migrate head --skip-release-check",
		serve: "serve --grpc-preshared-key " + rivalKey + " --metrics-enabled=false --telemetry-endpoint= --skip-release-check --log-level error " +
			"--datastore-conn-pool-read-max-open 90 --datastore-conn-pool-read-min-open 90",
		uriFlag: "--datastore-conn-uri",
		configs: []rivalConfig{
			{"SpiceDB, default caches", ""},
			{"SpiceDB, long caches", spiceCaches},
			{"SpiceDB, long caches and query planner", spiceCaches + " --experimental-query-plan check,lr,ls"},
		},
		open: func(addr, key string, connections int) (backend, error) {
			return openSpiceDB(addr, key, connections, fast, false)
		},
		ping: func(ctx context.Context, conn *grpc.ClientConn) error {
			_, err := v1.NewSchemaServiceClient(conn).ReadSchema(ctx, &v1.ReadSchemaRequest{}, grpc.WaitForReady(true))
			if status.Code(err) == codes.NotFound {
				return nil
			}
			return err
		},
		share: func(first, other backend) {
			other.(*spiceDB).lastWrite = first.(*spiceDB).lastWrite // r.open created both backends
		},
		notes: "SpiceDB's caches are keyed by revision. With long caches, results can be 12 hours stale. By default, the revision changes every five\n" +
			"seconds. Every round would start with cold caches, so the repeating rows skip that configuration.",
		expiry: "The `teams` memberships have expiration times on both servers.",
	}
)

// command returns a command that runs the server's binary with args, using the database at uri.
func (r *rival) command(o *options, args, uri string) *exec.Cmd {
	return exec.Command(r.binary(o), slices.Concat(strings.Fields(args), []string{"--datastore-engine", "postgres", r.uriFlag, uri})...)
}

// A rivalServer is one configuration of a rival that runs on a database.
type rivalServer struct {
	rival   *rival
	options *options
	db      *postgres.Server
	flags   string
	addr    string
	system  *system
	cmd     *exec.Cmd // nil while the server is stopped
}

// start starts a server with the given configuration and waits until it responds. The server runs until c.end
// is called.
func (r *rival) start(ctx context.Context, c *comparison, db *postgres.Server, dbPID int, config rivalConfig) (*system, error) {
	addr, err := bench.FreeAddress()
	if err != nil {
		return nil, err
	}
	client, err := r.open(addr, rivalKey, c.connections)
	if err != nil {
		return nil, err
	}
	s := &rivalServer{rival: r, options: c.options, db: db, flags: config.flags, addr: addr}
	s.system = &system{name: config.name, backend: client, pids: []int{0, dbPID}, isOptional: true, restart: s.restart}
	c.cleanups = append(c.cleanups, s.kill, client.close)
	return s.system, s.start(ctx)
}

// start starts the process and waits until it responds. It uses the server's address as the PostgreSQL
// application_name, so that s.restart can find the server's database sessions.
func (s *rivalServer) start(ctx context.Context) error {
	cmd := s.rival.command(s.options, s.rival.serve+" "+s.flags+" --grpc-addr "+s.addr, s.db.URI()+"&application_name="+s.addr)
	cmd.Stderr = os.Stderr
	if err := cmd.Start(); err != nil {
		return err
	}
	s.cmd = cmd
	s.system.pids[0] = cmd.Process.Pid
	conns, err := dial(s.addr, rivalKey, 1)
	if err != nil {
		return err
	}
	defer closeAll(conns)
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	if err := s.rival.ping(ctx, conns[0]); err != nil {
		return fmt.Errorf("wait for %s: %w", s.rival.name, err)
	}
	return nil
}

func (s *rivalServer) kill() {
	if s.cmd != nil {
		_ = s.cmd.Process.Kill()
		_ = s.cmd.Wait()
		s.cmd = nil
	}
}

// restart kills the process and starts a new one. It also terminates the old process's SQL queries, which
// PostgreSQL would otherwise keep running.
func (s *rivalServer) restart(ctx context.Context) error {
	s.kill()
	if _, err := s.db.Query("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name = '" + s.addr + "'"); err != nil {
		return err
	}
	return s.start(ctx)
}

// startProcess starts cmd and arranges for c.end to kill it.
func (c *comparison) startProcess(cmd *exec.Cmd) error {
	if err := cmd.Start(); err != nil {
		return err
	}
	c.cleanups = append(c.cleanups, func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	})
	return nil
}

// tempDir creates a temporary directory and arranges for c.end to remove it.
func (c *comparison) tempDir() (string, error) {
	dir, err := os.MkdirTemp("", "pemba-peers-*")
	if err != nil {
		return "", err
	}
	c.cleanups = append(c.cleanups, func() { _ = os.RemoveAll(dir) })
	return dir, nil
}
