package bench

import (
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/pemba-authz/pemba/bench/workload"
	"github.com/pemba-authz/pemba/tuple"
)

func population(t testing.TB, n int, seed uint64) *Population {
	t.Helper()
	p, err := NewPopulation(workload.Plan{Workload: workload.IAM, Tuples: n, Seed: seed})
	if err != nil {
		t.Fatal(err)
	}
	return p
}

func TestPopulation_HasExactlyItsSizeInDistinctTuples(t *testing.T) {
	for _, n := range []int{workload.MinTuples, 4321, 30_001, 100_000} {
		keys := make(map[tuple.Key]bool)
		p := population(t, n, 1)
		for tup := range p.Tuples() {
			if err := tup.Validate(); err != nil {
				t.Fatal(err)
			}
			keys[tup.Key()] = true
		}
		if len(keys) != n {
			t.Errorf("a population of %d has %d distinct tuples", n, len(keys))
		}
	}
}

func TestPopulation_IsTheSameForTheSameSeed(t *testing.T) {
	first := slices.Collect(population(t, 5000, 7).Tuples())
	if diff := cmp.Diff(first, slices.Collect(population(t, 5000, 7).Tuples())); diff != "" {
		t.Errorf("second generation differs (-first +second):\n%s", diff)
	}
	if slices.Equal(first, slices.Collect(population(t, 5000, 8).Tuples())) {
		t.Error("another seed gives the same tuples")
	}
}

func TestPopulation_StopsWhenTheConsumerStops(t *testing.T) {
	n := 0
	for range population(t, 20_000, 1).Tuples() {
		n++
		if n == 10 {
			break
		}
	}
	if n != 10 {
		t.Errorf("read %d tuples", n)
	}
}

func TestQueries_YieldEachQueryOnce(t *testing.T) {
	const size = 10_007
	order := workload.NewPermutation(size, 3)
	seen := make([]bool, size)
	for n := range uint64(size) {
		if at := order.Apply(n); seen[at] {
			t.Fatalf("%d comes twice", at)
		} else {
			seen[at] = true
		}
	}
	const sent = 200_000
	queries := population(t, 100_000, 1).Queries(1, 0).Source()
	if queries.Total() < 100*sent {
		t.Fatalf("only %d questions", queries.Total())
	}
	distinct := make(map[Query]bool, sent)
	for range sent {
		distinct[queries.Next()] = true
	}
	if len(distinct) != sent {
		t.Errorf("%d distinct questions of %d", len(distinct), sent)
	}
}

func TestQueries_ReferToExistingObjects(t *testing.T) {
	p := population(t, 20_000, 1)
	objects := make(map[tuple.Object]bool)
	for tup := range p.Tuples() {
		objects[tup.Object] = true
		if tup.Subject.Relation == "" {
			objects[tup.Subject.Object()] = true
		}
	}
	queries := p.Queries(1, 0).Source()
	for range 10_000 {
		q := queries.Next()
		if !objects[q.Object] || !objects[q.Subject.Object()] {
			t.Fatalf("%s %s %s: not in the population", q.Object, q.Permission, q.Subject)
		}
	}
}

func TestMedian_OfEvenAndOdd(t *testing.T) {
	if got := median([]float64{5, 1, 3}); got != 3 {
		t.Errorf("median of three: %v", got)
	}
	if got := median([]float64{4, 1, 3, 2}); got != 2.5 {
		t.Errorf("median of four: %v", got)
	}
}

func TestQueries_ZipfFrequencyFollowsRank(t *testing.T) {
	p := population(t, 10_000, 1)
	draw := func() []Query {
		source := p.Queries(5, 1.2).Source()
		sent := make([]Query, 50_000)
		for i := range sent {
			sent[i] = source.Next()
		}
		return sent
	}
	first := draw()
	if !slices.Equal(first, draw()) {
		t.Error("the same seed draws other questions")
	}
	counts := make(map[Query]int)
	for _, q := range first {
		counts[q]++
	}
	byRank := p.Queries(5, 0).Source()
	one, two := counts[byRank.Next()], counts[byRank.Next()]
	// With an exponent of 1.2, the expected ratio is 2^1.2, or about 2.3.
	if ratio := float64(one) / float64(two); one < 5000 || ratio < 2 || ratio > 2.6 {
		t.Errorf("the first comes %d times, the second %d", one, two)
	}
}

func TestParseMix_ReadsWhatStringWrites(t *testing.T) {
	m, err := ParseMix("check=95, list=4,write=1")
	if err != nil || m.String() != DefaultMix().String() {
		t.Errorf("%s, %v", m, err)
	}
	again, err := ParseMix(m.String())
	if err != nil || !slices.Equal(m, again) {
		t.Errorf("%s, %v", again, err)
	}
	for _, bad := range []string{"", "check", "check=-1", "check=0", "stream=1", "mixed=1", "check=1,check=2", "list=1,list-objects=1", "check=NaN"} {
		if m, err := ParseMix(bad); err == nil {
			t.Errorf("%q is read as %s", bad, m)
		}
	}
}
