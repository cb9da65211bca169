package store

import "unsafe"

// Memory breaks down the memory used by all tenants' tuples, in bytes. It includes space that is allocated
// but still unused, which the operating system may not have committed yet. It excludes records and request
// outcomes; see Store.Size.
type Memory struct {
	// Versions is the memory of the tuple versions.
	Versions int64
	// Metadata is the memory of deletions, expiries, caveat references and tuple set counters.
	Metadata int64
	// TupleSets is the memory of the pages and big tuple sets, which index the tuples by object and by
	// subject.
	TupleSets int64
	// Spare is the part of TupleSets that is allocated but unused.
	Spare int64
	// Names is the memory of the ID strings and the caveat contexts.
	Names int64
	// Index is the memory used by the object name, pair, live and expiry indexes.
	Index int64
	// Changes is the memory of the change logs and timelines.
	Changes int64
	// Copies is the memory of unfinished compactions.
	Copies int64
}

// Total returns the sum of all parts. It counts Spare only once, as part of TupleSets.
func (m *Memory) Total() int64 {
	return m.Versions + m.Metadata + m.TupleSets + m.Names + m.Index + m.Changes + m.Copies
}

// wordBytes is the size of a 64-bit word or a pointer.
const wordBytes = 8

// add adds the memory of g to m.
func (m *Memory) add(g *generation) {
	m.Versions += g.versions.bytes()
	m.Metadata += g.metas.bytes() + g.counts.bytes() + g.caveats.bytes() + g.owners.marks.bytes()
	m.TupleSets += g.objects.bytes() + g.bigTupleSets.bytes()
	for i := uint32(1); i <= g.bigTupleSets.len(); i++ {
		m.TupleSets += int64(len(*g.bigTupleSets.at(i).chunks.Load())) * int64(unsafe.Sizeof(bigChunk{}))
	}
	m.Spare += wordBytes * int64(g.objects.unused)
	m.Names += g.strings.bytes()
	m.Index += g.objectIndex.bytes() + g.pairs.bytes() + wordBytes*int64(cap(g.expiries))
	m.Index += g.live.nodes.bytes() + paramBytes*int64(len(g.params))
	m.Changes += g.log.creations.bytes() + g.log.changes.bytes()
	m.Changes += g.timeline.seconds.bytes() + int64(unsafe.Sizeof(hourMark{}))*int64(cap(g.timeline.hours))
	if h := g.compaction; h != nil {
		m.Copies += h.bytes()
	}
}

// bytes returns the memory that the unfinished compaction has allocated so far.
func (cp *compaction) bytes() int64 {
	var m Memory
	m.add(cp.to)
	return m.Total() + cp.versions.bytes() + cp.objects.bytes() + cp.records.bytes()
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

// unusedBytes returns the free space in the last chunk, in bytes.
func (s *slab[T]) unusedBytes() int64 {
	var e T
	return s.bytes() - int64(s.len())*int64(unsafe.Sizeof(e))
}

// bytes returns the allocated size.
func (a *arena) bytes() int64 {
	n := a.chunks.bytes()
	if overflow := a.overflow.Load(); overflow != nil {
		n += int64(len(*overflow)) * textUnit << maxChunkBits
	}
	return n
}

// unusedBytes returns the free space in the last chunk, in bytes.
func (a *arena) unusedBytes() int64 {
	if a.used == 0 {
		return 0
	}
	_, unit, units := textRef(a.used).locate()
	return int64(units-unit-1) * textUnit
}

func (t *objectTable) bytes() (n int64) {
	if t.dir.Load() == nil {
		return 0
	}
	for i := range *t.dir.Load() {
		n += wordBytes
		if p := (*t.dir.Load())[i].Load(); p != nil {
			n += int64(unsafe.Sizeof(*p)) + wordBytes*int64(len(p.headers)+len(p.body))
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
