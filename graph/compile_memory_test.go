package graph

import (
	"fmt"
	"maps"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/test/allocations"
)

// numbered repeats pattern n times, with each # replaced by the number of the repetition.
func numbered(n int, pattern, separator string) string {
	parts := make([]string, n)
	for i := range parts {
		parts[i] = strings.ReplaceAll(pattern, "#", fmt.Sprint(i))
	}
	return strings.Join(parts, separator)
}

// multiplyingSchemas returns short schemas that need a lot of memory, each for a different reason.
func multiplyingSchemas() map[string]string {
	types := func(n int) string { return numbered(n, "definition t# { relation m: t0 }", "\n") + "\n" }
	doc := func(lines ...string) string { return "definition doc {\n" + strings.Join(lines, "\n") + "\n}" }
	partial := func(n int, members string) string {
		return "use partial\ndefinition u {}\npartial p {\n" + members + "\n}\n" + numbered(n, "definition d# {...p}", "\n")
	}
	return map[string]string{
		"definitions":            numbered(3000, "definition d# {}", "\n"),
		"comments":               strings.Repeat("//\n", 50_000) + "definition u {}",
		"relations in a partial": partial(60, numbered(60, "relation r#: u", "\n")),
		"arrows in a partial":    partial(50, "relation a: d0\n"+numbered(50, "permission p# = a->p# & a - a->a", "\n")),
		"subject types":          types(100) + doc(numbered(60, "relation r#: "+numbered(100, "t#", "|"), "\n")),
		"hops": types(100) + "definition x {\n" + numbered(100, "relation q#: t0", "\n") + "\n}\n" +
			doc("relation a: x|"+numbered(100, "t#", "|"), numbered(100, "permission p# = a->q#", "\n")),
		"uses": types(300) + doc("relation a: "+numbered(300, "t#", "|"), numbered(200, "permission p# = a + a->m", "\n"),
			"permission all = "+numbered(200, "(p# & a)", "+")),
		"inlining":    types(1000) + doc("relation a: t0", "permission big = "+strings.Repeat("(a & a) + ", 300)+"a", numbered(300, "permission p# = big", "\n")),
		"caveats":     numbered(40, "caveat c#(a int) { a > 1 }", "\n"),
		"parameters":  numbered(4, "caveat c#("+numbered(300, "a# int", ",")+") { a1 > 1 }", "\n"),
		"expressions": numbered(4, "caveat c#(a int) { ["+strings.Repeat("a,", 600)+"a].size() > a }", "\n"),
		"patterns":    `caveat c(a string) { a.matches("^\x5cpL{90}$") }`,
	}
}

// useFully fills all caches of g, and creates all programs of its caveats.
func useFully(g *Graph) {
	g.Dependencies()
	for p := range min(len(g.programs), 100) {
		last := int32(len(g.programs) - 1 - p)
		g.dependsOn(dependsKey{last, everyKind})
		g.reverseIndexOf(goal(last))
	}
	for _, c := range g.caveats {
		// The result does not matter.
		_, _, _ = c.Eval(nil)
	}
}

// Estimate must be an upper bound on the measured heap, and Size must be close to the measured heap.
func TestEstimate_BoundsTheHeap(t *testing.T) {
	if testing.Short() {
		t.Skip("compiles large schemas in a process of its own")
	}
	if !allocations.IsInOwnProcess(t) {
		return
	}
	// The first caveat initializes CEL, whose memory belongs to no schema.
	if _, err := schema.CompileCaveat(&schema.Caveat{Name: "c", Body: "true"}); err != nil {
		t.Fatal(err)
	}
	// Keep all schemas in memory, so that nothing is freed during a later measurement. Their order is fixed,
	// because the first schema that uses a CEL feature pays for initializing it.
	texts := multiplyingSchemas()
	var kept []any
	for _, name := range slices.Sorted(maps.Keys(texts)) {
		text := texts[name]
		before := allocations.LiveHeap()
		s, err := schema.Parse(text)
		if err != nil {
			t.Fatal(name, err)
		}
		if tree := allocations.LiveHeap() - before; tree > schema.EstimateParseMemory(text) {
			t.Errorf("%s: the syntax tree takes %d bytes, want at most the estimate of %d", name, tree, schema.EstimateParseMemory(text))
		}
		estimate := Estimate(s)
		if _, err := schema.Validate(s); err != nil {
			t.Fatal(name, err)
		}
		for _, c := range s.Caveats {
			estimate += schema.EstimateRegexpMemory(c)
		}
		data := store.New(store.Options{})
		g, err := Compile(s, data.Symbols())
		if err != nil {
			t.Fatal(name, err)
		}
		kept = append(kept, data, g)
		useFully(g)
		heap, size := allocations.LiveHeap()-before, g.Size()
		t.Logf("%s: %d bytes of text, %d on the heap, Size %.2f, Estimate %.2f", name, len(text), heap, float64(size)/float64(heap), float64(estimate)/float64(heap))
		if heap > estimate || size < heap*4/5 || size > 3*heap {
			t.Errorf("%s: got the estimate %d and the size %d, want at least and about the heap's growth of %d bytes", name, estimate, size, heap)
		}
	}
	runtime.KeepAlive(kept)
}
