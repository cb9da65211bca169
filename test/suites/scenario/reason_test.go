package scenario

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"os"
	"strings"
	"testing"

	"github.com/cockroachdb/datadriven"
	"github.com/google/go-cmp/cmp"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/graph/reason"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// TestScenarios_Reasons explains every check of each scenario and compares the explanations with
// the file NAME.reasons next to the scenario. The flag -rewrite updates these files.
func TestScenarios_Reasons(t *testing.T) {
	for _, path := range files(t) {
		t.Run(name(path), func(t *testing.T) {
			var reasons strings.Builder
			d := NewDirect()
			d.Evaluate = func(g *graph.Graph, v store.View, q *graph.Query) (graph.Result, error) {
				a, err := g.Check(context.Background(), v, q)
				r, explained := reason.Explain(context.Background(), g, v, q)
				switch {
				case r.Root == nil:
					reasons.WriteString("nothing to explain: " + explained.Error() + "\n\n")
				case r.Decision != a.Decision || (explained == nil) != (err == nil):
					t.Errorf("got a reason for %v, %v, want one for the answer %v, %v", r.Decision, explained, a.Decision, err)
				default:
					reasons.WriteString(r.String() + "\n")
				}
				return a, err
			}
			run := &Run{Engine: d}
			datadriven.RunTest(t, path, func(_ *testing.T, d *datadriven.TestData) string {
				run.Command(d)
				return d.Expected
			})
			compareFile(t, strings.TrimSuffix(path, ".txt")+".reasons", reasons.String())
		})
	}
}

// compareFile compares text with the file at path, or updates the file if -rewrite is set. If text
// is empty, the file must not exist.
func compareFile(t *testing.T, path, text string) {
	t.Helper()
	if flag.Lookup("rewrite").Value.String() == "true" {
		err := os.Remove(path)
		if text != "" {
			err = os.WriteFile(path, []byte(text), 0o644)
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			t.Fatal(err)
		}
		return
	}
	want, err := os.ReadFile(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		t.Fatal(err)
	}
	if diff := cmp.Diff(string(want), text); diff != "" {
		t.Errorf("%s (-want +got):\n%s", path, diff)
	}
}

// yieldCounter measures the cost of a query. It counts how often the evaluation offers to yield, which
// happens every few hundred reads.
type yieldCounter int

func (c *yieldCounter) Pause(ctx context.Context) error   { *c++; return ctx.Err() }
func (c *yieldCounter) Acquire(ctx context.Context) error { *c++; return ctx.Err() }

// To explain a denial, Explain tests whether an expired tuple of the subject would have allowed
// access. That work must be bounded, because there can be many such tuples and each test can be slow.
func TestReason_ManyExpiredTuplesCostLittle(t *testing.T) {
	d := NewDirect()
	const source = "use expiration\ndefinition user {}\n" +
		"definition team { relation member: user | user with expiration }\ndefinition doc { relation viewer: team#member }"
	if _, _, err := d.Schema(source, false); err != nil {
		t.Fatal(err)
	}
	var updates []store.Update
	add := func(text string, args ...any) {
		k, err := tuple.ParseTuple(fmt.Sprintf(text, args...))
		if err != nil {
			t.Fatal(err)
		}
		updates = append(updates, store.Update{Op: store.OpTouch, Tuple: k})
	}
	for i := range 3000 {
		add("doc:plan#viewer@team:a%d#member", i)
		add("team:b%d#member@user:ann", i)
	}
	for i := range 1000 {
		add("team:c%d#member@user:ann[expiration:2001-01-01T00:00:00Z]", i)
	}
	if _, err := d.Write(updates, nil, nil); err != nil {
		t.Fatal(err)
	}
	var plain, withReason yieldCounter
	d.Evaluate = func(g *graph.Graph, v store.View, q *graph.Query) (graph.Result, error) {
		q.Scheduler = &plain
		if _, err := g.Explain(t.Context(), v, q); err != nil {
			return graph.Result{}, err
		}
		q.Scheduler = &withReason
		_, err := reason.Explain(t.Context(), g, v, q)
		return graph.Result{}, err
	}
	q := graph.Query{Object: tuple.Object{Type: "doc", ID: "plan"}, Permission: "viewer", Subjects: []tuple.Subject{{Type: "user", ID: "ann"}}}
	if _, err := d.Check("", q); err != nil {
		t.Fatal(err)
	}
	// Without a bound, the explanation would cost about 300 times as much as the check.
	if withReason > 20*plain {
		t.Errorf("got %d pauses with a reason, want at most 20 times the %d without", withReason, plain)
	}
}
