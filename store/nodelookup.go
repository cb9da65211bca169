package store

import (
	"unsafe"

	"github.com/pemba-authz/pemba/internal/system/prefetch"
)

// lookupBatch is the number of lookups that proceed step by step in parallel,
// so that their cache misses overlap. It is large enough that the memory
// prefetched for the first lookup has arrived when the step for the last one
// has started.
const lookupBatch = 32

// ObjectKey is the name of an object or subject.
type ObjectKey struct {
	Type Sym
	ID   string

	probe    probe    // zero = the lookup has not started, or has ended
	name     []byte   // of the candidate node, to be compared with the key
	neighbor ObjectID // the node in the candidate's first row
}

// Seek sets k to typ and id and starts to look it up. Nodes, called for the
// same view, continues the lookup.
func (v *View) Seek(k *ObjectKey, typ Sym, id string) {
	k.Type, k.ID = typ, id
	v.g.seek(k)
}

// FindObjects stores the result of Node for each key in out, which has the same
// length. For many keys it takes a fraction of the time. It also prefetches the
// start of the nodes' rows.
func (v *View) FindObjects(keys []ObjectKey, out []ObjectID) {
	for len(keys) > 0 {
		n := min(len(keys), lookupBatch)
		v.g.findBatch(keys[:n], out[:n])
		keys, out = keys[n:], out[n:]
	}
}

func (g *generation) seek(k *ObjectKey) {
	k.probe = g.nodeIndex.probe(hashNode(k.Type, k.ID))
	k.probe.prefetch()
}

// findBatch looks up at most lookupBatch keys. out holds the candidates until their names are
// compared.
func (g *generation) findBatch(keys []ObjectKey, out []ObjectID) {
	out = out[:len(keys)]
	for i := range keys {
		if keys[i].probe.slots == nil {
			g.seek(&keys[i])
		}
	}
	for i := range keys {
		out[i] = ObjectID(keys[i].probe.next())
		g.prefetch(out[i])
	}
	for i := range keys {
		if keys[i].neighbor = 0; out[i] != 0 {
			g.prefetchNode(out[i], &keys[i])
		}
	}
	for i := range keys {
		g.prefetchRows(keys[i].neighbor)
	}
	for i := range keys {
		out[i] = g.compareName(&keys[i], out[i])
		keys[i].probe = probe{} // it has advanced
	}
}

// prefetchNode prefetches n's name and its rows: the block, if it has one, or
// else the record of the node in its first row, such as a file's folder.
func (g *generation) prefetchNode(n ObjectID, k *ObjectKey) {
	p, at := g.nodes.at(n)
	r := p.records[at : at+recordWords : at+recordWords]
	k.name = g.strings.at(textRef(load(&r[wordName]) >> (64 - textBits)))
	prefetch.Line(unsafe.Pointer(&k.name[0]))
	if second := load(&r[wordSecond]); second>>61 == isBlock>>61 {
		p.prefetchBlock(second)
	} else if first := load(&r[wordFirst]); first < isList && rowKey(load(&r[wordKeys])).dir() == forward {
		if to := posting(first).node(); to <= ObjectID(g.nodes.len()) {
			k.neighbor = to
			g.prefetch(to)
		}
	}
}

// compareName returns the node of key, 0 if there is none: n, if its name
// matches, or a later candidate.
func (g *generation) compareName(key *ObjectKey, n ObjectID) ObjectID {
	for name := key.name; n != 0 && !hasEncodedPrefix(name, uint32(key.Type), key.ID); {
		if n = ObjectID(key.probe.next()); n != 0 {
			name = g.nameBytes(n)
		}
	}
	return n
}
