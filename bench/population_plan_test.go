package bench

import (
	"math"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/pemba-authz/pemba/bench/workload"
	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/graph/oracle"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/tuple"
)

type namedPlan struct {
	name string
	plan workload.Plan
}

// plans returns the populations to test. A short run has one small population of each workload.
func plans() []namedPlan {
	if testing.Short() {
		return smallPlans
	}
	return slices.Concat(smallPlans, furtherPlans)
}

var smallPlans = []namedPlan{
	{"IAM", workload.Plan{Workload: workload.IAM, Tuples: 12_345}},
	{"Smallest", workload.Plan{Workload: workload.Docs, Tuples: workload.MinTuples}},
	{"SmallestSocial", workload.Plan{Workload: workload.Social, Tuples: workload.MinTuples}},
	{"SmallestNested", workload.Plan{Workload: workload.Nested, Tuples: workload.MinTuples}},
	{"SmallestFanout", workload.Plan{Workload: workload.Fanout, Tuples: workload.MinTuples + 3}},
	{"SmallestTeams", workload.Plan{Workload: workload.Teams, Tuples: workload.MinTuples}},
}

// furtherPlans are larger, and some have unusual parameters.
var furtherPlans = []namedPlan{
	{"Docs", workload.Plan{Workload: workload.Docs, Tuples: 23_456}},
	{"DocsFlat", workload.Plan{Workload: workload.Docs, Tuples: 10_007, Depth: 1, Allowed: 0.5}},
	{"DocsDeep", workload.Plan{Workload: workload.Docs, Tuples: 20_000, Parts: 1, Depth: 7, Width: 2, Allowed: 0.6}},
	{"Social", workload.Plan{Workload: workload.Social, Tuples: 34_567}},
	{"SocialEven", workload.Plan{Workload: workload.Social, Tuples: 20_001, Skew: 0.1}},
	{"SocialSkewed", workload.Plan{Workload: workload.Social, Tuples: 20_002, Skew: 0.95, Allowed: 0.7}},
	{"Nested", workload.Plan{Workload: workload.Nested, Tuples: 45_678, Members: 3000}},
	{"NestedFlat", workload.Plan{Workload: workload.Nested, Tuples: 20_000, Depth: 1, Allowed: 0.1}},
	{"NestedWide", workload.Plan{Workload: workload.Nested, Tuples: 20_003, Depth: 3, Width: 100}},
	{"NestedThin", workload.Plan{Workload: workload.Nested, Tuples: 20_004, Depth: 20, Width: 1}},
	{"Fanout", workload.Plan{Workload: workload.Fanout, Tuples: 19_999, Allowed: 0.6}},
	{"Teams", workload.Plan{Workload: workload.Teams, Tuples: 100_001}},
}

func planned(t testing.TB, p workload.Plan) *Population {
	t.Helper()
	if p.Seed == 0 {
		p.Seed = 11
	}
	population, err := NewPopulation(p)
	if err != nil {
		t.Fatal(err)
	}
	return population
}

func TestPlan_HasExactlyItsSizeInDistinctTuples(t *testing.T) {
	for _, c := range plans() {
		p := planned(t, c.plan)
		keys := make(map[tuple.Key]bool)
		for tup := range p.Tuples() {
			if err := tup.Validate(); err != nil {
				t.Fatal(c.name, err)
			}
			keys[tup.Key()] = true
		}
		if len(keys) != c.plan.Tuples || p.Size() != c.plan.Tuples {
			t.Errorf("%s: %d distinct tuples, not %d", c.name, len(keys), c.plan.Tuples)
		}
	}
}

func TestPlan_IsDeterministic(t *testing.T) {
	for _, c := range plans() {
		first, again := planned(t, c.plan), planned(t, c.plan)
		if !slices.Equal(slices.Collect(first.Tuples()), slices.Collect(again.Tuples())) {
			t.Errorf("%s: the same seed makes other tuples", c.name)
		}
		one, two := first.Queries(3, 0).Source(), again.Queries(3, 0).Source()
		for range 100 {
			if a, b := one.Next(), two.Next(); a != b {
				t.Fatalf("%s: %s and %s", c.name, a, b)
			}
		}
		c.plan.Seed = 12
		other := planned(t, c.plan)
		if slices.Equal(slices.Collect(first.Tuples()), slices.Collect(other.Tuples())) {
			t.Errorf("%s: another seed makes the same tuples", c.name)
		}
	}
}

// For every object, tupleSource must return the same tuples as the generator of the whole population.
func TestPlan_TupleSourceMatchesTheTuples(t *testing.T) {
	for _, c := range plans() {
		if c.plan.Workload == workload.IAM {
			continue // its tupleSource reads the generated tuples
		}
		p := planned(t, c.plan)
		tupleSource := p.generator.TupleSource(0)
		written := make(map[tuple.Object][]tuple.Tuple)
		for tup := range p.Tuples() {
			written[tup.Object] = append(written[tup.Object], tup)
			if next := tup.Subject.Object(); written[next] == nil {
				written[next] = nil
			}
		}
		for object, want := range written {
			if got := tupleSource(object); !slices.Equal(want, got) {
				t.Fatalf("%s: %s (-written +tupleSource):\n%s", c.name, object, cmp.Diff(want, got))
			}
		}
	}
}

func TestPlan_AllowsTheShareThatItStates(t *testing.T) {
	for _, c := range plans() {
		p := planned(t, c.plan)
		source, err := p.Schema()
		if err != nil {
			t.Fatal(err)
		}
		g, view := memory(t, source, p.Tuples())
		queries := p.Queries(1, 0).Source()
		const sent = 4000
		allowed := 0
		for range sent {
			q := queries.Next()
			response, err := g.Check(t.Context(), view, &graph.Query{
				Object: q.Object, Permission: q.Permission, Subjects: []tuple.Subject{q.Subject}, Now: time.Now().UnixNano(),
			})
			if err != nil {
				t.Fatal(c.name, q, err)
			}
			if response.Decision == graph.Allowed {
				allowed++
			}
		}
		share := float64(allowed) / sent
		t.Logf("%-15s %2.0f %% allowed", c.name, 100*share)
		if want := p.Plan().Allowed; want != 0 && math.Abs(share-want) > 0.05 {
			t.Errorf("%s: %.0f %% of the questions are allowed, not about %.0f %%", c.name, 100*share, 100*want)
		}
	}
}

// The graph's walk must agree with the reference evaluator. The reference normally sees only the
// reachable tuples, so it must also agree with a reference that sees all tuples.
func TestPlan_TheReferenceAgreesWithTheWalk(t *testing.T) {
	for _, c := range plans() {
		p := planned(t, c.plan)
		source, _ := p.Schema()
		g, view := memory(t, source, p.Tuples())
		queries := p.Queries(2, 0).Source()
		var observations []Observation
		for range 60 {
			q := queries.Next()
			response, err := g.Check(t.Context(), view, &graph.Query{
				Object: q.Object, Permission: q.Permission, Subjects: []tuple.Subject{q.Subject}, Now: time.Now().UnixNano(),
			})
			if err != nil {
				t.Fatal(c.name, q, err)
			}
			decision := pb.Decision_DECISION_DENIED
			if response.Decision == graph.Allowed {
				decision = pb.Decision_DECISION_ALLOWED
			}
			observations = append(observations, Observation{q, Check, decision})
		}
		if err := p.Verify(observations); err != nil {
			t.Errorf("%s: %v", c.name, err)
		}
	}
}

func TestPlan_TheReferenceAgreesWithTheWholeWorld(t *testing.T) {
	for _, name := range []string{workload.Docs, workload.Social, workload.Nested, workload.Fanout, workload.Teams} {
		p := planned(t, workload.Plan{Workload: name, Tuples: workload.MinTuples, Allowed: 0.5})
		r, err := p.reference(0)
		if err != nil {
			t.Fatal(err)
		}
		whole := *r.world
		whole.Tuples = slices.Collect(p.Tuples())
		queries := p.Queries(3, 0).Source()
		for range 10 {
			q := queries.Next()
			table := oracle.Solve(&whole, &graph.Query{Subjects: []tuple.Subject{q.Subject}, Now: time.Now().UnixNano()})
			want := pb.Decision_DECISION_DENIED
			if table[oracle.Atom{Object: q.Object, Relation: q.Permission}].Value() == oracle.Allowed {
				want = pb.Decision_DECISION_ALLOWED
			}
			if got := r.decide(&q); got != want {
				t.Errorf("%s: %s: %s, the whole world says %s", name, q, got, want)
			}
		}
	}
}

func TestPlan_QueriesReferToExistingObjects(t *testing.T) {
	for _, c := range plans() {
		p := planned(t, c.plan)
		exists := make(map[tuple.Object]bool)
		for tup := range p.Tuples() {
			exists[tup.Object] = true
			exists[tup.Subject.Object()] = true
		}
		distinct := make(map[Query]bool)
		const sent = 2000
		queries := p.Queries(4, 0).Source()
		for range sent {
			q := queries.Next()
			if !exists[q.Object] || !exists[q.Subject.Object()] {
				t.Fatalf("%s: %s is not about the population", c.name, q)
			}
			distinct[q] = true
			for _, op := range []Op{ListObjects, ListSubjects} {
				n, id := p.listCandidates(&q, op)
				listed := tuple.Object{Type: q.Object.Type, ID: id(n - 1)}
				if op == ListSubjects {
					listed = tuple.Object{Type: q.Subject.Type, ID: id(n - 1)}
				}
				if !exists[listed] {
					t.Fatalf("%s: %s is not in the population", c.name, listed)
				}
			}
		}
		if c.plan.Tuples > 20_000 && len(distinct) < sent*98/100 {
			t.Errorf("%s: %d of %d questions are distinct", c.name, len(distinct), sent)
		}
	}
}

func TestPlan_EveryOperationIsVerified(t *testing.T) {
	if testing.Short() {
		t.Skip("loads five further workloads into a node")
	}
	for _, name := range []string{workload.Docs, workload.Social, workload.Nested, workload.Fanout, workload.Teams} {
		p := planned(t, workload.Plan{Workload: name, Tuples: 2 * workload.MinTuples})
		load := Load{Conns: serve(t, p, 0, 1), Callers: 2, Requests: 60, Batch: 5, Queries: p.Queries(1, 0), Verify: 40, Scratch: p.NewScratch("")}
		series, err := Measure(t.Context(), load, []Op{Check, Batch, ListObjects, ListSubjects, Write}, 1)
		if err != nil {
			t.Fatal(name, err)
		}
		for _, s := range series {
			// The count can be this low if one caller makes nearly all requests.
			if s.Op != Write && s.Verified < 10 {
				t.Errorf("%s, %s: %d answers verified", name, s.Op, s.Verified)
			}
		}
	}
}

func TestPlan_RejectsWhatAWorkloadDoesNotHave(t *testing.T) {
	for _, p := range []workload.Plan{
		{Workload: "files", Tuples: 5000},
		{Tuples: workload.MinTuples - 1},
		{Tuples: 5000, Parts: 10},
		{Workload: workload.Docs, Tuples: 5000, Parts: 10},
		{Workload: workload.Docs, Tuples: 5000, Depth: -1},
		{Workload: workload.Docs, Tuples: 5000, Depth: 31},
		{Workload: workload.Docs, Tuples: 5000, Skew: 0.5},
		{Workload: workload.Docs, Tuples: 5000, Allowed: 1},
		{Workload: workload.IAM, Tuples: 5000, Allowed: 0.5},
		{Workload: workload.IAM, Tuples: 5000, Depth: 3},
		{Workload: workload.Social, Tuples: 5000, Skew: 1.1},
		{Workload: workload.Social, Tuples: 5000, Skew: math.NaN()},
		{Workload: workload.Social, Tuples: 5000, Parts: 1},
		{Workload: workload.Nested, Tuples: 5000, Members: 6000},
	} {
		if _, err := NewPopulation(p); err == nil {
			t.Errorf("%+v makes a population", p)
		}
	}
}
