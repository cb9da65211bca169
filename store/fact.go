package store

import "sync/atomic"

// fact is one version of one tuple. References ascend in the order of creation,
// so a view is bounded by the newest reference that it may see, and no fact
// stores its revision; the change log knows the revisions above the horizon.
// All fields but extra are set before the first reference is published.
type fact struct {
	object  ObjectID
	subject ObjectID
	shape   ShapeID
	extra   atomic.Uint32 // 0 = none; set at most once
}

// versionMeta holds what most facts do not have. The postings of a fact with an extra
// are marked. Facts that have nothing but the revision that deleted them share
// an extra.
type versionMeta struct {
	deleted atomic.Uint64 // first revision that does not show the fact; 0 = live; set at most once
	expires int64
	caveat  CaveatRef
	older   uint32 // previous version of the same tuple
}

// row returns the node and the key of f's row in one direction.
func (f *fact) row(dir direction) (n ObjectID, key rowKey) {
	if dir == forward {
		return f.object, keyOf(f.shape, forward)
	}
	return f.subject, keyOf(f.shape, reverse)
}

type direction uint32

const (
	forward direction = iota // the node is the object, its rows list subjects
	reverse                  // the node is the subject, its rows list objects
)

// noExtra is the extra of facts that have none. Read only.
var noExtra versionMeta

// extra returns f's extra, or noExtra.
func (g *generation) extra(f *fact) *versionMeta {
	if ref := f.extra.Load(); ref != 0 {
		return g.extras.at(ref)
	}
	return &noExtra
}

// deleted returns the first revision that does not show f, 0 if f is live.
func (g *generation) deleted(f *fact) uint64 { return g.extra(f).deleted.Load() }

// hasEndedBy reports whether f has ended at or before rev.
func (g *generation) hasEndedBy(f *fact, rev uint64) bool {
	d := g.deleted(f)
	return d != 0 && d <= rev
}

// version is the content of a fact before it is stored.
type version struct {
	object, subject ObjectID
	shape           ShapeID
	caveat          CaveatRef
	expires         int64
	created         uint64
}

// maxScanned is the length up to which an object's row is searched linearly.
// The tuples of longer rows are also in the pair index.
const maxScanned = 48

func hashPair(object ObjectID, shape ShapeID, subject ObjectID) uint64 {
	return mix(mixSeed, uint64(object)<<32|uint64(subject), uint64(shape))
}

// newest returns the newest version of a tuple, 0 if there is none.
func (g *generation) newest(object ObjectID, shape ShapeID, subject ObjectID) uint32 {
	r := g.row(object, keyOf(shape, forward))
	return g.newestIn(&r, object, shape, subject)
}

func (g *generation) newestIn(r *postings, object ObjectID, shape ShapeID, subject ObjectID) uint32 {
	if r.n > maxScanned {
		return g.pair(object, shape, subject)
	}
	for i := r.n - 1; i >= 0; i-- {
		if x := r.at(i); x.node() == subject {
			return x.ref()
		}
	}
	return 0
}

// pair looks up the newest version of a tuple in the pair index.
func (g *generation) pair(object ObjectID, shape ShapeID, subject ObjectID) uint32 {
	p := g.pairs.probe(hashPair(object, shape, subject))
	for ref := p.next(); ref != 0; ref = p.next() {
		if f := g.facts.at(ref); f.object == object && f.shape == shape && f.subject == subject {
			return ref
		}
	}
	return 0
}

// addPair makes the fact ref the newest version of its tuple in the pair index.
func (g *generation) addPair(ref uint32) {
	f := g.facts.at(ref)
	h := hashPair(f.object, f.shape, f.subject)
	if older := g.pair(f.object, f.shape, f.subject); older != 0 {
		g.pairs.replace(h, older, ref)
	} else {
		g.pairs.insert(h, ref)
	}
}

// find returns the version of a tuple that is visible at rev, among the facts
// up to limit, and its extra; 0 if none is. later counts the newer versions
// that it skipped.
func (g *generation) find(object ObjectID, shape ShapeID, subject ObjectID, limit uint32, rev uint64) (ref uint32, x *versionMeta, later int) {
	if object == 0 || subject == 0 {
		return 0, nil, 0
	}
	p, at := g.nodes.at(object)
	v := p.value(at, keyOf(shape, forward))
	if v < isList { // most rows have a single posting
		if one := posting(v); one.node() != subject {
			return 0, nil, 0
		} else if !one.isMarked() && one.ref() <= limit {
			return one.ref(), &noExtra, 0
		}
	}
	r := g.postings(p, v)
	return g.findIn(&r, object, shape, subject, limit, rev)
}

func (g *generation) findIn(r *postings, object ObjectID, shape ShapeID, subject ObjectID, limit uint32, rev uint64) (ref uint32, x *versionMeta, later int) {
	if r.n > maxScanned {
		return g.findPair(g.pair(object, shape, subject), limit, rev)
	}
	for i := r.n - 1; i >= 0; i-- {
		y := r.at(i)
		if y.node() != subject {
			continue
		}
		if y.ref() > limit {
			later++
			continue
		}
		if !y.isMarked() {
			return y.ref(), &noExtra, later
		}
		// Older versions have ended, too: at the latest when this one was
		// created.
		if x = g.extra(g.facts.at(y.ref())); hasEnded(x, rev) {
			return 0, nil, later
		}
		return y.ref(), x, later
	}
	return 0, nil, later
}

// findPair searches the versions of a tuple from the newest one back.
func (g *generation) findPair(newest uint32, limit uint32, rev uint64) (ref uint32, x *versionMeta, later int) {
	for ref = newest; ref != 0; ref = x.older {
		x = g.extra(g.facts.at(ref))
		if ref > limit {
			later++
			continue
		}
		if hasEnded(x, rev) {
			break
		}
		return ref, x, later
	}
	return 0, nil, later
}

func hasEnded(x *versionMeta, rev uint64) bool {
	d := x.deleted.Load()
	return d != 0 && d <= rev
}

// addFact stores a version, adds it to its two rows and returns their counters.
// The caller updates all counters and the change log.
func (g *generation) addFact(v version) (ref uint32, counters [2]uint32) {
	return g.addVersion(v, g.newest(v.object, v.shape, v.subject))
}

// addVersion is addFact for callers that know the previous version, 0 if there
// is none.
func (g *generation) addVersion(v version, older uint32) (ref uint32, counters [2]uint32) {
	x := g.addExtra(v, older)
	ref, f := g.facts.next()
	f.object, f.subject, f.shape = v.object, v.subject, v.shape
	f.extra.Store(x)
	g.facts.publish()
	g.indexPairs(f, ref)
	mark := posting(0)
	if x != 0 {
		mark = marked
	}
	n, key := f.row(forward)
	counters[forward] = g.link(n, key, posting(f.subject)<<32|mark|posting(ref))
	n, key = f.row(reverse)
	counters[reverse] = g.link(n, key, posting(f.object)<<32|mark|posting(ref))
	return ref, counters
}

// indexPairs updates the pair index for a fact that is about to be added to its
// row.
func (g *generation) indexPairs(f *fact, ref uint32) {
	n, key := f.row(forward)
	r := g.row(n, key)
	if r.n < maxScanned {
		return
	}
	if r.n == maxScanned {
		for i := range r.n {
			g.addPair(r.at(i).ref())
		}
	}
	g.addPair(ref)
}

// addExtra stores the extra of the next fact, if it needs one.
func (g *generation) addExtra(v version, older uint32) uint32 {
	if v.expires == 0 && v.caveat == 0 && older == 0 {
		return 0
	}
	if v.expires != 0 {
		g.expiries.add(g.facts.len()+1, v.expires)
	}
	ref, x := g.extras.next()
	x.expires, x.caveat, x.older = v.expires, v.caveat, older
	g.extras.publish()
	return ref
}

// create stores a live version and updates counters and change log.
func (g *generation) create(v version) {
	g.log.created(v.created, g.facts.len()+1)
	ref, counters := g.addFact(v)
	g.account(g.facts.at(ref), counters, 1, v.created)
}

// delete ends a live version at rev and updates counters and change log.
func (g *generation) delete(ref uint32, rev uint64) {
	f := g.facts.at(ref)
	g.end(ref, f, rev)
	g.account(f, g.countersOf(f), -1, rev)
	g.log.add(change{rev: rev, ref: ref, kind: changeDelete})
	if g.compaction != nil {
		g.compaction.noteDeleted(ref, rev)
	}
}

// endedAt returns the shared extra of facts that have nothing but their end at
// rev.
func (g *generation) endedAt(rev uint64) uint32 {
	if g.sharedEnd == 0 || g.extras.at(g.sharedEnd).deleted.Load() != rev {
		ref, x := g.extras.next()
		x.deleted.Store(rev)
		g.extras.publish()
		g.sharedEnd = ref
	}
	return g.sharedEnd
}

// end sets the revision at which a version ends.
func (g *generation) end(ref uint32, f *fact, rev uint64) {
	if x := f.extra.Load(); x != 0 {
		g.extras.at(x).deleted.Store(rev)
		return
	}
	f.extra.Store(g.endedAt(rev))
	for _, dir := range [...]direction{forward, reverse} {
		n, key := f.row(dir)
		g.mark(n, key, ref)
	}
}
