package store

import (
	"unsafe"

	"github.com/pemba-authz/pemba/internal/system/prefetch"
)

// lookupBatch is the number of lookups that are interleaved so that their CPU cache misses overlap. Each step
// runs for the whole batch before the next step begins. A batch must take long enough for one step's
// prefetches to complete before the next step.
const lookupBatch = 32

// An ObjectKey names an object or subject for View.FindObjects. It also holds the state of the lookup.
type ObjectKey struct {
	Type Sym
	ID   string

	// probe is the position in the object index. It is zero unless a lookup is in progress.
	probe probe
	// name is the encoded name of the first object whose hash matches the key. That object is called the
	// candidate.
	name []byte
	// neighbor is the subject in the candidate's first tuple set, or 0. A check is likely to visit it next,
	// so its tuple sets are prefetched too.
	neighbor ObjectID
}

// Seek initializes k with the given type and ID, and starts prefetching for its lookup. To complete the
// lookup, pass k to v.FindObjects.
func (v *View) Seek(k *ObjectKey, typ Sym, id string) {
	k.Type, k.ID = typ, id
	v.g.seek(k)
}

// FindObjects sets out[i] to the ObjectID of keys[i], or to 0 if the object is unknown. The two slices must
// have the same length. For many keys, this is several times faster than calling FindObject for each. It also
// prefetches the beginning of each object's tuple sets.
func (v *View) FindObjects(keys []ObjectKey, out []ObjectID) {
	for len(keys) > 0 {
		n := min(len(keys), lookupBatch)
		v.g.findBatch(keys[:n], out[:n])
		keys, out = keys[n:], out[n:]
	}
}

func (g *generation) seek(k *ObjectKey) {
	k.probe = g.objectIndex.probe(hashName(k.Type, k.ID))
	k.probe.prefetch()
}

// findBatch looks up at most lookupBatch keys. It makes several passes, and each pass prefetches memory for a
// later one. The early passes fill out[i] with a candidate whose hash matches. The last pass confirms the
// candidate by comparing names.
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
		keys[i].neighbor = 0
		if out[i] != 0 {
			g.prefetchCandidate(out[i], &keys[i])
		}
	}

	for i := range keys {
		g.prefetchTupleSets(keys[i].neighbor)
	}

	for i := range keys {
		out[i] = g.compareName(&keys[i], out[i])
		// The probe has advanced, so another lookup of this key must start with a new probe.
		keys[i].probe = probe{}
	}
}

// prefetchCandidate prefetches the data that will be needed if obj turns out to match k:
//
//   - obj's name, which it also stores in k.name.
//   - obj's block, if it has one.
//   - Otherwise, the header of obj's likely next hop, such as a file's folder. This applies if obj's first
//     tuple set has a single subject. That subject is stored in k.neighbor.
func (g *generation) prefetchCandidate(obj ObjectID, k *ObjectKey) {
	p, at := g.objects.at(obj)
	r := p.headers[at : at+headerWords : at+headerWords]
	k.name = g.strings.at(textRef(load(&r[wordName]) >> (64 - textBits)))
	prefetch.Line(unsafe.Pointer(&k.name[0]))
	if second := load(&r[wordSecond]); second>>tagShift == isBlock>>tagShift {
		p.prefetchBlock(second)
	} else if first := load(&r[wordFirst]); first < isList && tupleSetKey(load(&r[wordKeys])).dir() == forward {
		if to := posting(first).other(); to <= ObjectID(g.objects.len()) {
			k.neighbor = to
			g.prefetch(to)
		}
	}
}

// compareName completes the lookup of key, whose first candidate is obj. It returns the first
// candidate whose name equals the key, or 0 if there is none.
func (g *generation) compareName(key *ObjectKey, obj ObjectID) ObjectID {
	for name := key.name; obj != 0 && !hasEncodedPrefix(name, uint32(key.Type), key.ID); {
		obj = ObjectID(key.probe.next())
		if obj != 0 {
			name = g.nameBytes(obj)
		}
	}
	return obj
}
