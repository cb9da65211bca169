package store

import "sync/atomic"

// A shardedTable is a hash index that splits into shards once it is large. Each shard grows on its
// own, so growing never blocks the writer for long. The top bits of a hash select the shard.
//
// There may be one writer, and readers need no lock. The zero value is an empty table.
type shardedTable struct {
	// shards is nil while the table is empty. It holds one table before the split, and tableShards
	// tables after it.
	shards atomic.Pointer[[]table]
}

const (
	shardBits   = 8
	tableShards = 1 << shardBits
	// splitSize is the number of entries at which the table is split.
	splitSize = 1 << 15
)

// shardHash returns the hash to use within a shard. It drops the top bits of h, which are the same for
// the whole shard. It also drops the lower 32 bits, because a table does not store them and split
// could not recover them.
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
