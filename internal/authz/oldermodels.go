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
// deleted or exported can be written again. The value is the step of a tuple in a change; see OrderUpdates.
type olderTuples map[tuple.Tuple]schema.Step

// findOlderTuples returns the tuples among updates that g refuses, but that an older model allows or whose shape
// was copied into the store. g is the schema of v. The result is empty unless v shows a complete store.
func (s *Service) findOlderTuples(ctx context.Context, v store.View, g *graph.Graph, updates []Update) (olderTuples, error) {
	if !isStore(v) || strings.HasPrefix(v.Tenant(), store.RestoringPrefix) {
		return nil, nil
	}
	search := olderSearch{service: s, found: olderTuples{}, hasWrongContext: map[tuple.Tuple]bool{}}
	for _, u := range updates {
		if u.Op != Delete {
			search.refused = append(search.refused, u.Tuple)
		}
	}
	if err := search.try(ctx, g, func(tuple.Tuple) {}); err != nil {
		return nil, err
	}
	if len(search.refused) == 0 {
		return nil, nil
	}
	search.refused = slices.DeleteFunc(search.refused, func(t tuple.Tuple) bool { return checkImported(nil, &Update{Op: Touch, Tuple: t}) != nil })
	for text := range olderModelTexts(v) {
		if len(search.refused) == 0 {
			break
		}
		if err := search.tryModel(ctx, v, text); err != nil {
			return nil, err
		}
	}
	for _, t := range search.refused {
		// A context that does not fit its condition is a mistake, which would make a ban invisible.
		if _, _, isCopied := v.Record(copiedShapeKey(t)); isCopied && !search.hasWrongContext[t] {
			search.found[t] = schema.StepGrant
		}
	}
	return search.found, nil
}

// An olderSearch holds the state of findOlderTuples.
type olderSearch struct {
	service *Service
	// refused holds the tuples that no model has allowed so far.
	refused []tuple.Tuple
	// hasWrongContext holds the tuples that some model has refused only because of their context.
	hasWrongContext map[tuple.Tuple]bool
	found           olderTuples
}

// tryModel moves the tuples that an older model allows from o.refused to o.found.
func (o *olderSearch) tryModel(ctx context.Context, v store.View, text []byte) error {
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
	return o.try(ctx, g, func(t tuple.Tuple) { o.found[t] = g.Dependencies().Step(changeOf(Update{Op: Touch, Tuple: t})) })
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

// try removes the tuples that g allows from o.refused, and passes them to allowed.
func (o *olderSearch) try(ctx context.Context, g *graph.Graph, allowed func(tuple.Tuple)) error {
	t := &task{scheduler: o.service.scheduler}
	defer t.release()
	remaining := o.refused[:0]
	for i, candidate := range o.refused {
		if candidate.Context != "" || i > 0 && i%updatesPerPause == 0 {
			if err := t.yield(ctx); err != nil {
				return err
			}
		}
		err := g.CheckTuple(candidate)
		if err == nil {
			allowed(candidate)
			continue
		}
		remaining = append(remaining, candidate)
		if refusal, ok := errors.AsType[*schema.NotAllowedError](err); ok && refusal.Field == "caveat.context" {
			o.hasWrongContext[candidate] = true
		}
	}
	o.refused = remaining
	return nil
}

// check is like checkStoreUpdate, but also accepts the tuples in o.
func (o olderTuples) check(g *graph.Graph, u *Update) error {
	if _, ok := o[u.Tuple]; ok {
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
