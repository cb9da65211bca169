package authz

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// olderTuples holds tuples that a store accepts although its newest model refuses them, so that whatever was
// deleted or exported can be written again.
type olderTuples map[tuple.Tuple]bool

// findOlderTuples returns the tuples among updates that g refuses, but that an older model allows or whose shape
// was copied into the store. g is the schema of v. The result is empty unless v shows a complete store.
func (s *Service) findOlderTuples(ctx context.Context, v store.View, g *graph.Graph, updates []Update) (olderTuples, error) {
	if !isStore(v) || strings.HasPrefix(v.Tenant(), store.RestoringPrefix) {
		return nil, nil
	}
	search := olderSearch{service: s}
	for _, u := range updates {
		if u.Op != Delete {
			search.refused = append(search.refused, u.Tuple)
		}
	}
	hasWrongContext := map[tuple.Tuple]bool{}
	allows := func(model *graph.Graph, t tuple.Tuple) bool {
		err := model.CheckTuple(t)
		if refusal, ok := errors.AsType[*schema.NotAllowedError](err); ok && refusal.Field == "caveat.context" {
			hasWrongContext[t] = true
		}
		return err == nil
	}
	if err := search.try(ctx, g, allows); err != nil || len(search.refused) == 0 {
		return nil, err
	}
	search.refused = slices.DeleteFunc(search.refused, func(t tuple.Tuple) bool { return checkImported(nil, &Update{Op: Touch, Tuple: t}) != nil })
	found := olderTuples{}
	err := search.tryOlderModels(ctx, v, func(model *graph.Graph, t tuple.Tuple) bool {
		found[t] = allows(model, t)
		return found[t]
	})
	if err != nil {
		return nil, err
	}
	for _, t := range search.refused {
		// A context that does not fit its condition is a mistake, which would make a ban invisible.
		_, _, isCopied := v.Record(copiedShapeKey(t))
		found[t] = isCopied && !hasWrongContext[t]
	}
	return found, nil
}

// olderSteps holds the steps of changes to relations that only older models of a store have.
type olderSteps map[schema.TupleChange]schema.Step

// findOlderSteps orders each change that g cannot order by the newest model that has its relation. Otherwise
// a ban of an older model would count as a grant. g is the schema of v.
func (s *Service) findOlderSteps(ctx context.Context, v store.View, g *graph.Graph, changes []schema.TupleChange) (olderSteps, error) {
	if !isStore(v) {
		return nil, nil
	}
	search := olderSearch{service: s}
	seen := map[tuple.Tuple]bool{}
	for _, c := range changes {
		if t := (tuple.Tuple{Object: tuple.Object{Type: c.Type}, Relation: c.Relation}); !seen[t] {
			seen[t] = true
			search.refused = append(search.refused, t)
		}
	}
	if err := search.try(ctx, g, storesRelation); err != nil {
		return nil, err
	}
	steps := olderSteps{}
	err := search.tryOlderModels(ctx, v, func(model *graph.Graph, t tuple.Tuple) bool {
		if !storesRelation(model, t) {
			return false
		}
		for _, op := range []Op{Touch, Delete} {
			c := changeOf(Update{Op: op, Tuple: t})
			steps[c] = model.Dependencies().Step(c)
		}
		return true
	})
	return steps, err
}

// storesRelation reports whether g allows any tuples with the object type and the relation of t.
func storesRelation(g *graph.Graph, t tuple.Tuple) bool {
	d := g.Schema().Definition(t.Object.Type)
	if d == nil {
		return false
	}
	r := d.Relation(t.Relation)
	return r != nil && len(r.Types) > 0
}

// step returns the step of c. g is the newest model.
func (o olderSteps) step(g *graph.Graph, c schema.TupleChange) schema.Step {
	if step, ok := o[c]; ok {
		return step
	}
	return g.Dependencies().Step(c)
}

// An olderSearch looks for a model that accepts each of some tuples.
type olderSearch struct {
	service *Service
	// refused holds the tuples that no model has accepted so far.
	refused []tuple.Tuple
}

// tryOlderModels calls try with the older models of v, newest first, until no tuple is left.
func (o *olderSearch) tryOlderModels(ctx context.Context, v store.View, accepts func(*graph.Graph, tuple.Tuple) bool) error {
	for text := range olderModelTexts(v) {
		if len(o.refused) == 0 {
			break
		}
		if err := o.tryModel(ctx, v, text, accepts); err != nil {
			return err
		}
	}
	return nil
}

// tryModel compiles an older model, and calls try with it.
func (o *olderSearch) tryModel(ctx context.Context, v store.View, text []byte, accepts func(*graph.Graph, tuple.Tuple) bool) error {
	isNamed, err := o.isAnyNamedIn(ctx, text)
	if err != nil || !isNamed {
		return err
	}
	g, err := o.service.graphOfText(ctx, v, text)
	if err == nil {
		err = o.service.prepareDependencies(ctx, g)
	}
	if err != nil {
		return err
	}
	return o.try(ctx, g, accepts)
}

// isAnyNamedIn reports whether text contains the relation of a refused tuple. It keeps a misspelled relation
// from compiling every model.
func (o *olderSearch) isAnyNamedIn(ctx context.Context, text []byte) (bool, error) {
	t := &task{scheduler: o.service.scheduler}
	defer t.release()
	for i, refused := range o.refused {
		if i > 0 && refused.Relation == o.refused[i-1].Relation {
			continue
		}
		if err := t.yield(ctx); err != nil {
			return false, err
		}
		if bytes.Contains(text, []byte(refused.Relation)) {
			return true, nil
		}
	}
	return false, nil
}

// try removes the tuples that g accepts from o.refused.
func (o *olderSearch) try(ctx context.Context, g *graph.Graph, accepts func(*graph.Graph, tuple.Tuple) bool) error {
	t := &task{scheduler: o.service.scheduler}
	defer t.release()
	remaining := o.refused[:0]
	for i, candidate := range o.refused {
		if candidate.Context != "" || i > 0 && i%updatesPerPause == 0 {
			if err := t.yield(ctx); err != nil {
				return err
			}
		}
		if !accepts(g, candidate) {
			remaining = append(remaining, candidate)
		}
	}
	o.refused = remaining
	return nil
}

// check is like checkStoreUpdate, but also accepts the tuples in o.
func (o olderTuples) check(g *graph.Graph, u *Update) error {
	if o[u.Tuple] {
		return nil
	}
	return checkStoreUpdate(g, u)
}

// maxCopiedShapes limits the shapes that one write adds to the records of its store.
const maxCopiedShapes = store.MaxRecords - 10

// copiedShapeKey returns the key of the record that exists if a tuple with t's shape and caveat was copied into a store.
func copiedShapeKey(t tuple.Tuple) string {
	shape := fmt.Appendf(nil, "%q %q %q %q %t %q", t.Object.Type, t.Relation, t.Subject.Type, t.Subject.Relation, t.Subject.IsWildcard(), t.Caveat)
	return "openfga/shape/" + contentDigest(shape)[:32]
}

// copiedShapeRecords returns the records to write with updates that copy a store. A copy may have tuples that no
// model allows, and these records let the store accept them again after a deletion.
func copiedShapeRecords(v store.View, updates []Update) (records []store.RecordUpdate) {
	seen := map[tuple.Tuple]bool{}
	for _, u := range updates {
		shape := u.Tuple
		shape.Object.ID, shape.Context = "", ""
		if !shape.Subject.IsWildcard() {
			shape.Subject.ID = ""
		}
		if u.Op == Delete || seen[shape] || len(records) == maxCopiedShapes {
			continue
		}
		seen[shape] = true
		key := copiedShapeKey(shape)
		if _, _, exists := v.Record(key); !exists {
			records = append(records, store.RecordUpdate{Key: key, Value: []byte{1}})
		}
	}
	return records
}
