package dbsync

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// isAcyclic reports whether the relation of t is acyclic.
func (r *rules) isAcyclic(t *tuple.Tuple) bool { return r.single.IsAcyclic(t.Object.Type, t.Relation) }

// enforceAcyclic adjusts c.Differences so that writing them cannot create a cycle in an acyclic relation.
// Call it after enforceSingle. It reads the ancestors of the missing tuples from pemba, because the
// comparison may not include them.
func (c *Comparison) enforceAcyclic(r *rules, reader *singleReader) error {
	if !r.single.HasAcyclic() {
		return nil
	}
	stored := func(object tuple.Object, relation string) tuple.Object {
		return reader.stored[tuple.Key{Object: object, Relation: relation}].Object()
	}
	h := store.NewHierarchy(r.single, stored)
	// missing holds indexes into c.Differences.
	var missing []int
	var above []tuple.Object
	for i := range c.Differences {
		if d := &c.Differences[i]; d.Kind == Missing && r.isAcyclic(&d.Tuple) {
			missing = append(missing, i)
			above = append(above, d.Tuple.Subject.Object())
		}
	}
	if err := readAncestors(h, reader, above); err != nil {
		return err
	}
	for i := range c.Differences {
		if d := &c.Differences[i]; d.Kind == Extra {
			h.Delete(d.Tuple)
		}
	}
	c.dropCycles(r, h, missing)
	c.deferReversals(r, store.NewHierarchy(r.single, stored))
	return nil
}

// deferReversals finds the missing tuples that must be written last, and sets their isLast flag. Writing such
// a tuple too early could form a cycle with an old tuple that has not been deleted yet. This happens, for
// example, when a parent and its child swap places.
//
// The function simulates the write order of a bulk plan. Where that order is unknown, it assumes the worst
// case. h must be unmodified.
func (c *Comparison) deferReversals(r *rules, h *store.Hierarchy) {
	fits := func(d *Difference) bool {
		_, code := h.Follow(d.Tuple)
		if code == store.OK {
			h.Put(d.Tuple)
		}
		return code == store.OK
	}

	var revocations, others []*Difference
	for i := range c.Differences {
		switch d := &c.Differences[i]; {
		case d.Kind != Missing || !r.isAcyclic(&d.Tuple):
			// This difference cannot create a cycle.
		case d.isRevocation:
			// A revocation may be written before any of the deletions.
			d.isLast = !fits(d)
			revocations = append(revocations, d)
		default:
			others = append(others, d)
		}
	}

	for i := range c.Differences {
		if d := &c.Differences[i]; d.Kind == Extra && d.isRevocation {
			h.Delete(d.Tuple)
		}
	}

	for _, d := range revocations {
		// Some revocations can be written only after a deletion that grants access. Treat them as grants, so
		// that they are held back together with that deletion. Otherwise pemba would reject the write, which
		// would block all revocations.
		d.isRevocation = !d.isLast || fits(d)
	}
	for _, d := range others {
		d.isLast = !fits(d)
	}
}

// readAncestors loads the ancestor chain of each object into reader.stored. It reads one level at a time, and
// stops at the maximum depth that store.Apply checks.
func readAncestors(h *store.Hierarchy, reader *singleReader, objects []tuple.Object) error {
	isSeen := map[tuple.Object]bool{}
	for level := 0; level < store.MaxFollowed && len(objects) > 0; level++ {
		var keys []tuple.Key
		for _, o := range objects {
			if !isSeen[o] {
				isSeen[o] = true
				for _, relation := range h.Relations(o.Type) {
					keys = append(keys, tuple.Key{Object: o, Relation: relation})
				}
			}
		}
		if err := reader.read(keys); err != nil {
			return err
		}
		objects = objects[:0]
		for _, key := range keys {
			if subject, exists := reader.stored[key]; exists {
				objects = append(objects, subject.Object())
			}
		}
	}
	return nil
}

// dropCycles finds the missing tuples that would create a cycle or an overlong chain, and turns them into bad
// rows. It examines only the given indexes of c.Differences.
//
// It sorts the remaining missing tuples so that parents come before children. This keeps the relation acyclic
// even if the tuples are split across several writes.
func (c *Comparison) dropCycles(r *rules, h *store.Hierarchy, missing []int) {
	isBad := map[int]bool{}
	heights := map[int]int{}

	// The first pass finds the row that closes each cycle. The second finds rows that have become too deep
	// because later rows added ancestors. The third computes the final heights.
	for range 3 {
		for _, i := range missing {
			if isBad[i] {
				continue
			}

			t := c.Differences[i].Tuple
			var code store.Code
			heights[i], code = h.Follow(t)
			if code == store.OK {
				h.Put(t)
				continue
			}

			h.Delete(t)
			isBad[i] = true
			problem := "the relation is acyclic, and the row leads its object back to itself"
			if code == store.CodeTooDeep {
				problem = fmt.Sprintf("the relation is acyclic, and more than %d tuples lead upwards from the row", store.MaxFollowed)
			}
			c.BadRows = append(c.BadRows, BadRow{
				Shape:           t.Shape(),
				Object:          t.Object.ID,
				Subject:         t.Subject.ID,
				Problem:         problem,
				HoldsBackGrants: !r.onlyGrants(t.Shape()),
				mayHeal:         true,
			})
		}
	}

	topDown := slices.DeleteFunc(slices.Clone(missing), func(i int) bool { return isBad[i] })
	slices.SortStableFunc(topDown, func(a, b int) int { return cmp.Compare(heights[a], heights[b]) })

	kept := make([]Difference, 0, len(c.Differences))
	for i, d := range c.Differences {
		switch _, isMissing := heights[i]; {
		case !isMissing:
			kept = append(kept, d)
		case !isBad[i]:
			kept = append(kept, c.Differences[topDown[0]])
			topDown = topDown[1:]
		}
	}
	c.Differences = kept
}
