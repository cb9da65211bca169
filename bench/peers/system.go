package main

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/pemba-authz/pemba/bench"
)

// systemNames are the columns of every table in order. Columns of systems that do
// not take part are empty.
var systemNames = []string{"pemba", "spicedb", "openfga"}

// A system is a server that takes part in the comparison.
type system struct {
	name    string
	backend backend
	pids    []int // IDs of its local processes, without children; empty = unknown

	// isOptional means that a wrong answer under load fails only the system's point, not the whole run.
	// OpenFGA ends a list at its deadline without an error.
	isOptional bool
}

// figures are the results of a system at one point. Times are in microseconds.
type figures struct {
	PerSecond float64 `json:"per_second"` // requests
	Items     float64 `json:"items_per_second"`
	Requests  int64   `json:"requests"`         // total of all rounds
	P50       float64 `json:"p50_us,omitempty"` // over all rounds; 0 = too few requests; the same applies to the next fields
	P95       float64 `json:"p95_us,omitempty"`
	P99       float64 `json:"p99_us,omitempty"`
	P999      float64 `json:"p999_us,omitempty"`
	FirstP50  float64 `json:"first_result_p50_us,omitempty"` // lists only, median over the rounds
	CPU       float64 `json:"cpu_us_per_request,omitempty"`  // of the server's processes, if known
	Allowed   float64 `json:"allowed_share,omitempty"`
	Refused   int64   `json:"refused,omitempty"`
	Behind    bool    `json:"behind,omitempty"` // the background writes did not reach their rate
	Verified  int     `json:"verified,omitempty"`

	Distribution []quantile `json:"distribution"` // latencies of all rounds
}

// minTailRequests is the minimum number of requests above a quantile. With fewer, the
// quantile is not meaningful and is omitted.
const minTailRequests = 2

// quantile is the latency that this share of the requests did not exceed.
type quantile struct {
	Share float64 `json:"share"`
	Time  float64 `json:"time_us"`
}

var chartQuantiles = []float64{0, 0.1, 0.25, 0.5, 0.75, 0.9, 0.95, 0.99, 0.995, 0.999, 0.9995, 0.9999}

// point is a set of conditions to measure.
type point struct {
	Op        bench.Op `json:"op"`
	Callers   int      `json:"callers"`
	WriteRate float64  `json:"writes_per_second,omitempty"` // background writes
}

func (p point) String() string {
	text := fmt.Sprintf("%s, %d callers", p.Op, p.Callers)
	if p.Callers == 1 {
		text = string(p.Op) + ", 1 caller"
	}
	if p.WriteRate > 0 {
		text += fmt.Sprintf(", %g writes/s beside", p.WriteRate)
	}
	return text
}

// row holds the figures of all systems at one point.
type row struct {
	point
	Systems map[string]*figures `json:"systems"`
	Failed  map[string]string   `json:"failed,omitempty"` // error of each failed system; it has no figures
}

// meter measures points for one population.
type meter struct {
	population *bench.Population
	systems    []*system
	duration   time.Duration
	rounds     int
	batch      int
	skew       float64
	warmUp     time.Duration // 0 = at most a second
	repeat     uint64        // number of questions, all of which the warm-up asks; 0 = no limit
	verify     int           // number of sampled answers per point and system
	order      uint64
	during     func(ctx context.Context, s *system, p point) // runs in parallel to each measured run, nil = nothing
}

// measure measures one point. After a warm-up, all systems take turns, in reverse
// order every other round, with the same questions in the same order. A system with
// a failed request is skipped for the rest of this point. A wrong answer is an
// error.
func (m *meter) measure(ctx context.Context, p point) (row, error) {
	runs := make([]*runner, len(m.systems))
	for i, s := range m.systems {
		runs[i] = &runner{meter: m, system: s, point: p, load: m.load(s, p)}
		runs[i].warm(ctx)
	}
	for round := range m.rounds {
		for i := range runs {
			if round%2 == 1 {
				i = len(runs) - 1 - i
			}
			runs[i].run(ctx)
		}
	}
	if err := context.Cause(ctx); err != nil {
		return row{}, err
	}
	r := row{point: p, Systems: make(map[string]*figures), Failed: make(map[string]string)}
	for _, run := range runs {
		verified, err := run.verify()
		if err != nil && !run.system.isOptional {
			return row{}, err
		}
		if run.failed = cmp.Or(run.failed, err); run.failed != nil {
			r.Failed[run.system.name] = run.failed.Error()
		} else {
			r.Systems[run.system.name] = run.figures(verified)
		}
	}
	return r, nil
}

func (m *meter) load(s *system, p point) bench.Load {
	questions := m.population.Questions(m.order, m.skew)
	if m.repeat > 0 {
		questions.Repeat(m.repeat)
	}
	return bench.Load{
		Clients: s.backend.clients(), Op: p.Op, Callers: p.Callers, Duration: m.duration, Batch: m.batchOf(p.Op),
		Questions: questions, Verify: (m.verify + m.rounds - 1) / m.rounds,
	}
}

func (m *meter) batchOf(op bench.Op) int {
	if op == bench.Batch {
		return m.batch
	}
	return 0
}
