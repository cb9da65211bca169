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
)

// A rival is another server that runs on PostgreSQL, and that a matchup compares with pemba.
type rival struct {
	name   string
	binary func(*options) string
	// migrate and serve are the arguments that create the tables and that start a server. The database's
	// URI is the value of uriFlag.
	migrate, serve, uriFlag string
	// configs are all measured, because which is fastest depends on the workload.
	configs []rivalConfig
	// open returns a client of the rival's API, which pemba implements too.
	open func(addr, key string, connections int) (backend, error)
	// ping waits for the connection, and makes a request that needs no data.
	ping func(context.Context, *grpc.ClientConn) error
	// freshness says how old the rival's answers may be.
	freshness string
	// image is the file for a chart of the results, or empty for no chart.
	image string
}

type rivalConfig struct{ name, flags string }

const (
	postgresSettings = "shared_buffers=1GB max_connections=400 jit=off track_commit_timestamp=on"
	// rivalKey is sent to every rival, because SpiceDB does not start without a key.
	rivalKey = "bench"

	fgaWithoutCaches = "OpenFGA, no caches"
	fgaCaches        = "--check-cache-limit 1000000 --check-query-cache-enabled --check-query-cache-ttl 10m --check-iterator-cache-enabled " +
		"--check-iterator-cache-ttl 10m --list-objects-iterator-cache-enabled --list-objects-iterator-cache-ttl 10m"
)

// The settings of both rivals lift limits on lists, keep database connections open, and turn off what
// would contact other machines.
var (
	openFGARival = &rival{
		name:    "OpenFGA",
		binary:  func(o *options) string { return o.openfgaBinary },
		migrate: "migrate",
		serve: "run --http-enabled=false --metrics-enabled=false --playground-enabled=false --log-level error --request-timeout 15s " +
			"--listUsers-max-results 0 --listUsers-deadline 15s --listObjects-deadline 15s --datastore-max-open-conns 90 --datastore-max-idle-conns 90",
		uriFlag: "--datastore-uri",
		configs: []rivalConfig{
			{fgaWithoutCaches, ""},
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
		freshness: "OpenFGA's cached answers may be ten minutes old.",
		image:     "docs/images/checks.svg",
	}
	spiceDBRival = &rival{
		name:    "SpiceDB",
		binary:  func(o *options) string { return o.spicedbBinary },
		migrate: "datastore migrate head --skip-release-check",
		serve: "serve --grpc-preshared-key " + rivalKey + " --metrics-enabled=false --telemetry-endpoint= --skip-release-check --log-level error " +
			"--datastore-conn-pool-read-max-open 90 --datastore-conn-pool-read-min-open 90",
		uriFlag: "--datastore-conn-uri",
		configs: []rivalConfig{{"SpiceDB", ""}},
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
		freshness: "SpiceDB has its default caches. They belong to a revision that changes every\n" +
			"five seconds, so a repeated question is cheaper only within that time.",
	}
)

// command returns a command of the rival's program that uses the database at uri.
func (r *rival) command(o *options, args, uri string) *exec.Cmd {
	return exec.Command(r.binary(o), slices.Concat(strings.Fields(args), []string{"--datastore-engine", "postgres", r.uriFlag, uri})...)
}

// start starts a server and waits until it answers. comparison.end stops it.
func (r *rival) start(ctx context.Context, c *comparison, uri string, config rivalConfig) (*system, error) {
	addr, err := bench.FreeAddress()
	if err != nil {
		return nil, err
	}
	cmd := r.command(c.options, r.serve+" "+config.flags+" --grpc-addr "+addr, uri)
	cmd.Stderr = os.Stderr
	if err := c.startProcess(cmd); err != nil {
		return nil, err
	}
	conns, err := dial(addr, rivalKey, 1)
	if err != nil {
		return nil, err
	}
	defer closeAll(conns)
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	if err := r.ping(ctx, conns[0]); err != nil {
		return nil, fmt.Errorf("wait for %s: %w", r.name, err)
	}
	server, err := r.open(addr, rivalKey, c.connections)
	if err != nil {
		return nil, err
	}
	c.cleanups = append(c.cleanups, server.close)
	return &system{name: config.name, backend: server, pids: []int{cmd.Process.Pid}, isOptional: true}, nil
}

// startProcess starts cmd. comparison.end kills it.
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

// tempDir creates a directory. comparison.end removes it.
func (c *comparison) tempDir() (string, error) {
	dir, err := os.MkdirTemp("", "pemba-peers-*")
	if err != nil {
		return "", err
	}
	c.cleanups = append(c.cleanups, func() { _ = os.RemoveAll(dir) })
	return dir, nil
}
