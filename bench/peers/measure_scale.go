package main

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/pemba-authz/pemba/bench"
	"github.com/pemba-authz/pemba/bench/results"
	"github.com/pemba-authz/pemba/bench/workload"
	"github.com/pemba-authz/pemba/internal/numfmt"
	"github.com/pemba-authz/pemba/internal/system/proc"
)

// scaleRate is the number of checks per second at which latency is measured.
const scaleRate = 5000

// A scalePoint holds the measurements of a single node at one population size.
type scalePoint struct {
	tuples   float64
	p50, p99 float64 // µs
	// memory is the resident memory in MiB, after the import or after the checks, whichever is higher.
	memory float64
	// restart is the time in seconds from the start of the process to its first decision.
	restart float64
}

// measureScales measures one node at each of the setting's sizes.
func measureScales(ctx context.Context, p *publisher, s *results.Section) error {
	var points []scalePoint
	for _, tuples := range p.setting.sizes {
		point, err := measureScale(ctx, p.options.spawn, p.setting, tuples)
		if err != nil {
			return fmt.Errorf("%d tuples: %w", tuples, err)
		}
		points = append(points, point)
		fmt.Fprintln(p.log, "measured", tuples, "tuples")
	}
	a, b := points[len(points)-2], points[len(points)-1]
	perTuple := (b.memory - a.memory) * (1 << 20) / (b.tuples - a.tuples)
	s.Figures = []results.Figure{{Name: "bytes", Value: roundedCount(perTuple) + " bytes", Meaning: "memory per additional tuple on the largest node"}}
	s.Excerpt = scaleTable(points)
	return nil
}

// measureScale imports a population into a new node, restarts the node, and measures its checks.
func measureScale(ctx context.Context, binary string, s setting, tuples int) (scalePoint, error) {
	measured := scalePoint{tuples: float64(tuples)}
	population, err := bench.NewPopulation(workload.Plan{Tuples: tuples, Seed: 1})
	if err != nil {
		return measured, err
	}

	node, err := bench.StartNode(ctx, binary)
	if err != nil {
		return measured, err
	}
	defer node.Close()

	load := bench.Load{Op: bench.Check, Callers: 64, Rate: scaleRate, Duration: s.duration, Queries: population.Queries(1, 0), Verify: 100}
	load.Conns, err = dial(node.Addr, "", 1)
	if err != nil {
		return measured, err
	}
	defer closeAll(load.Conns)
	if _, err := population.Install(ctx, load.Conns[0], ""); err != nil {
		return measured, err
	}

	// Restart the node, and measure the time until it has served its first check.
	memory := proc.ResidentMemory(node.Process().Pid)
	node.Stop()
	start := time.Now()
	if err := node.Start(ctx); err != nil {
		return measured, err
	}
	load.Conns, err = dial(node.Addr, "", 1)
	if err != nil {
		return measured, err
	}
	defer closeAll(load.Conns)
	first := bench.Load{Conns: load.Conns, Op: bench.Check, Callers: 1, Requests: 1, Queries: load.Queries}
	if _, err := first.Run(ctx); err != nil {
		return measured, err
	}
	measured.restart = time.Since(start).Seconds()

	series, err := bench.Measure(ctx, load, []bench.Op{bench.Check}, s.rounds)
	if err != nil {
		return measured, err
	}
	measured.p50, measured.p99 = series[0].P50, series[0].P99
	measured.memory = float64(max(memory, proc.ResidentMemory(node.Process().Pid))) / (1 << 20)
	return measured, nil
}

func scaleTable(points []scalePoint) string {
	var b strings.Builder
	fmt.Fprintf(&b, "One node with the `iam` workload. Latency is measured for Check over gRPC at %s unique checks per second. Memory is the higher\n"+
		"of two readings, after the import and after the restart. Restart time is measured up to the first decision, after a graceful shutdown.\n\n",
		numfmt.Thousands(scaleRate))
	b.WriteString("| Tuples | p50 | p99 | Memory | Restart |\n|---:|---:|---:|---:|---:|\n")
	for _, p := range points {
		fmt.Fprintf(&b, "| %s | %s | %s | %s MiB | %.1f s |\n",
			numfmt.Thousands(p.tuples), formatMicros(p.p50), formatMicros(p.p99), numfmt.Thousands(p.memory), p.restart)
	}
	return b.String()
}
