package store

import (
	"slices"
	"unsafe"

	"github.com/pemba-authz/pemba/internal/system/prefetch"
	"github.com/pemba-authz/pemba/tuple"
)

// Objects calls yield once for each object of the given types that occurs in a tuple, whether as object or as
// subject. Expired tuples count, but wildcards are skipped. Objects are reported in tuple order. The first
// argument to yield is an index into types.
//
// Objects calls pause regularly, and stops if pause returns an error.
func (v View) Objects(types []Sym, pause func() error, yield func(typ int, obj ObjectID)) error {
	// sides maps a ShapeID to two indexes into the types slice, one for the shape's object type and one for
	// its subject type. An index is -1 if that type should not be reported.
	var sides [][2]int
	for id := range v.g.shapesOf(tuple.Filter{}) {
		for int(id) >= len(sides) {
			sides = append(sides, [2]int{-1, -1})
		}
		sh := v.g.syms.Shape(id)
		sides[id] = [2]int{slices.Index(types, sh.Type), slices.Index(types, sh.SubjectType)}
		if sh.SubjectRelation == SymWildcard {
			sides[id][1] = -1
		}
	}

	// seen is a bit set of the objects that have been reported.
	seen := make([]uint64, v.g.objects.len()/64+1)
	for ref := uint32(1); ref <= v.limit; ref++ {
		if err := pauseAt(ref, pause); err != nil {
			return err
		}

		ver := v.g.versions.at(ref)
		if int(ver.shape) >= len(sides) || v.g.hasEndedBy(ver, v.rev) {
			continue
		}
		for side, n := range [2]ObjectID{ver.object, ver.subject} {
			if typ := sides[ver.shape][side]; typ >= 0 && seen[n/64]&(1<<(n%64)) == 0 {
				seen[n/64] |= 1 << (n % 64)
				yield(typ, n)
			}
		}
	}
	return nil
}

// ObjectNames sets ids[i] to the ID string of objects[i]. The two slices must have the same length.
// For many objects, this is several times faster than calling ObjectName for each.
func (v View) ObjectNames(objects []ObjectID, ids []string) {
	for len(objects) > 0 {
		n := min(len(objects), lookupBatch)
		v.g.namesBatch(objects[:n], ids[:n])
		objects, ids = objects[n:], ids[n:]
	}
}

// namesBatch reads the ID strings of at most lookupBatch objects. It works in three passes, so that
// the cache misses of different objects overlap.
func (g *generation) namesBatch(objects []ObjectID, ids []string) {
	var names [lookupBatch]textRef
	for i, obj := range objects {
		p, at := g.objects.at(obj)
		names[i] = textRef(load(&p.headers[at+wordName]) >> (64 - textBits))
	}
	for i := range objects {
		prefetch.Line(unsafe.Pointer(&g.strings.at(names[i])[0]))
	}
	for i := range objects {
		_, ids[i] = g.strings.get(names[i])
	}
}
