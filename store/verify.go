package store

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/pemba-authz/pemba/internal/system/pace"
)

// Verify checks that all derived data is consistent with the stored tuples and records. This covers the tuple
// sets, indexes, version chains, counters and change logs. Verify reads all data, and blocks the writer until
// it is done.
func (s *Store) Verify() error {
	s.writeMu.Lock()
	defer s.writeMu.Unlock()
	st := s.state.Load()
	if err := validSecret(st.secret); err != nil || (st.clusterID == "" && st.secret != nil) {
		return fmt.Errorf("verify: a secret of %d bytes in cluster %q", len(st.secret), st.clusterID)
	}
	if err := s.captureLocked().verifyIndexes(pace.Unpaced()); err != nil {
		return fmt.Errorf("verify: %w", err)
	}
	for _, ts := range st.sortedTenants() {
		v := verifier{g: ts.gen.Load(), st: st}
		if err := v.run(); err != nil {
			return fmt.Errorf("verify tenant %q: %w", ts.info.Name, err)
		}
	}
	return verifyRequests(st)
}

// verifyRequests checks that each stored request is found by its ID, and that the tenants count them correctly.
func verifyRequests(st *state) error {
	for ts := range st.tenants.all() {
		l := &ts.requests
		count := 0
		for _, g := range l.groups {
			count += len(g.entries)
			for _, q := range g.entries {
				if l.find(q.key, q.created) != q {
					return fmt.Errorf("verify: request %s is not found by its ID", q.key.id)
				}
			}
		}
		if count != l.count {
			return fmt.Errorf("verify: tenant %q counts %d request IDs, and keeps %d", ts.info.Name, l.count, count)
		}
	}
	return nil
}

// A verifier checks the consistency of one tenant's data for Store.Verify. It runs with the write lock held,
// so it can check the writer's private structures, which indexCheck cannot.
type verifier struct {
	g  *generation
	st *state
}

func (v *verifier) run() error {
	return errors.Join(v.versions(), v.tupleSets(), v.counters(), v.changes(), v.dead(), v.totals(), v.liveIndex())
}

// versions checks that each tuple version can be found by its expiry, and that the
// versions of one tuple do not overlap in time.
func (v *verifier) versions() error {
	for ref := v.g.versions.len(); ref > 0; ref-- {
		ver := v.g.versions.at(ref)
		meta := v.g.meta(ver)
		created := v.g.log.createdAt(ref)
		deleted := meta.deleted.Load()
		if (deleted != 0 && deleted < created) || max(created, deleted) > v.st.revision {
			return fmt.Errorf("tuple version %d lives from %d to %d", ref, created, deleted)
		}

		if block := int(ref / expiryBlock); deleted == 0 && meta.expires != 0 {
			if due, ok := v.g.expiries.nextExpired(block, meta.expires); !ok || due != block {
				return fmt.Errorf("tuple version %d is not found by its expiry", ref)
			}
		}

		if meta.older == 0 {
			continue
		}
		if created != 0 && v.g.deleted(v.g.versions.at(meta.older)) > created {
			return fmt.Errorf("tuple version %d overlaps version %d", ref, meta.older)
		}
	}
	return nil
}

// tupleSets checks every tuple set.
func (v *verifier) tupleSets() error {
	for obj := ObjectID(1); obj <= ObjectID(v.g.objects.len()); obj++ {
		p, at := v.g.objects.at(obj)
		var errs []error
		p.tupleSets(at, func(key tupleSetKey, value *uint64) {
			errs = append(errs, v.tupleSet(obj, key, v.g.postings(p, *value)))
		})
		if err := errors.Join(errs...); err != nil {
			return err
		}
	}
	return nil
}

// tupleSet checks that a tuple set is not empty and agrees with its counters.
func (v *verifier) tupleSet(obj ObjectID, key tupleSetKey, p postings) error {
	if p.n == 0 {
		return fmt.Errorf("the row %d of object %d has no tuple versions", key, obj)
	}
	stored, _ := v.g.tupleSetCounters(obj, key)
	c := v.g.countTupleSet(p)
	// Changes below the horizon may have been forgotten.
	c.changed, stored.changed = max(c.changed, v.st.horizon), max(stored.changed, v.st.horizon)
	if c != stored {
		return fmt.Errorf("row %d of object %d counts %d live, %d expiring, changed at %d; it has %d, %d, %d",
			key, obj, stored.live, stored.expiring, stored.changed, c.live, c.expiring, c.changed)
	}
	return nil
}

// counters recomputes the number of live tuples of each class and the last change of each shape, and
// compares them with the stored values.
func (v *verifier) counters() error {
	counts := map[ShapeTraits]int64{}
	changed := map[ShapeID]uint64{}
	for ref := uint32(1); ref <= v.g.versions.len(); ref++ {
		ver := v.g.versions.at(ref)
		d := v.g.deleted(ver)
		if d == 0 {
			counts[v.g.traitsOf(ver)]++
		}
		changed[ver.shape] = max(changed[ver.shape], v.g.log.createdAt(ref), d)
	}

	for i := uint32(1); i <= v.g.traits.len(); i++ {
		c := v.g.traits.at(i)
		if c.live.Load() != counts[c.traits] {
			return fmt.Errorf("shape %d counts %d live tuples, has %d", c.traits.Shape, c.live.Load(), counts[c.traits])
		}
		delete(counts, c.traits)
	}
	if len(counts) > 0 {
		return fmt.Errorf("%d shapes are not counted", len(counts))
	}

	for id, rev := range changed {
		// The stored revision may be newer than the computed one, because a compaction may have removed the
		// version that changed last.
		if s := v.g.stat(id); s == nil || s.changed.Load() < rev || v.g.changed.Load() < s.changed.Load() {
			return fmt.Errorf("shape %d changed at revision %d, but an older one is stored", id, rev)
		}
	}
	return nil
}

// totals checks the live tuple counts of each shape, each object type and the whole tenant, by summing the
// per-class counts.
func (v *verifier) totals() error {
	var total int64
	ofType := map[Sym]int64{}
	// ofShape counts each shape's tuples, separately for those with and without an expiry.
	ofShape := map[ShapeTraits]int64{}
	for t, n := range (View{g: v.g}).Shapes() {
		total += n
		ofType[v.g.syms.Shape(t.Shape).Type] += n
		ofShape[ShapeTraits{Shape: t.Shape, Expiring: t.Expiring}] += n
	}

	for i := uint32(1); i <= v.g.shapes.len(); i++ {
		s := v.g.shapes.at(i)
		isRight := s.permanent.Load() == ofShape[ShapeTraits{Shape: s.shape}] && s.expiring.Load() == ofShape[ShapeTraits{Shape: s.shape, Expiring: true}]
		if !isRight || *s.ofType != ofType[v.g.syms.Shape(s.shape).Type] {
			return fmt.Errorf("the live tuples of shape %d or its type are counted wrongly", s.shape)
		}
	}

	if total != v.g.liveTuples {
		return fmt.Errorf("%d tuples are live, but %d are counted", total, v.g.liveTuples)
	}
	return nil
}

// liveIndex builds the index of live tuples again, and compares it with the one that the writer has maintained.
func (v *verifier) liveIndex() error {
	g := v.g
	kept := g.live
	defer func() { g.live = kept }()

	g.live = &maxTree{}
	for i := uint32(1); i <= g.shapes.len(); i++ {
		if s := g.shapes.at(i); s.permanent.Load() > 0 {
			g.indexShape(s.shape, permanent, forever)
		}
	}
	g.buildLiveIndex()

	entries := func(t *maxTree) map[treeKey]int64 {
		out := map[treeKey]int64{}
		t.each(nil, 0, func(n *treeNode) bool {
			// Changes at or below the horizon may have been forgotten.
			if n.key[0] != uint32(keyChanged) || uint64(n.value) > v.st.horizon {
				out[n.key] = n.value
			}
			return true
		})
		return out
	}

	got, want := entries(kept), entries(g.live)
	if !maps.Equal(got, want) {
		return fmt.Errorf("the index of live tuples, with %d keys, differs from a new one with %d", len(got), len(want))
	}
	return nil
}

// dead checks the number of versions that ended at or below the horizon.
func (v *verifier) dead() error {
	n := 0
	for ref := uint32(1); ref <= v.g.versions.len(); ref++ {
		if d := v.g.deleted(v.g.versions.at(ref)); d != 0 && d <= v.st.horizon {
			n++
		}
	}
	if n != v.g.deadVersions {
		return fmt.Errorf("%d tuple versions ended below the horizon, %d are counted", n, v.g.deadVersions)
	}
	return nil
}

// changes checks that the change log is in order and agrees with the stored versions.
func (v *verifier) changes() error {
	l := &v.g.log
	l.mu.RLock()
	defer l.mu.RUnlock()

	last := creation{rev: l.floor}
	for i := range l.creations.n {
		s := l.creations.at(i)
		if s.rev <= last.rev || s.first <= last.first || s.first > v.g.versions.len() || s.rev > v.st.revision {
			return fmt.Errorf("the change log says that revision %d begins with tuple version %d, and revision %d before it with %d",
				s.rev, s.first, last.rev, last.first)
		}
		last = s
	}

	var got []change
	for i := range l.changes.n {
		if c := l.changes.at(i); c.rev > v.st.horizon {
			got = append(got, c)
		}
	}
	want := v.g.listChanges(v.st.horizon)

	if !slices.IsSortedFunc(got, func(a, b change) int { return cmp.Compare(a.rev, b.rev) }) {
		return errors.New("the change log is out of order")
	}
	sortChanges(got)
	if !slices.Equal(got, want) {
		return fmt.Errorf("the change log has %d entries above the horizon, not %d", len(got), len(want))
	}
	return nil
}
