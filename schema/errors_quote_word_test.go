package schema

import (
	"runtime"
	"strings"
	"testing"
)

func TestQuoteWord_ReadsOnlyTheBeginning(t *testing.T) {
	const size = 4 << 20
	for _, letter := range []string{"a", "😀"} {
		word := strings.Repeat(letter, size)
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		got := QuoteWord(word)
		runtime.ReadMemStats(&after)
		if want := `"` + strings.Repeat(letter, 80) + `"...`; got != want {
			t.Errorf("got %s, want %s", got, want)
		}
		if allocated := after.TotalAlloc - before.TotalAlloc; allocated > size {
			t.Errorf("got %d allocated bytes, want at most %d", allocated, size)
		}
	}
}
