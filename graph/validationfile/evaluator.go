package validationfile

import (
	"context"
	"errors"
	"time"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/internal/unixnano"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// An evaluator runs queries against a schema and its tuples in this process, without a server.
type evaluator struct {
	graph *graph.Graph
	view  store.View
	// now is the time at which all queries are evaluated, in Unix nanoseconds.
	now int64
	// scheduler is passed to every check.
	scheduler graph.Scheduler
}

// newEvaluator returns an evaluator for the tuples. The graph must have been compiled with the given symbol
// table, and its schema must allow the tuples.
func newEvaluator(symbols *store.Symbols, g *graph.Graph, tuples []tuple.Tuple) (*evaluator, error) {
	now := time.Now().UnixNano()
	view, err := store.ViewOf(symbols, now, tuples)
	return &evaluator{graph: g, view: view, now: now, scheduler: unscheduled{}}, err
}

// check runs the check q with the given caveat context.
func (ev *evaluator) check(ctx context.Context, q tuple.Key, caveatContext map[string]any) (graph.Result, error) {
	if q.Subject.IsWildcard() {
		return graph.Result{}, errors.New("a wildcard cannot be the subject of a check")
	}
	return ev.graph.Check(ctx, ev.view, ev.query(q, caveatContext))
}

func (ev *evaluator) query(q tuple.Key, caveatContext map[string]any) *graph.Query {
	return &graph.Query{
		Object:     q.Object,
		Permission: q.Relation,
		Subjects:   []tuple.Subject{q.Subject},
		Context:    caveatContext,
		Now:        ev.now,
		Scheduler:  ev.scheduler,
	}
}

// tuples yields the unexpired tuples of one relation of an object.
func (ev *evaluator) tuples(o tuple.Object, relation string) func(yield func(tuple.Tuple) bool) {
	return func(yield func(tuple.Tuple) bool) {
		for t := range ev.view.Tuples(tuple.Filter{Type: o.Type, ID: o.ID, Relation: relation}) {
			if !unixnano.HasPassed(t.ExpireTime, ev.now) && !yield(t) {
				return
			}
		}
	}
}
