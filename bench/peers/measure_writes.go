package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"google.golang.org/grpc"

	"github.com/pemba-authz/pemba/bench"
	"github.com/pemba-authz/pemba/bench/results"
	"github.com/pemba-authz/pemba/bench/workload"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// etcdCallers lists the concurrency levels for the write comparison with etcd.
var etcdCallers = []int{1, 16, 256}

// measureEtcd compares the durable writes of pemba and etcd, on one node and on three.
func measureEtcd(ctx context.Context, p *publisher, s *results.Section) error {
	population, err := bench.NewPopulation(workload.Plan{Workload: workload.Docs, Tuples: workload.MinTuples, Seed: 1})
	if err != nil {
		return err
	}

	// Disk speed drifts quickly, so alternate between the systems in many short rounds.
	m := meter{population: population, duration: p.setting.duration / 2, rounds: 2*p.setting.rounds + 1, timeout: rivalTimeout}
	table := "| Nodes | Callers | pemba | etcd | Relative throughput |\n|---:|---:|---:|---:|---:|\n"
	var version string
	for _, size := range []struct {
		nodes          int
		prefix, phrase string
	}{{1, "", "one node"}, {3, "cluster-", "three nodes"}} {
		var rows []row
		rows, version, err = compareWrites(ctx, p.options, m, size.nodes)
		if err != nil {
			return fmt.Errorf("%s: %w", size.phrase, err)
		}

		for _, r := range rows {
			ours, theirs := r.Systems[pembaName], r.Systems["etcd"]
			ratio := formatShare(ours.ratio(theirs))
			table += fmt.Sprintf("| %d | %d | %s | %s | %s |\n", size.nodes, r.Callers, ours.cell(), theirs.cell(), ratio)
			s.Figures = append(s.Figures, results.Figure{
				Name:    fmt.Sprint(size.prefix, "ratio-", r.Callers),
				Value:   ratio,
				Meaning: fmt.Sprintf("throughput relative to etcd (%s, %s)", r.point, size.phrase),
			})
		}
	}

	s.Text = fmt.Sprintf("etcd %s also replicates with Raft and syncs each write before responding. Both run with their defaults on the same disk,\n"+
		"and are nearly empty. Each caller adds or deletes one tuple at a time, through the leader's own gRPC API. In etcd, a tuple is a key. pemba also\n"+
		"validates it against the schema, and keeps an audit trail. Neither uses request IDs. There are %d rounds of %s, alternating. The ratio is the median\n"+
		"of the per-round ratios. Each cell shows writes per second / p99 latency / CPU time per write across all nodes.\n\n%s",
		version, m.rounds, m.duration, table)
	return nil
}

// compareWrites starts pemba and etcd with the given number of nodes, and measures their writes. It returns
// one row for each element of etcdCallers, and the version of etcd. It returns an error if either system
// fails.
func compareWrites(ctx context.Context, o *options, m meter, nodes int) (rows []row, version string, err error) {
	c := &comparison{options: o}
	defer func() { err = errors.Join(err, c.end(ctx)) }()
	ours, err := c.startCluster(ctx, nodes)
	if err != nil {
		return nil, "", err
	}
	if _, err := ours.backend.install(ctx, m.population); err != nil {
		return nil, "", err
	}
	theirs, version, err := c.startEtcd(ctx, nodes)
	if err != nil {
		return nil, "", fmt.Errorf("start etcd: %w", err)
	}
	m.systems = []*system{ours, theirs}
	for _, callers := range etcdCallers {
		r, err := m.measureAll(ctx, point{Op: bench.Write, Callers: callers})
		if err != nil {
			return nil, "", err
		}
		rows = append(rows, r)
	}
	return rows, version, nil
}

// startCluster starts n pemba nodes, and returns a system that is connected to their leader. The nodes run
// until c.end is called.
func (c *comparison) startCluster(ctx context.Context, n int) (*system, error) {
	nodes, err := bench.StartCluster(ctx, c.spawn, n)
	if err != nil {
		return nil, err
	}
	s := &system{name: pembaName}
	var addrs []string
	for _, node := range nodes {
		c.cleanups = append(c.cleanups, node.Close)
		s.pids = append(s.pids, node.Process().Pid)
		addrs = append(addrs, node.Addr)
	}
	conns, err := c.dialLeader(ctx, addrs, func(ctx context.Context, conn *grpc.ClientConn) (bool, error) {
		status, err := pb.NewClusterServiceClient(conn).GetStatus(ctx, &pb.GetStatusRequest{})
		return status.GetState() == pb.NodeState_NODE_STATE_LEADER, err
	})
	s.backend = newPemba(conns, fast)
	return s, err
}

// A leaderTest reports whether the server at the other end of a connection is the leader of its cluster.
type leaderTest func(context.Context, *grpc.ClientConn) (bool, error)

// dialLeader finds the leader among the servers at addrs, and returns connections to it. They stay open until
// c.end is called.
func (c *comparison) dialLeader(ctx context.Context, addrs []string, isLeader leaderTest) ([]*grpc.ClientConn, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	for i, tick := 0, time.Tick(50*time.Millisecond); ; i++ {
		conns, err := dial(addrs[i%len(addrs)], "", c.connections)
		if err != nil {
			return nil, err
		}
		found, err := isLeader(ctx, conns[0])
		if found && err == nil {
			c.cleanups = append(c.cleanups, func() { closeAll(conns) })
			return conns, nil
		}
		closeAll(conns)
		select {
		case <-ctx.Done():
			return nil, fmt.Errorf("find the leader: %w", cmp.Or(err, ctx.Err()))
		case <-tick:
		}
	}
}

// formatShare formats a ratio as a percentage with two significant digits.
func formatShare(ratio float64) string { return roundedCount(100*ratio) + "%" }
