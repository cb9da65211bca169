package store

import (
	"unsafe"

	"github.com/pemba-authz/pemba/internal/system/prefetch"
)

// ObjectNames stores the IDs of nodes in ids, which has the same length. For many
// nodes it takes a fraction of the time of NodeName.
func (v View) ObjectNames(nodes []ObjectID, ids []string) {
	for len(nodes) > 0 {
		n := min(len(nodes), lookupBatch)
		v.g.namesBatch(nodes[:n], ids[:n])
		nodes, ids = nodes[n:], ids[n:]
	}
}

// namesBatch reads the names of at most lookupBatch nodes.
func (g *generation) namesBatch(nodes []ObjectID, ids []string) {
	var names [lookupBatch]textRef
	for i, n := range nodes {
		p, at := g.nodes.at(n)
		names[i] = textRef(load(&p.records[at+wordName]) >> (64 - textBits))
	}
	for i := range nodes {
		prefetch.Line(unsafe.Pointer(&g.strings.at(names[i])[0]))
	}
	for i := range nodes {
		_, ids[i] = g.strings.get(names[i])
	}
}
