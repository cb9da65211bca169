package random

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/internal/unixnano"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/tuple"
)

// Begin is the start time of the generated data, in Unix nanoseconds. The expiry times of tuples and the
// times of queries lie within about ten seconds of it.
var Begin = time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC).UnixNano()

const second = int64(time.Second)

var (
	ids        = []string{"a", "b:1", "c@x.org", "[d]"}
	unknownIDs = []string{"nobody", "no-one"} // no generated tuple uses these IDs
)

// Objects returns the objects of a type that random tuples use.
func Objects(typ string) []tuple.Object {
	var out []tuple.Object
	for _, id := range ids {
		out = append(out, tuple.Object{Type: typ, ID: id})
	}
	return out
}

// Tuples returns up to n random tuples for s, with distinct keys. If someInvalid is set, a few of
// the tuples violate the schema or have a context with wrong types.
func Tuples(r *rand.Rand, s *schema.Schema, n int, someInvalid bool) []tuple.Tuple {
	seen := map[tuple.Key]bool{}
	var out []tuple.Tuple
	for range n {
		t, ok := oneTuple(r, s, someInvalid)
		if ok && !seen[t.Key()] {
			seen[t.Key()] = true
			out = append(out, t)
		}
	}
	return out
}

// oneTuple tries to generate a random tuple. It returns false if it happens to pick a permission or a type
// without relations, since neither can have tuples.
func oneTuple(r *rand.Rand, s *schema.Schema, someInvalid bool) (tuple.Tuple, bool) {
	d := pick(r, s.Definitions)
	if len(d.Relations) == 0 {
		return tuple.Tuple{}, false
	}
	rel := pick(r, d.Relations)
	if len(rel.Types) == 0 {
		return tuple.Tuple{}, false
	}
	k := pick(r, rel.Types)
	// Sometimes choose a caveat and an expiry without regard to what the schema allows.
	if someInvalid && r.IntN(100) < 8 {
		k.Expiration = r.IntN(2) == 0
		k.Caveat = ""
		if len(s.Caveats) > 0 && r.IntN(2) == 0 {
			k.Caveat = pick(r, s.Caveats).Name
		}
	}
	return tupleOf(r, s, pick(r, Objects(d.Name)), rel.Name, k, pick(r, ids), someInvalid), true
}

// tupleOf builds a tuple that matches a type restriction. It adds a random caveat context or expiry if the restriction
// requires one.
func tupleOf(
	r *rand.Rand, s *schema.Schema, object tuple.Object, relation string, restriction schema.TypeRestriction, subjectID string, someInvalid bool,
) tuple.Tuple {
	t := tuple.Tuple{Object: object, Relation: relation, Subject: tuple.Subject{Type: restriction.Type, ID: subjectID, Relation: restriction.Relation}}
	if restriction.Wildcard {
		t.Subject.ID = tuple.Wildcard
	}
	if restriction.Caveat != "" {
		t.Caveat = restriction.Caveat
		t.Context = storedContext(r, s, restriction.Caveat, someInvalid)
	}
	if restriction.Expiration {
		t.ExpireTime = unixnano.Expiry(Begin + r.Int64N(10)*second)
	}
	return t
}

// storedContext returns a JSON object with values for some of the caveat's parameters. If
// someInvalid is set, it occasionally includes a value of the wrong type or an unknown parameter.
func storedContext(r *rand.Rand, s *schema.Schema, caveat string, someInvalid bool) string {
	wrongPercent := 0
	if someInvalid {
		wrongPercent = 1
	}
	i := slices.IndexFunc(s.Caveats, func(c *schema.Caveat) bool { return c.Name == caveat })
	var parts []string
	for _, p := range s.Caveats[i].Params {
		if r.IntN(100) < 40 {
			parts = append(parts, fmt.Sprintf("%q:%s", p.Name, literal(r, p, wrongPercent)))
		}
	}
	if someInvalid && r.IntN(100) < 2 {
		parts = append(parts, `"renamed":1`)
	}
	text, err := tuple.CanonicalContext([]byte("{" + strings.Join(parts, ",") + "}"))
	if err != nil {
		panic(err)
	}
	return text
}

// literal returns a random JSON value for p. In wrongPercent of all calls it has the wrong type.
func literal(r *rand.Rand, p schema.Param, wrongPercent int) string {
	typ := p.Type.String()
	if r.IntN(100) < wrongPercent {
		if typ == "int" {
			return `"wrong"`
		}
		return "7"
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

// Context returns a random caveat context for a query. It may lack parameters, and some values may have the
// wrong type.
func Context(r *rand.Rand, s *schema.Schema) map[string]any {
	presentPercent := pick(r, []int{0, 30, 60, 90, 100})
	wrongPercent := 0
	if r.IntN(100) < 25 {
		wrongPercent = 25
	}
	var parts []string
	for _, c := range s.Caveats {
		for _, p := range c.Params {
			if r.IntN(100) < presentPercent {
				parts = append(parts, fmt.Sprintf("%q:%s", p.Name, literal(r, p, wrongPercent)))
			}
		}
	}
	m, err := tuple.DecodeContext([]byte("{" + strings.Join(parts, ",") + "}"))
	if err != nil {
		panic(err)
	}
	return m
}

// Time returns a random time in Unix nanoseconds. It is often exactly a time at which tuples expire,
// or one nanosecond earlier.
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

// Query returns a random, incomplete query. The caller must set the permission. The caller may also replace
// the object, which by default occurs in no tuple.
func Query(r *rand.Rand, s *schema.Schema) graph.Query {
	q := graph.Query{Subjects: []tuple.Subject{Subject(r, s)}, Context: Context(r, s), Now: Time(r)}
	q.Object = tuple.Object{Type: pick(r, s.Definitions).Name, ID: pick(r, unknownIDs)}
	// Sometimes add more subjects. Occasionally there are more than the evaluator can handle in one pass.
	if r.IntN(100) < 35 {
		for range 1 + r.IntN(1+r.IntN(8)) {
			q.Subjects = append(q.Subjects, Subject(r, s))
		}
	}
	if r.IntN(100) < 25 {
		q.Contextual = Tuples(r, s, 4, false)
	}
	return q
}
