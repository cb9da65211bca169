//go:build linux

package bench

import (
	"testing"
	"time"

	"google.golang.org/grpc"

	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// BenchmarkLatest compares the consistency modes "latest" and "any" with 64 callers. It measures a
// single node, and the leader and a follower of a three-node cluster, each without writes and with
// 1,000 writes per second. It reports checks per second, the ratio of latest to any, and the processor
// time of all nodes per check. Each node is a separate process. Compare only the medians of one run:
//
// go test -run '^$' -bench Latest ./bench (-benchtime 50x: 50 rounds, not 10)
func BenchmarkLatest(b *testing.B) {
	f, p := newFleet(b), population(b, 100_000, 1)
	alone := f.single(p, "alone")
	g := f.cluster(p, 0)
	for _, c := range []struct {
		name           string
		asked, written *process
		nodes          []*process
	}{
		{"alone", alone, alone, []*process{alone}},
		{"leader", g.leader, g.leader, g.all()},
		{"follower", g.followers[0], g.leader, g.all()},
	} {
		b.Run(c.name, func(b *testing.B) {
			compareLevels(b, p.Questions(1, 0), c.asked, c.written, c.nodes)
			g.hasSameLeader(b)
		})
	}
}

// A levelTrial is a load with one consistency mode, together with its results.
type levelTrial struct {
	name    string
	level   *pb.Consistency // nil selects "any"
	writes  float64         // background writes per second
	load    Load
	written *grpc.ClientConn // connection for writes
	nodes   []*process
	results []Result
	used    time.Duration // processor time of all nodes in all rounds
}

func compareLevels(b *testing.B, questions *Questions, asked, written *process, nodes []*process) {
	const callers, length, writes, rounds = 64, 500 * time.Millisecond, 1000, 10
	any, anyBeside := &levelTrial{name: "any"}, &levelTrial{name: "any-beside-writes", writes: writes}
	newest, newestBeside := &levelTrial{name: "latest", level: atLatest}, &levelTrial{name: "latest-beside-writes", level: atLatest, writes: writes}
	trials := []*levelTrial{any, newest, anyBeside, newestBeside}
	for _, t := range trials {
		t.nodes, t.written = nodes, written.dial(nil)
		t.load = Load{
			Conns: []*grpc.ClientConn{asked.dial(t.level)}, Op: Check, Callers: callers, Duration: length,
			Questions: questions, Verify: callers,
		}
		t.run(b) // warm-up
		t.results, t.used = nil, 0
	}
	alternate(b, rounds, len(trials), func(i int) { trials[i].run(b) })
	for _, t := range trials {
		verifySampled(b, questions.population, t.results)
		b.ReportMetric(median(each(t.results, perSecond)), t.name+"/s")
		b.ReportMetric(perCheck(t.used, t.results), t.name+"-cpu-us/check")
	}
	b.ReportMetric(newest.ratio(any), "ratio")
	b.ReportMetric(newestBeside.ratio(anyBeside), "ratio-beside-writes")
	b.ReportMetric(0, "ns/op")
}

func (t *levelTrial) run(b *testing.B) {
	b.Helper()
	before := processorTime(t.nodes)
	done := writeConcurrently(b, t.written, t.load.Questions, t.writes, t.load.Duration)
	r, err := t.load.Run(b.Context())
	if err != nil {
		b.Fatal(err)
	}
	t.used += processorTime(t.nodes) - before
	t.results = append(t.results, r)
	done()
}

func (t *levelTrial) ratio(to *levelTrial) float64 {
	return medianRatio(each(t.results, perSecond), each(to.results, perSecond))
}

// each returns the figure that f extracts from each result.
func each(results []Result, f func(Result) float64) []float64 {
	var values []float64
	for _, r := range results {
		values = append(values, f(r))
	}
	return values
}

func perSecond(r Result) float64 { return r.PerSecond }

// perCheck returns the processor time per check in microseconds.
func perCheck(used time.Duration, results []Result) float64 {
	var checks int64
	for _, r := range results {
		checks += r.Requests
	}
	return float64(used.Microseconds()) / float64(checks)
}

// verifySampled compares a few hundred sampled answers with the reference.
func verifySampled(b *testing.B, p *Population, results []Result) {
	b.Helper()
	const limit = 300
	var kept []Answered
	for _, r := range results {
		kept = append(kept, r.answers...)
	}
	if n := len(kept); n > limit {
		for i := range limit {
			kept[i] = kept[i*n/limit]
		}
		kept = kept[:limit]
	}
	if err := p.Verify(kept); err != nil {
		b.Fatal(err)
	}
}

// writeConcurrently writes at a rate for a given time. The returned function waits for the
// end and returns the result.
func writeConcurrently(b *testing.B, conn *grpc.ClientConn, questions *Questions, rate float64, length time.Duration) func() Result {
	if rate == 0 {
		return func() Result { return Result{} }
	}
	load := Load{Conns: []*grpc.ClientConn{conn}, Op: Write, Callers: 64, Rate: rate, Duration: length, Questions: questions}
	done := make(chan error, 1)
	var r Result
	go func() {
		var err error
		r, err = load.Run(b.Context())
		done <- err
	}()
	return func() Result {
		b.Helper()
		if err := <-done; err != nil {
			b.Fatal(err)
		}
		return r
	}
}
