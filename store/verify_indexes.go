package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"runtime"
	"runtime/debug"
	"sync/atomic"

	"github.com/pemba-authz/pemba/internal/system/pace"
)

// ErrCorrupt is wrapped by the error of Capture.VerifiedHash if the in-memory state is inconsistent.
var ErrCorrupt = errors.New("the data in memory is corrupt")

// VerifiedHash verifies that the indexes agree with the captured data, and returns the data's hash (see
// Store.Hash). It runs concurrently with the writer and calls c.Pause regularly. It needs one bit of memory
// for each version in the largest tenant.
//
// If the data is corrupt, VerifiedHash returns an error that wraps ErrCorrupt. It does not panic or loop
// forever. It also fails if ctx is canceled, if c.Pause fails, or, with ErrDropped, if the capture was
// dropped.
func (c *Capture) VerifiedHash(ctx context.Context) (sum [32]byte, err error) {
	if c.IsDropped() {
		return sum, ErrDropped
	}

	// A corrupt reference causes an index-out-of-range panic, and a corrupt pointer causes a memory fault.
	// Turn both into errors.
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if r := recover(); r != nil {
			err = fmt.Errorf("%w: %v", ErrCorrupt, r)
		}
	}()

	pause := func() error { return cmp.Or(c.pause(), context.Cause(ctx)) }
	err = pace.Run(pause, func(pacer *pace.Pacer) error {
		// The verification comes first, because the hash relies on valid links and lengths.
		if corruption := c.verifyIndexes(pacer); corruption != nil {
			return fmt.Errorf("%w: %w", ErrCorrupt, corruption)
		}
		sum = c.hash(pacer)
		return nil
	})
	return sum, err
}

// verifyIndexes returns the first inconsistency between the captured data and its indexes. Errors identify
// data by position, because names and values may be secret.
func (c *Capture) verifyIndexes(pacer *pace.Pacer) error {
	for _, ts := range c.tenants {
		found := c.state.tenant(ts.info.Name)
		if found == nil || found.info != ts.info {
			return fmt.Errorf("the tenant of revision %d is not found by its name", ts.info.Incarnation)
		}
		if err := ts.gen.syms.verify(pacer); err != nil {
			return err
		}
		ic := indexCheck{capture: c, captured: ts, pacer: pacer}
		if err := ic.run(); err != nil {
			return fmt.Errorf("tenant %q: %w", ts.info.Name, err)
		}
	}
	return nil
}

// hasValidLength reports whether s is short enough to have come from a command. Copying a string with a
// corrupt length could exhaust memory.
func hasValidLength[T string | []byte](s T) bool { return uint(len(s)) <= MaxCommandBytes }

// verify checks that each name and shape has the same ID in s as in the shared tables.
func (s *Symbols) verify(pacer *pace.Pacer) error {
	// Work on copies of the maps, so that the lock is not held while the pacer sleeps.
	s.mu.RLock()
	names := maps.Clone(s.names)
	shapes := maps.Clone(s.shapes)
	s.mu.RUnlock()

	for name, id := range names {
		pacer.Step(stepsPerElement)
		if !hasValidLength(name) || s.Name(id) != name || s.Lookup(name) != id || s.allNames.number(name) != uint32(id) {
			return fmt.Errorf("symbol %d is not found by its name", id)
		}
	}

	for shape, id := range shapes {
		pacer.Step(stepsPerElement)
		if s.Shape(id) != shape || s.LookupShape(shape) != id || s.allShapes.number(shape) != uint32(id) {
			return fmt.Errorf("shape %d is not found by its names", id)
		}
	}
	runtime.KeepAlive(s)
	return nil
}

// An indexCheck verifies the indexes of one tenant in a Capture. It runs concurrently with the writer, so it
// must ignore data added since the capture, and must not touch the fields that are reserved for the writer.
type indexCheck struct {
	capture *Capture
	captured
	pacer *pace.Pacer
}

func (ic *indexCheck) run() error {
	checks := []func() error{ic.checkTables, ic.checkObjects, ic.checkTupleSets, ic.checkChains, ic.checkChanges, ic.checkRecords, ic.checkRequests}
	for _, check := range checks {
		if err := check(); err != nil {
			return err
		}
	}
	return nil
}

// checkTables checks that each hash table has a free slot, without which a lookup could loop forever.
func (ic *indexCheck) checkTables() error {
	g := ic.gen
	if !g.objectIndex.hasFreeSlots() || !g.pairs.hasFreeSlots() || !g.shapeIndex.hasFreeSlot() || !g.records.index.hasFreeSlots() {
		return errors.New("a hash table has no free slot")
	}
	return nil
}

// hasFreeSlots reports whether every shard has a free slot.
func (t *shardedTable) hasFreeSlots() bool {
	shards := t.shards.Load()
	for i := 0; shards != nil && i < len(*shards); i++ {
		if !(*shards)[i].hasFreeSlot() {
			return false
		}
	}
	return true
}

// hasFreeSlot reports whether the table is empty or has a free slot.
func (t *table) hasFreeSlot() bool {
	var slots []atomic.Uint64
	if p := t.slots.Load(); p != nil {
		slots = *p
	}
	for i := range slots {
		if slots[i].Load() == 0 {
			return true
		}
	}
	return len(slots) == 0
}

// checkObjects checks that the object index finds each object by its name.
func (ic *indexCheck) checkObjects() error {
	for obj := ObjectID(1); obj <= ObjectID(ic.objects); obj++ {
		ic.pacer.Step(stepsPerElement)
		if got := ic.gen.lookupObject(ic.gen.objectName(obj)); got != obj {
			return fmt.Errorf("the name of object %d leads to object %d", obj, got)
		}
	}
	return nil
}

// checkTupleSets checks every tuple set, and that no posting is missing. Each version belongs in exactly two
// tuple sets, and checkTupleSet rejects misplaced and duplicate postings. It is therefore enough to check
// that there are twice as many postings as versions.
func (ic *indexCheck) checkTupleSets() error {
	total := 0
	for obj := ObjectID(1); obj <= ObjectID(ic.objects); obj++ {
		ic.pacer.Step(stepsPerElement)
		n, err := ic.checkTupleSetsOf(obj)
		if err != nil {
			return fmt.Errorf("object %d: %w", obj, err)
		}
		total += n
	}
	if total != 2*int(ic.versions) {
		return fmt.Errorf("%d tuple versions have %d entries in rows, not two each", ic.versions, total)
	}
	return nil
}

// checkTupleSetsOf checks obj's tuple sets, and returns how many of their postings refer to captured
// versions.
func (ic *indexCheck) checkTupleSetsOf(obj ObjectID) (total int, err error) {
	p, at := ic.gen.objects.at(obj)
	second := load(&p.headers[at+wordSecond])
	if second>>tagShift != isBlock>>tagShift {
		keys := load(&p.headers[at+wordKeys])
		inFirst, firstErr := ic.checkTupleSet(obj, p, tupleSetKey(keys), load(&p.headers[at+wordFirst]))
		inSecond, secondErr := ic.checkTupleSet(obj, p, tupleSetKey(keys>>32), second)
		return inFirst + inSecond, errors.Join(firstErr, secondErr)
	}

	block := uint64(uint32(second))
	keys, values, sets := p.blockAt(block)
	if capacity := uint32(load(&p.body[block])); sets > capacity {
		return 0, fmt.Errorf("its block has %d tuple sets, but a capacity of %d", sets, capacity)
	}
	for i := range uint64(sets) {
		key := tupleSetKey(load(&p.body[keys+i>>1]) >> (32 * (i & 1)))
		n, err := ic.checkTupleSet(obj, p, key, load(&p.body[values+i]))
		if err != nil {
			return 0, err
		}
		total += n
	}
	return total, nil
}

// checkTupleSet checks one tuple set in p, and returns how many of its postings refer to captured versions. A
// zero key or value is not an error: the set does not exist, or the writer is still adding it.
func (ic *indexCheck) checkTupleSet(obj ObjectID, p *page, key tupleSetKey, value uint64) (n int, err error) {
	if key == 0 {
		return 0, nil
	}

	g := ic.gen
	set := g.postings(p, value)
	last := uint32(0)
	for i := int32(0); i < set.n; i++ {
		ic.pacer.Step(stepsPerElement)
		y := set.at(i)
		if y.ref() <= last || y.ref() > g.versions.len() {
			return 0, fmt.Errorf("tuple version %d follows %d in row %d", y.ref(), last, key)
		}
		last = y.ref()
		if !ic.isPostingOf(y, obj, key) {
			return 0, fmt.Errorf("row %d disagrees with tuple version %d", key, last)
		}
		if last <= ic.versions {
			n++
		}
	}
	if n == 0 {
		return 0, nil
	}

	found := g.tupleSet(obj, key)
	if found.n < set.n || found.at(0).ref() != set.at(0).ref() || !g.mask(obj, key.dir()).Has(key.shape()) {
		return 0, fmt.Errorf("row %d is not found by its key", key)
	}
	return n, nil
}

// isPostingOf reports whether the posting y belongs in the tuple set identified by obj and key.
func (ic *indexCheck) isPostingOf(y posting, obj ObjectID, key tupleSetKey) bool {
	ver := ic.gen.versions.at(y.ref())
	owner, ownerKey := ver.tupleSet(key.dir())
	other, _ := ver.tupleSet(1 - key.dir())
	if owner != obj || ownerKey != key || other != y.other() {
		return false
	}
	meta := ic.gen.meta(ver)
	if y.isMarked() {
		return meta != &noMeta
	}
	// An unmarked posting must have no caveat or expiry, and must have been live at the capture. A later
	// deletion is allowed, because the writer may not have marked the posting yet.
	return meta.expires == 0 && meta.caveat == 0 && !hasEnded(meta, ic.capture.state.revision)
}

// checkChains checks the version chain of each tuple. A lookup must find the newest version, and the links
// must lead through all older versions in order.
func (ic *indexCheck) checkChains() error {
	g := ic.gen
	// reached is the set of versions that a newer version links to. Every other version must be the head of
	// its chain.
	reached := newRefSet(ic.versions)
	for ref := ic.versions; ref > 0; ref-- {
		ic.pacer.Step(stepsPerElement)
		ver := g.versions.at(ref)
		if !reached.has(ref) && ic.newestCaptured(ver) != ref {
			return fmt.Errorf("tuple version %d is not found by its key", ref)
		}

		older := g.meta(ver).older
		if older == 0 {
			continue
		}
		if older >= ref {
			return fmt.Errorf("tuple version %d comes before version %d", ref, older)
		}

		o := g.versions.at(older)
		isSameTuple := o.object == ver.object && o.shape == ver.shape && o.subject == ver.subject
		if !isSameTuple || !g.hasEndedBy(o, ic.capture.state.revision) {
			return fmt.Errorf("tuple version %d does not follow version %d", ref, older)
		}
		reached.add(older)
	}
	return nil
}

// newestCaptured looks up ver's tuple as a reader does, and returns its newest captured version, or 0.
func (ic *indexCheck) newestCaptured(ver *storedVersion) uint32 {
	g := ic.gen
	return ic.firstCaptured(g.newest(ver.object, ver.shape, ver.subject), ic.versions, func(ref uint32) uint32 {
		return g.meta(g.versions.at(ref)).older
	})
}

// firstCaptured follows a version chain from ref, and returns the first reference that is <= limit. It
// returns 0 if there is none, or if the chain is out of order.
func (ic *indexCheck) firstCaptured(ref, limit uint32, olderOf func(uint32) uint32) uint32 {
	for ref > limit {
		ic.pacer.Step(stepsPerElement)
		older := olderOf(ref)
		if older >= ref {
			return 0
		}
		ref = older
	}
	return ref
}

// checkChanges verifies the data that tracks changes:
//
//   - The version limit, which decides what a view can see.
//   - Each shape's last change, which is used to validate cached results.
//   - The logged deletions, which watches report.
func (ic *indexCheck) checkChanges() error {
	g := ic.gen
	limit, ok := g.limit(ic.capture.state.revision)
	if ok && limit != ic.versions {
		return fmt.Errorf("a view ends with tuple version %d, not %d", limit, ic.versions)
	}

	var live int64
	deletions := 0
	for ref := uint32(1); ref <= ic.versions; ref++ {
		ic.pacer.Step(stepsPerElement)
		created, deleted, keep := ic.capture.lifetime(&ic.captured, ref)
		switch {
		case !keep:
			continue
		case deleted == 0:
			live++
		default:
			deletions++
		}

		changed := max(created, deleted)
		stat := g.stat(g.versions.at(ref).shape)
		if stat == nil || stat.changed.Load() < changed || g.changed.Load() < changed {
			return fmt.Errorf("the change of tuple version %d at revision %d is not noted for its shape", ref, changed)
		}
	}

	if live != ic.tuples {
		return fmt.Errorf("%d tuples are live, but %d are counted", live, ic.tuples)
	}
	return ic.checkDeletions(deletions)
}

// checkDeletions checks that the deletions in the change log match the tuple versions. The want argument is
// the expected number of deletions above the horizon.
func (ic *indexCheck) checkDeletions(want int) error {
	g := ic.gen
	st := ic.capture.state
	got := 0
	for after, more := st.horizon, true; more; {
		ic.pacer.Step(stepsPerElement)
		var batch []revChanges
		var ok bool
		batch, more, ok = g.changesBetween(after, st.revision, maxChangesRead, false)
		if !ok {
			// The horizon has risen since the capture, and the rest of the log is gone.
			return nil
		}

		for _, rc := range batch {
			if rc.rev <= after {
				return fmt.Errorf("revision %d follows %d in the change log", rc.rev, after)
			}
			after = rc.rev

			for _, c := range rc.changes {
				if c.kind != changeDelete {
					continue
				}
				ic.pacer.Step(stepsPerElement)
				if g.deleted(g.versions.at(c.ref)) != c.rev {
					return fmt.Errorf("the change log disagrees with tuple version %d", c.ref)
				}
				got++
			}
		}
	}

	if got != want {
		return fmt.Errorf("the change log lists %d deletions, not %d", got, want)
	}
	return nil
}

// checkRecords checks that each record's newest version is found by its key, and that its versions are
// linked from newest to oldest.
func (ic *indexCheck) checkRecords() error {
	records := &ic.gen.records
	olderOf := func(ref uint32) uint32 { return records.versions.at(ref).older }
	reached := newRefSet(ic.records)
	for ref := ic.records; ref > 0; ref-- {
		ic.pacer.Step(stepsPerElement)
		v := records.versions.at(ref)
		if !hasValidLength(v.key) || !hasValidLength(v.value) || v.created > ic.capture.state.revision || v.older >= ref {
			return fmt.Errorf("record version %d is not valid", ref)
		}
		if !reached.has(ref) && ic.firstCaptured(records.newest(v.key), ic.records, olderOf) != ref {
			return fmt.Errorf("record version %d is not found by its key", ref)
		}

		if v.older == 0 {
			continue
		}
		if o := records.versions.at(v.older); o.key != v.key || o.created > v.created {
			return fmt.Errorf("record version %d does not follow version %d", ref, v.older)
		}
		reached.add(v.older)
	}
	return nil
}

// checkRequests checks that the stored outcomes of requests can be hashed.
func (ic *indexCheck) checkRequests() error {
	for _, group := range ic.requests {
		for i := 0; i < len(group); i++ {
			ic.pacer.Step(stepsPerElement)
			if !hasValidLength(group[i].key.actor) || !hasValidLength(group[i].key.id) {
				return errors.New("the key of a request is too long")
			}
		}
	}
	return nil
}
