package store

import "encoding/binary"

// A facts section of a snapshot contains the names that it uses, its shapes,
// the nodes that occur for the first time, its caveats, and its facts. A fact
// starts with a byte of these flags. Nodes are numbered throughout the tenant
// in order of occurrence; facts refer to them by the distance from the
// section's last node.
const (
	factHasCaveat = 1 << iota
	factHasExpiry
	factHasCreated // created above the horizon; the difference to the last such fact
	factHasDeleted
	factFlags
)

// factBlock collects the facts of one section at a time.
type factBlock struct {
	g       *generation
	yield   func()   // see Capture.Yield
	numbers []uint32 // by node: its number in the file, 0 = none yet
	known   uint32   // nodes numbered so far
	created uint64   // of the last fact created above the horizon

	n      int
	size   int        // bytes of the contexts in cavs
	first  uint32     // nodes numbered in earlier sections
	nodes  []ObjectID // new in this section
	names  index[Sym]
	shapes index[ShapeID]
	cavs   index[CaveatRef]
	facts  []pendingFact

	// Reused by encode, because garbage collections delay requests.
	nodeNames, encoded []byte
}

// pendingFact refers to nodes by number. The distances that are written depend
// on the section's last node, which is known at its end.
type pendingFact struct {
	object, subject, shape uint32
	caveat                 uint32
	flags                  byte
	expires                int64
	created, deleted       uint64
}

// index numbers distinct values from 0.
type index[K comparable] struct {
	ids  map[K]uint64
	keys []K
	last K // the newest key of of, with its number id
	id   uint64
}

func (x *index[K]) of(k K) uint64 {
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

// newFactBlock returns a factBlock for facts about g's first n nodes.
func newFactBlock(g *generation, n uint32, yield func()) *factBlock {
	return &factBlock{g: g, yield: yield, numbers: make([]uint32, n+1)}
}

// step is called with the number of each node or fact that has been processed.
func (b *factBlock) step(i int) {
	if i%factsPerYield == factsPerYield-1 {
		b.yield()
	}
}

// isFull reports whether the section must end. Without contexts, it stays below maxSectionBytes.
func (b *factBlock) isFull() bool { return b.n == factsPerSection || b.size >= bytesPerSection }

// reset starts the next section.
func (b *factBlock) reset() {
	b.n, b.size, b.first, b.nodes, b.facts = 0, 0, b.known, b.nodes[:0], b.facts[:0]
	b.names, b.shapes, b.cavs = index[Sym]{}, index[ShapeID]{}, index[CaveatRef]{}
}

func (b *factBlock) node(n ObjectID) uint32 {
	if b.numbers[n] == 0 {
		b.known++
		b.numbers[n] = b.known
		b.nodes = append(b.nodes, n)
	}
	return b.numbers[n]
}

// add adds a fact. created is 0 if the fact was created at or below the
// horizon.
func (b *factBlock) add(f *fact, created, deleted uint64) {
	b.n++
	x := b.g.extra(f)
	p := pendingFact{object: b.node(f.object), subject: b.node(f.subject), shape: uint32(b.shapes.of(f.shape)), expires: x.expires, deleted: deleted}
	if x.caveat != 0 {
		known := len(b.cavs.keys)
		if p.caveat = uint32(b.cavs.of(x.caveat)); int(p.caveat) == known {
			_, context := b.g.caveat(x.caveat)
			b.size += len(context)
		}
		p.flags |= factHasCaveat
	}
	if x.expires != 0 {
		p.flags |= factHasExpiry
	}
	if created != 0 {
		p.created, b.created = created-b.created, created
		p.flags |= factHasCreated
	}
	if deleted != 0 {
		p.flags |= factHasDeleted
	}
	b.facts = append(b.facts, p)
	b.step(b.n)
}

// encode returns the section, which is valid until the next call.
func (b *factBlock) encode() []byte {
	var shapes, cavs []byte
	nodes := b.nodeNames[:0]
	for _, id := range b.shapes.keys {
		sh := b.g.syms.Shape(id)
		for _, s := range []Sym{sh.Type, sh.Relation, sh.SubjectType, sh.SubjectRelation} {
			shapes = binary.AppendUvarint(shapes, b.names.of(s))
		}
	}
	for i, n := range b.nodes {
		b.step(i)
		typ, id := b.g.nodeName(n)
		nodes = binary.AppendUvarint(nodes, b.names.of(typ))
		nodes = appendString(nodes, id)
	}
	for _, ref := range b.cavs.keys {
		name, context := b.g.caveat(ref)
		cavs = binary.AppendUvarint(cavs, b.names.of(name))
		cavs = appendString(cavs, context)
	}
	out := binary.AppendUvarint(b.encoded[:0], uint64(len(b.names.keys)))
	for _, s := range b.names.keys {
		out = appendString(out, b.g.syms.Name(s))
	}
	out = append(binary.AppendUvarint(out, uint64(len(b.shapes.keys))), shapes...)
	out = append(binary.AppendUvarint(out, uint64(len(b.nodes))), nodes...)
	out = append(binary.AppendUvarint(out, uint64(len(b.cavs.keys))), cavs...)
	out = binary.AppendUvarint(out, uint64(b.n))
	for i := range b.facts {
		b.step(i)
		out = b.facts[i].append(out, b.known)
	}
	b.nodeNames, b.encoded = nodes, out
	return out
}

func (p *pendingFact) append(b []byte, known uint32) []byte {
	b = append(b, p.flags)
	b = binary.AppendUvarint(b, uint64(known-p.object))
	b = binary.AppendUvarint(b, uint64(known-p.subject))
	b = binary.AppendUvarint(b, uint64(p.shape))
	if p.flags&factHasCaveat != 0 {
		b = binary.AppendUvarint(b, uint64(p.caveat))
	}
	if p.flags&factHasExpiry != 0 {
		b = binary.AppendVarint(b, p.expires)
	}
	if p.flags&factHasCreated != 0 {
		b = binary.AppendUvarint(b, p.created)
	}
	if p.flags&factHasDeleted != 0 {
		b = binary.AppendUvarint(b, p.deleted)
	}
	return b
}
