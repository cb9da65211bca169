package bench

import (
	"fmt"
	"maps"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/graph/oracle"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/tuple"
)

// A WrongResultError reports that some decisions of a server differ from the reference evaluator's decisions.
type WrongResultError struct {
	// Verified is the number of decisions that were compared.
	Verified int
	// Wrong describes each difference, with both decisions.
	Wrong []string
}

func (e *WrongResultError) Error() string {
	const shown = 5
	return fmt.Sprintf("%d of %d answers are wrong (are schema and population those of this run? --populate writes them): %s",
		len(e.Wrong), e.Verified, strings.Join(e.Wrong[:min(shown, len(e.Wrong))], "; "))
}

// Verify compares a server's decisions about p with the reference evaluator in graph/oracle. If any differ,
// it returns a *WrongResultError. The evaluator regenerates the tuples instead of reading them from the
// server.
func (p *Population) Verify(observations []Observation) error {
	byPart := make(map[int][]Observation)
	for _, a := range observations {
		byPart[a.part] = append(byPart[a.part], a)
	}
	wrong := &WrongResultError{Verified: len(observations)}
	for _, part := range slices.Sorted(maps.Keys(byPart)) {
		r, err := p.reference(part)
		if err != nil {
			return err
		}
		for k, want := range r.decideAll(byPart[part]) {
			if a := byPart[part][k]; a.Decision != want {
				wrong.Wrong = append(wrong.Wrong, fmt.Sprintf("%s: %s says %s, the reference %s",
					a.Query, a.Op, decisionText(a.Decision), decisionText(want)))
			}
		}
	}
	if len(wrong.Wrong) > 0 {
		return wrong
	}
	return nil
}

func decisionText(d pb.Decision) string {
	return strings.ToLower(strings.TrimPrefix(d.String(), "DECISION_"))
}

// A reference computes the correct decisions for one part of a population, such as an organization.
type reference struct {
	world  *oracle.World // holds only the schema; tuples are supplied per query
	tuples func(tuple.Object) []tuple.Tuple
	leaf   map[string]bool // true for types that have no relations
}

func (p *Population) reference(part int) (*reference, error) {
	source, err := p.Schema()
	if err != nil {
		return nil, err
	}
	schema, err := schema.Parse(source)
	if err != nil {
		return nil, err
	}
	r := &reference{tuples: p.generator.TupleSource(part), leaf: make(map[string]bool)}
	for _, d := range schema.Definitions {
		r.leaf[d.Name] = len(d.Relations) == 0
	}
	r.world, err = oracle.NewWorld(schema, nil)
	return r, err
}

// decideAll returns the correct decision for the query of each observation. It uses all CPUs.
func (r *reference) decideAll(observations []Observation) []pb.Decision {
	decisions := make([]pb.Decision, len(observations))
	var next atomic.Int64
	var wg sync.WaitGroup
	for range runtime.GOMAXPROCS(0) {
		wg.Go(func() {
			for i := next.Add(1) - 1; i < int64(len(observations)); i = next.Add(1) - 1 {
				decisions[i] = r.decide(&observations[i].Query)
			}
		})
	}
	wg.Wait()
	return decisions
}

// decide returns the correct decision for q.
func (r *reference) decide(q *Query) pb.Decision {
	world := *r.world
	world.Tuples = r.reachable(q)
	table := oracle.Solve(&world, &graph.Query{
		Object:     q.Object,
		Permission: q.Permission,
		Subjects:   []tuple.Subject{q.Subject},
		Now:        time.Now().UnixNano(),
	})
	switch table[oracle.Atom{Object: q.Object, Relation: q.Permission}].Value() {
	case oracle.Allowed:
		return pb.Decision_DECISION_ALLOWED
	case oracle.Denied:
		return pb.Decision_DECISION_DENIED
	case oracle.Conditional:
		return pb.Decision_DECISION_CONDITIONAL
	}
	return pb.Decision_DECISION_UNSPECIFIED
}

// reachable returns the tuples that can affect the decision for q. It searches outward from q's object,
// following each tuple to its subject. It prunes branches that reach a dead end within two steps. This
// pruning would be wrong for schemas with .all(), but no workload uses that operator.
func (r *reference) reachable(q *Query) []tuple.Tuple {
	// mayLeadOn reports whether t could be on a path to q's subject. Its subject must be q's subject, a
	// wildcard, or of a type that has relations.
	mayLeadOn := func(t tuple.Tuple) bool {
		return !r.leaf[t.Subject.Type] || t.Subject == q.Subject || t.Subject.IsWildcard()
	}
	var out []tuple.Tuple
	seen := map[tuple.Object]bool{q.Object: true}
	for open := []tuple.Object{q.Object}; len(open) > 0; {
		object := open[0]
		open = open[1:]
		for _, t := range r.tuples(object) {
			next := t.Subject.Object()
			isEnd := next == q.Subject.Object() || t.Subject.IsWildcard()
			if !mayLeadOn(t) || (!isEnd && !seen[next] && !slices.ContainsFunc(r.tuples(next), mayLeadOn)) {
				continue
			}
			out = append(out, t)
			if !seen[next] {
				seen[next] = true
				open = append(open, next)
			}
		}
	}
	return out
}
