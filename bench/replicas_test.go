//go:build linux

package bench

import (
	"fmt"
	"strings"
	"testing"
	"text/tabwriter"
	"time"

	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// BenchmarkReplicas shows how much load nonvoters take off the leader. A cluster of three voters and two
// nonvoters receives 200 writes per second throughout. It alternately gets no checks, 4,000 checks per
// second on the leader at "any", the same on the nonvoters at "any", and the same on the nonvoters at
// "latest". The benchmark reports each node's processor usage and the latencies. Requests are due at
// fixed times, so the load is always the same, and a table shows how many could not be sent. Each node
// is a separate process. Compare only the medians of one run:
//
// go test -run '^$' -bench Replicas ./bench (-benchtime 20x: 20 rounds, not 5)
func BenchmarkReplicas(b *testing.B) {
	f, p := newFleet(b), population(b, 100_000, 1)
	g := f.cluster(p, 2)
	nothing := &placement{name: "nothing"}
	onLeader := &placement{name: "any-on-leader", asked: []*process{g.leader}}
	onReplicas := &placement{name: "any-on-replicas", asked: g.replicas}
	latestOnReplicas := &placement{name: "latest-on-replicas", asked: g.replicas, level: atLatest}
	trials := []*placement{nothing, onLeader, onReplicas, latestOnReplicas}
	for _, t := range trials {
		t.group, t.questions = g, p.Questions(1, 0)
	}
	alternate(b, placementRounds, len(trials), func(i int) { trials[i].run(b) })
	g.hasSameLeader(b)
	for _, t := range trials {
		verifySampled(b, p, t.reads())
		t.report(b)
	}
	leader := useOf([]*process{g.leader})
	const perThousand = 1e6 / placementRate // milliseconds of processor time per 1,000 checks
	// The baseline is checks at "any" on the nonvoters. They cost the leader nothing, but put the same
	// load on the machine.
	b.ReportMetric((onLeader.over(leader)-onReplicas.over(leader))*perThousand, "leader-ms/1000-any-on-leader")
	b.ReportMetric((latestOnReplicas.over(leader)-onReplicas.over(leader))*perThousand, "leader-ms/1000-latest-on-replicas")
	b.ReportMetric(0, "ns/op")
	b.Log("\n" + placementTable(trials)) // package testing prints at most ten lines of this
}

const (
	// placementRate is the number of checks per second. It is about 40 % of what two processors can
	// handle, including the clients.
	placementRate   = 4000
	placementWrites = 200 // writes per second
	placementLength = 2 * time.Second
	placementRounds = 5
)

// A placement is one way to distribute the questions over the nodes.
type placement struct {
	name      string
	group     *voterGroup
	asked     []*process // the nodes that get questions, if any
	level     *pb.Consistency
	questions *Questions
	rounds    []placementRound
}

type placementRound struct {
	used          map[*process]float64 // share of one processor
	reads, writes Result
}

func (s *placement) run(b *testing.B) {
	b.Helper()
	load := Load{
		Conns: dialAll(s.asked, s.level), Op: Check, Callers: 256, Rate: placementRate, Duration: placementLength,
		Questions: s.questions, Verify: 256,
	}
	written := s.group.leader.dial(nil)
	var r placementRound
	used := usage(s.group.all())
	done := writeConcurrently(b, written, s.questions, placementWrites, placementLength)
	if len(s.asked) > 0 {
		var err error
		if r.reads, err = load.Run(b.Context()); err != nil {
			b.Fatal(err)
		}
	} else {
		<-time.After(placementLength)
	}
	// Read the usage now, so that it does not include the writers' clean-up.
	r.used = used()
	r.writes = done()
	s.rounds = append(s.rounds, r)
}

func (s *placement) reads() []Result {
	var reads []Result
	for _, r := range s.rounds {
		reads = append(reads, r.reads)
	}
	return reads
}

// over returns the median of f over the rounds.
func (s *placement) over(f func(placementRound) float64) float64 {
	var values []float64
	for _, r := range s.rounds {
		values = append(values, f(r))
	}
	return median(values)
}

// useOf returns the average processor usage of some servers.
func useOf(servers []*process) func(placementRound) float64 {
	return func(r placementRound) float64 {
		sum := 0.0
		for _, s := range servers {
			sum += r.used[s]
		}
		return sum / float64(len(servers))
	}
}

func readP50(r placementRound) float64     { return float64(r.reads.P50) }
func readP99(r placementRound) float64     { return float64(r.reads.P99) }
func writeP50(r placementRound) float64    { return float64(r.writes.P50) }
func writeP99(r placementRound) float64    { return float64(r.writes.P99) }
func readsUnsent(r placementRound) float64 { return float64(r.reads.Unsent) }

func (s *placement) report(b *testing.B) {
	b.ReportMetric(100*s.over(useOf([]*process{s.group.leader})), "leader-%cpu:"+s.name)
	b.ReportMetric(s.over(writeP99), "write-p99-us:"+s.name)
	if s.asked != nil {
		b.ReportMetric(s.over(readP99), "read-p99-us:"+s.name)
	}
}

// placementTable formats the results of the trials. Usage is in percent of one processor, and times
// are in microseconds.
func placementTable(trials []*placement) string {
	var out strings.Builder
	w := tabwriter.NewWriter(&out, 0, 0, 2, ' ', tabwriter.AlignRight)
	fmt.Fprintln(w, "questions\tleader\tfollower\treplica\tall nodes\treads p50\tp99\tunsent\twrites p50\tp99\t")
	for _, t := range trials {
		g, all := t.group, t.group.all()
		fmt.Fprintf(w, "%s\t%.0f %%\t%.0f %%\t%.0f %%\t%.0f %%\t%.0f\t%.0f\t%.0f\t%.0f\t%.0f\t\n", t.name,
			100*t.over(useOf(all[:1])), 100*t.over(useOf(g.followers)), 100*t.over(useOf(g.replicas)), 100*t.over(useOf(all))*float64(len(all)),
			t.over(readP50), t.over(readP99), t.over(readsUnsent), t.over(writeP50), t.over(writeP99))
	}
	_ = w.Flush()
	return out.String()
}
