package authz

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// olderModelTuples is a set of tuples that an OpenFGA store's newest model rejects, but that may be written
// with WriteRequest.AllowOlderModels. That option exists so that any deleted or exported tuple can be written
// back.
type olderModelTuples map[tuple.Tuple]bool

// findOlderTuples returns the tuples in updates that can be written only with AllowOlderModels. The newest
// model g rejects such a tuple, but either an older model allows it or its shape was imported earlier.
//
// v's tenant must be an OpenFGA store. The search may compile all of its models.
func (tn *Tenant) findOlderTuples(ctx context.Context, v store.View, g *graph.Graph, updates []Update) (olderModelTuples, error) {
	search := olderModelSearch{tenant: *tn}
	for _, u := range updates {
		if u.Op != Delete {
			search.pending = append(search.pending, u.Tuple)
		}
	}

	hasWrongContext := map[tuple.Tuple]bool{}
	allows := func(model *graph.Graph, t tuple.Tuple) bool {
		err := model.CheckTuple(t)
		if rejection, ok := errors.AsType[*schema.NotAllowedError](err); ok && rejection.Field == "caveat.context" {
			hasWrongContext[t] = true
		}
		return err == nil
	}
	if err := search.try(ctx, g, allows); err != nil || len(search.pending) == 0 {
		return nil, err
	}

	search.pending = slices.DeleteFunc(search.pending, func(t tuple.Tuple) bool { return checkImportedOpenFGAUpdate(nil, &Update{Op: Touch, Tuple: t}) != nil })
	found := olderModelTuples{}
	err := search.tryOlderModels(ctx, v, func(model *graph.Graph, t tuple.Tuple) bool {
		found[t] = allows(model, t)
		return found[t]
	})
	if err != nil || len(search.pending) == 0 {
		return found, err
	}

	copied := copiedShapes(v)
	for _, t := range search.pending {
		// Accept a tuple of an imported shape, unless its context does not fit its condition. A ban with such
		// a context would silently have no effect.
		found[t] = copied[shapeDigestOf(t)] && !hasWrongContext[t]
	}
	return found, nil
}

// olderModelSteps maps tuple changes to their schema.Step, for the relations that exist only in older models
// of an OpenFGA store.
type olderModelSteps map[schema.TupleChange]schema.Step

// findOlderSteps determines the schema.Step for changes to relations that the newest model g lacks. For each
// relation, it consults the most recent model that defines it. Without this, a tuple that is a ban under an
// older model would be treated as a grant.
func (tn *Tenant) findOlderSteps(ctx context.Context, v store.View, g *graph.Graph, changes []schema.TupleChange) (olderModelSteps, error) {
	if !isOpenFGAStore(v) {
		return nil, nil
	}

	search := olderModelSearch{tenant: *tn}
	seen := map[tuple.Tuple]bool{}
	for _, c := range changes {
		if t := (tuple.Tuple{Object: tuple.Object{Type: c.Type}, Relation: c.Relation}); !seen[t] {
			seen[t] = true
			search.pending = append(search.pending, t)
		}
	}
	if err := search.try(ctx, g, storesRelation); err != nil {
		return nil, err
	}

	steps := olderModelSteps{}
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

// step returns the schema.Step of c. It uses o's entry if there is one, and otherwise the newest model g.
func (o olderModelSteps) step(g *graph.Graph, c schema.TupleChange) schema.Step {
	if step, ok := o[c]; ok {
		return step
	}
	return g.Dependencies().Step(c)
}

// addUnsafe extends a list of unsafe relations, as returned by schema.Dependencies.UnsafeRelations for the
// newest model. It adds the relations that can both grant and revoke access under an older model, and returns
// the sorted list.
func (o olderModelSteps) addUnsafe(unsafe []string) []string {
	for c, step := range o {
		if step == schema.StepMixed {
			unsafe = append(unsafe, c.Type+"#"+c.Relation)
		}
	}
	slices.Sort(unsafe)
	return slices.Compact(unsafe)
}

// An olderModelSearch searches an OpenFGA store's models for ones that accept a given set of tuples. It stops
// once every tuple has been accepted by some model.
type olderModelSearch struct {
	// tenant is a copy, so that the caller's Tenant does not escape to the heap on every write.
	tenant Tenant
	// pending holds the tuples that no model has accepted so far.
	pending []tuple.Tuple
}

// tryOlderModels calls o.try with each older model in v, newest first, until o.pending is empty.
func (o *olderModelSearch) tryOlderModels(ctx context.Context, v store.View, accepts func(*graph.Graph, tuple.Tuple) bool) error {
	for text := range olderModelTexts(v) {
		if len(o.pending) == 0 {
			break
		}
		if err := o.tryModel(ctx, v, text, accepts); err != nil {
			return err
		}
	}
	return nil
}

// tryModel compiles the model with the given text, and calls o.try with it.
func (o *olderModelSearch) tryModel(ctx context.Context, v store.View, text []byte, accepts func(*graph.Graph, tuple.Tuple) bool) error {
	isNamed, err := o.isAnyNamedIn(ctx, text)
	if err != nil || !isNamed {
		return err
	}

	g, err := o.tenant.graphOfText(ctx, v, text)
	if err != nil {
		return err
	}
	if err := prepareDependencies(ctx, o.tenant.service.scheduler, g); err != nil {
		return err
	}
	return o.try(ctx, g, accepts)
}

// isAnyNamedIn reports whether the model text mentions the relation of a pending tuple. This cheap test
// prevents a misspelled relation from causing every model to be compiled.
func (o *olderModelSearch) isAnyNamedIn(ctx context.Context, text []byte) (bool, error) {
	t := &task{scheduler: o.tenant.service.scheduler}
	defer t.release()
	for i, rejected := range o.pending {
		if i > 0 && rejected.Relation == o.pending[i-1].Relation {
			continue
		}
		if err := t.yield(ctx); err != nil {
			return false, err
		}
		if bytes.Contains(text, []byte(rejected.Relation)) {
			return true, nil
		}
	}
	return false, nil
}

// try tests each pending tuple against the model g, and removes the accepted tuples from o.pending.
func (o *olderModelSearch) try(ctx context.Context, g *graph.Graph, accepts func(*graph.Graph, tuple.Tuple) bool) error {
	t := &task{scheduler: o.tenant.service.scheduler}
	defer t.release()
	remaining := o.pending[:0]
	for i, candidate := range o.pending {
		if candidate.Context != "" || (i > 0 && i%updatesPerYield == 0) {
			if err := t.yield(ctx); err != nil {
				return err
			}
		}
		if !accepts(g, candidate) {
			remaining = append(remaining, candidate)
		}
	}
	o.pending = remaining
	return nil
}

// accept is like checkOpenFGAUpdate, but also accepts the tuples in o.
func (o olderModelTuples) accept(g *graph.Graph, u *Update) error {
	if o[u.Tuple] {
		return nil
	}
	return checkOpenFGAUpdate(g, u)
}

// checkAgainstNewestModel is like checkOpenFGAUpdate, but its error also mentions AllowOlderModels. The hint is
// fixed, because finding out whether that option would help may compile every older model.
func checkAgainstNewestModel(g *graph.Graph, u *Update) error {
	err := checkOpenFGAUpdate(g, u)
	rejection, ok := errors.AsType[*schema.NotAllowedError](err)
	if !ok {
		return err
	}
	explained := *rejection
	explained.Hint = cmp.Or(rejection.Hint, "change the tuple or the model") +
		"; to write a tuple that only an older model allows, or whose kind was copied into the store, use --allow-older-models" +
		" (allow_older_models in the API pemba.v1), but such a tuple has no effect under the newest model"
	return &explained
}

// copiedShapesKey is the key prefix for records that list the tuple shapes imported into an OpenFGA store. A
// record's value is a sequence of shapeDigests. Its key is the prefix followed by the digest of the value.
const copiedShapesKey = "openfga/shapes/"

// A shapeDigest identifies the shape and the caveat of a tuple.
type shapeDigest [16]byte

func shapeDigestOf(t tuple.Tuple) shapeDigest {
	shape := fmt.Appendf(nil, "%q %q %q %q %t %q", t.Object.Type, t.Relation, t.Subject.Type, t.Subject.Relation, t.Subject.IsWildcard(), t.Caveat)
	sum := sha256.Sum256(shape)
	return shapeDigest(sum[:])
}

// copiedShapes returns the set of tuple shapes that have been imported into v's OpenFGA store.
func copiedShapes(v store.View) map[shapeDigest]bool {
	shapes := map[shapeDigest]bool{}
	for _, list := range v.Records(copiedShapesKey) {
		for digest := range slices.Chunk(list, len(shapeDigest{})) {
			shapes[shapeDigest(digest)] = true
		}
	}
	return shapes
}

// copiedShapeRecords returns a record that lists the shapes that these updates import for the first time, or
// nil if there are none. The import writes the record together with the updates.
//
// Imported data may include tuples that no model allows. Recording their shapes lets users write such tuples
// back after deleting them.
func copiedShapeRecords(v store.View, updates []Update) []store.RecordUpdate {
	copied := copiedShapes(v)
	seen := map[tuple.Tuple]bool{}
	var list []byte
	for _, u := range updates {
		shape := u.Tuple
		shape.Object.ID = ""
		shape.Context = ""
		if !shape.Subject.IsWildcard() {
			shape.Subject.ID = ""
		}
		if u.Op == Delete || seen[shape] {
			continue
		}
		seen[shape] = true

		digest := shapeDigestOf(shape)
		if !copied[digest] {
			list = append(list, digest[:]...)
		}
	}

	if len(list) == 0 {
		return nil
	}
	return []store.RecordUpdate{{Key: copiedShapesKey + contentDigest(list), Value: list}}
}
