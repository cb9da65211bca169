package store

import (
	"hash/maphash"
	"sync/atomic"
)

// An ObjectID is a compact number that stands for the type and ID of an object or subject. The value 0 stands
// for an unknown object. ObjectIDs are valid only within one generation (see View.Generation). The store
// assigns only IDs below 1<<31, so callers may use larger numbers for their own objects, such as the objects
// in contextual tuples.
type ObjectID uint32

// maxObjects is the largest ObjectID that the store assigns.
const maxObjects = 1<<31 - 1

// maxVersions limits how many tuple versions a tenant retains above the horizon. Each version adds at most
// two objects and two tuple sets, so this limit keeps their numbers within 31 bits.
const maxVersions = 1 << 30

// maxStoredVersions limits the tuple versions of one generation, including dead versions.
const maxStoredVersions = 1<<31 - 16

// CaveatRef identifies a caveat's name together with its stored context. 0
// means no caveat.
type CaveatRef uint32

var (
	hashSeed        = maphash.MakeSeed()
	mixSeed         = maphash.String(hashSeed, "pemba")
	generationCount atomic.Uint64
)

// A generation holds all data of one tenant: its tuple versions, tuple sets, counters, records and change
// log. Nothing is ever removed from a generation. When enough versions are dead, a compaction copies the
// remaining data into a new generation. The old generation is garbage collected once no view uses it.
//
// There is one writer at a time, which holds Store.writeMu. It fills each new element before it publishes the
// element's reference with an atomic store. Readers only follow published references, so they need no locks
// and never see a partly written element.
type generation struct {
	// id identifies the generation within the process.
	id uint64
	// floor is the oldest revision that can be read from this generation. It does not change once
	// readers can reach the generation.
	floor uint64
	// syms is the tenant's handle to the symbol table. All generations of the tenant share it.
	syms *Symbols

	// strings holds the names of objects and the contexts of caveats.
	strings arena
	// objects holds the name reference and the tuple sets of each object.
	objects objectTable
	// objectIndex maps a type and an ID to an ObjectID.
	objectIndex shardedTable

	// versions holds the tuple versions in the order of their creation.
	versions slab[storedVersion]
	metas    slab[versionMeta]
	// sharedEnd caches the latest result of endedAt, or is 0. Only the writer accesses it.
	sharedEnd    uint32
	bigTupleSets slab[bigTupleSet]
	expiries     expiryIndex
	// pairs is the pair index. It maps an (object, shape, subject) triple to the newest version of that
	// tuple. It covers the forward tuple sets that are too long to scan; see maxScanned.
	pairs shardedTable
	// counts holds the counters of long tuple sets; see smallTupleSet. Only the writer accesses it.
	counts slab[counters]

	// caveats holds each distinct combination of a caveat's name and context.
	caveats     slab[textRef]
	caveatIndex shardedTable

	// shapes has one element for each shape that the tenant's tuples use or once used.
	shapes     slab[shapeStat]
	shapeIndex table
	// traits counts the live tuples of each class.
	traits     slab[traitCount]
	traitIndex table

	owners  ownership
	records records
	log     changeLog
	// timeline is empty unless the tenant is an OpenFGA store.
	timeline timeline
	// changed is the revision of the newest change to any tuple.
	changed atomic.Uint64
	skips   deadSkips
	decoded decodedRevisions

	// Only the writer accesses the remaining fields.

	// live is an index of the live tuples. The writer uses it to evaluate filters. See index_live.go.
	live *maxTree
	// liveTuples is the number of live tuples, and liveOfType holds that number for each object type.
	liveTuples int64
	liveOfType map[Sym]*int64
	// params maps each caveat parameter to the last revision that stored a value for it. Revisions at or
	// below the horizon may be missing.
	params map[storedParam]uint64
	// scanCredit is the tenant's budget for expensive preconditions, in tuple versions. A precondition draws
	// on it when it scans more versions than its free allowance. The value is the same on every node. See
	// lastWritten.
	scanCredit int
	// steps counts the lookups, tuple sets and versions that the writer has visited. Tests use it, together
	// with live.steps and Store.steps, to bound the work of Apply.
	steps int

	// deadVersions and deadRecords count the tuple versions and record versions that ended at or
	// below the horizon. deadRecordBytes is the size of those record versions.
	deadVersions, deadRecords int
	deadRecordBytes           int64
	// census is the running census of this generation, or nil. lastCensus is the result of the last one.
	census     *census
	lastCensus censusResult
	// compaction is the running compaction of this generation, or nil.
	compaction *compaction
	// size caches this generation's contribution to Store.Size. It is reset to 0 when the data changes.
	size int64
}

// A shapeStat describes the tuples of one shape.
type shapeStat struct {
	shape ShapeID
	// changed is the revision of the newest change to any of the tuples.
	changed atomic.Uint64
	// permanent and expiring count the live tuples without and with an expiry.
	permanent, expiring atomic.Int64
	// ofType points to the number of live tuples with this shape's object type. The counter belongs to
	// generation.liveOfType.
	ofType *int64
}

// ShapeTraits identifies a class of tuples. All tuples in a class have the same shape and caveat name, and
// either all or none of them have an expiry. The store counts the live tuples in each class.
type ShapeTraits struct {
	Shape    ShapeID
	Caveat   Sym
	Expiring bool
}

// A traitCount holds the number of live tuples in one class.
type traitCount struct {
	traits ShapeTraits
	live   atomic.Int64
}

func newGeneration(syms *Symbols, floor uint64) *generation {
	return &generation{id: generationCount.Add(1), floor: floor, syms: syms, live: &maxTree{}}
}

func hashTraits(t ShapeTraits) uint64 {
	x := uint64(t.Caveat) << 1
	if t.Expiring {
		x |= 1
	}
	return mix(mixSeed, uint64(t.Shape), x)
}

// lookupObject returns the ObjectID of the object typ:id, or 0 if the generation does not contain it.
func (g *generation) lookupObject(typ Sym, id string) ObjectID {
	return g.findObject(hashName(typ, id), typ, id)
}

// findObject returns the ObjectID of the object typ:id, or 0 if the generation does not contain it.
// h must be hashName(typ, id).
func (g *generation) findObject(h uint64, typ Sym, id string) ObjectID {
	p := g.objectIndex.probe(h)
	for ref := p.next(); ref != 0; ref = p.next() {
		if hasEncodedPrefix(g.nameBytes(ObjectID(ref)), uint32(typ), id) {
			return ObjectID(ref)
		}
	}
	return 0
}

// nameBytes returns a slice of the string arena that begins with obj's encoded type and ID.
func (g *generation) nameBytes(obj ObjectID) []byte {
	p, at := g.objects.at(obj)
	return g.strings.at(textRef(load(&p.headers[at+wordName]) >> (64 - textBits)))
}

// objectName returns obj's type and ID.
func (g *generation) objectName(obj ObjectID) (typ Sym, id string) {
	head, id := decodeText(g.nameBytes(obj))
	return Sym(head), id
}

// internObject returns the ObjectID of the object typ:id, and adds the object if it is new.
func (g *generation) internObject(typ Sym, id string) ObjectID {
	h := hashName(typ, id)
	if obj := g.findObject(h, typ, id); obj != 0 {
		return obj
	}
	return g.addObject(h, typ, id)
}

// addObject adds the object typ:id, which must not exist yet. h must be hashName(typ, id).
func (g *generation) addObject(h uint64, typ Sym, id string) ObjectID {
	obj := g.objects.add(g.strings.add(uint32(typ), id))
	g.objectIndex.insert(h, uint32(obj))
	return obj
}

// mask returns a mask of the shapes for which obj has a tuple set in the given direction.
func (g *generation) mask(obj ObjectID, dir direction) ShapeMask {
	if obj == 0 {
		return 0
	}
	p, at := g.objects.at(obj)
	return p.mask(at, dir)
}

// mayHave reports whether obj may have a tuple set with the given shape and direction. False positives are
// possible, but false negatives are not.
func (g *generation) mayHave(obj ObjectID, shape ShapeID, dir direction) bool {
	if obj == 0 {
		return false
	}
	p, at := g.objects.at(obj)
	return load(&p.headers[at+wordName])&keyOf(shape, dir).bit() != 0
}

// stat returns the shapeStat of a shape, or nil if the generation has none.
func (g *generation) stat(shape ShapeID) *shapeStat {
	p := g.shapeIndex.probe(mix(mixSeed, uint64(shape), 0))
	for ref := p.next(); ref != 0; ref = p.next() {
		if s := g.shapes.at(ref); s.shape == shape {
			return s
		}
	}
	return nil
}

// internStat returns the shapeStat of a shape, and adds it if necessary.
func (g *generation) internStat(shape ShapeID) *shapeStat {
	if s := g.stat(shape); s != nil {
		return s
	}
	ref, s := g.shapes.next()
	s.shape = shape
	s.ofType = g.typeCounter(g.syms.Shape(shape).Type)
	g.shapes.publish()
	g.shapeIndex.insert(mix(mixSeed, uint64(shape), 0), ref)
	return s
}

// typeCounter returns the live tuple counter for an object type, creating it if necessary.
func (g *generation) typeCounter(typ Sym) *int64 {
	if g.liveOfType == nil {
		g.liveOfType = map[Sym]*int64{}
	}
	if g.liveOfType[typ] == nil {
		g.liveOfType[typ] = new(int64)
	}
	return g.liveOfType[typ]
}

// findTraits returns the counter of the class t, or nil if the generation has none.
func (g *generation) findTraits(t ShapeTraits) *traitCount {
	p := g.traitIndex.probe(hashTraits(t))
	for ref := p.next(); ref != 0; ref = p.next() {
		if c := g.traits.at(ref); c.traits == t {
			return c
		}
	}
	return nil
}

// internTraits returns the counter of the class t, and adds it if necessary.
func (g *generation) internTraits(t ShapeTraits) *traitCount {
	if c := g.findTraits(t); c != nil {
		return c
	}
	ref, c := g.traits.next()
	c.traits = t
	g.traits.publish()
	g.traitIndex.insert(hashTraits(t), ref)
	return c
}

// internCaveat stores a caveat name and context, unless they are already stored, and returns a reference to
// the pair. It returns 0 if name is 0.
func (g *generation) internCaveat(name Sym, context string) CaveatRef {
	if name == 0 {
		return 0
	}
	h := hashName(name, context)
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

// storeMax sets *a to max(*a, rev). It is not an atomic read-modify-write, so only the single writer may call
// it.
func storeMax(a *atomic.Uint64, rev uint64) {
	if a.Load() < rev {
		a.Store(rev)
	}
}

// traitsOf returns the class in which ver is counted.
func (g *generation) traitsOf(ver *storedVersion) ShapeTraits {
	meta := g.meta(ver)
	name, _ := g.caveat(meta.caveat)
	return ShapeTraits{Shape: ver.shape, Caveat: name, Expiring: meta.expires != 0}
}
