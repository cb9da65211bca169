package graph

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/graph/threshold"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/test/harness"
)

func TestCompile_LongChainsStayCheap(t *testing.T) {
	const n = 20_000
	var b strings.Builder
	b.WriteString("definition user {}\ndefinition doc {\nrelation x: user\nrelation y: user\n")
	for i := range n {
		fmt.Fprintf(&b, "permission p%d = p%d & x\n", i, i+1)
	}
	fmt.Fprintf(&b, "permission p%d = y\n}", n)
	w := newWorld(t, b.String(), "doc:a#x@user:ann\ndoc:a#y@user:ann")
	w.expect(fmt.Sprintf(`
		doc:a#p%d@user:ann = allowed
		doc:a#p%d@user:ann = error: the nesting limit of 2000 is exceeded (2001)
		doc:a#p0@user:bob = denied`, n-1000, n-3000))
	var limit *LimitError
	if _, err := w.runQuery(w.query("doc:a#p0@user:ann")); !errors.As(err, &limit) {
		t.Error(err)
	}
}

func TestCompile_ManyKindsShareBits(t *testing.T) {
	n := 1<<threshold.Default().KindBits + 100
	var b, tuples strings.Builder
	for i := range n {
		fmt.Fprintf(&b, "definition t%d { relation r: t%d | t%d#r; permission p = r + r->p }\n", i, (i+1)%n, (i+1)%n)
		fmt.Fprintf(&tuples, "t%d:a#r@t%d:a\nt%d:b#r@t%d:b#r\n", i, (i+1)%n, i, (i+1)%n)
	}
	w := newWorld(t, b.String(), tuples.String())
	w.expect(`
		t0:a#r@t1:a = allowed
		t0:a#p@t40:a = allowed
		t0:a#p@t40:b = error: the depth limit...
		t7:b#r@t40:b#r = allowed
		t7:b#r@t40:a#r = error: the depth limit...`)
}

// If many permissions include one large union, the compiler does not copy its terms into all of them.
func TestCompile_SharedUnionsStaySmall(t *testing.T) {
	harness.SkipUnderRace(t)
	if testing.Short() {
		t.Skip("compiles millions of terms")
	}
	const n = 3000
	var b strings.Builder
	b.WriteString("definition user {}\ndefinition doc {\nrelation parent: doc\n")
	for i := range n {
		fmt.Fprintf(&b, "relation r%d: user\npermission p%d = all.of.them + parent->p%d\n", i, i, (i+1)%n)
	}
	b.WriteString("permission all.of.them = r0")
	for i := 1; i < n; i++ {
		fmt.Fprintf(&b, " + r%d", i)
	}
	b.WriteString("\n}")
	w := newWorld(t, b.String(), "doc:a#r2999@user:ann\ndoc:b#parent@doc:a\ndoc:c#parent@doc:b")
	if size, estimate := w.graph.Size(), Estimate(w.graph.schema); size > estimate {
		t.Errorf("got %d bytes, want at most the estimate of %d", size, estimate)
	}
	w.expect(`
		doc:a#p0@user:ann = allowed
		doc:c#p0@user:ann = allowed
		doc:c#p2999@user:ann = allowed
		doc:c#r2999@user:ann = denied
		doc:c#p2999@user:bob = denied`)
}

// The compiler stops inlining large definitions even if they add few terms, as duplicates and usersets do.
func TestCompile_StopsInliningWhatIsLarge(t *testing.T) {
	if testing.Short() {
		t.Skip("compiles millions of terms")
	}
	const n = 3000
	var permissions, usersets strings.Builder
	for i := range n {
		fmt.Fprintf(&permissions, "permission p%d = large\nrelation r%d: user\n", i, i)
		fmt.Fprintf(&usersets, " | doc#r%d", i)
	}
	for large, tuples := range map[string]string{
		"permission large = r7" + strings.Repeat(" + r7", n): "doc:a#r7@user:ann",
		"relation large: doc" + usersets.String():            "doc:a#large@doc:b#r7\ndoc:b#r7@user:ann",
	} {
		w := newWorld(t, "definition user {}\ndefinition doc {\n"+permissions.String()+"permission last = large\n"+large+"\n}", tuples)
		g := w.graph
		if last := g.programs[g.types[g.typeIndex["doc"]].relations["last"]]; g.rewrites[last.body].op != opCall {
			t.Errorf("%.30s is inlined %d times", large, n)
		}
		w.expect(`
			doc:a#p0@user:ann = allowed
			doc:a#last@user:ann = allowed
			doc:a#last@user:bob = denied`)
	}
}

func TestCompile_GivesUpExpensiveSearches(t *testing.T) {
	const n = 24_000
	var relations, usersets strings.Builder
	for i := range n {
		fmt.Fprintf(&relations, "relation r%d:u\n", i)
		fmt.Fprintf(&usersets, "|d#r%d", i)
	}
	w := newWorld(t, "definition u {}\ndefinition d {\n"+relations.String()+"relation all:u"+usersets.String()+"\n}", "d:a#all@d:b#r7\nd:b#r7@u:ann")
	if len(w.graph.searches) > 0 {
		t.Error("the graph has searches")
	}
	w.expect(`
		d:a#all@u:ann = allowed
		d:a#all@u:bob = denied`)
}

// An arrow that many permissions share counts toward the hop limit once for each of them.
func TestCompile_BoundsTheTypesThatArrowsGoOver(t *testing.T) {
	const types, permissions = 3000, 4000
	var b, all strings.Builder
	for i := range types {
		fmt.Fprintf(&b, "definition t%d { relation x: t%d }\n", i, i)
		fmt.Fprintf(&all, " | t%d", i)
	}
	fmt.Fprintf(&b, "definition doc {\nrelation ts: %s\nrelation x: doc\n", all.String()[3:])
	for i := range permissions {
		fmt.Fprintf(&b, "permission p%d = ts->x\n", i)
	}
	b.WriteString("}")
	s, err := schema.Parse(b.String())
	if err != nil {
		t.Fatal(err)
	}
	var wrong schema.Errors
	if _, err := Compile(s, store.New(store.Options{}).Symbols()); !errors.As(err, &wrong) || !strings.Contains(wrong.Error(), "too many types") {
		t.Errorf("got %v, want an error about too many types", err)
	}
}
