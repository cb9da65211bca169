package validationfile

import (
	"context"
	"errors"
	"time"

	"github.com/google/uuid"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

const evaluatorTenant = "default"

// An evaluator answers questions about a schema and its tuples in this process, without a server.
type evaluator struct {
	graph *graph.Graph
	view  store.View
	// now is the time at which all questions are evaluated, in Unix nanoseconds.
	now int64
	// scheduler is that of all checks.
	scheduler graph.Scheduler
}

// newEvaluator writes the tuples to the empty store s. The graph g must have been compiled with the
// symbols of s, and must allow the tuples.
func newEvaluator(s *store.Store, g *graph.Graph, tuples []tuple.Tuple) (*evaluator, error) {
	ev := &evaluator{graph: g, scheduler: unscheduled{}, now: time.Now().UnixNano()}
	load := loader{store: s, now: ev.now}
	// A new store must be initialized before it accepts writes. This store never issues tokens, so its
	// secret can be all zeros.
	load.apply(store.Command{Kind: store.KindInit, Tenant: evaluatorTenant, ClusterID: uuid.NewString(), ClusterSecret: make([]byte, 32)})
	for _, t := range tuples {
		load.add(t)
	}
	load.flush()
	if load.err != nil {
		return nil, load.err
	}
	var err error
	ev.view, err = s.View(evaluatorTenant, 0)
	return ev, err
}

// check evaluates the question q with the given caveat context.
func (ev *evaluator) check(ctx context.Context, q tuple.Key, caveatContext map[string]any) (graph.Answer, error) {
	if q.Subject.IsWildcard() {
		return graph.Answer{}, errors.New("a wildcard cannot be the subject of a check")
	}
	return ev.graph.Check(ctx, ev.view, ev.question(q, caveatContext))
}

func (ev *evaluator) question(q tuple.Key, caveatContext map[string]any) *graph.Question {
	return &graph.Question{
		Object: q.Object, Permission: q.Relation, Subjects: []tuple.Subject{q.Subject},
		Context: caveatContext, Now: ev.now, Scheduler: ev.scheduler,
	}
}

// tuples yields the tuples of one relation of an object that have not expired.
func (ev *evaluator) tuples(o tuple.Object, relation string) func(yield func(tuple.Tuple) bool) {
	return func(yield func(tuple.Tuple) bool) {
		for t := range ev.view.Tuples(tuple.Filter{Type: o.Type, ID: o.ID, Relation: relation}) {
			if (t.Expires == 0 || t.Expires > ev.now) && !yield(t) {
				return
			}
		}
	}
}

// A loader applies commands to a new store. It keeps the first error in err, and ignores all
// commands after that.
type loader struct {
	store    *store.Store
	now      int64
	revision uint64
	updates  []store.Update
	err      error
}

func (l *loader) add(t tuple.Tuple) {
	// This many tuples fit into one command even if each has the largest possible context.
	const batch = 100
	l.updates = append(l.updates, store.Update{Op: store.OpTouch, Tuple: t})
	if len(l.updates) == batch {
		l.flush()
	}
}

func (l *loader) flush() {
	if len(l.updates) > 0 {
		l.apply(store.Command{Kind: store.KindWrite, Tenant: evaluatorTenant, Updates: l.updates})
		l.updates = nil
	}
}

func (l *loader) apply(c store.Command) {
	if l.err != nil {
		return
	}
	c.Time = l.now
	l.err = c.Validate()
	if l.err != nil {
		return
	}
	l.revision++
	entry := store.Entry{Commands: []store.Command{c}}
	l.err = l.store.Apply(l.revision, entry.Append(nil))[0].Err()
}
