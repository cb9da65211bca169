package bench

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/bench/workload"
	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/graph/oracle"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/tuple"
)

// Omitting unreachable tuples changes no result.
func TestReference_AgreesWithTheWholeWorld(t *testing.T) {
	if testing.Short() {
		t.Skip("solves a whole population for each question")
	}
	p := population(t, workload.MinTuples, 3)
	r, err := p.reference(0)
	if err != nil {
		t.Fatal(err)
	}
	whole := *r.world
	whole.Tuples = slices.Collect(p.Tuples())
	queries := p.Queries(3, 0).Source()
	allowed := 0
	for range 20 {
		q := queries.Next()
		table := oracle.Solve(&whole, &graph.Query{Subjects: []tuple.Subject{q.Subject}, Now: time.Now().UnixNano()})
		want := pb.Decision_DECISION_DENIED
		if table[oracle.Atom{Object: q.Object, Relation: q.Permission}].Value() == oracle.Allowed {
			want = pb.Decision_DECISION_ALLOWED
			allowed++
		}
		if got := r.decide(&q); got != want {
			t.Errorf("%s: %s, the whole world says %s", q, got, want)
		}
	}
	if allowed == 0 {
		t.Error("nothing is allowed")
	}
}

func TestVerify_NamesEachWrongResult(t *testing.T) {
	p := population(t, 2*workload.MinTuples, 1)
	queries := p.Queries(1, 0).Source()
	var observations []Observation
	for range 50 {
		q := queries.Next()
		r, err := p.reference(q.part)
		if err != nil {
			t.Fatal(err)
		}
		observations = append(observations, Observation{q, Check, r.decide(&q)})
	}
	if err := p.Verify(observations); err != nil {
		t.Error(err)
	}
	observations[7].Decision = pb.Decision_DECISION_CONDITIONAL
	var wrong *WrongResultError
	if err := p.Verify(observations); !errors.As(err, &wrong) || len(wrong.Wrong) != 1 {
		t.Error(err)
	}
}

func TestSample_KeepsEachRequestWithTheSameChance(t *testing.T) {
	const kept, offered, runs = 10, 100, 2000
	counts := make([]int, offered)
	for seed := range uint64(runs) {
		s := newSample(Check, kept, newRandom(seed))
		for i := range offered {
			s.keep(Observation{Query: Query{part: i}})
		}
		if len(s.observations()) != kept {
			t.Fatalf("%d answers kept", len(s.observations()))
		}
		for _, a := range s.observations() {
			counts[a.part]++
		}
	}
	for i, n := range counts {
		if want := runs * kept / offered; n < want/2 || n > want*2 {
			t.Errorf("request %d was kept %d times in %d runs, not about %d", i, n, runs, want)
		}
	}
}
