package disk

import (
	"fmt"
	"math/rand/v2"
	"testing"
)

// trailingLog must keep at most the requested size. It may keep much less only after the log was
// truncated.
func TestTrailingLog_AgreesWithPlainSum(t *testing.T) {
	const keep, largest = 100_000, 3_000
	for _, truncate := range []bool{false, true} {
		t.Run(fmt.Sprint("truncate=", truncate), func(t *testing.T) {
			rng, tl := rand.New(rand.NewPCG(1, 2)), trailingLog{keep: keep}
			// sizes[i] is the size of the entry with index i+1.
			var sizes []int64
			written := int64(0)
			for range 10_000 {
				if truncate && rng.IntN(500) == 0 && len(sizes) > 100 {
					sizes = sizes[:len(sizes)-rng.IntN(100)]
					tl.truncate(uint64(len(sizes) + 1))
				}
				size := 1 + rng.Int64N(200)
				if rng.IntN(50) == 0 {
					size = rng.Int64N(largest)
				}
				sizes = append(sizes, size)
				tl.note(uint64(len(sizes)), written)
				written += size
				got, kept := tl.entries(uint64(len(sizes)), written), int64(0)
				for _, s := range sizes[uint64(len(sizes))-got:] {
					kept += s
				}
				if kept > keep {
					t.Fatalf("%d entries are %d bytes", got, kept)
				}
				if least := min(written, keep-keep/trailingSteps-largest); !truncate && kept < least {
					t.Fatalf("%d entries are only %d of %d bytes", got, kept, written)
				}
				if len(tl.marks) > trailingSteps+2 {
					t.Fatalf("got %d marks, want at most trailingSteps+2", len(tl.marks))
				}
			}
		})
	}
}
