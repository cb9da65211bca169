package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"time"

	fga "github.com/openfga/api/proto/openfga/v1"
	"google.golang.org/grpc"

	"github.com/pemba-authz/pemba/bench"
)

// These are the settings of OpenFGA and its database. They lift the limit on the length of lists and
// keep database connections open.
const (
	fgaFlags = "--http-enabled=false --metrics-enabled=false --playground-enabled=false --log-level error --request-timeout 15s " +
		"--listUsers-max-results 0 --listUsers-deadline 15s --listObjects-deadline 15s --datastore-max-open-conns 90 --datastore-max-idle-conns 90"
	fgaCaches = "--check-cache-limit 1000000 --check-query-cache-enabled --check-query-cache-ttl 10m --check-iterator-cache-enabled " +
		"--check-iterator-cache-ttl 10m --list-objects-iterator-cache-enabled --list-objects-iterator-cache-ttl 10m"
	postgresSettings = "shared_buffers=1GB max_connections=400 jit=off"
)

// fgaConfigs lists configurations of OpenFGA. All are measured, because which is fastest depends on
// the workload. The first has no caches.
var fgaConfigs = []struct{ name, flags string }{
	{"OpenFGA, no caches", ""},
	{"OpenFGA, caches", fgaCaches},
	{"OpenFGA, caches and experiments", fgaCaches + " --shared-iterator-enabled " +
		"--experimentals pipeline_list_objects,enable-check-optimizations,enable-list-objects-optimizations,weighted_graph_check"},
}

func fgaDatastore(uri string) []string {
	return []string{"--datastore-engine", "postgres", "--datastore-uri", uri}
}

// startOpenFGA starts a server and waits until it answers. comparison.end stops it.
func (c *comparison) startOpenFGA(ctx context.Context, uri, flags string) (s *openFGA, pid int, err error) {
	addr, err := bench.FreeAddress()
	if err != nil {
		return nil, 0, err
	}
	cmd := exec.Command(c.openfgaBinary, slices.Concat([]string{"run", "--grpc-addr", addr}, fgaDatastore(uri), strings.Fields(fgaFlags+" "+flags))...)
	cmd.Stderr = os.Stderr
	if err := cmd.Start(); err != nil {
		return nil, 0, err
	}
	c.cleanups = append(c.cleanups, func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	})
	s, err = openOpenFGA(addr, "", c.connections, fast)
	if err != nil {
		return nil, 0, err
	}
	c.cleanups = append(c.cleanups, s.close)
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	if _, err := fga.NewOpenFGAServiceClient(s.conns[0]).ListStores(ctx, &fga.ListStoresRequest{}, grpc.WaitForReady(true)); err != nil {
		return nil, 0, fmt.Errorf("wait for OpenFGA: %w", err)
	}
	return s, cmd.Process.Pid, nil
}
