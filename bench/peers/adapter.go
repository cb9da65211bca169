package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"text/tabwriter"

	"github.com/pemba-authz/pemba/bench"
)

// A goal is a performance target for an adapter, which is pemba's implementation of another system's
// API. The target is a ratio between the adapter's throughput and that of a baseline.
type goal struct {
	// name describes the measurement, and against describes the baseline.
	name, against string
	// goal is the desired ratio. A ratio below floor fails the run. If both are zero, the ratio is
	// only reported.
	goal, floor float64
	point       point
	batch       int
	// workload, if not empty, replaces the installed population for this and all later goals.
	workload string

	// systems returns the system to measure and its baseline, or nil to skip the goal. On entry,
	// c.systems holds pemba's native API and the adapter, both with the same population.
	systems func(ctx context.Context, c *comparison) ([]*system, error)

	// ownData says that the systems use data of their own, so their answers cannot be verified
	// against the population.
	ownData bool
}

// adapters maps each value of --adapter to its goals.
var adapters = map[string][]goal{"spicedb": spiceGoals, "openfga": fgaGoals}

// adapterAndNative compares the adapter with pemba's native API.
func adapterAndNative(_ context.Context, c *comparison) ([]*system, error) {
	return []*system{c.systems[1], c.systems[0]}, nil
}

// nativeGoal checks that pemba's native API is no slower than in the binary given by --before. It
// starts fresh processes of both binaries, so that neither holds the data of the other goals.
var nativeGoal = goal{name: "native Check", against: "--before", goal: 1, floor: 0.95, point: point{Op: bench.Check, Callers: 64}, systems: nowAndBefore}

// nowAndBefore starts the binaries of --spawn and --before and installs the current population in
// both. It returns nil without --before.
func nowAndBefore(ctx context.Context, c *comparison) (systems []*system, err error) {
	if c.before == "" {
		return nil, nil
	}
	if c.spawn == "" {
		return nil, errors.New("--before needs --spawn")
	}
	for _, version := range []struct{ name, binary string }{{"now", c.spawn}, {"before", c.before}} {
		process, err := spawn(ctx, version.binary)
		if err != nil {
			return nil, err
		}
		c.cleanups = append(c.cleanups, process.Close)
		b, err := openPemba(process.Addr, "", c.connections, consistency(c.level))
		if err != nil {
			return nil, err
		}
		c.cleanups = append(c.cleanups, b.close)
		if _, err := b.install(ctx, c.current.population); err != nil {
			return nil, err
		}
		systems = append(systems, &system{name: version.name, backend: b})
	}
	return systems, nil
}

// withClients wraps a backend and replaces its clients.
type withClients struct {
	backend
	replacements []bench.Client
}

func (b withClients) clients() []bench.Client { return b.replacements }

// measureGoals measures and prints the ratios of an adapter. It fails if any is below its floor.
func (c *comparison) measureGoals(ctx context.Context, out io.Writer) error {
	c.report = &report{Systems: make(map[string]*installation)}
	if _, err := c.prepare(ctx, c.plan); err != nil {
		return err
	}
	var missed []error
	table := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	fmt.Fprintln(table, "throughput\tcompared with\trequests/s\tbaseline\tratio\tgoal\tfloor")
	for _, g := range adapters[c.adapter] {
		rates, err := c.measureGoal(ctx, g)
		if err != nil {
			return fmt.Errorf("%s: %w", g.name, err)
		}
		figures := "-\t-\t-"
		if rates != nil {
			ratio := rates[0] / rates[1]
			figures = fmt.Sprintf("%.1f\t%.1f\t%.2f", rates[0], rates[1], ratio)
			if ratio < g.floor {
				missed = append(missed, fmt.Errorf("%s: %.2f is %w of %.2f", g.name, ratio, errBelowFloor, g.floor))
			}
			fmt.Fprintln(c.log, "measured", g.name)
		}
		fmt.Fprintf(table, "%s\t%s\t%s\t%.2f\t%.2f\n", g.name, g.against, figures, g.goal, g.floor)
	}
	return errors.Join(append(missed, table.Flush())...)
}

var errBelowFloor = errors.New("below the floor")

// measureGoal returns the requests per second of the measured system and of its baseline, or nil if
// the goal is skipped.
func (c *comparison) measureGoal(ctx context.Context, g goal) (rates []float64, err error) {
	if g.workload != "" {
		if _, err := c.prepare(ctx, bench.Plan{Workload: g.workload, Tuples: c.plan.Tuples, Seed: c.plan.Seed}); err != nil {
			return nil, err
		}
	}
	m := *c.current
	m.systems, err = g.systems(ctx, c)
	if err != nil || m.systems == nil {
		return nil, err
	}
	m.batch = g.batch
	if g.ownData {
		m.verify = 0
	} else if _, err := agree(ctx, m.systems, m.population, c.questions, 0, 0); err != nil {
		return nil, err
	}
	r, err := m.measure(ctx, g.point)
	if err != nil {
		return nil, err
	}
	for _, s := range m.systems {
		if failure, ok := r.Failed[s.name]; ok {
			return nil, fmt.Errorf("%s: %s", s.name, failure)
		}
		rates = append(rates, r.Systems[s.name].PerSecond)
	}
	return rates, nil
}
