package store

import "testing"

func TestShardedTable_BuildEqualsInsert(t *testing.T) {
	for _, n := range []int{0, 1, 6, 7, splitSize, splitSize + 1, 3 * splitSize} {
		// Each hash occurs twice, so that equal tags do not count as equal entries.
		hashOf := func(ref uint32) uint64 { return mix(1, uint64(ref/2), 0) }
		var inserted, built shardedTable
		hashes := make([]uint32, n)
		for i := range hashes {
			hashes[i] = uint32(hashOf(uint32(i+1)) >> 32)
			inserted.insert(hashOf(uint32(i+1)), uint32(i+1))
		}
		if got := built.build(hashes, func(a, b uint32) bool { return a == b }); got != 0 {
			t.Fatalf("build of %d distinct entries reports the duplicate %d", n, got)
		}
		if got, want := built.bytes(), inserted.bytes(); got != want {
			t.Errorf("a built table of %d entries has %d bytes, want %d as after insert", n, got, want)
		}
		// The table must also continue to grow.
		built.insert(hashOf(uint32(n+1)), uint32(n+1))
		for ref := uint32(1); ref <= uint32(n+1); ref++ {
			p := built.probe(hashOf(ref))
			found := p.next()
			for found != 0 && found != ref {
				found = p.next()
			}
			if found != ref {
				t.Fatalf("a built table of %d entries lacks %d", n, ref)
			}
		}
		if got := new(shardedTable).build(hashes, func(a, b uint32) bool { return a == 4 && b == 5 }); n >= 5 && got != 5 {
			t.Errorf("build of %d entries reports the duplicate %d, want 5", n, got)
		}
	}
}
