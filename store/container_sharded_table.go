package store

import "sync/atomic"

// A shardedTable is a hash index that splits into shards once it is large. Each shard grows on its
// own, so growing never blocks the writer for long. The top bits of a hash select the shard.
//
// There may be one writer, and readers need no lock. The zero value is an empty table.
type shardedTable struct {
	// shards is nil while the table is empty. A small table has a single shard. At splitSize entries, it is
	// split into tableShards shards.
	shards atomic.Pointer[[]table]
}

const (
	shardBits   = 8
	tableShards = 1 << shardBits
	// splitSize is the number of entries at which the table is split.
	splitSize = 1 << 15
)

// shardHash returns the hash to use within a shard. It drops the top bits of h, which only select the shard.
// It also drops the lower 32 bits. Tables do not store those bits, so they are not available when a table is
// split.
func shardHash(h uint64) uint64 { return h >> 32 << (32 + shardBits) }

func (t *shardedTable) probe(h uint64) probe {
	switch p := t.shards.Load(); {
	case p == nil:
		return probe{slots: &noSlots}
	case len(*p) == 1:
		return (*p)[0].probe(h)
	default:
		return (*p)[h>>(64-shardBits)].probe(shardHash(h))
	}
}

// shard returns the table that is responsible for h, and the hash to use in that table. It creates or
// splits the shards if necessary, so only the writer may call it.
func (t *shardedTable) shard(h uint64) (*table, uint64) {
	p := t.shards.Load()
	if p == nil {
		p = &[]table{{}}
		t.shards.Store(p)
	}
	if len(*p) == 1 && (*p)[0].used == splitSize {
		p = split(&(*p)[0])
		t.shards.Store(p)
	}
	if len(*p) == 1 {
		return &(*p)[0], h
	}
	return &(*p)[h>>(64-shardBits)], shardHash(h)
}

func (t *shardedTable) insert(h uint64, ref uint32) {
	part, h := t.shard(h)
	part.insert(h, ref)
}

func (t *shardedTable) replace(h uint64, old, ref uint32) {
	part, h := t.shard(h)
	part.replace(h, old, ref)
}

// split distributes the entries of a table over tableShards new tables.
func split(one *table) *[]table {
	parts := make([]table, tableShards)
	slots := *one.slots.Load()
	for i := range slots {
		if s := slots[i].Load(); s != 0 {
			h := s >> 32 << 32
			parts[h>>(64-shardBits)].insert(shardHash(h), uint32(s))
		}
	}
	return &parts
}

// build fills an empty table in bulk. It inserts the references 1 through len(hashes), where hashes[i] is the
// upper half of the hash for reference i+1. If isEqual reports that two entries are duplicates, build stops
// and returns the later one. Otherwise it returns 0.
//
// This is several times faster than calling insert, because no shard has to grow, and each shard is filled
// while it is in the CPU cache.
func (t *shardedTable) build(hashes []uint32, isEqual func(a, b uint32) bool) (duplicate uint32) {
	bits := 0
	if len(hashes) > splitSize {
		bits = shardBits
	}

	// Group the entries by shard with a counting sort. Afterward, ends[i] is the index at which shard i ends.
	ends := make([]int, 1<<bits+1)
	for _, h := range hashes {
		ends[h>>(32-bits)+1]++
	}
	for i := range 1 << bits {
		ends[i+1] += ends[i]
	}
	sorted := make([]uint64, len(hashes))
	for i, h := range hashes {
		end := &ends[h>>(32-bits)]
		sorted[*end] = uint64(h<<bits)<<32 | uint64(i+1)
		*end++
	}

	shards := make([]table, 1<<bits)
	for i, start := 0, 0; i < len(shards) && duplicate == 0; i++ {
		duplicate = shards[i].build(sorted[start:ends[i]], isEqual)
		start = ends[i]
	}
	t.shards.Store(&shards)
	return duplicate
}

// bytes returns the size of the slots.
func (t *shardedTable) bytes() (n int64) {
	p := t.shards.Load()
	if p == nil {
		return 0
	}
	for i := range *p {
		if slots := (*p)[i].slots.Load(); slots != nil {
			n += 8 * int64(len(*slots))
		}
	}
	return n
}
