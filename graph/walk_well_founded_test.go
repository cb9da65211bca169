package graph

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/tuple"
)

// model is a reference evaluator that decides all queries about one subject directly from the schema, by
// the well-founded semantics. An atom is allowed if it follows from the tuples. It is denied if it would not
// follow even if every undecided negation were true. All other atoms depend on their own negation.
type model struct {
	schema  *schema.Schema
	tuples  []tuple.Tuple
	subject tuple.Subject
	objects []tuple.Object

	// reaches reports whether the schema lets a relation allow the subject's type. If not, the relation is
	// denied, even where it depends on its own negation.
	reaches func(relation string) bool
}

// atoms is a set of propositions. A key is "object#relation", or "object-" followed by the position of the
// right side of an exclusion. A leading "!" negates either form.
type atoms map[string]bool

func atomOf(o tuple.Object, relation string) string { return o.String() + "#" + relation }

func minusOf(o tuple.Object, e *schema.Exclusion) string { return fmt.Sprintf("%s-%p", o, e) }

// follows returns the atoms that can be derived from the tuples. Inside negations, an atom counts as true
// only if it is in the set against.
func (m *model) follows(against atoms) atoms {
	out := atoms{}
	for changed := true; changed; {
		changed = false
		m.each(func(o tuple.Object, r *schema.Relation) {
			if name := atomOf(o, r.Name); !out[name] && m.relation(o, r, out, against) {
				out[name], changed = true, true
			}
			for _, e := range exclusions(r.Rewrite) {
				if name := minusOf(o, e); !out[name] && m.expr(o, e.Subtract, out, against) {
					out[name], changed = true, true
				}
			}
		})
	}
	m.each(func(o tuple.Object, r *schema.Relation) {
		if name := atomOf(o, r.Name); !against[name] {
			out["!"+name] = true
		}
	})
	return out
}

func (m *model) each(yield func(o tuple.Object, r *schema.Relation)) {
	for _, o := range m.objects {
		for _, d := range m.schema.Definitions {
			for _, r := range d.Relations {
				if d.Name == o.Type {
					yield(o, r)
				}
			}
		}
	}
}

func exclusions(e schema.Expr) []*schema.Exclusion {
	var out []*schema.Exclusion
	switch e := e.(type) {
	case *schema.Union:
		for _, c := range e.Children {
			out = append(out, exclusions(c)...)
		}
	case *schema.Intersection:
		for _, c := range e.Children {
			out = append(out, exclusions(c)...)
		}
	case *schema.Exclusion:
		out = append(append(out, e), append(exclusions(e.Base), exclusions(e.Subtract)...)...)
	}
	return out
}

func (m *model) relation(o tuple.Object, r *schema.Relation, in, against atoms) bool {
	if m.subject.Relation == r.Name && m.subject.Object() == o {
		return true
	}
	if !m.reaches(r.Name) {
		return false
	}
	if r.Rewrite != nil {
		return m.expr(o, r.Rewrite, in, against)
	}
	for _, t := range m.tuples {
		switch s := t.Subject; {
		case t.Object != o || t.Relation != r.Name:
		case s == m.subject, s.IsWildcard() && s.Type == m.subject.Type && m.subject.Relation == "":
			return true
		case s.Relation != "" && in[atomOf(s.Object(), s.Relation)]:
			return true
		}
	}
	return false
}

func (m *model) expr(o tuple.Object, e schema.Expr, in, against atoms) bool {
	switch e := e.(type) {
	case *schema.Ref:
		return in[atomOf(o, e.Name)]
	case *schema.Self:
		return m.subject == tuple.Subject{Type: o.Type, ID: o.ID}
	case *schema.Union:
		for _, c := range e.Children {
			if m.expr(o, c, in, against) {
				return true
			}
		}
	case *schema.Intersection:
		for _, c := range e.Children {
			if !m.expr(o, c, in, against) {
				return false
			}
		}
		return true
	case *schema.Exclusion:
		return m.expr(o, e.Base, in, against) && !against[minusOf(o, e)]
	case *schema.Arrow:
		some, all := false, true
		for _, t := range m.tuples {
			if t.Object != o || t.Relation != e.Tupleset {
				continue
			}
			target := atomOf(t.Subject.Object(), e.Target)
			if e.All {
				some, all = true, all && t.Subject.Type == "node" && !against["!"+target]
			} else if in[target] {
				return true
			}
		}
		return some && all
	}
	return false
}

// decide yields the expected value of each atom: allowed, denied, or failed if it is undecided.
func (m *model) decide(yield func(o tuple.Object, relation string, want truth)) {
	certain, possible := atoms{}, m.follows(atoms{})
	for {
		next := m.follows(possible)
		if len(next) == len(certain) && same(next, certain) {
			break
		}
		certain = next
		possible = m.follows(certain)
	}
	m.each(func(o tuple.Object, r *schema.Relation) {
		switch name := atomOf(o, r.Name); {
		case certain[name]:
			yield(o, r.Name, allowed)
		case possible[name]:
			yield(o, r.Name, failed)
		default:
			yield(o, r.Name, denied)
		}
	})
}

func same(a, b atoms) bool {
	for k := range a {
		if !b[k] {
			return false
		}
	}
	return true
}

// randomSchema returns a schema with one recursive type, whose relations r0, r1, ... and permissions p0,
// p1, ... refer to each other in all the ways that the language allows.
func randomSchema(r *rand.Rand) string {
	var b strings.Builder
	b.WriteString("use self\ndefinition user {}\ndefinition node {\nrelation r0: user | node\n")
	b.WriteString("relation r1: user | user:* | node#r1 | node#p0\nrelation r2: node | node#p1 | node#r0\n")
	perms := 1 + r.IntN(5)
	names := []string{"r0", "r1", "r2"}
	for i := range max(2, perms) {
		names = append(names, fmt.Sprintf("p%d", i))
	}
	for i := range max(2, perms) {
		fmt.Fprintf(&b, "permission p%d = %s\n", i, randomExpr(r, names, 3))
	}
	b.WriteString("}\n")
	return b.String()
}

func randomExpr(r *rand.Rand, names []string, depth int) string {
	name := func() string { return names[r.IntN(len(names))] }
	if depth == 0 || r.IntN(4) == 0 {
		switch r.IntN(8) {
		case 0, 1:
			return []string{"r0", "r2"}[r.IntN(2)] + "->" + name()
		case 2:
			return []string{"r0", "r2"}[r.IntN(2)] + ".all(" + name() + ")"
		case 3:
			return "self"
		default:
			return name()
		}
	}
	op := []string{" + ", " + ", " & ", " - "}[r.IntN(4)]
	out := "(" + randomExpr(r, names, depth-1) + op + randomExpr(r, names, depth-1)
	if op != " - " && r.IntN(3) == 0 {
		out += op + randomExpr(r, names, depth-1)
	}
	return out + ")"
}

func randomTuples(r *rand.Rand, nodes int) string {
	node := func() string { return fmt.Sprintf("node:n%d", r.IntN(nodes)) }
	var lines []string
	for range r.IntN(4 * nodes) {
		var b strings.Builder
		switch r.IntN(8) {
		case 0, 1:
			fmt.Fprintf(&b, "%s#r0@user:ann\n", node())
		case 2:
			fmt.Fprintf(&b, "%s#r0@%s\n", node(), node())
		case 3:
			fmt.Fprintf(&b, "%s#r1@%s#%s\n", node(), node(), []string{"r1", "p0"}[r.IntN(2)])
		case 4, 5:
			fmt.Fprintf(&b, "%s#r2@%s\n", node(), node())
		case 6:
			fmt.Fprintf(&b, "%s#r2@%s#%s\n", node(), node(), []string{"p1", "r0"}[r.IntN(2)])
		case 7:
			fmt.Fprintf(&b, "%s#r1@%s\n", node(), []string{"user:bob", "user:ann", "user:*"}[r.IntN(3)])
		}
		if !slices.Contains(lines, b.String()) {
			lines = append(lines, b.String())
		}
	}
	return strings.Join(lines, "")
}

// TestCheck_AgreesWithTheWellFoundedModel compares every check with the model, in many small random worlds
// that are full of cycles, including cycles through negations.
func TestCheck_AgreesWithTheWellFoundedModel(t *testing.T) {
	harness.SkipUnderRace(t)
	worlds := 1500
	if testing.Short() {
		worlds = 200
	}

	checked := map[truth]int{}
	for seed := range worlds {
		r := rand.New(rand.NewPCG(uint64(seed), 1))
		schema, nodes := randomSchema(r), 2+r.IntN(4)
		text := randomTuples(r, nodes)
		w := newWorld(t, schema, text)
		m := &model{schema: w.graph.Schema(), tuples: parseTuples(t, text)}
		for i := range nodes {
			m.objects = append(m.objects, tuple.Object{Type: "node", ID: fmt.Sprintf("n%d", i)})
		}

		for _, s := range []tuple.Subject{{Type: "user", ID: "ann"}, {Type: "node", ID: "n0"}, {Type: "node", ID: "n1", Relation: "p0"}} {
			m.subject = s
			q, err := w.graph.Resolve(context.Background(), w.view(), &Query{Object: m.objects[0], Permission: "r0", Subjects: []tuple.Subject{s}})
			if err != nil {
				t.Fatal(err)
			}
			m.reaches = func(relation string) bool {
				p, kind := w.graph.types[w.graph.typeIndex["node"]].relations[relation], q.Subjects()[0].Type
				if u := q.Subjects()[0].Program; u >= 0 {
					kind = w.graph.usersetKind(u)
				}
				return hasBit(w.graph.rewriteKinds(w.graph.programs[p].body), kind)
			}

			m.decide(func(o tuple.Object, relation string, want truth) {
				checked[want]++
				a, err := w.runQuery(&Query{Object: o, Permission: relation, Subjects: []tuple.Subject{s}})
				var cycle *NegativeCycleError
				got := map[Decision]truth{Denied: denied, Allowed: allowed}[a.Decision]
				if errors.As(err, &cycle) {
					got = failed
				} else if err != nil {
					t.Fatal(err)
				}

				if got != want {
					t.Errorf("seed %d: %s#%s@%s: got %d, want %d\n%s%s", seed, o, relation, s, got, want, schema, text)
				}
			})
			if t.Failed() {
				return
			}
		}
	}

	t.Logf("denied %d, allowed %d, negative cycles %d", checked[denied], checked[allowed], checked[failed])
}
