package store

import (
	"bytes"
	"fmt"
	"slices"

	"github.com/pemba-authz/pemba/tuple"
)

// TupleChange is a tuple that differs between two consecutive views.
type TupleChange struct {
	// Deleted is true if the tuple was deleted, and false if it was created or changed.
	Deleted bool
	// Tuple is the new state of the tuple or, after a deletion, its last state.
	Tuple tuple.Tuple
}

// A Revision is the net effect of one revision on one tenant. It omits tuples that were created and deleted
// within the revision, or that were rewritten unchanged. Expiry does not count as a change.
type Revision struct {
	Revision uint64
	// Tuples lists each changed tuple once. Deletions come first, followed by creations and modifications.
	// Each of the two groups is ordered from oldest tuple to newest.
	Tuples []TupleChange
	// Schema is true if the schema record was created, changed or deleted.
	Schema bool
	// Metadata is the value that the revision wrote to MetadataRecord, or nil if it wrote none. The
	// slice is shared and must not be changed.
	Metadata []byte
	// Records holds the changes to constraints and to OpenFGA stores and models. Only ReplicaChanges sets it.
	Records []RecordUpdate
}

// Changes returns a tenant's net changes for the revisions in (after, until], oldest first. If until is 0,
// the range ends at the newest revision. Revisions without a net effect are omitted.
//
// Changes returns only whole revisions, and stops once it has at least limit tuple changes. It also returns
// the last revision that it covered. To continue, use that revision as the start of the next range. The
// content of a revision is the same for every limit, on every node and after a restart.
//
// The cost is proportional to the number of changes read. The writer is blocked only while a small batch of
// them is copied.
//
// If incarnation is not 0, the tenant must have that incarnation. The error is a *TenantError if there is no
// such tenant, and ErrHorizon if the range starts below the horizon. It can also be ErrFuture or ErrDropped.
func (s *Store) Changes(tenant string, incarnation uint64, after, until uint64, limit int) (rs []Revision, next uint64, err error) {
	return s.changes(tenant, incarnation, after, watch{until: until, limit: limit}, (*watch).revision)
}

// SharedChanges works like Changes, but concurrent callers share the work, so that a large write is decoded once
// for all watches of its tenant. The callers must not change the Tuples of a revision.
func (s *Store) SharedChanges(tenant string, incarnation uint64, after, until uint64, limit int) (rs []Revision, next uint64, err error) {
	return s.changes(tenant, incarnation, after, watch{until: until, limit: limit, isShared: true}, (*watch).revision)
}

// ReplicaChanges is like Changes, but also sets Revision.Records. It includes revisions that changed only
// those records.
func (s *Store) ReplicaChanges(tenant string, incarnation uint64, after, until uint64, limit int) (rs []Revision, next uint64, err error) {
	return s.changes(tenant, incarnation, after, watch{until: until, limit: limit}, (*watch).revisionWithRecords)
}

// AllChanges returns every creation and deletion of a tuple version in (after, until], even those that
// cancel out within a revision. The changes of each tuple are in the order in which they happened. It
// reports nothing about records. The parameters and errors are the same as for Changes.
func (s *Store) AllChanges(tenant string, incarnation uint64, after, until uint64, limit int) (rs []Revision, next uint64, err error) {
	return s.changes(tenant, incarnation, after, watch{until: until, limit: limit}, (*watch).versions)
}

// changes implements Changes and its variants. It validates the range, initializes w, and calls process to
// convert the changes of each revision.
func (s *Store) changes(tenant string, incarnation uint64, after uint64, w watch, process func(*watch, *revChanges)) ([]Revision, uint64, error) {
	st := s.state.Load()
	if w.until == 0 {
		w.until = st.revision
	}
	if newest := max(after, w.until); newest > st.revision {
		return nil, 0, fmt.Errorf("%w: %d, applied is %d", ErrFuture, newest, st.revision)
	}

	ts, err := st.find(tenant, incarnation)
	if err != nil {
		return nil, 0, err
	}
	g := ts.gen.Load()
	if floor := max(st.horizon, g.floor); after < floor {
		return nil, 0, fmt.Errorf("%w: %d, the oldest is %d", ErrHorizon, after, floor)
	}

	w.g = g
	w.limit = max(w.limit, 1)
	w.next = after
	return w.run(process)
}

// A watch holds the state of one call to Changes or AllChanges while it reads the change log.
//
// The writer may be applying a later revision at the same time. That does not affect the revisions that the
// watch reads, unless the writer trims them from the log. In that case, changesBetween reports a failure.
type watch struct {
	g     *generation
	until uint64
	// limit is the number of tuple changes that may still be added to the result.
	limit int
	// isShared is true if the watch shares decoded revisions with other watches, through g.decoded.
	isShared bool

	// out is the result so far. It covers the revisions up to and including w.next.
	out  []Revision
	next uint64

	// removed and added hold the references of the versions that the current revision deleted and created.
	removed, added []uint32
	// replaced holds the deleted versions whose tuple got a new version in the current revision.
	replaced map[uint32]bool
}

// run reads the change log in batches and calls process for each revision, until it reaches w.until or
// the limit. If the log is trimmed in the meantime, it returns the revisions that it already has, or
// ErrHorizon if it has none.
func (w *watch) run(process func(*watch, *revChanges)) ([]Revision, uint64, error) {
	for {
		// Read somewhat more than the limit, because changes may cancel out.
		batch, more, ok := w.g.changesBetween(w.next, w.until, min(2*w.limit+8, maxChangesRead), w.isShared)
		switch {
		case !ok && len(w.out) > 0:
			return w.out, w.next, nil
		case !ok:
			return nil, 0, fmt.Errorf("%w: %d", ErrHorizon, w.next)
		}

		for len(batch) > 0 && w.limit > 0 {
			process(w, &batch[0])
			w.next = batch[0].rev
			batch = batch[1:]
		}

		if len(batch) == 0 && !more {
			return w.out, max(w.next, w.until), nil
		}
		if w.limit <= 0 {
			return w.out, w.next, nil
		}
	}
}

// revision adds the net effect of one revision to the result, unless it is empty.
func (w *watch) revision(rc *revChanges) {
	var r Revision
	switch {
	case rc.decoded != nil:
		r = rc.decoded.effect
	case w.isShared && rc.len() >= minSharedChanges:
		r = w.g.decoded.get(rc.rev, func() Revision { return w.netEffect(rc) })
	default:
		r = w.netEffect(rc)
	}
	w.add(r)
}

// revisionWithRecords is like revision, but also includes the changes to the records that a replica needs.
func (w *watch) revisionWithRecords(rc *revChanges) {
	r := w.netEffect(rc)
	for _, c := range rc.changes {
		if c.kind != changeRecord {
			continue
		}
		if v := w.g.records.versions.at(c.ref); describesSchema(v.key) {
			r.Records = append(r.Records, RecordUpdate{Key: v.key, Value: v.value, Delete: v.isDeletion})
		}
	}
	w.add(r)
}

// add adds r to the result, unless it is empty.
func (w *watch) add(r Revision) {
	if r.Schema || len(r.Tuples)+len(r.Records) > 0 {
		w.out = append(w.out, r)
		w.limit -= len(r.Tuples) + len(r.Records)
	}
}

// netEffect computes the net effect of one revision.
func (w *watch) netEffect(rc *revChanges) Revision {
	w.removed = w.removed[:0]
	w.added = w.added[:0]
	clear(w.replaced)

	var schema bool
	var metadata []byte
	for ref := rc.first; ref <= rc.last; ref++ {
		w.noteCreated(ref, rc)
	}
	for _, c := range rc.changes {
		switch c.kind {
		case changeDelete:
			if !rc.created(c.ref) {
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

	// Report a schema change only if the schema text or the set of single relations really differs. A write
	// that changes only that set still rewrites the schema record, so it is noticed above.
	schema = schema && (w.g.records.differs(SchemaRecord, rc.rev) || w.g.records.differs(SingleRecord, rc.rev))
	return Revision{Revision: rc.rev, Tuples: w.tuples(), Schema: schema, Metadata: metadata}
}

// versions adds all creations and deletions of one revision to the result, for AllChanges.
func (w *watch) versions(rc *revChanges) {
	w.removed = w.removed[:0]
	for _, c := range rc.changes {
		if c.kind == changeDelete && !rc.created(c.ref) {
			w.removed = append(w.removed, c.ref)
		}
	}
	changes := w.tuples()

	for ref := rc.first; ref <= rc.last; ref++ {
		ver := w.g.versions.at(ref)
		t := View{g: w.g}.Tuple(w.g.value(ver))
		changes = append(changes, TupleChange{Tuple: t})
		if w.g.hasEndedBy(ver, rc.rev) {
			changes = append(changes, TupleChange{Deleted: true, Tuple: t})
		}
	}

	if len(changes) > 0 {
		w.out = append(w.out, Revision{Revision: rc.rev, Tuples: changes})
		w.limit -= len(changes)
	}
}

// noteCreated adds a new version to w.added if it is a net change. A version is skipped if the same revision
// deleted it again, or if it is identical to the version it replaced. Any replaced version is recorded in
// w.replaced.
func (w *watch) noteCreated(ref uint32, rc *revChanges) {
	meta := w.g.meta(w.g.versions.at(ref))
	if hasEnded(meta, rc.rev) {
		return
	}

	// Find the newest version of the tuple from before this revision.
	older := meta.older
	for rc.created(older) {
		older = w.g.meta(w.g.versions.at(older)).older
	}

	if older != 0 {
		if o := w.g.meta(w.g.versions.at(older)); o.deleted.Load() == rc.rev {
			if w.replaced == nil {
				w.replaced = map[uint32]bool{}
			}
			w.replaced[older] = true
			if o.caveat == meta.caveat && o.expires == meta.expires {
				return
			}
		}
	}

	w.added = append(w.added, ref)
}

// tuples converts w.removed and w.added to tuple changes. It sorts each list by reference, so that the result
// is the same on every node. The order of the change log itself may not survive a compaction or a snapshot.
func (w *watch) tuples() []TupleChange {
	if len(w.removed)+len(w.added) == 0 {
		return nil
	}
	slices.Sort(w.removed)
	slices.Sort(w.added)
	v := View{g: w.g}
	out := make([]TupleChange, 0, len(w.removed)+len(w.added))
	for _, ref := range w.removed {
		out = append(out, TupleChange{Deleted: true, Tuple: v.Tuple(w.g.value(w.g.versions.at(ref)))})
	}
	for _, ref := range w.added {
		out = append(out, TupleChange{Tuple: v.Tuple(w.g.value(w.g.versions.at(ref)))})
	}
	return out
}

// differs reports whether revision rev changed the value or the existence of a record.
func (r *records) differs(key string, rev uint64) bool {
	before, after := r.at(key, rev-1), r.at(key, rev)
	if before == nil || after == nil {
		return before != after
	}
	return !bytes.Equal(before.value, after.value)
}
