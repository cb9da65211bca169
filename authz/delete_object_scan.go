package authz

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// A removalScan passes tuples to its caller in chunks of at most chunkTuples tuples and about chunkBytes bytes.
const chunkTuples, chunkBytes = 1000, 128 << 10

// A removalScan sorts at most windowTuples tuples and about windowBytes bytes at a time. That is about as much as
// one write holds, so an ordinary deletion lists the tuples of each step in order.
const windowTuples, windowBytes = store.MaxUpdates, 2 << 20

// A removalScan reads the tuples of one view that have the target of a Removal as their object or subject. It
// includes expired tuples, because resetting the cluster's time could make them valid again.
//
// Its memory does not grow with the number of tuples. Views are immutable, so a Removal scans again whenever
// it needs the tuples, and always gets the same ones.
type removalScan struct {
	task   *task
	view   store.View
	target tuple.Object
	// uses has an entry for each shape among the tuples.
	uses map[tuple.Shape]tupleUse
}

// A tupleUse describes the role that tuples of one shape play in a tenant's schema. For an OpenFGA store, it
// combines all models that allow the shape.
type tupleUse struct {
	polarity schema.Polarity
	// isLink is true if the relation is the left side of an arrow, like parent in parent->view.
	isLink bool
	// sync is the name of the sync that manages the tuples, or "".
	sync string
}

// newScan returns a scan of the target's tuples in v.
func (r *Removal) newScan(ctx context.Context, v store.View) (*removalScan, error) {
	s := &removalScan{task: r.ev.task, view: v, target: r.target, uses: map[tuple.Shape]tupleUse{}}
	var examples []tuple.Tuple
	for _, filter := range s.filters() {
		err := v.ScanSkipping(filter, s.task.pauser(ctx), func(t tuple.Tuple) store.ScanAction {
			_, sync := managersOf(v).of(&Update{Op: Delete, Tuple: t})
			s.uses[t.Shape()] = tupleUse{sync: sync}
			examples = append(examples, t)
			return store.ScanSkipShape
		})
		if err != nil {
			return nil, contextError(err)
		}
	}
	return s, r.addSchemaUses(ctx, examples, s.uses)
}

// addSchemaUses fills in the polarity and isLink fields of each tupleUse. It consults the tenant's schema or,
// for an OpenFGA store, all of its models. The examples slice holds a tuple of each shape.
func (r *Removal) addSchemaUses(ctx context.Context, examples []tuple.Tuple, uses map[tuple.Shape]tupleUse) error {
	// Release the scheduler slot before waiting for a schema to be compiled.
	r.ev.task.release()
	if err := prepareDependencies(ctx, r.tenant.service.scheduler, r.ev.graph); err != nil {
		return err
	}

	// add always returns false, so that the search visits every model.
	add := func(g *graph.Graph, t tuple.Tuple) bool {
		if g.HasShape(t.Key()) {
			use := uses[t.Shape()]
			use.polarity |= g.Dependencies().Polarity(t.Object.Type, t.Relation)
			use.isLink = use.isLink || g.Dependencies().IsTupleset(t.Object.Type, t.Relation)
			uses[t.Shape()] = use
		}
		return false
	}

	search := olderModelSearch{tenant: *r.tenant, pending: examples}
	if err := search.try(ctx, r.ev.graph, add); err != nil {
		return err
	}
	if err := search.tryOlderModels(ctx, r.ev.view, add); err != nil {
		return err
	}

	for shape, use := range uses {
		// An OpenFGA store may have tuples that no model allows. They have no effect, and are deleted like
		// grants.
		use.polarity = cmp.Or(use.polarity, schema.Grants)
		uses[shape] = use
	}
	return nil
}

// filters returns the filters for the target as an object and as a subject.
func (s *removalScan) filters() []tuple.Filter {
	return []tuple.Filter{{Type: s.target.Type, ID: s.target.ID}, {SubjectType: s.target.Type, SubjectID: s.target.ID}}
}

// each calls visit once for each tuple, in the same order on every node. It stops at the first error from
// visit, and returns that error.
func (s *removalScan) each(ctx context.Context, visit func(tuple.Tuple, tupleUse) error) error {
	var visitErr error
	pause := s.task.pauser(ctx)
	for _, filter := range s.filters() {
		err := s.view.Scan(filter, nil, pause, func(t tuple.Tuple) bool {
			if filter.Type == "" && t.Object == s.target {
				// The tuple has the target on both sides, so the first filter has already matched it.
				return true
			}
			visitErr = cmp.Or(visit(t, s.uses[t.Shape()]), pause())
			return visitErr == nil
		})
		if err != nil {
			return contextError(err)
		}
		if visitErr != nil {
			return visitErr
		}
	}
	return nil
}

// eachChunk passes the wanted tuples to yield in chunks, which are valid until yield returns. It sorts one
// window of tuples at a time, so the result is fully sorted if it fits into a window. It stops at the first
// error from yield, and returns that error.
func (s *removalScan) eachChunk(ctx context.Context, isWanted func(tuple.Tuple, tupleUse) bool, yield func([]tuple.Tuple) error) error {
	var window []tuple.Tuple
	size := 0
	flush := func() error {
		slices.SortFunc(window, compareKeys)
		err := yieldChunks(window, yield)
		window, size = window[:0], 0
		return err
	}

	err := s.each(ctx, func(t tuple.Tuple, use tupleUse) error {
		if !isWanted(t, use) {
			return nil
		}
		window = append(window, t)
		size += t.Size()
		if len(window) < windowTuples && size < windowBytes {
			return nil
		}
		return flush()
	})
	if err != nil {
		return err
	}
	return flush()
}

// yieldChunks divides tuples into chunks, and passes each to yield. It returns the first error from yield.
func yieldChunks(tuples []tuple.Tuple, yield func([]tuple.Tuple) error) error {
	for len(tuples) > 0 {
		n, size := 0, 0
		for ; n < min(len(tuples), chunkTuples) && size < chunkBytes; n++ {
			size += tuples[n].Size()
		}
		if err := yield(tuples[:n]); err != nil {
			return err
		}
		tuples = tuples[n:]
	}
	return nil
}

// compareKeys orders tuples by object, relation and subject.
func compareKeys(a, b tuple.Tuple) int {
	return cmp.Or(strings.Compare(a.Object.Type, b.Object.Type), strings.Compare(a.Object.ID, b.Object.ID), strings.Compare(a.Relation, b.Relation),
		strings.Compare(a.Subject.Type, b.Subject.Type), strings.Compare(a.Subject.ID, b.Subject.ID), strings.Compare(a.Subject.Relation, b.Subject.Relation))
}
