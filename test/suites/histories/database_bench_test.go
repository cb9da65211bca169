//go:build linux && external

package histories

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/pgtest"
	"github.com/pemba-authz/pemba/tuple"
)

const (
	benchCallers = 192
	// In each turn, a benchmark sends requests to one of two clusters for warmUpTime, and then measures them
	// for turnTime.
	warmUpTime = 300 * time.Millisecond
	turnTime   = 700 * time.Millisecond
)

// scaled returns a size or a duration, or a tenth of it if PEMBA_BENCH_SMALL is set. "make ci" sets it,
// because it only checks that the benchmarks work.
func scaled[T ~int | ~int64](full T) T {
	if isSmall {
		return full / 10
	}
	return full
}

var isSmall = os.Getenv("PEMBA_BENCH_SMALL") != ""

func benchTenants() int { return scaled(1000) }

// A benchLoad is a closed loop of requests.
type benchLoad struct {
	name    string
	callers int
	send    func(ctx context.Context, s *benchSide) error
}

// A benchSide is one of two clusters that a benchmark compares.
type benchSide struct {
	*databaseSite
	// leader is the index of the Raft leader, or 0.
	leader int
}

func benchTenant(i int) string { return fmt.Sprint("t", i) }

// route returns a random tenant, and the node to which a proxy that hashes tenants would send it.
func (s *benchSide) route() (node int, tenant string) {
	i := rand.IntN(benchTenants())
	return i % len(s.nodes), benchTenant(i)
}

func (s *benchSide) writeUser(ctx context.Context, node int, tenant string) error {
	_, err := s.tryWrite(ctx, node, newWrite(tenant, touch(viewer(fmt.Sprint("u", rand.Uint32())))))
	return err
}

func checksAt(l level) func(context.Context, *benchSide) error {
	return func(ctx context.Context, s *benchSide) error {
		node, tenant := s.route()
		allowed, err := s.tryCheck(ctx, node, tenant, "ann", consistency(l, ""))
		if err == nil && !allowed {
			return errors.New("got denied, want allowed")
		}
		return err
	}
}

var benchChecks = []benchLoad{{"checks-any", benchCallers, checksAt(anyLevel)}, {"checks-latest", benchCallers, checksAt(latest)}}

var benchWrites = []benchLoad{
	{"writes-one-caller", 1, func(ctx context.Context, s *benchSide) error { return s.writeUser(ctx, s.leader, benchTenant(0)) }},
	{"writes", benchCallers, func(ctx context.Context, s *benchSide) error {
		node, tenant := s.route()
		return s.writeUser(ctx, node, tenant)
	}},
	{"writes-on-any-node", benchCallers, func(ctx context.Context, s *benchSide) error {
		_, tenant := s.route()
		return s.writeUser(ctx, rand.IntN(len(s.nodes)), tenant)
	}},
}

// newBenchSide starts nodes with benchTenants tenants, in each of which ann is a viewer.
func newBenchSide(b *testing.B, config setup) *benchSide {
	s := &benchSide{databaseSite: newDatabaseSite(b, config)}
	var next atomic.Int64
	harness.NoError(b, concurrently(32, func() error {
		for i := int(next.Add(1)) - 1; i < benchTenants(); i = int(next.Add(1)) - 1 {
			node := i % len(s.nodes)
			if err := s.createTenant(node, benchTenant(i)); err != nil {
				return err
			}
			if _, err := s.tryWrite(b.Context(), node, newWrite(benchTenant(i), touch(viewer("ann")))); err != nil {
				return err
			}
		}
		return nil
	}))
	return s
}

func concurrently(n int, f func() error) error {
	errs := make([]error, n)
	var wg sync.WaitGroup
	for i := range n {
		wg.Go(func() { errs[i] = f() })
	}
	wg.Wait()
	return cmp.Or(errs...)
}

// rate returns the requests per second of one turn.
func (s *benchSide) rate(b *testing.B, load benchLoad) float64 {
	if s.usesRaft() {
		s.leader = s.cluster.leader(b.Context()).index
	}
	run := func(length time.Duration) float64 {
		var sent atomic.Int64
		began := time.Now()
		harness.NoError(b, concurrently(load.callers, func() error {
			for time.Since(began) < length {
				if err := load.send(b.Context(), s); err != nil {
					return err
				}
				sent.Add(1)
			}
			return nil
		}))
		return float64(sent.Load()) / time.Since(began).Seconds()
	}
	run(scaled(warmUpTime))
	return run(scaled(turnTime))
}

// compareTurns runs turn and baseTurn once in each benchmark iteration, in alternating order. It reports the
// median of each rate, and the quartiles of their ratio.
func compareTurns(b *testing.B, unit, baseUnit string, turn, baseTurn func() float64) {
	var rates, baseRates, ratios []float64
	for i := 0; b.Loop(); i++ {
		if i%2 == 0 {
			rates = append(rates, turn())
		}
		baseRates = append(baseRates, baseTurn())
		if i%2 == 1 {
			rates = append(rates, turn())
		}
		ratios = append(ratios, rates[i]/baseRates[i])
	}
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(quantileOf(rates, 0.5), unit)
	b.ReportMetric(quantileOf(baseRates, 0.5), baseUnit)
	b.ReportMetric(quantileOf(ratios, 0.5), "ratio")
	b.ReportMetric(quantileOf(ratios, 0.25), "ratio-p25")
	b.ReportMetric(quantileOf(ratios, 0.75), "ratio-p75")
}

func quantileOf(values []float64, quantile float64) float64 {
	slices.Sort(values)
	return values[int(quantile*float64(len(values)))]
}

// durableSettings make PostgreSQL's commits wait for the disk, like those of Raft.
var durableSettings = []string{"fsync=on", "shared_buffers=256MB", "max_wal_size=4GB"}

// BenchmarkDatabase_VersusRaft compares two three-node clusters. One uses Raft, and the other uses a
// PostgreSQL primary with two standbys. Use -benchtime 11x.
func BenchmarkDatabase_VersusRaft(b *testing.B) {
	url := pgtest.StartGroup(b, pgtest.GroupConfig{Settings: durableSettings}).Primary.NewDatabase(b).OwnerURL
	raft := newBenchSide(b, setup{program: buildProgram(b, false), nodes: 3, flags: []string{"--election-timeout", "3s"}})
	database := newBenchSide(b, setup{program: buildProgram(b, false), nodes: 3, databases: []string{url, url, url}})
	for _, load := range slices.Concat(benchChecks, benchWrites) {
		b.Run(load.name, func(b *testing.B) {
			compareTurns(b, "database/s", "raft/s", func() float64 { return database.rate(b, load) }, func() float64 {
				// The background polling of the idle database nodes would take CPU time away from the Raft
				// nodes.
				for node := range database.nodes {
					defer database.suspend(node)()
				}
				return raft.rate(b, load)
			})
		})
	}
}

// BenchmarkDatabase_RaftVersusEarlier compares a three-node Raft cluster with a cluster that runs the binary
// named by PEMBA_FROM. Use -benchtime 21x.
func BenchmarkDatabase_RaftVersusEarlier(b *testing.B) {
	path := os.Getenv("PEMBA_FROM")
	if path == "" {
		b.Skip("set PEMBA_FROM to an earlier build of pemba")
	}
	flags := []string{"--election-timeout", "3s"}
	earlier := newBenchSide(b, setup{program: program{path: path}, nodes: 3, flags: flags})
	current := newBenchSide(b, setup{program: buildProgram(b, false), nodes: 3, flags: flags})
	for _, load := range benchChecks {
		b.Run(load.name, func(b *testing.B) {
			compareTurns(b, "current/s", "earlier/s", func() float64 { return current.rate(b, load) }, func() float64 { return earlier.rate(b, load) })
		})
	}
}

// BenchmarkDatabase_Load measures the CPU time that a new node needs for its first check in a tenant. Use
// -benchtime 11x.
func BenchmarkDatabase_Load(b *testing.B) {
	url := pgtest.Start(b, durableSettings...).NewDatabase(b).OwnerURL
	s := newDatabaseSite(b, setup{program: buildProgram(b, false), nodes: 1, databases: []string{url}}, "empty")
	for _, size := range []int{scaled(10_000), scaled(1_000_000)} {
		b.Run(fmt.Sprint(size, "-tuples"), func(b *testing.B) {
			tenant := benchTenant(size)
			s.fill(tenant, size)
			var milliseconds []float64
			for b.Loop() {
				n := s.nodes[0]
				harness.NoError(b, n.signal(unix.SIGTERM, true))
				n.end(nodeTimeout)
				harness.NoError(b, s.start(n))
				// Warm up, because a process's first request includes the cost of opening connections.
				s.isViewer(0, "empty", "ann")
				before := cpuTime(b, n)
				s.isViewer(0, tenant, "ann")
				milliseconds = append(milliseconds, (cpuTime(b, n)-before).Seconds()*1000)
			}
			b.ReportMetric(0, "ns/op")
			b.ReportMetric(quantileOf(milliseconds, 0.5), "cpu-ms")
		})
	}
}

// fill creates a tenant with four viewers for each document, and twenty documents for each user.
func (s *databaseSite) fill(tenant string, tuples int) {
	harness.NoError(s.t, s.createTenant(0, tenant))
	var updates []*pb.Update
	for i := range tuples {
		t := viewer(fmt.Sprint("u", i*7919%(tuples/20)))
		t.Object = tuple.Object{Type: "doc", ID: fmt.Sprintf("d%x", uint64(i/4)*0x9e3779b97f4a7c15)}
		updates = append(updates, touch(t))
		if len(updates) == 1000 || i == tuples-1 {
			s.write(0, newWrite(tenant, updates...))
			updates = nil
		}
	}
}

// cpuTime returns the total CPU time that a node's process has used.
func cpuTime(b *testing.B, n *node) time.Duration {
	// This is how clock_getcpuclockid(3) derives the clock of a process.
	clock := int32(^n.current().cmd.Process.Pid<<3 | 2)
	var now unix.Timespec
	harness.NoError(b, unix.ClockGettime(clock, &now))
	return time.Duration(now.Nano())
}
