package random

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/tuple"
)

func compareText(a, b string) int { return strings.Compare(a, b) }

// Begin is the start time of random worlds. Expiries and questions are within ten
// seconds after it.
var Begin = time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC).UnixNano()

const second = int64(time.Second)

var (
	ids        = []string{"a", "b:1", "c@x.org", "[d]"}
	unknownIDs = []string{"nobody", "no-one"} // occur in no tuple
)

// Objects returns the objects of a type that random tuples use.
func Objects(typ string) []tuple.Object {
	var out []tuple.Object
	for _, id := range ids {
		out = append(out, tuple.Object{Type: typ, ID: id})
	}
	return out
}

// Tuples returns up to n random tuples for s with distinct keys. If odd, the schema
// does not allow some of them, or their context has a wrong type.
func Tuples(r *rand.Rand, s *schema.Schema, n int, odd bool) []tuple.Tuple {
	seen := map[tuple.Key]bool{}
	var out []tuple.Tuple
	for range n {
		t, ok := oneTuple(r, s, odd)
		if ok && !seen[t.Key()] {
			seen[t.Key()] = true
			out = append(out, t)
		}
	}
	return out
}

func oneTuple(r *rand.Rand, s *schema.Schema, odd bool) (tuple.Tuple, bool) {
	d := pick(r, s.Definitions)
	if len(d.Relations) == 0 {
		return tuple.Tuple{}, false
	}
	rel := pick(r, d.Relations)
	if len(rel.Types) == 0 {
		return tuple.Tuple{}, false
	}
	k := pick(r, rel.Types)
	if odd && r.IntN(100) < 8 { // a caveat or expiry that the schema may not allow
		k.Expiration = r.IntN(2) == 0
		if k.Caveat = ""; len(s.Caveats) > 0 && r.IntN(2) == 0 {
			k.Caveat = pick(r, s.Caveats).Name
		}
	}
	t := tuple.Tuple{Object: pick(r, Objects(d.Name)), Relation: rel.Name}
	t.Subject = tuple.Subject{Type: k.Type, ID: pick(r, ids), Relation: k.Relation}
	if k.Wildcard {
		t.Subject.ID = tuple.Wildcard
	}
	if k.Caveat != "" {
		t.Caveat = k.Caveat
		t.Context = storedContext(r, s, k.Caveat, odd)
	}
	if k.Expiration {
		t.Expires = Begin + r.Int64N(10)*second
	}
	return t, true
}

// storedContext returns values for some of a caveat's parameters. If odd, a few do not fit.
func storedContext(r *rand.Rand, s *schema.Schema, caveat string, odd bool) string {
	wrong := map[bool]int{true: 1}[odd]
	i := slices.IndexFunc(s.Caveats, func(c *schema.Caveat) bool { return c.Name == caveat })
	var parts []string
	for _, p := range s.Caveats[i].Params {
		if r.IntN(100) < 40 {
			parts = append(parts, fmt.Sprintf("%q:%s", p.Name, literal(r, p, wrong)))
		}
	}
	if odd && r.IntN(100) < 2 {
		parts = append(parts, `"renamed":1`)
	}
	text, err := tuple.CanonicalContext([]byte("{" + strings.Join(parts, ",") + "}"))
	if err != nil {
		panic(err)
	}
	return text
}

// literal returns a JSON value for p, sometimes of a wrong type.
func literal(r *rand.Rand, p schema.Param, wrong int) string {
	typ := p.Type.String()
	if r.IntN(100) < wrong {
		return map[bool]string{true: `"wrong"`, false: "7"}[typ == "int"]
	}
	switch typ {
	case "int":
		return fmt.Sprint(r.IntN(4))
	case "string":
		return fmt.Sprintf("%q", pick(r, []string{"eu", "us"}))
	case "list<string>":
		return pick(r, []string{`["eu"]`, `["us","eu"]`, `[]`})
	case "map<string>":
		return pick(r, []string{`{"eu":"yes"}`, `{"eu":"no","us":"yes"}`, `{"eu":"yes","us":"yes"}`})
	}
	panic("no values of " + typ)
}

// Context returns the context of a question: complete, partial, or with wrong types.
func Context(r *rand.Rand, s *schema.Schema) map[string]any {
	share, wrong := pick(r, []int{0, 30, 60, 90, 100}), 0
	if r.IntN(100) < 25 {
		wrong = 25
	}
	var parts []string
	for _, c := range s.Caveats {
		for _, p := range c.Params {
			if r.IntN(100) < share {
				parts = append(parts, fmt.Sprintf("%q:%s", p.Name, literal(r, p, wrong)))
			}
		}
	}
	m, err := tuple.DecodeContext([]byte("{" + strings.Join(parts, ",") + "}"))
	if err != nil {
		panic(err)
	}
	return m
}

// Time returns a random time, often exactly an expiry or one nanosecond before.
func Time(r *rand.Rand) int64 {
	return Begin + r.Int64N(10)*second - pick(r, []int64{0, 1, second / 2})
}

// Subject returns a random plain subject or userset.
func Subject(r *rand.Rand, s *schema.Schema) tuple.Subject {
	d := s.Definitions[0]
	if r.IntN(100) < 30 {
		d = pick(r, s.Definitions)
	}
	sub := tuple.Subject{Type: d.Name, ID: pick(r, ids)}
	if len(d.Relations) > 0 && r.IntN(100) < 50 {
		sub.Relation = pick(r, d.Relations).Name
	}
	if r.IntN(100) < 6 {
		sub.ID = pick(r, unknownIDs)
	}
	return sub
}

// Question returns a random question without a permission. Its object is in no tuple;
// callers replace it with one that is.
func Question(r *rand.Rand, s *schema.Schema) graph.Question {
	q := graph.Question{Subjects: []tuple.Subject{Subject(r, s)}, Context: Context(r, s), Now: Time(r)}
	q.Object = tuple.Object{Type: pick(r, s.Definitions).Name, ID: pick(r, unknownIDs)}
	if r.IntN(100) < 35 { // a caller with additional subjects, sometimes more than the walk handles in parallel
		for range 1 + r.IntN(1+r.IntN(8)) {
			q.Subjects = append(q.Subjects, Subject(r, s))
		}
	}
	if r.IntN(100) < 25 {
		q.Contextual = Tuples(r, s, 4, false)
	}
	return q
}
