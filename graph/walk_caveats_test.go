package graph

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/tuple"
)

const conditionalSchema = `
use expiration
caveat over(age int, limit int) { age > limit }
caveat inside(net string) { net == "lan" }
caveat broken(n int) { 1 / n > 0 }
definition user {}
definition group {
	relation member: user | user with over | user:* with over | group#member | group#member with inside
}
definition folder {
	relation viewer: user | user with inside
	permission view = viewer
}
definition doc {
	relation folder: folder | folder with over
	relation viewer: user | user with over | user with inside | user with broken | user with expiration |
		user with over and expiration | group#member | group#member with over
	relation banned: user | user with over | user with inside | user with broken
	permission either = viewer + banned
	permission both = viewer & banned
	permission see = viewer - banned
	permission up = folder->view
	permission every = folder.all(view)
}`

func TestCheck_CaveatsAreThreeValued(t *testing.T) {
	tests := []struct{ name, tuples, want string }{
		{"alone", `
			doc:a#viewer@user:ann[over]
			doc:a#viewer@user:bob[over:{"limit":18}]`, `
			doc:a#viewer@user:ann {"age":20,"limit":18} = allowed
			doc:a#viewer@user:ann {"age":10,"limit":18} = denied
			doc:a#viewer@user:ann {"age":10} = conditional limit
			doc:a#viewer@user:ann = conditional age,limit
			doc:a#viewer@user:bob {"age":20} = allowed
			doc:a#viewer@user:bob = conditional age`},
		{"the stored context wins", `doc:a#viewer@user:ann[over:{"limit":18}]`, `
			doc:a#viewer@user:ann {"age":20,"limit":99} = allowed`},
		{"union is the maximum", `
			doc:a#viewer@user:ann[over]
			doc:a#banned@user:ann[inside]
			doc:b#viewer@user:ann[over]
			doc:b#banned@user:ann`, `
			doc:a#either@user:ann = conditional age,limit,net
			doc:a#either@user:ann {"net":"wan"} = conditional age,limit
			doc:a#either@user:ann {"net":"lan"} = allowed
			doc:b#either@user:ann = allowed`},
		{"intersection is the minimum", `
			doc:a#viewer@user:ann[over]
			doc:a#banned@user:ann[inside]
			doc:b#viewer@user:ann[over]
			doc:b#banned@user:ann`, `
			doc:a#both@user:ann = conditional age,limit,net
			doc:a#both@user:ann {"net":"wan"} = denied
			doc:a#both@user:ann {"net":"lan"} = conditional age,limit
			doc:b#both@user:ann = conditional age,limit`},
		{"exclusion keeps open what is open", `
			doc:a#viewer@user:ann
			doc:a#banned@user:ann[inside]
			doc:b#viewer@user:ann[over]
			doc:b#banned@user:ann`, `
			doc:a#see@user:ann = conditional net
			doc:a#see@user:ann {"net":"wan"} = allowed
			doc:a#see@user:ann {"net":"lan"} = denied
			doc:b#see@user:ann = denied`},
		{"errors stay errors unless they do not matter", `
			doc:a#viewer@user:ann[broken:{"n":0}]
			doc:a#banned@user:ann
			doc:b#viewer@user:ann[broken:{"n":0}]
			doc:c#viewer@user:ann
			doc:c#banned@user:ann[broken:{"n":0}]
			doc:d#viewer@user:ann[broken:{"n":0}]
			doc:d#banned@user:ann[inside]`, `
			doc:a#viewer@user:ann = error: caveat broken of doc:a#viewer@user:ann: division by zero
			doc:a#either@user:ann = allowed
			doc:a#both@user:ann = error: caveat...
			doc:a#see@user:ann = denied
			doc:b#both@user:ann = denied
			doc:b#see@user:ann = error: caveat...
			doc:c#see@user:ann = error: caveat...
			doc:d#either@user:ann = error: caveat...
			doc:d#both@user:ann = conditional net
			doc:d#both@user:ann {"net":"wan"} = denied`},
		{"wrong types are errors", `doc:a#viewer@user:ann[over]`, `
			doc:a#viewer@user:ann {"age":"old","limit":1} = error: caveat over of doc:a#viewer@user:ann: ...`},
		{"on usersets, wildcards and tuplesets", `
			doc:a#viewer@group:x#member[over]
			group:x#member@user:ann
			group:x#member@group:y#member[inside]
			group:y#member@user:*[over:{"limit":18}]
			doc:a#folder@folder:f[over]
			doc:a#folder@folder:g
			folder:f#viewer@user:ann
			folder:g#viewer@user:ann[inside]`, `
			doc:a#viewer@user:ann {"age":20,"limit":18} = allowed
			doc:a#viewer@user:bob {"age":20,"limit":18} = conditional net
			doc:a#viewer@user:bob {"age":20,"limit":99} = denied
			doc:a#viewer@user:bob {"age":20} = conditional limit,net
			doc:a#viewer@group:x#member = conditional age,limit
			group:y#member@user:bob {"age":10} = denied
			doc:a#up@user:ann = conditional age,limit,net
			doc:a#up@user:ann {"net":"lan"} = allowed
			doc:a#every@user:ann {"net":"lan"} = conditional age,limit
			doc:a#every@user:ann {"net":"lan","age":2,"limit":1} = allowed
			doc:a#every@user:ann {"net":"lan","age":1,"limit":1} = denied
			doc:a#every@user:bob = denied`},
		{"in cycles", `
			group:x#member@group:y#member[inside]
			group:y#member@group:x#member
			group:y#member@user:ann[over]
			doc:a#viewer@group:x#member
			doc:a#banned@user:ann[inside]`, `
			group:x#member@user:ann = conditional age,limit,net
			group:y#member@user:ann = conditional age,limit,net
			group:y#member@user:ann {"age":2,"limit":1} = allowed
			group:x#member@user:ann {"age":2,"limit":1} = conditional net
			doc:a#both@user:ann {"age":2,"limit":1} = conditional net`},
	}

	for _, tc := range tests {
		t.Run(tc.name, func(t *testing.T) { newWorld(t, conditionalSchema, tc.tuples).expect(tc.want) })
	}
}

func TestCheck_ExpiryBoundsTheResult(t *testing.T) {
	at := func(hour int) int64 { return time.Date(2030, 1, 1, hour, 0, 0, 0, time.UTC).UnixNano() }
	w := newWorld(t, conditionalSchema, `
		doc:a#viewer@user:ann[expiration:2030-01-01T15:00:00Z]
		doc:a#viewer@user:bob[over:{"limit":1}][expiration:2030-01-01T14:00:00Z]`)
	tests := []struct {
		query        string
		now          int64
		want         string
		since, until int64
	}{
		{"doc:a#viewer@user:ann", at(12), "allowed", math.MinInt64, at(15)},
		{"doc:a#viewer@user:ann", at(15) - 1, "allowed", math.MinInt64, at(15)},
		{"doc:a#viewer@user:ann", at(15), "denied", at(15), math.MaxInt64},
		{"doc:a#viewer@user:cid", at(12), "denied", math.MinInt64, math.MaxInt64},
		{"doc:a#viewer@user:ann,user:bob", at(14), "allowed", at(14), at(15)},
		{`doc:a#viewer@user:bob {"age":2}`, at(12), "allowed", math.MinInt64, at(14)},
		{`doc:a#viewer@user:bob`, at(14), "denied", at(14), math.MaxInt64},
	}
	for _, tc := range tests {
		w.now = tc.now
		a, err := w.runQuery(w.query(tc.query))
		if got := outcome(a, err); got != tc.want {
			t.Errorf("%s: got %s, want %s", tc.query, got, tc.want)
		}
		// With several subjects, any of them may be found first, so the result may be valid for longer.
		if tc.want == "allowed" && strings.Contains(tc.query, ",") {
			continue
		}
		if a.Since != tc.since || a.Until != tc.until {
			t.Errorf("%s: holds from %d to %d, want %d to %d", tc.query, a.Since, a.Until, tc.since, tc.until)
		}
	}
}

func TestCheck_TraitsThatTheSchemaLacksHideATuple(t *testing.T) {
	w := newWorld(t, conditionalSchema, `
		doc:a#viewer@user:ann[over]
		doc:b#viewer@user:ann[expiration:2031-01-01T00:00:00Z]
		doc:c#viewer@user:ann[over][expiration:2031-01-01T00:00:00Z]
		doc:d#viewer@user:ann`)
	table := `
		doc:a#viewer@user:ann {"age":2,"limit":1} = %s
		doc:b#viewer@user:ann {"age":2,"limit":1} = %s
		doc:c#viewer@user:ann {"age":2,"limit":1} = %s
		doc:d#viewer@user:ann {"age":2,"limit":1} = %s`
	for restriction, visible := range map[string]string{
		"user": "d", "user with over": "a", "user with expiration": "b", "user with over and expiration": "c",
		"user | user with over": "ad",
	} {
		w.graph = w.compile(`
			use expiration
			caveat over(age int, limit int) { age > limit }
			definition user {}
			definition doc { relation viewer: ` + restriction + ` }`)
		var want []any
		for _, id := range []string{"a", "b", "c", "d"} {
			want = append(want, map[bool]string{true: "allowed", false: "denied"}[strings.Contains(visible, id)])
		}
		w.expect(fmt.Sprintf(table, want...))
	}
}

// An override that hides or assumes a tuple may ignore what the schema requires of tuples. A
// contextual tuple, or an override that writes, may not.
func TestCheck_OverridesHideAndAssumeTuples(t *testing.T) {
	w := newWorld(t, "use expiration\ndefinition user {}\ndefinition doc { relation viewer: user with expiration }",
		"doc:a#viewer@user:ann[expiration:2200-01-01T00:00:00Z]")
	for effect, subject := range map[Effect]string{EffectHide: "ann", EffectAssume: "eve"} {
		q := w.query("doc:a#viewer@user:" + subject)
		before, err := w.runQuery(q)
		if err != nil {
			t.Fatal(err)
		}
		bare := tuple.Tuple{Object: q.Object, Relation: "viewer", Subject: q.Subjects[0]}
		q.Contextual = []tuple.Tuple{bare}
		if _, err := w.runQuery(q); !errors.As(err, new(*ContextualError)) {
			t.Errorf("%s as a contextual tuple: got %v, want a ContextualError", bare, err)
		}
		q.Contextual, q.Overrides = nil, Writes(bare)
		if _, err := w.runQuery(q); !errors.As(err, new(*ContextualError)) {
			t.Errorf("%s as a write: got %v, want a ContextualError", bare, err)
		}
		q.Overrides = []Override{{Tuple: bare, Effect: effect}}
		after, err := w.runQuery(q)
		if err != nil || after.Decision == before.Decision {
			t.Errorf("%s with the override: got %v, %v, want the opposite of %v", subject, after.Decision, err, before.Decision)
		}
		if after.Since != math.MinInt64 || after.Until != math.MaxInt64 {
			t.Errorf("%s with the override: the answer holds from %d to %d, want at all times", subject, after.Since, after.Until)
		}
	}
}

func TestCheck_ContextualTuples(t *testing.T) {
	w := newWorld(t, conditionalSchema, `
		group:x#member@user:ann
		doc:a#viewer@user:bob
		doc:a#viewer@user:cid[expiration:2031-01-01T00:00:00Z]`)
	tests := []struct{ name, contextual, query, want string }{
		{"take part like stored ones", `doc:a#viewer@group:x#member`, `doc:a#viewer@user:ann`, "allowed"},
		{"may name what no tuple names", "doc:new#viewer@group:new#member\ngroup:new#member@user:new", `doc:new#viewer@user:new`, "allowed"},
		{"do not reach others", `doc:new#viewer@user:new`, `doc:new#viewer@user:old`, "denied"},
		{"may be wildcards", `group:x#member@user:*[over:{"limit":1}]`, `group:x#member@user:new {"age":2}`, "allowed"},
		{"replace a stored tuple", `doc:a#viewer@user:bob[over]`, `doc:a#viewer@user:bob`, "conditional age,limit"},
		{"hide it when they have expired", `doc:a#viewer@user:cid[expiration:2029-01-01T00:00:00Z]`, `doc:a#viewer@user:cid`, "denied"},
		{
			"replace it where a row is read", `group:x#member@user:ann[over:{"limit":1}]` + "\ndoc:b#viewer@group:x#member",
			`doc:b#viewer@user:ann {"age":1}`, "denied",
		},
		{
			"pass through usersets in a row", "doc:a#viewer@group:y#member[over]\ngroup:y#member@group:x#member",
			`doc:a#viewer@user:ann {"age":2,"limit":1}`, "allowed",
		},
		{"must be allowed by the schema", `doc:a#viewer@folder:f`, `doc:a#viewer@user:ann`,
			"error: contextual tuple 1: subject \"folder:f\" is not a subject that doc#viewer accepts..."},
		{"must not repeat", "doc:b#viewer@user:ann\ndoc:b#viewer@user:ann[over]", `doc:a#viewer@user:ann`, "error: contextual tuple 2: ..."},
	}
	for _, tc := range tests {
		t.Run(tc.name, func(t *testing.T) {
			q := w.query(tc.query)
			q.Contextual = parseTuples(t, tc.contextual)
			got := outcome(w.runQuery(q))
			if start, part := strings.CutSuffix(tc.want, "..."); got != tc.want && !(part && strings.HasPrefix(got, start)) {
				t.Errorf("got %s, want %s", got, tc.want)
			}
		})
	}
	q := w.query("doc:a#viewer@user:ann")
	for i := range 1001 {
		q.Contextual = append(q.Contextual, parseTuples(t, fmt.Sprintf("group:x#member@user:u%d", i))...)
	}
	var limit *LimitError
	if _, err := w.runQuery(q); !errors.As(err, &limit) || limit.Limit != "contextual" {
		t.Errorf("%v", err)
	}
}

func TestCheck_ReadsAndCancellationEndTheWalk(t *testing.T) {
	var tuples strings.Builder
	for i := range 1000 {
		fmt.Fprintf(&tuples, "doc:a#viewer@group:g%d#member\n", i)
	}
	w := newWorld(t, conditionalSchema, tuples.String())
	w.graph.SetSearchMode(SearchNever) // so that the check is expensive
	q := w.query("doc:a#viewer@user:ann")
	q.Limits.Reads = 500
	var limit *LimitError
	if _, err := w.runQuery(q); !errors.As(err, &limit) || *limit != (LimitError{"reads", 500, 501}) {
		t.Errorf("%v", err)
	}
	q.Limits.Reads = 0
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	if _, err := w.graph.Check(ctx, w.view(), q); !errors.Is(err, context.Canceled) {
		t.Errorf("%v", err)
	}
	late := harness.EndsAfter(1, context.DeadlineExceeded)
	if a, err := w.graph.Check(late, w.view(), q); !errors.Is(err, context.DeadlineExceeded) || a.Reads > 600 {
		t.Errorf("got %v after %d reads, want DeadlineExceeded after at most 600", err, a.Reads)
	}
}

// TestCheck_OrderDoesNotMatter runs the same checks in worlds that differ only in the order of tuples and of
// the operands of "+" and "&".
func TestCheck_OrderDoesNotMatter(t *testing.T) {
	harness.SkipUnderRace(t)
	for seed := range 300 {
		r := rand.New(rand.NewPCG(uint64(seed), 2))
		caveats := "use self\ncaveat c0(a int) { a > 1 }\ncaveat c1(b int) { b > 1 }\ncaveat c2(n int) { 1 / n > 0 }\n"
		types := func(s string) string {
			for _, name := range []string{"c0", "c1", "c2"} {
				s = strings.Replace(s, "r0: user", "r0: user | user with "+name+" | node with "+name, 1)
				s = strings.Replace(s, "| node#r1 ", "| node#r1 | node#p0 with "+name+" ", 1)
				s = strings.Replace(s, "r2: node ", "r2: node | node with "+name+" ", 1)
			}
			return s
		}
		schema := caveats + strings.TrimPrefix(types(randomSchema(r)), "use self\n")
		tuples := lines(randomTuples(r, 4))
		for i, text := range tuples {
			if c := r.IntN(6); c < 3 && !strings.Contains(text, "#r1@user") && !strings.Contains(text, "#p1") &&
				!strings.HasSuffix(text, "#r0") && !strings.HasSuffix(text, "#r1") {
				tuples[i] = fmt.Sprintf("%s[c%d%s]", text, c, []string{"", `:{"n":0}`}[c/2])
			}
		}
		one := newWorld(t, schema, strings.Join(tuples, "\n"))
		r.Shuffle(len(tuples), func(i, j int) { tuples[i], tuples[j] = tuples[j], tuples[i] })
		two := newWorld(t, schema, strings.Join(tuples, "\n"))
		two.graph = one.graph.shuffled(t, two)
		for _, d := range one.graph.Schema().Definitions[1:] {
			for _, rel := range d.Relations {
				for i := range 4 {
					q := &Query{
						Object: tuple.Object{Type: "node", ID: fmt.Sprintf("n%d", i)}, Permission: rel.Name, Now: noon,
						Subjects: []tuple.Subject{{Type: "user", ID: "ann"}}, Context: map[string]any{},
					}
					a, errA := one.runQuery(q)
					b, errB := two.runQuery(q)
					if (errA == nil) != (errB == nil) || a.Decision != b.Decision || !cmp.Equal(a.Missing, b.Missing) {
						t.Fatalf("seed %d: %s#%s: got %s in one order and %s in the other, want the same answer\n%s\n%s",
							seed, q.Object, q.Permission, outcome(a, errA), outcome(b, errB), schema, strings.Join(tuples, "\n"))
					}
				}
			}
		}
	}
}

// shuffled compiles g's schema with the operands of unions and intersections reversed.
func (g *Graph) shuffled(t *testing.T, w *world) *Graph {
	var reverse func(e schema.Expr)
	reverse = func(e schema.Expr) {
		switch e := e.(type) {
		case *schema.Union:
			slices.Reverse(e.Children)
			for _, c := range e.Children {
				reverse(c)
			}
		case *schema.Intersection:
			slices.Reverse(e.Children)
			for _, c := range e.Children {
				reverse(c)
			}
		case *schema.Exclusion:
			reverse(e.Base)
			reverse(e.Subtract)
		}
	}
	for _, d := range g.schema.Definitions {
		for _, rel := range d.Relations {
			reverse(rel.Rewrite)
		}
	}
	out, err := Compile(g.schema, w.store.Symbols())
	if err != nil {
		t.Fatal(err)
	}
	return out
}
