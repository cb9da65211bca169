package graph

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/graph/threshold"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/test/harness"
)

const wide = 70_000

// wideWorld has a document with n groups as viewers, n as guests and n parents.
func wideWorld(t testing.TB, n int) *world {
	var b strings.Builder
	for i := range n {
		fmt.Fprintf(&b, "doc:a#viewer@group:g%d#member\ndoc:a#guest@group:g%d#member[on]\ndoc:a#parent@doc:p%d\n", i, i, i)
	}
	b.WriteString("group:g777#member@user:ann\ndoc:p777#viewer@group:g777#member\n")
	return newWorld(t, `
		caveat on(open bool) { open }
		definition user {}
		definition group { relation member: user | group#member }
		definition doc {
			relation parent: doc
			relation viewer: user | group#member
			relation guest: group#member with on
			permission view = parent->viewer
			permission all = parent.all(viewer)
		}`, b.String())
}

func (w *world) explain(text string) *Explanation {
	w.t.Helper()
	e, err := w.graph.Explain(context.Background(), w.view(), w.query(text))
	if e == nil {
		w.t.Fatal(err)
	}
	return e
}

func count(s *Step) int {
	n := 1
	for _, c := range s.Children {
		n += count(c)
	}
	return n
}

func textOf(e *Explanation) string {
	var b strings.Builder
	_ = RenderExplanation(&b, e)
	return b.String()
}

func TestExplain_WideTupleSetsAreCut(t *testing.T) {
	if testing.Short() {
		t.Skip("writes 210,000 tuples")
	}
	harness.SkipUnderRace(t)
	w := wideWorld(t, wide)
	for _, test := range []struct{ query, has string }{
		{"doc:a#viewer@user:eve", "more tuples: all denied"},
		{"doc:a#viewer@user:ann", "group:g777#member@user:ann"},
		{"doc:a#guest@user:ann", "conditional    doc:a#guest@group:g777#member[on]\n"},
		{`doc:a#guest@user:ann {"open":true}`, "doc:a#guest@group:g777#member[on]\n"},
		{"doc:a#view@user:eve", "more tuples: all denied"},
		{"doc:a#view@user:ann", "doc:p777#viewer@group:g777#member"},
		{"doc:a#all@user:ann", "more tuples: 69,979 denied, 1 allowed"},
	} {
		e := w.explain(test.query)
		if text := textOf(e); !strings.Contains(text, test.has) || len(text) > 10_000 {
			t.Errorf("%s: got %d bytes, want at most 10,000 that contain %q:\n%.2000s", test.query, len(text), test.has, text)
		}
	}
}

func TestExplain_StepsAreBounded(t *testing.T) {
	harness.SkipUnderRace(t)
	var b strings.Builder
	var grow func(name string, levels int)
	grow = func(name string, levels int) {
		for i := range 25 {
			if child := fmt.Sprintf("%s.%d", name, i); levels > 0 && i < 15 {
				fmt.Fprintf(&b, "group:%s#member@group:%s#member\n", name, child)
				grow(child, levels-1)
			} else {
				fmt.Fprintf(&b, "group:%s#member@group:%s#member\n", name, child)
			}
		}
	}
	grow("g", 3)
	w := newWorld(t, basic, b.String()+"group:g.0.0.0#member@user:ann\ndoc:a#viewer@group:g#member\ndoc:a#banned@group:g#member\n")
	e := w.explain("doc:a#see@user:eve")
	if n := count(e.Root); n > threshold.Default().MaxSteps+threshold.Default().MaxShown || n < threshold.Default().MaxSteps/10 {
		t.Errorf("got %d steps, want between %d and %d", n, threshold.Default().MaxSteps/10, threshold.Default().MaxSteps+threshold.Default().MaxShown)
	}
	if text := textOf(e); !strings.Contains(text, noteFull) || !strings.Contains(text, "minus banned") {
		t.Errorf("got\n%.2000s\nwant a shortened explanation that still shows the exclusion", text)
	}
	e = w.explain("doc:a#view@user:ann")
	if !strings.HasSuffix(textOf(e), "group:g.0.0.0#member@user:ann\n") {
		t.Error(textOf(e))
	}
}

func TestExplain_GroupsDoNotCountTowardsTheDepth(t *testing.T) {
	var b strings.Builder
	for i := range 60 {
		fmt.Fprintf(&b, "group:g%d#member@group:g%d#member\n", i, i+1)
	}
	w := newWorld(t, basic, b.String()+"group:g60#member@user:ann")
	if e := w.explain("group:g0#member@user:ann"); e.Decision != Allowed || count(e.Root) != 2*61 {
		t.Error(textOf(e))
	}
	if e := w.explain("group:g0#member@user:eve"); e.Decision != Denied || count(e.Root) != 2*60+1 {
		t.Error(textOf(e))
	}
}

// Nested groups do not count toward the depth limit of an explanation, even if the check fails for
// another reason.
func TestExplain_GroupsDoNotCountWhereItFails(t *testing.T) {
	var b strings.Builder
	for i := range 60 {
		fmt.Fprintf(&b, "group:g%d#member@group:g%d#member\n", i, i+1)
	}
	w := newWorld(t, `
		caveat half(of int) { 1 / of == 1 }
		definition user {}
		definition group { relation member: user | group#member }
		definition doc {
			relation viewer: user with half | group#member
		}`, b.String()+"doc:a#viewer@group:g0#member\ndoc:a#viewer@user:eve[half:{\"of\":0}]")
	if text := textOf(w.explain("doc:a#viewer@user:eve")); strings.Contains(text, "limit") || !strings.Contains(text, "group:g60#member") {
		t.Error(text)
	}
}

// Explain finds the path to the tuple although the permissions are full of cycles. In the generated schema,
// each permission h refers to itself through a permission a, and the next h needs both.
func TestExplain_FindsThePathAmongCycles(t *testing.T) {
	const n = 40
	var b strings.Builder
	b.WriteString("definition user {}\ndefinition doc {\nrelation base: user\npermission a0 = h0\npermission h0 = a0 + base\n")
	for i := range n {
		fmt.Fprintf(&b, "permission a%d = h%d\npermission h%d = a%d + (h%d & a%d)\n", i+1, i+1, i+1, i+1, i, i)
	}
	w := newWorld(t, b.String()+"}", "doc:x#base@user:ann")
	e := w.explain(fmt.Sprintf("doc:x#h%d@user:ann", n))
	if text := textOf(e); !strings.Contains(text, "doc:x#base@user:ann") || strings.Contains(text, "omitted") {
		t.Error(text)
	}
}

func TestExplain_TupleThatTheSchemaDoesNotAllow(t *testing.T) {
	w := newWorld(t, basic, "doc:a#viewer@user:ann")
	w.graph = w.compile(strings.Replace("use expiration\n"+basic, "relation viewer: user | group#member\n\trelation approved",
		"relation viewer: user with expiration | group#member\n\trelation approved", 1))
	e := w.explain("doc:a#viewer@user:ann")
	if e.Decision != Denied || !strings.Contains(textOf(e), "the schema does not allow this tuple") {
		t.Error(textOf(e))
	}
}

func TestExplain_ErrorsWithoutReasons(t *testing.T) {
	w := newWorld(t, basic, "doc:a#viewer@group:g#member\ngroup:g#member@user:ann")
	canceled, cancel := context.WithCancel(context.Background())
	cancel()
	var limit *LimitError
	var unknown *schema.UnknownNameError
	for _, test := range []struct {
		ctx  context.Context
		text string
		max  int
		is   func(error) bool
	}{
		{canceled, "doc:a#view@user:ann", 0, func(err error) bool { return errors.Is(err, context.Canceled) }},
		{context.Background(), "doc:a#view@user:ann", 1, func(err error) bool { return errors.As(err, &limit) && limit.Limit == "reads" }},
		{context.Background(), "doc:a#look@user:ann", 0, func(err error) bool { return errors.As(err, &unknown) }},
	} {
		q := w.query(test.text)
		q.Limits.Reads = test.max
		if e, err := w.graph.Explain(test.ctx, w.view(), q); e.Root != nil || !test.is(err) {
			t.Errorf("%s: got %v, %v, want no steps and the error of this case", test.text, e, err)
		}
	}
}

// outcomes records the outcome of s and of each step below it, keyed by the enclosing permission and the
// step's expression. Two explanations may show different paths, but must agree on these outcomes.
func (s *Step) outcomes(around string, into map[string]Outcome) {
	name := around + " " + s.Text
	switch {
	case s.Relation != "":
		around = s.Object.String() + "#" + s.Relation
		name = around
	case s.Kind == StepTuple:
		name = s.Tuple.String() + " below " + around
	}
	if s.Outcome != OutcomeSkipped {
		into[name] = s.Outcome
	}
	for _, c := range s.Children {
		c.outcomes(around, into)
	}
}

// Whatever the read limit, Explain returns the decision of Check, and does not report a step that it
// has not evaluated as denied.
func TestExplain_FewerReadsLeaveReasonsOut(t *testing.T) {
	harness.SkipUnderRace(t)
	var b strings.Builder
	for i := range 200 {
		fmt.Fprintf(&b, "doc:a#viewer@group:g%d#member\ndoc:a#banned@group:g%d#member\ndoc:a#folder@folder:f%d\n", i, i, i)
	}
	const mixed = "permission mixed = (approved + folder->view) - (banned + folder->view)\n\t"
	w := newWorld(t, strings.Replace(forwardOnly, "permission never", mixed+"permission never", 1),
		b.String()+"group:g3#member@user:ann\ndoc:a#viewer@user:bob\nfolder:f3#owner@user:ann\ndoc:a#approved@user:bob")
	left, stride := 0, 7
	if testing.Short() {
		stride = 37
	}
	for _, text := range []string{"doc:a#see@user:ann", "doc:a#see@user:bob", "doc:a#see@user:eve", "doc:a#mixed@user:ann", "doc:a#mixed@user:bob"} {
		full := map[string]Outcome{}
		w.explain(text).Root.outcomes("", full)
		for reads := 1; reads < 3000; reads += stride {
			q := w.query(text)
			q.Limits.Reads = reads
			a, err := w.runQuery(q)
			e, got := w.graph.Explain(context.Background(), w.view(), q)
			if fmt.Sprint(err) != fmt.Sprint(got) || (err == nil && (e.Decision != a.Decision || e.Root.Outcome != outcomeOf(e))) {
				t.Fatalf("%s in %d reads: Check returned %v, %v, but Explain returned %v, %v", text, reads, a, err, e, got)
			}
			if e.Root == nil {
				continue
			}
			some := map[string]Outcome{}
			e.Root.outcomes("", some)
			for name, o := range some {
				if want, known := full[name]; known && o != want {
					t.Fatalf("%s in %d reads: %s is %v, in truth %v\n%s", text, reads, name, o, want, textOf(e))
				}
			}
			if strings.Contains(textOf(e), noteReadLimit) {
				left++
			}
		}
	}
	if left < 10 {
		t.Errorf("got %d incomplete explanations, want at least 10", left)
	}
}

func TestExplain_StopsAtTheDeadline(t *testing.T) {
	w := wideWorld(t, 3000)
	for after := 1; after < 100; after++ {
		ctx := harness.EndsAfter(after, context.DeadlineExceeded)
		e, err := w.graph.Explain(ctx, w.view(), w.query("doc:a#view@user:eve"))
		if (e.Root == nil) != (err != nil) || (err != nil && !errors.Is(err, context.DeadlineExceeded)) {
			t.Fatalf("deadline after %d polls: got %v, %v, want either an explanation or DeadlineExceeded", after, e, err)
		}
	}
}
