package store

import (
	"math/rand/v2"
	"testing"
)

// TestTable_FindsAllWhileItGrows inserts hashes that often collide in both their tag and their slot.
func TestTable_FindsAllWhileItGrows(t *testing.T) {
	const seed, n = 1, 2000
	r := rand.New(rand.NewPCG(seed, seed))
	hashes := []uint64{0}
	var x table
	for ref := uint32(1); ref <= n; ref++ {
		h := r.Uint64()
		switch ref % 4 {
		case 0:
			h = hashes[r.IntN(len(hashes))]
		case 1:
			// These hashes belong at the end of the table, where a search wraps around.
			h |= 0xfffffff0 << 32
		}
		hashes = append(hashes, h)
		x.insert(h, ref)
		if ref&(ref-1) != 0 && ref != n {
			continue
		}
		for i, h := range hashes[1:] {
			if !x.has(h, uint32(i+1)) {
				t.Fatalf("seed %d: reference %d of %d is not found", seed, i+1, ref)
			}
		}
	}
	if slots := len(*x.slots.Load()); n*3 < slots {
		t.Errorf("got %d slots for %d entries, want at most three per entry", slots, n)
	}
}

func (t *table) has(h uint64, want uint32) bool {
	p := t.probe(h)
	for ref := p.next(); ref != 0; ref = p.next() {
		if ref == want {
			return true
		}
	}
	return false
}

func TestTable_ReplaceFindsTheRightOneOfEqualHashes(t *testing.T) {
	var x table
	for ref := uint32(1); ref <= 5; ref++ {
		x.insert(1<<63, ref)
	}
	x.replace(1<<63, 3, 9)
	for ref, want := range map[uint32]bool{1: true, 2: true, 3: false, 4: true, 5: true, 9: true} {
		if x.has(1<<63, ref) != want {
			t.Errorf("reference %d is there: %v", ref, !want)
		}
	}
}

func TestTable_EmptyFindsNothing(t *testing.T) {
	var x table
	if x.has(1, 0) || new(shardedTable).has(1, 0) {
		t.Fatal("got an entry from an empty table, want none")
	}
}

// TestShardedTable_FindsAllWhileItGrows inserts enough entries to make the table split into shards.
func TestShardedTable_FindsAllWhileItGrows(t *testing.T) {
	const seed, n = 1, 3 * splitSize
	r := rand.New(rand.NewPCG(seed, seed))
	hashes := []uint64{0}
	var x shardedTable
	for ref := uint32(1); ref <= n; ref++ {
		h := r.Uint64()
		if ref%4 == 0 {
			h = hashes[r.IntN(len(hashes))]
		}
		hashes = append(hashes, h)
		x.insert(h, ref)
		if ref != splitSize && ref != splitSize+1 && ref != n {
			continue
		}
		for i, h := range hashes[1:] {
			if !x.has(h, uint32(i+1)) {
				t.Fatalf("seed %d: reference %d of %d is not found", seed, i+1, ref)
			}
		}
	}
	x.replace(hashes[5], 5, n+1)
	if x.has(hashes[5], 5) || !x.has(hashes[5], n+1) {
		t.Fatalf("after replace: has the old reference: %v, want false; has the new one: %v, want true", x.has(hashes[5], 5), x.has(hashes[5], n+1))
	}
}

func (t *shardedTable) has(h uint64, want uint32) bool {
	p := t.probe(h)
	for ref := p.next(); ref != 0; ref = p.next() {
		if ref == want {
			return true
		}
	}
	return false
}
