package store

import (
	"bytes"
	"fmt"
	"slices"

	"github.com/pemba-authz/pemba/tuple"
)

// TupleChange is a tuple that differs between two consecutive views.
type TupleChange struct {
	Deleted bool        // the tuple was deleted; Tuple is its last state
	Tuple   tuple.Tuple // otherwise its new state
}

// Revision is the net effect of one revision on one tenant: the difference
// between the view before it and the view at it. Tuples that were created and
// deleted within the revision, or written without a change, are not included.
// Expiry is not a change.
type Revision struct {
	Revision uint64
	// Tuples contains each tuple once: deleted tuples first, then new and
	// changed ones, each in the order of their creation.
	Tuples []TupleChange
	// Schema says that the schema record was changed, created or deleted.
	Schema bool
	// Metadata is what the revision wrote to MetadataRecord, nil = nothing. It must not be changed.
	Metadata []byte
}

// Changes returns the changes of a tenant at the revisions in (after, until],
// oldest first, without revisions that have no net effect. until = 0 means the
// newest revision. It returns whole revisions and stops at the one that reaches
// limit tuple changes. The answer is complete up to next, from which the next
// call continues. Calls with other limits, on other nodes or after a restart
// return the same revisions.
//
// The cost depends on the number of changes between after and next. The writer
// is blocked only while a few of them are copied.
//
// incarnation is the tenant's incarnation as the caller knows it, 0 = any. The
// error is a *TenantError (no such tenant or incarnation), ErrHorizon (changes
// after "after" have been trimmed), ErrFuture or ErrDropped.
func (s *Store) Changes(tenant string, incarnation uint64, after, until uint64, limit int) (rs []Revision, next uint64, err error) {
	return s.changes(tenant, incarnation, after, until, limit, (*watch).revision)
}

// AllChanges is like Changes, but returns every creation and deletion of a tuple version instead of the
// net effect, and nothing about records. The changes of one tuple are in their order.
func (s *Store) AllChanges(tenant string, incarnation uint64, after, until uint64, limit int) (rs []Revision, next uint64, err error) {
	return s.changes(tenant, incarnation, after, until, limit, (*watch).versions)
}

func (s *Store) changes(tenant string, incarnation uint64, after, until uint64, limit int, process func(*watch, *revChanges)) ([]Revision, uint64, error) {
	st := s.state.Load()
	if until == 0 {
		until = st.revision
	}
	if at := max(after, until); at > st.revision {
		return nil, 0, fmt.Errorf("%w: %d, applied is %d", ErrFuture, at, st.revision)
	}
	ts, err := st.find(tenant, incarnation)
	if err != nil {
		return nil, 0, err
	}
	g := ts.gen.Load()
	if floor := max(st.horizon, g.floor); after < floor {
		return nil, 0, fmt.Errorf("%w: %d, the oldest is %d", ErrHorizon, after, floor)
	}
	w := watch{g: g, until: until, limit: max(limit, 1), next: after}
	return w.run(process)
}

// watch reads a change log.
//
// The writer may be applying an entry at the same time, at a revision later
// than until. It appends changes and ends versions, neither of which affects
// the revisions that are read. If it trims the log, changesBetween reports it.
type watch struct {
	g     *generation
	until uint64
	limit int // remaining tuple changes

	out  []Revision
	next uint64

	// of the current revision
	removed, added []uint32
	replaced       map[uint32]bool // versions that the same revision replaced by another
}

func (w *watch) run(process func(*watch, *revChanges)) ([]Revision, uint64, error) {
	for {
		batch, more, ok := w.g.changesBetween(w.next, w.until, min(2*w.limit+8, maxChangesRead))
		switch {
		case !ok && len(w.out) > 0:
			return w.out, w.next, nil
		case !ok:
			return nil, 0, fmt.Errorf("%w: %d", ErrHorizon, w.next)
		}
		for len(batch) > 0 && w.limit > 0 {
			process(w, &batch[0])
			w.next, batch = batch[0].rev, batch[1:]
		}
		if len(batch) == 0 && !more {
			return w.out, max(w.next, w.until), nil
		}
		if w.limit <= 0 {
			return w.out, w.next, nil
		}
	}
}

// revision processes the changes of one revision.
func (w *watch) revision(at *revChanges) {
	w.removed, w.added = w.removed[:0], w.added[:0]
	clear(w.replaced)
	schema, metadata := false, []byte(nil)
	for ref := at.first; ref <= at.last; ref++ {
		w.created(ref, at)
	}
	for _, c := range at.changes {
		switch c.kind {
		case changeDelete:
			if !at.created(c.ref) {
				w.removed = append(w.removed, c.ref)
			}
		case changeRecord:
			switch v := w.g.records.versions.at(c.ref); v.key {
			case SchemaRecord:
				schema = true
			case MetadataRecord:
				metadata = v.value
			}
		}
	}
	w.removed = slices.DeleteFunc(w.removed, func(ref uint32) bool { return w.replaced[ref] })
	r := Revision{Revision: at.rev, Tuples: w.tuples(), Schema: schema && w.g.records.differs(SchemaRecord, at.rev), Metadata: metadata}
	if r.Schema || len(r.Tuples) > 0 {
		w.out = append(w.out, r)
		w.limit -= len(r.Tuples)
	}
}

// versions processes the changes of one revision for AllChanges.
func (w *watch) versions(at *revChanges) {
	w.removed = w.removed[:0]
	for _, c := range at.changes {
		if c.kind == changeDelete && !at.created(c.ref) {
			w.removed = append(w.removed, c.ref)
		}
	}
	changes := w.tuples()
	for ref := at.first; ref <= at.last; ref++ {
		f := w.g.facts.at(ref)
		t := View{g: w.g}.Tuple(w.g.value(f))
		if changes = append(changes, TupleChange{false, t}); w.g.hasEndedBy(f, at.rev) {
			changes = append(changes, TupleChange{true, t})
		}
	}
	if len(changes) > 0 {
		w.out = append(w.out, Revision{Revision: at.rev, Tuples: changes})
		w.limit -= len(changes)
	}
}

// created processes a version that the revision created. Older versions that it
// skips were created by the same revision.
func (w *watch) created(ref uint32, at *revChanges) {
	x := w.g.extra(w.g.facts.at(ref))
	if hasEnded(x, at.rev) {
		return
	}
	older := x.older
	for at.created(older) {
		older = w.g.extra(w.g.facts.at(older)).older
	}
	if older != 0 {
		if o := w.g.extra(w.g.facts.at(older)); o.deleted.Load() == at.rev {
			if w.replaced == nil {
				w.replaced = map[uint32]bool{}
			}
			w.replaced[older] = true
			if o.caveat == x.caveat && o.expires == x.expires {
				return
			}
		}
	}
	w.added = append(w.added, ref)
}

// tuples returns the tuple changes of the current revision, ordered by
// reference: unlike the order of the change log, compactions and snapshots keep
// it.
func (w *watch) tuples() []TupleChange {
	if len(w.removed)+len(w.added) == 0 {
		return nil
	}
	slices.Sort(w.removed)
	slices.Sort(w.added)
	v := View{g: w.g}
	out := make([]TupleChange, 0, len(w.removed)+len(w.added))
	for _, ref := range w.removed {
		out = append(out, TupleChange{true, v.Tuple(w.g.value(w.g.facts.at(ref)))})
	}
	for _, ref := range w.added {
		out = append(out, TupleChange{false, v.Tuple(w.g.value(w.g.facts.at(ref)))})
	}
	return out
}

// differs reports whether rev changed the record.
func (r *records) differs(key string, rev uint64) bool {
	was, is := r.at(key, rev-1), r.at(key, rev)
	if was == nil || is == nil {
		return was != is
	}
	return !bytes.Equal(was.value, is.value)
}
