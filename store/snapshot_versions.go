package store

import "encoding/binary"

// In a snapshot, a section of tuple versions consists of five lists: names, shapes, objects, caveats and the
// versions themselves. An object is listed only in the first section that uses it, and objects are numbered
// consecutively across a tenant's sections. A version refers to an object by its distance from the last
// object listed in the section.
//
// Each encoded version starts with a byte of these flags, which indicate which optional fields follow.
const (
	versionHasCaveat = 1 << iota
	versionHasExpiry
	// versionHasCreated is set for versions created above the horizon. The creation revision is encoded as a
	// delta from the previous version that has this flag.
	versionHasCreated
	versionHasDeleted
	// versionFlagsEnd is greater than every valid combination of flags.
	versionFlagsEnd
)

// A versionEncoder encodes the tuple versions of one tenant for a snapshot, one section at a time.
type versionEncoder struct {
	g *generation
	// out writes the snapshot's sections. The encoder uses it only to yield the CPU regularly.
	out *sectionWriter
	// numbers maps each ObjectID to the object's number in the snapshot, or to 0 if it has none yet.
	numbers []uint32
	// known is the number of objects that have been numbered so far.
	known uint32
	// created is the most recent creation revision encoded so far. The next one is encoded relative to it.
	created uint64

	// The following fields, up to the buffers, describe the current section.

	// n is the number of versions in the section.
	n int
	// size is the total length of the section's caveat contexts and object IDs, in bytes.
	size int
	// first is the number of objects that earlier sections have listed.
	first uint32
	// objects lists the objects that first appear in this section.
	objects  []ObjectID
	names    index[Sym]
	shapes   index[ShapeID]
	caveats  index[CaveatRef]
	versions []pendingVersion

	// These buffers are reused between sections, to avoid garbage collections that would delay requests.
	objectNames, encoded []byte
}

// A pendingVersion is a tuple version that has been added to a section but not yet encoded. Encoding must
// wait until the section is complete, because object numbers are written relative to the section's last
// object.
type pendingVersion struct {
	object, subject, shape uint32
	caveat                 uint32
	flags                  byte
	expires                int64
	created, deleted       uint64
}

// An index assigns consecutive numbers, starting at 0, to distinct values.
type index[K comparable] struct {
	ids  map[K]uint64
	keys []K
	// last and id cache the most recently looked up key and its number.
	last K
	id   uint64
}

// number returns the number of k. It assigns the next number if k is new.
func (x *index[K]) number(k K) uint64 {
	if len(x.keys) > 0 && x.last == k {
		return x.id
	}
	id, ok := x.ids[k]
	if !ok {
		if x.ids == nil {
			x.ids = map[K]uint64{}
		}
		id = uint64(len(x.keys))
		x.ids[k] = id
		x.keys = append(x.keys, k)
	}
	x.last, x.id = k, id
	return id
}

// newVersionEncoder returns an encoder for g's tuple versions. n is the highest ObjectID that they use.
func newVersionEncoder(g *generation, n uint32, out *sectionWriter) *versionEncoder {
	return &versionEncoder{g: g, out: out, numbers: make([]uint32, n+1)}
}

// step yields the CPU once every versionsPerYield iterations of a loop. i is the loop's counter.
func (e *versionEncoder) step(i int) {
	if i%versionsPerYield == versionsPerYield-1 {
		e.out.yield()
	}
}

// isFull reports whether the current section has enough versions or string data to be written out. The limits
// keep a section far below maxSectionBytes, and also bound the encoder's buffers.
func (e *versionEncoder) isFull() bool { return e.n == versionsPerSection || e.size >= bytesPerSection }

// reset starts the next section.
func (e *versionEncoder) reset() {
	e.n = 0
	e.size = 0
	e.first = e.known
	e.objects = e.objects[:0]
	e.versions = e.versions[:0]
	e.names = index[Sym]{}
	e.shapes = index[ShapeID]{}
	e.caveats = index[CaveatRef]{}
}

// number returns obj's number in the snapshot. If obj has no number yet, it gets the next one and is
// listed in the current section.
func (e *versionEncoder) number(obj ObjectID) uint32 {
	if e.numbers[obj] == 0 {
		e.known++
		e.numbers[obj] = e.known
		e.objects = append(e.objects, obj)
		_, id := e.g.objectName(obj)
		e.size += len(id)
	}
	return e.numbers[obj]
}

// add adds a tuple version to the section, with the revisions that created and deleted it. Pass 0 for a
// creation at or below the horizon, or for a version that has not been deleted.
func (e *versionEncoder) add(ver *storedVersion, created, deleted uint64) {
	e.n++
	meta := e.g.meta(ver)
	p := pendingVersion{
		object:  e.number(ver.object),
		subject: e.number(ver.subject),
		shape:   uint32(e.shapes.number(ver.shape)),
		expires: meta.expires,
		deleted: deleted,
	}

	if meta.caveat != 0 {
		known := len(e.caveats.keys)
		p.caveat = uint32(e.caveats.number(meta.caveat))
		if isNew := int(p.caveat) == known; isNew {
			_, context := e.g.caveat(meta.caveat)
			e.size += len(context)
		}
		p.flags |= versionHasCaveat
	}
	if meta.expires != 0 {
		p.flags |= versionHasExpiry
	}
	if created != 0 {
		p.created = created - e.created
		e.created = created
		p.flags |= versionHasCreated
	}
	if deleted != 0 {
		p.flags |= versionHasDeleted
	}

	e.versions = append(e.versions, p)
	e.step(e.n)
}

// encode returns the encoding of the current section. The result is valid until the next call.
func (e *versionEncoder) encode() []byte {
	var shapes, caveats []byte
	objects := e.objectNames[:0]
	for _, id := range e.shapes.keys {
		sh := e.g.syms.Shape(id)
		for _, s := range []Sym{sh.Type, sh.Relation, sh.SubjectType, sh.SubjectRelation} {
			shapes = binary.AppendUvarint(shapes, e.names.number(s))
		}
	}

	for i, obj := range e.objects {
		e.step(i)
		typ, id := e.g.objectName(obj)
		objects = binary.AppendUvarint(objects, e.names.number(typ))
		objects = appendString(objects, id)
	}

	for _, ref := range e.caveats.keys {
		name, context := e.g.caveat(ref)
		caveats = binary.AppendUvarint(caveats, e.names.number(name))
		caveats = appendString(caveats, context)
	}

	// The names come first in the section, but their list is complete only now.
	out := binary.AppendUvarint(e.encoded[:0], uint64(len(e.names.keys)))
	for _, s := range e.names.keys {
		out = appendString(out, e.g.syms.Name(s))
	}
	out = append(binary.AppendUvarint(out, uint64(len(e.shapes.keys))), shapes...)
	out = append(binary.AppendUvarint(out, uint64(len(e.objects))), objects...)
	out = append(binary.AppendUvarint(out, uint64(len(e.caveats.keys))), caveats...)

	out = binary.AppendUvarint(out, uint64(e.n))
	for i := range e.versions {
		e.step(i)
		out = e.versions[i].append(out, e.known)
	}

	e.objectNames = objects
	e.encoded = out
	return out
}

// append appends p's encoding to b. Object numbers are encoded relative to the second argument, the number of
// the section's last object.
func (p *pendingVersion) append(b []byte, known uint32) []byte {
	b = append(b, p.flags)
	b = binary.AppendUvarint(b, uint64(known-p.object))
	b = binary.AppendUvarint(b, uint64(known-p.subject))
	b = binary.AppendUvarint(b, uint64(p.shape))
	if p.flags&versionHasCaveat != 0 {
		b = binary.AppendUvarint(b, uint64(p.caveat))
	}
	if p.flags&versionHasExpiry != 0 {
		b = binary.AppendVarint(b, p.expires)
	}
	if p.flags&versionHasCreated != 0 {
		b = binary.AppendUvarint(b, p.created)
	}
	if p.flags&versionHasDeleted != 0 {
		b = binary.AppendUvarint(b, p.deleted)
	}
	return b
}
