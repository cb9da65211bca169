package store

import (
	"hash/maphash"
	"sync/atomic"

	"github.com/pemba-authz/pemba/tuple"
)

// ObjectID is an interned object or subject of one tenant: a type and an ID. 0
// means unknown. Nodes are comparable only within one generation
// (View.Generation). They are below 1<<31; callers may use larger numbers for
// objects of their own, such as those of contextual tuples.
type ObjectID uint32

const maxNodes = 1<<31 - 1

// maxVersions bounds the tuple versions of a tenant above the horizon. Each
// refers to two nodes and is in two rows, so all of these can be numbered.
const maxVersions = 1 << 30

// maxFacts bounds the tuple versions of one generation, including dead ones.
const maxFacts = 1<<31 - 16

// CaveatRef identifies a caveat's name together with its stored context. 0
// means no caveat.
type CaveatRef uint32

var (
	hashSeed        = maphash.MakeSeed()
	mixSeed         = maphash.String(hashSeed, "pemba")
	generationCount atomic.Uint64
)

// generation holds all data of one tenant: tuple versions, rows in both
// directions, counters, records and the change log. The writer only appends.
// Readers follow references that are published by atomic stores, so they need
// no locks and never see partly written elements. Nothing is removed in place:
// when enough versions are dead, a compaction copies the others into a new
// generation, and the old one becomes garbage with its last view.
type generation struct {
	id    uint64
	floor uint64 // revisions below it cannot be read here
	syms  *Symbols

	strings   arena
	nodes     nodes
	nodeIndex shardedTable

	facts     slab[fact]
	extras    slab[versionMeta]
	sharedEnd uint32 // writer only: result of the last endedAt; 0 = none
	bigRows   slab[bigRow]
	expiries  expiryIndex
	pairs     shardedTable   // (object, shape, subject) -> newest version, for long rows only; see maxScanned
	counts    slab[counters] // writer only; of rows from smallRow on

	caveats     slab[textRef] // name and context
	caveatIndex table

	shapes     slab[shapeStat]
	shapeIndex table
	traits     slab[traitCount]
	traitIndex table

	records  records
	log      changeLog
	timeline timeline      // empty unless the tenant is a store
	changed  atomic.Uint64 // revision of the newest tuple change
	// Writer only: the number of versions that ended at or below the horizon,
	// and the running compaction, nil if there is none.
	deadFacts, deadRecords int
	deadRecordBytes        int64
	compaction             *compaction

	size int64 // writer only: its part of Store.Size, 0 = it has changed since that was computed
}

// shapeStat holds when tuples of a shape last changed.
type shapeStat struct {
	shape   ShapeID
	changed atomic.Uint64
}

// ShapeTraits is the class by which live tuples are counted.
type ShapeTraits struct {
	Shape    ShapeID
	Caveat   Sym
	Expiring bool
}

type traitCount struct {
	traits    ShapeTraits
	live      atomic.Int64
	maxExpiry int64 // writer only: upper bound of the expiry times, 0 if the tuples do not expire
}

func newGeneration(syms *Symbols, floor uint64) *generation {
	return &generation{id: generationCount.Add(1), floor: floor, syms: syms}
}

func hashNode(typ Sym, id string) uint64 {
	return tuple.Hash(uint32(typ), id)
}

func hashTraits(t ShapeTraits) uint64 {
	x := uint64(t.Caveat) << 1
	if t.Expiring {
		x |= 1
	}
	return mix(mixSeed, uint64(t.Shape), x)
}

// node returns the node of typ and id, 0 if there is none.
func (g *generation) node(typ Sym, id string) ObjectID {
	return g.findNode(hashNode(typ, id), typ, id)
}

// findNode is node for a name whose hash is known.
func (g *generation) findNode(h uint64, typ Sym, id string) ObjectID {
	p := g.nodeIndex.probe(h)
	for ref := p.next(); ref != 0; ref = p.next() {
		if hasEncodedPrefix(g.nameBytes(ObjectID(ref)), uint32(typ), id) {
			return ObjectID(ref)
		}
	}
	return 0
}

// nameBytes returns the arena's bytes from n's encoded name on.
func (g *generation) nameBytes(n ObjectID) []byte {
	p, at := g.nodes.at(n)
	return g.strings.at(textRef(load(&p.records[at+wordName]) >> (64 - textBits)))
}

// nodeName returns n's type and ID.
func (g *generation) nodeName(n ObjectID) (typ Sym, id string) {
	head, id := decodeText(g.nameBytes(n))
	return Sym(head), id
}

func (g *generation) internNode(typ Sym, id string) ObjectID {
	h := hashNode(typ, id)
	if n := g.findNode(h, typ, id); n != 0 {
		return n
	}
	return g.addNode(h, typ, id)
}

// addNode adds a node that does not exist yet.
func (g *generation) addNode(h uint64, typ Sym, id string) ObjectID {
	n := g.nodes.add(g.strings.add(uint32(typ), id))
	g.nodeIndex.insert(h, uint32(n))
	return n
}

// mask returns the shapes of which n may have rows.
func (g *generation) mask(n ObjectID, dir direction) ShapeMask {
	if n == 0 {
		return 0
	}
	p, at := g.nodes.at(n)
	return p.mask(at, dir)
}

// mayHave reports whether n may have a row; false is definite.
func (g *generation) mayHave(n ObjectID, shape ShapeID, dir direction) bool {
	if n == 0 {
		return false
	}
	p, at := g.nodes.at(n)
	return load(&p.records[at+wordName])&keyOf(shape, dir).bit() != 0
}

func (g *generation) stat(shape ShapeID) *shapeStat {
	p := g.shapeIndex.probe(mix(mixSeed, uint64(shape), 0))
	for ref := p.next(); ref != 0; ref = p.next() {
		if s := g.shapes.at(ref); s.shape == shape {
			return s
		}
	}
	return nil
}

func (g *generation) internStat(shape ShapeID) *shapeStat {
	if s := g.stat(shape); s != nil {
		return s
	}
	ref, s := g.shapes.next()
	s.shape = shape
	g.shapes.publish()
	g.shapeIndex.insert(mix(mixSeed, uint64(shape), 0), ref)
	return s
}

func (g *generation) count(t ShapeTraits) *traitCount {
	p := g.traitIndex.probe(hashTraits(t))
	for ref := p.next(); ref != 0; ref = p.next() {
		if c := g.traits.at(ref); c.traits == t {
			return c
		}
	}
	ref, c := g.traits.next()
	c.traits = t
	g.traits.publish()
	g.traitIndex.insert(hashTraits(t), ref)
	return c
}

func (g *generation) internCaveat(name Sym, context string) CaveatRef {
	if name == 0 {
		return 0
	}
	h := hashNode(name, context)
	p := g.caveatIndex.probe(h)
	for ref := p.next(); ref != 0; ref = p.next() {
		if n, c := g.caveat(CaveatRef(ref)); n == name && c == context {
			return CaveatRef(ref)
		}
	}
	ref, e := g.caveats.next()
	*e = g.strings.add(uint32(name), context)
	g.caveats.publish()
	g.caveatIndex.insert(h, ref)
	return CaveatRef(ref)
}

// caveat returns a caveat's name and context.
func (g *generation) caveat(ref CaveatRef) (name Sym, context string) {
	if ref == 0 {
		return 0, ""
	}
	head, context := g.strings.get(*g.caveats.at(uint32(ref)))
	return Sym(head), context
}

func storeMax(a *atomic.Uint64, rev uint64) {
	if a.Load() < rev {
		a.Store(rev)
	}
}

// traitsOf returns the class in which f is counted.
func (g *generation) traitsOf(f *fact) ShapeTraits {
	x := g.extra(f)
	name, _ := g.caveat(x.caveat)
	return ShapeTraits{f.shape, name, x.expires != 0}
}
