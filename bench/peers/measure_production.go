package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"github.com/pemba-authz/pemba/bench"
	"github.com/pemba-authz/pemba/bench/chart"
	"github.com/pemba-authz/pemba/bench/results"
	"github.com/pemba-authz/pemba/internal/numfmt"
	"github.com/pemba-authz/pemba/internal/wait"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

const (
	productionNodes = 3
	// productionLoad sends 120,000 writes in fullProductionRun. At this rate, few writes share a log entry, so
	// every node passes its snapshot threshold of at most 65,536 entries.
	productionLoad    = "--populate --op mixed --mix check=88,list=2,write=10 --rate 2000 --rounds 1"
	fullProductionRun = 10 * time.Minute
)

// measureProduction measures one long run of mixed requests on a cluster with TLS and keys.
func measureProduction(ctx context.Context, p *publisher, section *results.Section) (err error) {
	c := &comparison{options: p.options}
	defer func() { err = errors.Join(err, c.end(ctx)) }()
	dir, err := c.tempDir()
	if err != nil {
		return err
	}
	servers, conns, err := c.startSecureCluster(ctx, p, dir)
	if err != nil {
		return err
	}

	stopPolling := pollStatus(ctx, conns)
	output, report, err := command{flags: fmt.Sprint(productionLoad, " --duration ", p.setting.productionRun)}.run(ctx, p, servers)
	samples := stopPolling()
	if err != nil {
		return err
	}

	mixed := &report.Series[0]
	run := &mixed.Rounds[0]
	snapshots := snapshotsDuring(run, samples)
	if p.setting.productionRun >= fullProductionRun {
		if run.Behind {
			return fmt.Errorf("the cluster did not sustain the rate; use an idle machine:\n%s", output)
		}
		if len(snapshots) == 0 {
			return fmt.Errorf("no node took a snapshot during the run; raise the share of writes in productionLoad:\n%s", output)
		}
	}

	section.Chart = latencyChart(run, snapshots).SVG()
	section.Text = "Three nodes with default settings share one disk, and use mutual TLS. Clients use TLS and a key, call all nodes, and read at `any`.\n" +
		"Requests start on a fixed schedule, so a stall counts against every request that it delays. The percentiles cover the whole run.\n" +
		"The benchmark triggers no snapshots. A node takes one when its log has grown enough, and the chart marks when it finished.\n\n" +
		"```\n" + strings.ReplaceAll(output, dir, "cluster") + "```\n"
	section.Figures = []results.Figure{
		{Name: "rate", Value: roundedCount(mixed.PerSecond), Meaning: "requests per second"},
		{Name: "errors", Value: numfmt.Thousands(mixed.Errors()), Meaning: "rejected requests and failed attempts"},
		{Name: "snapshots", Value: fmt.Sprint(len(snapshots)), Meaning: "snapshots that began and finished during the run, on all nodes"},
	}
	for _, part := range mixed.Parts {
		op := string(part.Op)
		section.Figures = append(section.Figures, results.Figure{Name: op + "-p99", Value: p99Latency(&part), Meaning: "the p99 latency of " + op + " requests"})
	}
	return nil
}

// startSecureCluster starts nodes with certificates and a key that it generates in dir. It returns the CLI's
// connection flags, and a connection to each node. The nodes run until c.end is called.
func (c *comparison) startSecureCluster(ctx context.Context, pub *publisher, dir string) (servers string, conns []*grpc.ClientConn, err error) {
	// All nodes have the same host, so they can share a certificate.
	if err := pub.command(ctx, c.spawn, "config", "init", "--hosts", "127.0.0.1", "--out", dir).Run(); err != nil {
		return "", nil, fmt.Errorf("generate the certificates: %w", err)
	}
	key, err := os.ReadFile(dir + "/admin.key")
	if err != nil {
		return "", nil, err
	}
	transport, err := credentials.NewClientTLSFromFile(dir+"/ca.crt", "")
	if err != nil {
		return "", nil, err
	}

	var addrs []string
	for i := range productionNodes {
		raftAddr, err := bench.FreeAddress()
		if err != nil {
			return "", nil, err
		}
		flags := []string{
			"--node-id", fmt.Sprint("n", i+1), "--raft-addr", raftAddr, "--keys-file", dir + "/keys.txt",
			"--tls-cert", dir + "/n1/node.crt", "--tls-key", dir + "/n1/node.key",
			"--node-tls-cert", dir + "/n1/node.crt", "--node-tls-key", dir + "/n1/node.key",
			"--node-tls-ca", dir + "/ca.crt", "--node-tls-names", "pemba-node",
		}
		if i > 0 {
			flags = append(flags, "--join", addrs[0])
		}

		node, err := bench.StartNode(ctx, c.spawn, flags...)
		if err != nil {
			return "", nil, err
		}
		c.cleanups = append(c.cleanups, node.Close)

		conn, err := grpc.NewClient(node.Addr, grpc.WithTransportCredentials(transport), grpc.WithPerRPCCredentials(bearer(strings.TrimSpace(string(key)))))
		if err != nil {
			return "", nil, err
		}
		c.cleanups = append(c.cleanups, func() { conn.Close() })
		addrs = append(addrs, node.Addr)
		conns = append(conns, conn)
	}

	servers = fmt.Sprintf("--addr %s --tls-ca %s/ca.crt --key-file %s/admin.key", strings.Join(addrs, ","), dir, dir)
	args := fmt.Sprintf("cluster status --wait --voters %d --timeout 1m %s", productionNodes, servers)
	if out, err := pub.command(ctx, c.spawn, strings.Fields(args)...).Output(); err != nil {
		return "", nil, fmt.Errorf("wait for the cluster: %w\n%s", err, out)
	}
	return servers, conns, nil
}

// A statusSample is the status that a node reported at some time.
type statusSample struct {
	at     time.Time
	status *pb.GetStatusResponse
}

// pollStatus samples the status of each node once per second. stop returns the samples in order.
func pollStatus(ctx context.Context, conns []*grpc.ClientConn) (stop func() []statusSample) {
	ctx, cancel := context.WithCancel(ctx)
	var samples []statusSample
	var wg sync.WaitGroup
	wg.Go(func() {
		for wait.Sleep(ctx, time.Second) {
			for _, conn := range conns {
				// After an error, the next sample shows the same snapshot.
				if status, err := pb.NewClusterServiceClient(conn).GetStatus(ctx, &pb.GetStatusRequest{}); err == nil {
					samples = append(samples, statusSample{time.Now(), status})
				}
			}
		}
	})
	return func() []statusSample {
		cancel()
		wg.Wait()
		return samples
	}
}

// snapshotsDuring returns a mark, with the node's ID, for each snapshot that began and finished during run.
func snapshotsDuring(run *bench.Result, samples []statusSample) (marks []chart.Tick) {
	// A snapshot counts only if its index is above its node's entry in this map. The entry starts as the last log
	// index, which excludes a snapshot that began during the import.
	seen := map[string]uint64{}
	for _, s := range samples {
		seconds := s.at.Sub(run.Start).Seconds()
		if seconds < 0 || seconds > run.Seconds {
			continue
		}
		node := s.status.GetNodeId()
		if index, ok := seen[node]; !ok {
			seen[node] = s.status.GetLastLogIndex()
		} else if s.status.GetSnapshotIndex() > index {
			seen[node] = s.status.GetSnapshotIndex()
			marks = append(marks, chart.Tick{At: seconds, Text: node})
		}
	}
	return marks
}

func latencyChart(run *bench.Result, snapshots []chart.Tick) chart.Chart {
	p99, slowest := chart.Line{Name: "p99"}, chart.Line{Name: "slowest request"}
	for _, interval := range run.Timeline {
		p99.Points = append(p99.Points, [2]float64{interval.End, float64(interval.P99) / 1000})
		slowest.Points = append(slowest.Points, [2]float64{interval.End, float64(interval.Max) / 1000})
	}
	return chart.Chart{
		Title: fmt.Sprintf("Latency of all requests, including writes, in intervals of %g seconds", run.Timeline[0].End),
		X:     chart.Axis{Label: "seconds (a vertical dashed line marks a node's snapshot)", IsLinear: true, Marks: snapshots},
		Y:     chart.Axis{Label: "milliseconds", IsLinear: true},
		Lines: []chart.Line{p99, slowest},
	}
}
