package schema

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/pemba-authz/pemba/test/harness"
)

// A file in testdata/diff holds cases, separated by "====": comments (# ...), the
// old schema, "--->", the new schema, "----", and the output of WriteChanges.
func TestDiff_ReportsChangesAndEffects(t *testing.T) {
	names, err := filepath.Glob("testdata/diff/*.txt")
	if err != nil || len(names) == 0 {
		t.Fatalf("no cases: %v", err)
	}
	for _, name := range names {
		var rewritten []string
		for _, c := range sections(harness.ReadFile(t, name), "====") {
			parts := sections(c, "----")
			source := parts[0]
			for strings.HasPrefix(source, "# ") {
				_, source, _ = strings.Cut(source, "\n")
			}
			sides := sections(source, "--->")
			if len(parts) != 2 || len(sides) != 2 {
				t.Fatalf("%s: a case has one \"--->\" and one \"----\":\n%s", name, c)
			}
			got := changesText(t, valid(t, sides[0]), valid(t, sides[1]))
			if diff := cmp.Diff(parts[1], got); diff != "" && !*rewriteSchemas {
				t.Errorf("%s(-want +got):\n%s", source, diff)
			}
			rewritten = append(rewritten, parts[0]+"----\n"+got)
		}
		if *rewriteSchemas {
			if err := os.WriteFile(name, []byte(strings.Join(rewritten, "====\n")), 0o644); err != nil {
				t.Fatal(err)
			}
		}
	}
}

func valid(t testing.TB, source string) *Schema {
	t.Helper()
	s := parseValid(t, source)
	if _, err := Validate(s); err != nil {
		t.Fatalf("validate: %v\n%s", err, source)
	}
	return s
}

func diff(t testing.TB, old, new *Schema) []Change {
	t.Helper()
	found, err := Diff(t.Context().Err, old, new)
	if err != nil {
		t.Fatal(err)
	}
	return found
}

func changesText(t testing.TB, old, new *Schema) string {
	t.Helper()
	var b bytes.Buffer
	if err := WriteChanges(&b, diff(t, old, new)); err != nil {
		t.Fatal(err)
	}
	return b.String()
}

func TestCompare_ClaimsWhatHoldsForAllValues(t *testing.T) {
	for _, c := range []struct {
		old, new string
		want     direction
		same     bool
	}{
		{"a + b", "b + a", 0, true},
		{"a + (b + a)", "a + b", 0, true},
		{"a & (a + b)", "a", 0, true},
		{"a + (a & b)", "a", 0, true},
		{"a + nil", "a", 0, true},
		{"a & nil", "nil", 0, true},
		{"a - nil", "a", 0, true},
		{"nil - a", "nil", 0, true},
		{"(a - b) & a", "a - b", 0, true},
		{"(a & c) - b", "(a - b) & c", 0, true},
		{"a - b - c", "a - c - b", 0, true},
		{"p->v", "p.any(v)", 0, true},
		{"a", "a + b", wider, false},
		{"a + b", "a", narrower, false},
		{"a", "a & b", narrower, false},
		{"a & b", "a", wider, false},
		{"a", "a - b", narrower, false},
		{"a - b", "a", wider, false},
		{"a - b", "(a + c) - b", wider, false},
		{"a - b", "a - (b & c)", wider, false},
		{"a - b", "a - (b + c)", narrower, false},
		{"a - (b - c)", "a - b", narrower, false},
		{"(a & b) + c", "(a + c) & (b + c)", wider, false}, // they are equal, but there is a rule for only one direction
		{"p.all(v)", "p->v", wider, false},
		{"p->v", "p.all(v)", narrower, false},
		{"a", "b", either, false},
		{"a + b", "a + c", either, false},
		{"p->v", "p->w", either, false},
		{"a - b", "b - a", either, false},
		{"a - (b - c)", "a - (c - b)", either, false},
		{"self", "nil", narrower, false},
		{"a - (b + c)", "a - b - c", either, true},
		{"a + (a - b)", "a", 0, true},
	} {
		parse := func(expr string) *Relation {
			s := parseValid(t, "use self\ndefinition d { permission x = "+expr+"\n}")
			return s.Definitions[0].Relations[0]
		}

		f := newLoneBuilder()
		f.isAcyclic = func(string) bool { return true }
		got, same := f.compare(f.body(parse(c.old)), f.body(parse(c.new)))
		if got != c.want || same != c.same {
			t.Errorf("compare(%s, %s) = %v, %v; want %v, %v", c.old, c.new, got, same, c.want, c.same)
		}
	}
}

// The results of compare must hold for random pairs of expressions, whatever the values of their
// operands.
func TestCompare_ClaimsHoldForAllValues(t *testing.T) {
	const seed = 1
	r := rand.New(rand.NewPCG(seed, 0))
	count := map[direction]int{}
	pairs := 4000
	if testing.Short() {
		pairs = 800
	}
	for i := range pairs {
		f := newLoneBuilder()
		f.isAcyclic = func(string) bool { return true }
		old := randomPart(r, 3)
		new := randomPart(r, 3)
		if i%2 == 0 {
			new = randomlyChanged(r, old)
		}
		d, same := f.compare(f.expr(old), f.expr(new))
		count[d]++
		for n := range 4 * 4 * 4 * 4 {
			at := map[string]level{"a": level(n & 3), "b": level(n >> 2 & 3), "p->v": level(n >> 4 & 3), "p.all(v)": level(n >> 6 & 3)}
			if at["p.all(v)"] > at["p->v"] {
				continue
			}
			was, is := valueOf(old, at), valueOf(new, at)
			if (d == 0 && was != is) || ((same || d == wider) && rank(is) < rank(was)) || ((same || d == narrower) && rank(is) > rank(was)) {
				t.Fatalf("seed %d: compare(%s, %s) = %v, %v; with %v they are %v and %v", seed, PrintExpr(old), PrintExpr(new), d, same, at, was, is)
			}
		}
	}
	for d := range direction(4) {
		if count[d] < pairs/40 {
			t.Errorf("%d pairs of direction %d", count[d], d)
		}
	}
}

// A level is one of four decisions. A union takes the maximum of its operands, and an intersection
// takes the minimum.
type level int

const (
	denied level = iota
	conditional
	failed
	allowed
)

// rank orders decisions: conditional and failed lie between denied and allowed.
func rank(v level) int { return [...]int{denied: 0, conditional: 1, failed: 1, allowed: 2}[v] }

func valueOf(e Expr, at map[string]level) level {
	switch e := e.(type) {
	case *Nil:
		return denied
	case *Union:
		v := denied
		for _, c := range e.Children {
			v = max(v, valueOf(c, at))
		}
		return v
	case *Intersection:
		v := allowed
		for _, c := range e.Children {
			v = min(v, valueOf(c, at))
		}
		return v
	case *Exclusion:
		not := [...]level{denied: allowed, conditional: conditional, failed: failed, allowed: denied}
		return min(valueOf(e.Base, at), not[valueOf(e.Subtract, at)])
	}
	return at[PrintExpr(e)]
}

func randomPart(r *rand.Rand, depth int) Expr {
	if depth == 0 || r.IntN(4) == 0 {
		return []Expr{&Ref{Name: "a"}, &Ref{Name: "b"}, &Arrow{Tupleset: "p", Target: "v"}, &Arrow{Tupleset: "p", Target: "v", All: true},
			&Nil{}}[min(r.IntN(12)/2, 4)]
	}
	children := []Expr{randomPart(r, depth-1), randomPart(r, depth-1)}
	switch r.IntN(4) {
	case 0:
		return &Intersection{Children: children}
	case 1:
		return &Exclusion{Base: children[0], Subtract: children[1]}
	}
	return &Union{Children: children}
}

// randomlyChanged changes one part of e.
func randomlyChanged(r *rand.Rand, e Expr) Expr {
	if children := Children(e); children != nil && r.IntN(3) > 0 {
		k := r.IntN(len(children))
		changed := slices.Clone(children)
		changed[k] = randomlyChanged(r, changed[k])
		switch e.(type) {
		case *Union:
			return &Union{Children: changed}
		case *Intersection:
			return &Intersection{Children: changed}
		}
		return &Exclusion{Base: changed[0], Subtract: changed[1]}
	}
	other := randomPart(r, 1)
	switch r.IntN(4) {
	case 0:
		return &Union{Children: []Expr{other, e, e}}
	case 1:
		return &Intersection{Children: []Expr{e, other}}
	case 2:
		return &Exclusion{Base: e, Subtract: other}
	}
	return other
}

// With many changes, Diff terminates and claims only what it has proved.
func TestDiff_BoundsEffects(t *testing.T) {
	const n = 2000
	chain := func(tail string) *Schema {
		var b strings.Builder
		b.WriteString("definition user {}\ndefinition doc {\nrelation a: user\nrelation b: user\n")
		for i := range n {
			fmt.Fprintf(&b, "permission p%d = p%d + %s\n", i, min(i+1, n), tail)
		}
		fmt.Fprintf(&b, "permission p%d = a\n}", n)
		return valid(t, b.String())
	}
	changes := diff(t, chain("nil"), chain("b"))
	if len(changes) != n {
		t.Fatalf("%d changes, want %d", len(changes), n)
	}
	total := 0
	for _, c := range changes {
		total += len(c.Effects)
		if !c.Complete && (c.Kind != Changed || c.Effects != nil) {
			t.Fatalf("%+v is cut, but claims something", c)
		}
	}
	if total > maxEffectSteps || changes[n-1].Complete {
		t.Errorf("%d effects, the last change is complete: %v", total, changes[n-1].Complete)
	}
}

// Comparing large unions and deep expressions takes bounded time.
func TestDiff_BoundsHostileExpressions(t *testing.T) {
	wide := func(first int) string {
		var names []string
		for i := first; i < 20_000; i++ {
			names = append(names, fmt.Sprintf("p%d->q", i))
		}
		return strings.Join(names, " + ")
	}
	deep := strings.Repeat("((a + b) & (a - b) - ", 40) + "a" + strings.Repeat(")", 40)
	for _, pair := range [][2]string{{wide(0), wide(1)}, {wide(0) + " & a", wide(1) + " & b"}, {deep, strings.Replace(deep, "b", "c", 1)}} {
		parse := func(expr string) *Relation {
			return parseValid(t, "definition d { permission x = "+expr+"\n}").Definitions[0].Relations[0]
		}
		f := newLoneBuilder()
		f.compare(f.body(parse(pair[0])), f.body(parse(pair[1])))
	}
}

// When the caller cancels, Diff stops at once.
func TestDiff_StopsWhenItsContextEnds(t *testing.T) {
	const members = 5
	schema := func(tail string) *Schema {
		var b strings.Builder
		b.WriteString("definition user {}\ndefinition doc {\nrelation a: user\nrelation b: user\n")
		for i := range members {
			fmt.Fprintf(&b, "permission p%d = a + %s\n", i, tail)
		}
		return valid(t, b.String()+"}")
	}
	old, new := schema("nil"), schema("b")
	steps := 0
	for ; ; steps++ {
		ctx := harness.EndsAfter(steps, context.Canceled)
		if _, err := Diff(ctx.Err, old, new); err == nil {
			break
		}
		if ctx.Left != -1 {
			t.Fatalf("it has looked at the context %d times since that ended", -ctx.Left)
		}
	}
	if want := 2 * members; steps < want { // each member is compared, and its effects are computed
		t.Errorf("it looks at the context %d times, want %d at least", steps, want)
	}
}

func TestChange_PrintsOneLine(t *testing.T) {
	changes := diff(t, valid(t, "definition user {}"), valid(t, "definition user {}\ndefinition doc { relation a: user }"))
	got := make([]string, 0, len(changes))
	for _, c := range changes {
		got = append(got, c.String())
	}
	if want := []string{"added: doc is a new type, with a"}; !slices.Equal(got, want) {
		t.Errorf("%q, want %q", got, want)
	}
}

// Diff cannot pause within a relation, so it must not read a caveat again for each subject type.
func TestDiff_ComparesACaveatOnce(t *testing.T) {
	const uses = 200
	allocations := func(terms int) float64 {
		source := "caveat near(x int) { x in [" + strings.Repeat("1,", terms) + "1] }\n"
		var types []string
		for i := range uses {
			source += fmt.Sprintf("definition type%d {}\n", i)
			types = append(types, fmt.Sprintf("type%d with near", i))
		}
		s := valid(t, source+"definition doc { relation viewer: "+strings.Join(types, " | ")+" }")
		return testing.AllocsPerRun(1, func() { diff(t, s, s) })
	}
	if got := allocations(500) - allocations(0); got > uses {
		t.Errorf("a long caveat: got %v further allocations, want at most %d", got, uses)
	}
}

// newLoneBuilder returns a builder for expressions that belong to no schema.
func newLoneBuilder() *formBuilder {
	empty := newSide(&Schema{})
	return &formBuilder{forms: newForms(), arrows: newArrowInliner(empty, empty)}
}
