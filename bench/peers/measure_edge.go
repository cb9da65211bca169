package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/pemba-authz/pemba/bench"
	"github.com/pemba-authz/pemba/bench/results"
	"github.com/pemba-authz/pemba/bench/workload"
	"github.com/pemba-authz/pemba/internal/numfmt"
	"github.com/pemba-authz/pemba/internal/system/proc"
	"github.com/pemba-authz/pemba/tuple"
)

const (
	edgeName    = "edge"
	edgeCallers = 64
)

// measureEdge starts a node and an edge that follows it. It measures the edge's startup time and memory, the
// check throughput of both, and the replication delay of writes.
func measureEdge(ctx context.Context, pub *publisher, section *results.Section) (err error) {
	population, err := bench.NewPopulation(workload.Plan{Workload: workload.Docs, Tuples: pub.setting.peerTuples, Seed: 1})
	if err != nil {
		return err
	}

	c := &comparison{options: pub.options}
	defer func() { err = errors.Join(err, c.end(ctx)) }()
	c.spawned, err = bench.StartNode(ctx, c.spawn)
	if err != nil {
		return err
	}

	node, err := openPemba(c.spawned.Addr, "", c.connections, fast)
	if err != nil {
		return err
	}
	c.cleanups = append(c.cleanups, node.close)
	if _, err := node.install(ctx, population); err != nil {
		return err
	}

	// StartNode returns once the edge has replicated the tenant, so this times the initial sync.
	start := time.Now()
	process, err := bench.StartNode(ctx, c.spawn, "--follow", c.spawned.Addr, "--follow-tenants", node.tenant)
	if err != nil {
		return fmt.Errorf("start the edge: %w", err)
	}
	startTime := time.Since(start)
	c.cleanups = append(c.cleanups, process.Close)
	pid := process.Process().Pid
	firstMemory := proc.ResidentMemory(pid)

	edge, err := openPemba(process.Addr, "", c.connections, fast)
	if err != nil {
		return err
	}
	c.cleanups = append(c.cleanups, edge.close)
	edge.tenant = node.tenant

	m := meter{population: population, duration: pub.setting.duration, rounds: pub.setting.rounds, timeout: rivalTimeout, verify: 100, order: 1}
	m.systems = []*system{{name: pembaName, backend: node, pids: []int{c.spawned.Process().Pid}}, {name: edgeName, backend: edge, pids: []int{pid}}}
	checks, err := m.measureAll(ctx, point{Op: bench.Check, Callers: edgeCallers})
	if err != nil {
		return err
	}
	busyMemory := proc.ResidentMemory(pid)

	delays, err := measureDelays(ctx, node.clients()[0], edge.clients()[0], population, pub.setting.commits)
	if err != nil {
		return fmt.Errorf("measure the delay of writes: %w", err)
	}

	onNode, onEdge := checks.Systems[pembaName], checks.Systems[edgeName]
	section.Text = fmt.Sprintf("An edge follows one node on the same machine, and copies %s tuples of the `docs` workload. Both serve checks at `any`\n"+
		"from %d callers, in %d rounds of %s, alternating. Each cell shows checks per second / p99 latency / CPU time per check.\n\n"+
		"| Node | Edge |\n|---:|---:|\n| %s | %s |\n\n"+
		"The node then receives %d sequential writes. After each, a caller polls the edge until the write is visible. Network latency is not included.\n",
		numfmt.Thousands(float64(population.Size())), edgeCallers, m.rounds, m.duration, onNode.cell(), onEdge.cell(), len(delays))
	section.Figures = []results.Figure{
		{Name: "tuples", Value: numfmt.Thousands(float64(population.Size())), Meaning: "tuples replicated to the edge"},
		{Name: "rate", Value: roundedCount(onEdge.PerSecond), Meaning: "checks per second on the edge"},
		{Name: "ratio", Value: formatShare(onEdge.ratio(onNode)), Meaning: "edge throughput relative to the node (median of per-round ratios)"},
		{Name: "p50", Value: roundedTime(delays[len(delays)/2]), Meaning: "median time from a write's acknowledgment until it is visible on the edge"},
		{Name: "p99", Value: roundedTime(delays[len(delays)*99/100]), Meaning: "the p99 of that time"},
		{Name: "start", Value: roundedTime(float64(startTime.Microseconds())), Meaning: "time from process start until the edge is ready"},
		{Name: "memory", Value: roundedMemory(firstMemory), Meaning: "resident memory at that point, including the binary"},
		{Name: "busy-memory", Value: roundedMemory(busyMemory), Meaning: "resident memory after the checks, including cached results"},
	}
	return nil
}

// measureDelays writes n tuples to node, one at a time. For each write, it measures the time from the
// acknowledgment until a check on edge sees the tuple. It returns these times in microseconds, sorted.
func measureDelays(ctx context.Context, node, edge bench.Client, p *bench.Population, n int) ([]float64, error) {
	ctx, stop := cancelAfter(ctx, time.Minute, timedOut(time.Minute))
	defer stop()
	delays := make([]float64, n)
	for i := range delays {
		t := p.Scratch("bench-delay-"+strconv.Itoa(i), "bench-delay")
		check := edge.Check(bench.Query{Object: t.Object, Permission: t.Relation, Subject: t.Subject})
		err := node.Write([]tuple.Tuple{t}, nil)(ctx)
		acknowledged := time.Now()
		for allowed := false; err == nil && !allowed; {
			allowed, err = check(ctx)
		}
		if err != nil {
			return nil, errors.Join(context.Cause(ctx), err)
		}
		delays[i] = float64(time.Since(acknowledged).Microseconds())
	}
	slices.Sort(delays)
	return delays, nil
}

func roundedMemory(bytes int64) string { return roundedCount(float64(bytes)/(1<<20)) + " MiB" }
