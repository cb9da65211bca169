package store

import "unsafe"

// Memory is the memory, in bytes, that the tuples of all tenants take. It
// includes allocated space that has not been used yet, for which the system may
// not have provided memory. Records and request outcomes are not included; see Store.Size.
type Memory struct {
	Facts   int64 // tuple versions in the order of their creation
	Extras  int64 // deletions, caveats, expiries
	Rows    int64 // nodes' records, and the rows in both directions
	Spare   int64 // the unused part of Rows
	Names   int64 // IDs and caveat contexts
	Index   int64 // from names to nodes, to the tuples of long rows, and to those that expire
	Changes int64 // change logs
	Copies  int64 // unfinished compactions
}

func (m *Memory) Total() int64 {
	return m.Facts + m.Extras + m.Rows + m.Names + m.Index + m.Changes + m.Copies
}

func (m *Memory) add(g *generation) {
	m.Facts += g.facts.bytes()
	m.Extras += g.extras.bytes() + g.counts.bytes() + g.caveats.bytes()
	m.Rows += g.nodes.bytes() + g.bigRows.bytes()
	for i := uint32(1); i <= g.bigRows.len(); i++ {
		m.Rows += int64(len(*g.bigRows.at(i).chunks.Load())) * int64(unsafe.Sizeof(bigChunk{}))
	}
	m.Spare += 8 * int64(g.nodes.unused)
	m.Names += g.strings.bytes()
	m.Index += g.nodeIndex.bytes() + g.pairs.bytes() + 8*int64(cap(g.expiries))
	m.Changes += g.log.creations.bytes() + g.log.changes.bytes() + g.timeline.seconds.bytes() + 8*int64(cap(g.timeline.hours))
	if h := g.compaction; h != nil {
		m.Copies += h.bytes()
	}
}

// bytes returns the memory of the copy so far.
func (h *compaction) bytes() int64 {
	var m Memory
	m.add(h.to)
	return m.Total() + h.facts.bytes() + h.nodes.bytes() + h.records.bytes()
}

// bytes returns the allocated size.
func (c *chunks[T]) bytes() (n int64) {
	var e T
	for _, chunk := range c.inner {
		n += int64(len(chunk))
	}
	if outer := c.outer.Load(); outer != nil {
		for _, chunk := range outer {
			n += int64(len(chunk))
		}
	}
	return n * int64(unsafe.Sizeof(e))
}

func (t *nodes) bytes() (n int64) {
	if t.dir.Load() == nil {
		return 0
	}
	for i := range *t.dir.Load() {
		n += 8
		if p := (*t.dir.Load())[i].Load(); p != nil {
			n += int64(unsafe.Sizeof(*p)) + 8*int64(len(p.records)+len(p.body))
		}
	}
	return n
}

func (q *queue[T]) bytes() (n int64) {
	var e T
	for _, c := range q.chunks {
		n += int64(cap(c)) * int64(unsafe.Sizeof(e))
	}
	return n
}
