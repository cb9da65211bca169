package store

import (
	"unsafe"

	"github.com/pemba-authz/pemba/internal/system/prefetch"
)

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
