package store

import (
	"errors"
	"fmt"

	"github.com/pemba-authz/pemba/tuple"
)

// decodedVersions is a decoded section of tuple versions (see versionEncoder). Its elements refer to
// names, shapes and caveats by their indexes in this struct's lists.
type decodedVersions struct {
	names []string
	// shapes holds four name indexes per shape: the type, relation, subject type and subject relation.
	shapes   [][4]uint64
	objects  []decodedText
	caveats  []decodedText
	versions []decodedVersion
}

// A decodedText holds either an object's type and ID, or a caveat's name and context. The type or caveat name
// is stored as an index into the section's name list.
type decodedText struct {
	name uint64
	text string
}

// A decodedVersion is a tuple version as a snapshot stores it.
type decodedVersion struct {
	// object and subject are relative object numbers. They count backward from the last object that the
	// snapshot has listed so far.
	object, subject uint64
	// shape is an index into the section's shapes. caveat is a 1-based index into the section's caveats, or 0
	// for no caveat.
	shape, caveat uint32
	expires       int64
	// created is a revision delta; see versionHasCreated. deleted is an absolute revision.
	created, deleted uint64
	flags            byte
}

// versions reads a section of tuple versions.
func (r *reader) versions() decodedVersions {
	// Limit the length of each list, so that a few compressed kilobytes cannot decode to a gigabyte before
	// Options.MaxRestored is checked. In a valid section, each version adds at most seven elements to a list.
	const maxCount = 7 * versionsPerSection

	// In the calls below, the argument after maxCount is the minimum encoded size of an element, in bytes.
	var d decodedVersions
	d.names = list(r, maxCount, 1, r.string)
	d.shapes = list(r, maxCount, 4, func() (sh [4]uint64) {
		for i := range sh {
			sh[i] = r.index(len(d.names))
		}
		return sh
	})

	readText := func() decodedText {
		n := decodedText{name: r.index(len(d.names)), text: r.sharedString()}
		if len(n.text) > maxText {
			r.fail(fmt.Errorf("a text of %d bytes", len(n.text)))
		}
		return n
	}
	d.objects = list(r, maxCount, 2, readText)
	d.caveats = list(r, maxCount, 2, readText)

	n := r.count(maxCount, 4)
	d.versions = make([]decodedVersion, n)
	for i := range d.versions {
		r.version(&d.versions[i], &d)
	}
	return d
}

// version reads one tuple version into ver. Its indexes must refer to the lists in d.
func (r *reader) version(ver *decodedVersion, d *decodedVersions) {
	ver.flags = r.byte()
	ver.object = r.uvarint()
	ver.subject = r.uvarint()
	ver.shape = uint32(r.index(len(d.shapes)))
	if ver.flags == 0 {
		return
	}

	if ver.flags >= versionFlagsEnd {
		r.fail(fmt.Errorf("unknown flags %x", ver.flags))
	}
	if ver.flags&versionHasCaveat != 0 {
		ver.caveat = uint32(r.index(len(d.caveats))) + 1
	}
	if ver.flags&versionHasExpiry != 0 {
		ver.expires = r.varint()
	}
	if ver.flags&versionHasCreated != 0 {
		ver.created = r.uvarint()
	}
	if ver.flags&versionHasDeleted != 0 {
		ver.deleted = r.uvarint()
	}
}

// index reads an index into a list of n elements.
func (r *reader) index(n int) uint64 {
	v := r.uvarint()
	if v >= uint64(n) {
		r.fail(fmt.Errorf("reference %d into a list of %d", v, n))
		return 0
	}
	return v
}

// A tenantLoader builds a tenant's generation from a snapshot. It adds objects and tuple versions section by
// section, and builds the tuple sets at the end.
type tenantLoader struct {
	g  *generation
	st *state
	// kinds describes each object, indexed by ObjectID.
	kinds []objectKind
	// ended maps a tuple to its newest version. It holds only tuples that have been deleted at least once.
	ended map[endedKey]uint32
	// created is the most recent creation revision read so far. The next one is encoded relative to it.
	created uint64
	// plain caches, by shape, the counters for versions without metadata.
	plain map[ShapeID]*shapeCounters
	// hashes holds the upper half of each object's hashName, indexed by ObjectID minus 1.
	hashes []uint32
}

// An objectKind holds the properties of an object that must agree with the shapes of its tuples.
type objectKind struct {
	typ      Sym
	wildcard bool
}

type endedKey struct {
	object, subject ObjectID
	shape           ShapeID
}

// shapeCounters caches the counters for one shape's plain tuples, which have no caveat or expiry.
type shapeCounters struct {
	traits *traitCount
	stat   *shapeStat
}

func newTenantLoader(g *generation, st *state) *tenantLoader {
	return &tenantLoader{g: g, st: st, kinds: make([]objectKind, 1), ended: map[endedKey]uint32{}, plain: map[ShapeID]*shapeCounters{}}
}

// loadVersions adds a section's tuple versions to the current tenant and enforces the memory limit.
func (l *loader) loadVersions(d *decodedVersions) error {
	if l.cur == nil {
		return errors.New("tuples without a tenant")
	}
	if err := l.cur.load(d); err != nil || l.maxBytes == 0 {
		return err
	}
	var used Memory
	used.add(l.cur.g)
	if used.Total() > l.maxBytes {
		return &TooLargeError{Bytes: used.Total(), Versions: int64(l.cur.g.versions.len())}
	}
	return nil
}

// load interns a section's names, shapes, objects and caveats, and then adds its tuple versions.
func (t *tenantLoader) load(d *decodedVersions) error {
	names := make([]Sym, len(d.names))
	for i, s := range d.names {
		names[i] = t.g.syms.Intern(s)
	}

	shapes := make([]Shape, len(d.shapes))
	ids := make([]ShapeID, len(d.shapes))
	for i, sh := range d.shapes {
		shapes[i] = Shape{Type: names[sh[0]], Relation: names[sh[1]], SubjectType: names[sh[2]], SubjectRelation: names[sh[3]]}
		ids[i] = t.g.syms.InternShape(shapes[i])
	}

	for _, o := range d.objects {
		t.addObject(names[o.name], o.text)
	}

	caveats := make([]CaveatRef, len(d.caveats)+1)
	for i, c := range d.caveats {
		caveats[i+1] = t.g.internCaveat(names[c.name], c.text)
	}

	if int(t.g.versions.len())+len(d.versions) > maxStoredVersions || len(t.kinds) > maxObjects {
		return errors.New("more tuples than a tenant can have")
	}
	for i := range d.versions {
		decoded := &d.versions[i]
		newest := uint64(t.g.objects.len())
		if decoded.object >= newest || decoded.subject >= newest {
			return fmt.Errorf("reference %d or %d behind the newest of %d objects", decoded.object, decoded.subject, newest)
		}

		v := versionData{
			object:  ObjectID(newest - decoded.object),
			subject: ObjectID(newest - decoded.subject),
			shape:   ids[decoded.shape],
			caveat:  caveats[decoded.caveat],
			expires: decoded.expires,
		}
		if decoded.flags&versionHasCreated != 0 {
			v.created = t.created + decoded.created
		}
		if err := t.addVersion(v, &shapes[decoded.shape], decoded); err != nil {
			return err
		}
	}
	return nil
}

// addObject stores an object without indexing it. The object index is built in bulk when loading finishes.
func (t *tenantLoader) addObject(typ Sym, id string) {
	t.g.objects.add(t.g.strings.add(uint32(typ), id))
	t.hashes = append(t.hashes, uint32(hashName(typ, id)>>32))
	t.kinds = append(t.kinds, objectKind{typ: typ, wildcard: id == tuple.Wildcard})
}

// buildObjectIndex builds the index of the objects. It returns an error if an object occurs twice.
func (t *tenantLoader) buildObjectIndex() error {
	duplicate := t.g.objectIndex.build(t.hashes, func(a, b uint32) bool {
		typ, id := t.g.objectName(ObjectID(a))
		return hasEncodedPrefix(t.g.nameBytes(ObjectID(b)), uint32(typ), id)
	})
	t.hashes = nil
	if duplicate != 0 {
		typ, id := t.g.objectName(ObjectID(duplicate))
		return fmt.Errorf("object %s:%s occurs twice", t.g.syms.Name(typ), id)
	}
	return nil
}

// addVersion checks and stores a tuple version, which may already be deleted. It does not add the version to
// any tuple set, because finish builds all tuple sets at once.
func (t *tenantLoader) addVersion(v versionData, sh *Shape, d *decodedVersion) error {
	if err := t.check(&v, sh, d); err != nil {
		return err
	}

	g := t.g
	if v.created != 0 {
		t.created = v.created
		g.log.created(v.created, g.versions.len()+1)
	}

	older := uint32(0)
	if len(t.ended) > 0 {
		older = t.ended[endedKey{v.object, v.subject, v.shape}]
		if older != 0 {
			if end := g.deleted(g.versions.at(older)); end == 0 || end > v.created {
				return fmt.Errorf("two versions of a tuple at revision %d", v.created)
			}
		}
	}

	ref, ver := g.versions.next()
	ver.object = v.object
	ver.subject = v.subject
	ver.shape = v.shape
	metaRef := g.addMeta(v, older)
	if metaRef != 0 {
		g.metas.at(metaRef).deleted.Store(d.deleted)
	} else if d.deleted != 0 {
		metaRef = g.endedAt(d.deleted)
	}
	ver.meta.Store(metaRef)
	g.versions.publish()

	if d.deleted != 0 || older != 0 {
		t.ended[endedKey{v.object, v.subject, v.shape}] = ref
	}
	t.account(ver, v.created, d.deleted)
	g.noteParams(v.caveat, v.created)
	return nil
}

// account updates the counters of ver's class and shape. The counters of tuple sets are computed later.
func (t *tenantLoader) account(ver *storedVersion, created, deleted uint64) {
	g := t.g
	if ver.meta.Load() != 0 {
		g.account(ver, [2]uint32{}, 1, created)
		if deleted != 0 {
			g.account(ver, [2]uint32{}, -1, deleted)
		}
		return
	}
	c := t.plain[ver.shape]
	if c == nil {
		c = &shapeCounters{traits: g.internTraits(g.traitsOf(ver)), stat: g.internStat(ver.shape)}
		t.plain[ver.shape] = c
	}
	g.count(c.traits, c.stat, 1, created)
}

// check returns an error for a version that a valid snapshot cannot contain: its object or subject
// does not fit its shape, or its revisions are out of range or out of order.
func (t *tenantLoader) check(v *versionData, sh *Shape, d *decodedVersion) error {
	object, subject := t.kinds[v.object], t.kinds[v.subject]
	isInFuture := v.created > t.st.revision || d.deleted > t.st.revision
	hasBadDeletion := d.deleted != 0 && (d.deleted < v.created || d.deleted <= t.st.horizon)
	hasBadCreation := v.created < t.created || (v.created != 0 && v.created <= t.st.horizon)
	switch {
	case object.typ != sh.Type || subject.typ != sh.SubjectType || subject.wildcard != (sh.SubjectRelation == SymWildcard):
		_, id := t.g.objectName(v.object)
		return fmt.Errorf("tuple %s:%s does not fit its shape", t.g.syms.Name(object.typ), id)
	case v.expires < 0:
		return fmt.Errorf("tuple expires at %d", v.expires)
	case isInFuture || hasBadDeletion || hasBadCreation:
		return fmt.Errorf("tuple created at %d and deleted at %d, after one created at %d, in a snapshot at %d with the horizon at %d",
			v.created, d.deleted, t.created, t.st.revision, t.st.horizon)
	}
	return nil
}

// finish builds the index of objects, the tuple sets, the index of live tuples and the change log.
func (t *tenantLoader) finish() error {
	if err := t.buildObjectIndex(); err != nil {
		return err
	}
	if err := t.g.buildTupleSets(); err != nil {
		return err
	}
	t.g.buildLiveIndex()
	t.g.rebuildChanges(t.st.horizon)
	t.g.chargeLoadedVersions()
	return nil
}
