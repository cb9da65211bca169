package graph

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/graph/threshold"
	"github.com/pemba-authz/pemba/tuple"
)

// pauses is a Scheduler that counts pauses in n and calls of Acquire in taken. Pause number last fails.
type pauses struct{ n, taken, last int }

var errPaused = errors.New("another's turn")

func (p *pauses) Pause(context.Context) error {
	p.n++
	if p.n == p.last {
		return errPaused
	}
	return nil
}

func (p *pauses) Acquire(ctx context.Context) error {
	p.taken++
	return p.Pause(ctx)
}

// Every kind of query pauses every few hundred reads. If a pause fails, the query returns that error
// and no decision.
func TestScheduler_EveryKindOfQueryPauses(t *testing.T) {
	const n = 3000
	var tuples strings.Builder
	for i := range n {
		fmt.Fprintf(&tuples, "doc:%d#viewer@user:ann\ndoc:%d#banned@user:eve\ndoc:%d#maybe@user:ann[open]\n", i, i, i)
		fmt.Fprintf(&tuples, "all#viewer@user:%d\nall#parent@doc:%d\n", i, i)
		// This makes the subject's end of the checks as expensive as the object's.
		fmt.Fprintf(&tuples, "doc:other%d#viewer@user:outsider\n", i)
	}
	w := newWorld(t, `
caveat open(n int) { n > 0 }
definition user {}
definition doc {
	relation maybe: user with open
	relation parent: doc
	relation viewer: user
	relation banned: user
	permission view = viewer - banned
	permission over = parent->view - banned
	permission under = viewer + parent->under
}`, strings.ReplaceAll(tuples.String(), "all#", "doc:all#"))

	all, ann := tuple.Object{Type: "doc", ID: "all"}, tuple.Subject{Type: "user", ID: "ann"}
	outsider := []tuple.Subject{{Type: "user", ID: "outsider"}}
	check := func(permission string) func(Scheduler) (int, error) {
		return func(scheduler Scheduler) (int, error) {
			a, err := w.graph.Check(t.Context(), w.view(), &Query{Object: all, Permission: permission, Subjects: outsider, Now: noon, Scheduler: scheduler})
			return a.Reads, err
		}
	}
	objects := func(permission string) func(Scheduler) (int, error) {
		return func(scheduler Scheduler) (int, error) {
			q := &ObjectsQuery{Type: "doc", Permission: permission, Subjects: []tuple.Subject{ann}, Now: noon, Scheduler: scheduler}
			cost, err := w.graph.ListObjects(t.Context(), w.view(), q,
				func(Listed) bool { return true })
			return cost.Reads, err
		}
	}

	for name, run := range map[string]func(Scheduler) (reads int, err error){
		"check by a walk":   check("over"),
		"check by a search": check("under"),
		"several checks": func(scheduler Scheduler) (int, error) {
			r, err := w.graph.Resolve(context.Background(), w.view(), &Query{Object: all, Permission: "over", Subjects: outsider, Now: noon, Scheduler: scheduler})
			if err != nil {
				t.Fatal(err)
			}
			results, errs := make([]Result, 2), make([]error, 2)
			var b Batch
			defer b.Reset()
			for i := range results {
				errs[i] = b.Check(t.Context(), w.graph, new(w.view()), &r, nil, &results[i])
			}
			return results[0].Reads + results[1].Reads, errors.Join(errs...)
		},
		"list objects":              objects("view"),
		"list objects, conditional": objects("maybe"),
		"row filter": func(scheduler Scheduler) (int, error) {
			q := &ObjectsQuery{Type: "doc", Permission: "under", Subjects: []tuple.Subject{ann}, Now: noon, Scheduler: scheduler}
			_, cost, err := w.graph.RowFilter(t.Context(), w.view(), q, FilterOptions{Columns: []string{"parent@doc"}, Limit: 3 * n})
			return cost.Reads, err
		},
		"list subjects": func(scheduler Scheduler) (int, error) {
			cost, err := w.graph.ListSubjects(t.Context(), w.view(), &SubjectsQuery{Object: all, Permission: "view", Type: "user", Now: noon, Scheduler: scheduler},
				func(Listed) bool { return true })
			return cost.Reads, err
		},
		"expand": func(scheduler Scheduler) (int, error) {
			_, cost, err := w.graph.Expand(t.Context(), w.view(), &ExpandQuery{Object: all, Permission: "view", Now: noon, Scheduler: scheduler})
			return cost.Reads, err
		},
		"explain": func(scheduler Scheduler) (int, error) {
			e, err := w.graph.Explain(t.Context(), w.view(), &Query{Object: all, Permission: "over", Subjects: outsider, Now: noon, Scheduler: scheduler})
			if err != nil {
				return 0, err
			}
			// The check and the explanation each make at least this many reads.
			return 2 * e.Reads, nil
		},
	} {
		var scheduler pauses
		reads, err := run(&scheduler)
		if err != nil || reads < threshold.Default().ExpensiveWalk || scheduler.n < reads/(2*pauseEvery) {
			t.Errorf("%s: got %d pauses in %d reads, %v, want an expensive question that pauses every few hundred reads", name, scheduler.n, reads, err)
		}

		for _, last := range []int{1, scheduler.n / 2, scheduler.n} {
			if _, err := run(&pauses{last: last}); !errors.Is(err, errPaused) {
				t.Errorf("%s, refused at pause %d of %d: got %v, want errPaused", name, last, scheduler.n, err)
			}
		}
	}
}

// A caveat cannot pause while it is evaluated, so an expensive one calls Acquire first.
func TestScheduler_IsAcquiredForLongCaveats(t *testing.T) {
	w := newWorld(t, `
caveat loops(l list<int>) { l.all(x, l.all(y, x + y < 3)) }
caveat matches(s string) { s.matches("(x?){20}y") }
definition user {}
definition doc { relation viewer: user with loops | user with matches }`, `
doc:a#viewer@user:ann[loops]
doc:a#viewer@user:bob[matches]`)
	for _, c := range []struct {
		query  string
		length int
		taken  int
	}{
		{"ann", 5, 0}, {"ann", 100, 1}, {"bob", 5, 0}, {"bob", 5000, 1},
	} {
		q := w.query("doc:a#viewer@user:" + c.query)
		q.Context = map[string]any{"l": []any{}, "s": strings.Repeat("x", c.length) + "y"}
		for range c.length {
			q.Context["l"] = append(q.Context["l"].([]any), 1.0)
		}
		scheduler := &pauses{}
		q.Scheduler = scheduler
		if a, err := w.runQuery(q); err != nil || a.Decision != Allowed || scheduler.taken != c.taken {
			t.Errorf("%s with %d: %v, %v, %d turns taken, want %d", c.query, c.length, a.Decision, err, scheduler.taken, c.taken)
		}
		q.Scheduler = &pauses{last: scheduler.n}
		if _, err := w.runQuery(q); !errors.Is(err, errPaused) {
			t.Errorf("%s with %d, refused: got %v, want errPaused", c.query, c.length, err)
		}
	}
}
