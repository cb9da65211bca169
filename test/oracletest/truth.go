package oracletest

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/graph/impact"
	"github.com/pemba-authz/pemba/graph/oracle"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/test/random"
	"github.com/pemba-authz/pemba/tuple"
)

// Rank orders oracle values by how much access they give. Denied is lowest and Allowed is highest.
// Conditional and Failed share the rank in between.
var Rank = [...]int{oracle.Denied: 0, oracle.Conditional: 1, oracle.Failed: 1, oracle.Allowed: 2}

// An AccessKey identifies a check by its object, permission and subject.
type AccessKey struct {
	Object     tuple.Object
	Permission string
	Subject    tuple.Subject
}

// unknownID is an ID that occurs in no tuple. It represents all subjects that can get access only through a
// wildcard.
const unknownID = "nobody-has-heard-of"

// A Truth holds the oracle's results for all checks before and after a change to the schema or the tuples.
// Tests use it to verify an impact analysis. It omits the checks that are denied both times.
type Truth struct {
	// Worlds holds the schema and the tuples before and after the change.
	Worlds [2]*oracle.World
	// Values holds the result of each check before and after the change, evaluated without a caveat context.
	Values map[AccessKey][2]oracle.Value
	// differs marks the checks whose old and new results differ under a random caveat context.
	differs map[AccessKey]bool
}

// NewTruth evaluates all checks with the oracle, before and after a change. In schemas and tuples, index 0 is
// the old state and index 1 is the new state. The checked subjects are the objects that occur in the tuples,
// one unknown object of each type, and the given usersets.
func NewTruth(t testing.TB, r *rand.Rand, schemas [2]*schema.Schema, tuples [2][]tuple.Tuple, now int64, usersets ...tuple.Subject) *Truth {
	t.Helper()
	out := &Truth{differs: map[AccessKey]bool{}}
	subjects := map[tuple.Subject]bool{}
	for side, s := range schemas {
		var err error
		out.Worlds[side], err = oracle.NewWorld(s, tuples[side])
		if err != nil {
			t.Fatal(err)
		}
		for _, d := range s.Definitions {
			subjects[tuple.Subject{Type: d.Name, ID: unknownID}] = true
		}
	}

	for _, tup := range slices.Concat(tuples[0], tuples[1]) {
		for _, o := range []tuple.Object{tup.Object, tup.Subject.Object()} {
			if o.ID != tuple.Wildcard {
				subjects[tuple.Subject{Type: o.Type, ID: o.ID}] = true
			}
		}
	}
	for _, s := range usersets {
		subjects[s] = true
	}

	out.Values = solveBoth(out.Worlds, subjects, nil, now)
	if len(schemas[0].Caveats) > 0 {
		for k, values := range solveBoth(out.Worlds, subjects, random.Context(r, schemas[0]), now) {
			// Ignore checks that fail. The random context may contain values of the wrong type, and those can
			// break a caveat that would otherwise succeed.
			out.differs[k] = values[0] != values[1] && values[0] != oracle.Failed && values[1] != oracle.Failed
		}
	}
	return out
}

// solveBoth returns the oracle's results for all subjects in both worlds. It omits the checks that are denied
// in both worlds, and the checks whose object is a wildcard or unknown.
func solveBoth(worlds [2]*oracle.World, subjects map[tuple.Subject]bool, context map[string]any, now int64) map[AccessKey][2]oracle.Value {
	results := map[AccessKey][2]oracle.Value{}
	for s := range subjects {
		for side, w := range worlds {
			if w.Schema.Definition(s.Type) == nil {
				continue
			}
			for atom, bounds := range oracle.Solve(w, &graph.Query{Object: s.Object(), Subjects: []tuple.Subject{s}, Context: context, Now: now}) {
				if atom.Object.ID == unknownID || atom.Object.ID == tuple.Wildcard || bounds.Value() == oracle.Denied {
					continue
				}
				k := AccessKey{Object: atom.Object, Permission: atom.Relation, Subject: s}
				values := results[k]
				values[side] = bounds.Value()
				results[k] = values
			}
		}
	}
	return results
}

// Direction reports how the change affects the check k. It returns 1 if access increases, -1 if it decreases,
// and 0 otherwise.
func (t *Truth) Direction(k AccessKey) int {
	return cmp.Compare(Rank[t.Values[k][1]], Rank[t.Values[k][0]])
}

// Contradiction compares the result of an impact analysis with the oracle. It describes the first
// discrepancy, or returns "" if there is none.
//
// The extra argument names one more member that the result must cover, regardless of IsCompared. The
// isLeftOut function identifies checks that must not appear in the result.
func (t *Truth) Contradiction(got *impact.Result, extra impact.Member, isLeftOut func(AccessKey) bool) string {
	// claimed records the direction that the analysis reports for each sampled check. isCut marks the
	// relations and permissions whose samples are truncated.
	claimed := map[AccessKey]int{}
	isCut := map[impact.Member]bool{}

	// Every change that the analysis reports must be confirmed by the oracle.
	for _, p := range got.Permissions {
		isCut[p.Member] = !p.IsComplete
		for i, accesses := range []impact.Accesses{p.Lost, p.Uncertain, p.Gained} {
			direction := i - 1 // as Direction returns it
			objects, subjects := map[tuple.Object]bool{}, map[tuple.Subject]bool{}
			for _, a := range accesses.Sample {
				k := AccessKey{a.Object, p.Name, a.Subject}
				if a.Subject.IsWildcard() {
					k.Subject.ID = unknownID
				}

				_, isTwice := claimed[k]
				// The analysis may report a check as uncertain only if its old result was Conditional or
				// Failed.
				isWronglyUncertain := direction == 0 && Rank[t.Values[k][0]] != Rank[oracle.Conditional]
				if isTwice || isLeftOut(k) || t.Direction(k) != direction || isWronglyUncertain {
					return fmt.Sprintf("%v is in the impact with the direction %d, but has the answers %v", k, direction, t.Values[k])
				}

				claimed[k] = direction
				objects[a.Object] = true
				subjects[a.Subject] = true
			}

			hasWrongCounts := accesses.Count != len(accesses.Sample) || accesses.Objects != len(objects) ||
				(!accesses.HasWildcard && accesses.Subjects != len(subjects))
			switch {
			case !p.IsComplete && accesses.Count+accesses.Objects+accesses.Subjects > 0:
				return fmt.Sprintf("%v is incomplete, but has a number", p.Member)
			case p.IsComplete && len(accesses.Sample) < accesses.Count && len(accesses.Sample) == remedyExamples:
				isCut[p.Member] = true // the sample is truncated
			case p.IsComplete && hasWrongCounts:
				return fmt.Sprintf("%v has wrong counts: %+v", p.Member, accesses)
			}
		}
	}

	// Every change that the oracle sees must be reported, either for its subject or for a wildcard.
	for k := range t.Values {
		m := impact.Member{Type: k.Object.Type, Name: k.Permission}
		isUnchanged := t.Direction(k) == 0 && !t.differs[k]
		if isUnchanged || isCut[m] || isLeftOut(k) || (m != extra && !t.IsCompared(m)) {
			continue
		}

		wildcardKey := k
		wildcardKey.Subject.ID = unknownID
		if _, isNamed := claimed[k]; !isNamed {
			if direction, ok := claimed[wildcardKey]; !ok || direction != t.Direction(k) || k.Subject.Relation != "" {
				return fmt.Sprintf("%v has the answers %v, but is not in the impact", k, t.Values[k])
			}
		}
	}
	return ""
}

// remedyExamples is the maximum number of examples in each sample of a remedy's impact.
const remedyExamples = 20

// IsCompared reports whether an impact analysis is expected to report changes to m. The analysis reports
// permissions, computed relations, and relations that nothing else refers to. It never reports private
// permissions.
func (t *Truth) IsCompared(m impact.Member) bool {
	if strings.HasPrefix(m.Name, "_") && !t.Worlds[0].Schema.IsOpenFGA() {
		return false
	}
	if !isUsed(t.Worlds[0].Schema, m) && !isUsed(t.Worlds[1].Schema, m) {
		return true
	}
	for _, side := range t.Worlds {
		if d := side.Schema.Definition(m.Type); d != nil && d.Relation(m.Name) != nil {
			if d.Relation(m.Name).Rewrite != nil || slices.Contains(side.Schema.Permissions(d), m.Name) {
				return true
			}
		}
	}
	return false
}

// isUsed reports whether another relation or permission in s refers to m.
func isUsed(s *schema.Schema, m impact.Member) bool {
	for _, d := range schema.Lower(s).Definitions {
		for _, r := range d.Relations {
			var names []impact.Member
			for _, t := range r.Types {
				names = append(names, impact.Member{Type: t.Type, Name: t.Relation})
			}
			// Visit the parts of the rewrite breadth first.
			for todo := []schema.Expr{r.Rewrite}; len(todo) > 0 && r.Rewrite != nil; todo = append(todo[1:], schema.Children(todo[0])...) {
				switch e := todo[0].(type) {
				case *schema.Ref:
					names = append(names, impact.Member{Type: d.Name, Name: e.Name})
				case *schema.Arrow:
					names = append(names, impact.Member{Type: d.Name, Name: e.Tupleset})
					for _, t := range d.Relation(e.Tupleset).Types {
						names = append(names, impact.Member{Type: t.Type, Name: e.Target})
					}
				}
			}
			if (impact.Member{Type: d.Name, Name: r.Name}) != m && slices.Contains(names, m) {
				return true
			}
		}
	}
	return false
}
