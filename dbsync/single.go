package dbsync

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/tuple"
)

// tupleSetOf returns a key that consists of t's object and relation, without the subject. Tuples of different
// shapes can share this key.
func tupleSetOf(t *tuple.Tuple) tuple.Key { return tuple.Key{Object: t.Object, Relation: t.Relation} }

// isSingle reports whether the shape's relation allows at most one tuple per object.
func (r *rules) isSingle(shape tuple.Shape) bool { return r.single.Has(shape.Type, shape.Relation) }

// enforceSingle adjusts c.Differences so that no object ends up with two tuples in a single-valued relation.
// It reads each affected object's current tuple from pemba, because that tuple may be outside the scope of
// the comparison.
func (c *Comparison) enforceSingle(r *rules, reader *singleReader) error {
	var keys []tuple.Key
	for i := range c.Differences {
		if t := &c.Differences[i].Tuple; c.Differences[i].Kind == Missing && r.isSingle(t.Shape()) {
			keys = append(keys, tupleSetOf(t))
		}
	}
	if err := reader.read(keys); err != nil {
		return err
	}
	c.dropSecondTuples(r, maps.Clone(reader.stored))
	return nil
}

// A singleReader reads tuples from relations that allow at most one tuple per object. Each comparison uses
// its own reader.
type singleReader struct {
	ctx         context.Context
	client      *client.Client
	consistency client.Consistency
	progress    func()
	// stored maps an object and relation (see tupleSetOf) to the subject that was read for it.
	stored map[tuple.Key]tuple.Subject
}

// read fetches the current subject for each key, and adds it to r.stored.
func (r *singleReader) read(keys []tuple.Key) error {
	objects := map[tuple.Filter]map[string]bool{}
	for _, key := range keys {
		relation := tuple.Filter{Type: key.Object.Type, Relation: key.Relation}
		if objects[relation] == nil {
			objects[relation] = map[string]bool{}
		}
		objects[relation][key.Object.ID] = true
	}
	for relation, ids := range objects {
		for chunk := range slices.Chunk(slices.Sorted(maps.Keys(ids)), maxReadIDs) {
			request := client.ReadTuplesRequest{Filter: relation, IDs: chunk, Consistency: r.consistency}
			err := retryWhileRateLimited(r.ctx, func() error {
				defer r.progress()
				for t, err := range r.client.ReadTuples(r.ctx, request) {
					if err != nil {
						return err
					}
					r.stored[tupleSetOf(&t)] = t.Subject
				}
				return nil
			})
			if err != nil {
				return fmt.Errorf("read %s#%s: %w", relation.Type, relation.Relation, err)
			}
		}
	}
	return nil
}

// dropSecondTuples finds the missing tuples that would give an object a second tuple in a single-valued
// relation, and turns them into bad rows. Existing tuples take precedence, followed by earlier differences.
// The stored map holds each object's current subject, if any.
func (c *Comparison) dropSecondTuples(r *rules, stored map[tuple.Key]tuple.Subject) {
	// deleted has an entry for each stored tuple that will be deleted. The value is true if the deletion is a
	// revocation.
	deleted := map[tuple.Key]bool{}
	for i := range c.Differences {
		d := &c.Differences[i]
		if key := tupleSetOf(&d.Tuple); d.Kind == Extra && stored[key] == d.Tuple.Subject {
			deleted[key] = d.isRevocation
			delete(stored, key)
		}
	}

	kept := c.Differences[:0]
	for _, d := range c.Differences {
		key := tupleSetOf(&d.Tuple)
		shape := d.Tuple.Shape()
		if d.Kind != Missing || !r.isSingle(shape) {
			kept = append(kept, d)
			continue
		}

		if first, isTaken := stored[key]; isTaken {
			c.BadRows = append(c.BadRows, BadRow{
				Shape:           shape,
				Object:          d.Tuple.Object.ID,
				Subject:         d.Tuple.Subject.ID,
				HoldsBackGrants: !r.onlyGrants(shape),
				isSecond:        true,
				mayHeal:         true,
				Problem:         fmt.Sprintf("the relation is single, and the object has %s", first),
			})
			continue
		}

		if isRevocation, isReplaced := deleted[key]; isReplaced && !isRevocation {
			// The old tuple must be deleted first, and that deletion may grant access. Hold back the new
			// tuple whenever the deletion is held back.
			d.isRevocation = false
		}
		stored[key] = d.Tuple.Subject
		kept = append(kept, d)
	}
	c.Differences = kept
}

// retrySecondTuples arranges a retry for rows that were rejected because their object already had a tuple. If
// the comparison deletes that tuple, the rejected row may become valid. No trigger fires for the row, so the
// function flags its relation as stale.
func (r *round) retrySecondTuples(comparison *Comparison) {
	waiting := map[tuple.Key][]tuple.Shape{}
	for b := range r.follower.badRows {
		if b.isSecond && !r.read[b.Shape].covers(pair{b.Object, b.Subject}) {
			key := tuple.Key{Object: tuple.Object{Type: b.Shape.Type, ID: b.Object}, Relation: b.Shape.Relation}
			waiting[key] = append(waiting[key], b.Shape)
		}
	}
	for i := 0; len(waiting) > 0 && i < len(comparison.Differences); i++ {
		if d := &comparison.Differences[i]; d.Kind == Extra {
			for _, shape := range waiting[tupleSetOf(&d.Tuple)] {
				r.addStale(shape)
			}
		}
	}
}
