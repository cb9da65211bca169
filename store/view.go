package store

import (
	"errors"
	"fmt"
	"iter"
	"runtime"

	"github.com/pemba-authz/pemba/tuple"
)

var (
	// ErrHorizon is returned for revisions that are no longer readable.
	ErrHorizon = errors.New("revision is below the horizon")
	// ErrFuture is returned for revisions that have not been applied yet.
	ErrFuture = errors.New("revision is not applied yet")
	// ErrDropped is returned while a snapshot replaces data that Drop has
	// removed.
	ErrDropped = errors.New("the data is being loaded")
)

// TenantError says that the tenant does not exist.
type TenantError struct{ Tenant string }

func (e *TenantError) Error() string { return fmt.Sprintf("no tenant %q", e.Tenant) }

// View is one tenant's data at one revision. It is immutable and small: copy it
// and use it from any goroutine. It keeps the data in memory as long as it is
// referenced.
//
// Nodes, facts and iterators are valid only with views of the same generation.
type View struct {
	g           *generation
	rev         uint64
	limit       uint32 // newest fact that may be visible
	horizon     uint64 // as of the view's creation
	time        int64
	tenant      string
	incarnation uint64
}

// View returns the tenant's data at rev; 0 means the newest revision. The error
// is a *TenantError, ErrFuture, ErrHorizon or ErrDropped.
func (s *Store) View(tenant string, rev uint64) (View, error) {
	for {
		st := s.state.Load()
		at := rev
		if at == 0 {
			at = st.revision
		}
		if at > st.revision {
			return View{}, fmt.Errorf("%w: %d, applied is %d", ErrFuture, at, st.revision)
		}
		ts, err := st.find(tenant, 0)
		if err != nil {
			return View{}, err
		}
		g := ts.gen.Load()
		floor := max(st.horizon, g.floor, ts.info.Incarnation)
		if limit, ok := g.limit(at); ok && at >= floor {
			return View{g: g, rev: at, limit: limit, horizon: floor, time: st.time, tenant: tenant, incarnation: ts.info.Incarnation}, nil
		} else if rev != 0 {
			return View{}, fmt.Errorf("%w: %d, the oldest is %d", ErrHorizon, rev, floor)
		}
		// The entry that is being applied has raised the horizon above the
		// newest published revision. Its own revision is published in a moment.
		runtime.Gosched()
	}
}

// Revision returns the revision that the view shows.
func (v View) Revision() uint64 { return v.rev }

// Time returns the time of the newest command that was applied when the view
// was taken, in Unix nanoseconds.
func (v View) Time() int64 { return v.time }

func (v View) Tenant() string { return v.tenant }

func (v View) Incarnation() uint64 { return v.incarnation }

// Symbols returns the store's table of names.
func (v View) Symbols() *Symbols { return v.g.syms }

// Generation identifies the generation within which nodes are comparable. The
// number is unique in the process.
func (v View) Generation() uint64 { return v.g.id }

// FindObject returns the node of an object or subject, 0 if no tuple refers to it.
// Wildcard tuples refer to Node(typ, "*").
func (v View) FindObject(typ Sym, id string) ObjectID { return v.g.node(typ, id) }

// ObjectName returns n's type and ID. n must be of this view's generation.
func (v View) ObjectName(n ObjectID) (typ Sym, id string) {
	return v.g.nodeName(n)
}

// TupleVersion is a stored tuple with interned parts. It may have expired: it has if
// the caller's time is at or after Expires.
type TupleVersion struct {
	Object, Subject ObjectID
	Shape           ShapeID
	Caveat          CaveatRef // 0 = none
	Expires         int64     // Unix nanoseconds, 0 = never
}

// Find returns the tuple with that object, shape and subject, if it is visible.
// The cost does not depend on the length of the object's row.
func (v View) Find(object ObjectID, shape ShapeID, subject ObjectID) (fact TupleVersion, ok bool) {
	fact, ok, _ = v.g.findVisible(object, shape, subject, v.limit, v.rev)
	return fact, ok
}

// FindCounted is Find and also returns the number of newer versions that it
// skipped. This part of the cost grows with the writes after the view's
// revision.
func (v View) FindCounted(object ObjectID, shape ShapeID, subject ObjectID) (fact TupleVersion, ok bool, skipped int) {
	return v.g.findVisible(object, shape, subject, v.limit, v.rev)
}

// findVisible implements FindCounted. The methods of View that a graph walk calls only
// forward to functions like this one, so that they are inlined: copying the
// View would cost as much as the lookup.
func (g *generation) findVisible(object ObjectID, shape ShapeID, subject ObjectID, limit uint32, rev uint64) (fact TupleVersion, ok bool, skipped int) {
	ref, x, skipped := g.find(object, shape, subject, limit, rev)
	if ref == 0 {
		return TupleVersion{}, false, skipped
	}
	fact.Object, fact.Subject, fact.Shape = object, subject, shape
	if x != &noExtra {
		fact.Caveat, fact.Expires = x.caveat, x.expires
	}
	return fact, true, skipped
}

func (g *generation) value(f *fact) TupleVersion {
	x := g.extra(f)
	return TupleVersion{f.object, f.subject, f.shape, x.caveat, x.expires}
}

// MayHave reports whether object may have tuples of that shape; false is
// definite. It is cheaper than Forward.
func (v View) MayHave(object ObjectID, shape ShapeID) bool {
	return v.g.mayHave(object, shape, forward)
}

// ShapeMask is a set of shapes that an object or subject may have tuples of.
// Shapes that are equal modulo 64 share a bit, so only absence is definite. Use
// "|" for the union.
type ShapeMask uint64

// Has reports whether m may contain shape.
func (m ShapeMask) Has(shape ShapeID) bool { return m&(1<<(shape&63)) != 0 }

// Mask returns the mask with the shape's bit.
func (shape ShapeID) Mask() ShapeMask { return 1 << (shape & 63) }

// SubjectMask returns the shapes of the tuples that subject may be the subject
// of.
func (v *View) SubjectMask(subject ObjectID) ShapeMask { return v.g.mask(subject, reverse) }

// Caveat returns a caveat's name and its stored context: a canonical JSON
// object, or "".
func (v View) Caveat(ref CaveatRef) (name Sym, context string) {
	return v.g.caveat(ref)
}

// Iter iterates over the facts of a row:
//
//	for it := v.Forward(o, shape); it.Next(); {
//		f := it.Fact()
//	}
type Iter struct {
	g       *generation
	rev     uint64
	row     postings // the first row.n postings remain
	cur     posting
	limit   uint32
	node    ObjectID
	key     rowKey
	skipped uint32
}

// Forward returns the tuples of that object and shape, newest first.
func (v View) Forward(object ObjectID, shape ShapeID) Iter {
	return v.iter(object, keyOf(shape, forward))
}

// Reverse returns the tuples of that subject and shape, newest first.
func (v View) Reverse(subject ObjectID, shape ShapeID) Iter {
	return v.iter(subject, keyOf(shape, reverse))
}

// PlainObjects appends the objects of Reverse(subject, shape) to out, newest
// first. ok is false if there are more than maxCount, or if a tuple is not visible
// or has a caveat or an expiry; the appended nodes are then meaningless, and
// the caller must use Reverse.
func (v *View) PlainObjects(subject ObjectID, shape ShapeID, maxCount int, out []ObjectID) (all []ObjectID, ok bool) {
	p, at := v.g.nodes.at(subject)
	value := p.value(at, keyOf(shape, reverse))
	switch {
	case value == 0:
		return out, true
	case value < isList:
		y := posting(value)
		return append(out, y.node()), !y.isMarked() && y.ref() <= v.limit
	case value >= isBlock:
		return out, false
	}
	list := uint32(value)
	n := listHead(load(&p.body[list])).len()
	if n > maxCount {
		return out, false
	}
	for postings := p.body[list+1:][:n]; len(postings) > 0; {
		y := posting(load(&postings[len(postings)-1]))
		if y.isMarked() || y.ref() > v.limit {
			return out, false
		}
		out, postings = append(out, y.node()), postings[:len(postings)-1]
	}
	return out, true
}

func (v View) iter(n ObjectID, key rowKey) Iter { return v.g.iter(n, key, v.limit, v.rev) }

func (g *generation) iter(n ObjectID, key rowKey, limit uint32, rev uint64) (it Iter) {
	if n == 0 {
		return it
	}
	it.g, it.rev, it.limit, it.node, it.key = g, rev, limit, n, key
	p, at := g.nodes.at(n)
	if v := p.value(at, key); v-1 < isList-1 {
		it.row.one, it.row.n = v, 1
	} else if v != 0 {
		it.row = g.postings(p, v)
	}
	return it
}

// Next advances to the next fact and reports whether there is one.
func (it *Iter) Next() bool {
	found, _ := it.NextWithin(int(^uint(0) >> 1))
	return found
}

// NextWithin is Next, but skips at most maxCount invisible versions, for callers
// with a deadline. If it has found nothing, more says whether to call it again.
func (it *Iter) NextWithin(maxCount int) (found, more bool) {
	for ; it.row.n > 0 && maxCount > 0; maxCount-- {
		it.row.n--
		it.cur = it.row.at(it.row.n)
		if it.cur.ref() <= it.limit && (!it.cur.isMarked() || !it.g.hasEndedBy(it.g.facts.at(it.cur.ref()), it.rev)) {
			return true, true
		}
		it.skipped++
	}
	return false, it.row.n > 0
}

// Skipped returns the number of invisible versions that were skipped since the
// last call. This part of the cost grows with the writes after the view's
// revision.
func (it *Iter) Skipped() int {
	n := it.skipped
	it.skipped = 0
	return int(n)
}

// Version returns the current fact.
func (it *Iter) Version() (f TupleVersion) {
	if f.Object, f.Subject, f.Shape = it.node, it.cur.node(), it.key.shape(); it.key.dir() == reverse {
		f.Object, f.Subject = f.Subject, f.Object
	}
	if it.cur.isMarked() {
		x := it.g.extra(it.g.facts.at(it.cur.ref()))
		f.Caveat, f.Expires = x.caveat, x.expires
	}
	return f
}

// LastChange returns the revision of the newest change to a tuple of that
// shape, 0 if none is known. It may be newer than the view.
func (v View) LastChange(shape ShapeID) uint64 {
	if s := v.g.stat(shape); s != nil {
		return s.changed.Load()
	}
	return 0
}

// LastTupleChange returns the revision of the newest change to any tuple of the
// tenant. It may be newer than the view.
func (v View) LastTupleChange() uint64 { return v.g.changed.Load() }

// Record returns a record and the revision that wrote it. The value is shared
// and must not be changed.
func (v View) Record(key string) (value []byte, rev uint64, ok bool) {
	if r := v.g.records.at(key, v.rev); r != nil {
		return r.value, r.created, true
	}
	return nil, 0, false
}

// RecordVersions returns the revisions that wrote a record, newest first: all
// above the horizon at the time of the view, and the one that was current at
// the horizon. Deletions are not included. Record returns the value in a view
// at each of these revisions.
func (v View) RecordVersions(key string) []uint64 {
	return v.g.records.writeRevisions(key, v.horizon, v.rev)
}

// Shapes yields the classes of tuples and their number of live tuples,
// including expired ones, at the newest revision (not the view's).
func (v View) Shapes() iter.Seq2[ShapeTraits, int64] {
	return func(yield func(ShapeTraits, int64) bool) {
		for i := uint32(1); i <= v.g.traits.len(); i++ {
			c := v.g.traits.at(i)
			if n := c.live.Load(); n != 0 && !yield(c.traits, n) {
				return
			}
		}
	}
}

// Tuple converts f.
func (v View) Tuple(f TupleVersion) tuple.Tuple {
	y := v.g.syms
	sh := y.Shape(f.Shape)
	_, object := v.ObjectName(f.Object)
	_, subject := v.ObjectName(f.Subject)
	caveat, context := v.g.caveat(f.Caveat)
	t := tuple.Tuple{
		Object:   tuple.Object{Type: y.Name(sh.Type), ID: object},
		Relation: y.Name(sh.Relation),
		Subject:  tuple.Subject{Type: y.Name(sh.SubjectType), ID: subject},
		Caveat:   y.Name(caveat),
		Context:  context,
		Expires:  f.Expires,
	}
	if sh.SubjectRelation != SymWildcard {
		t.Subject.Relation = y.Name(sh.SubjectRelation)
	}
	return t
}
