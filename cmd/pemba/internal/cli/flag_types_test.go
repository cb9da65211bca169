package cli

import (
	"testing"
)

func TestByteSize_ReadsUnitsAndWritesThemBack(t *testing.T) {
	for _, c := range []struct {
		text string
		size int64
		back string
	}{
		{"0", 0, "0B"}, {"4096", 4096, "4KiB"}, {"64MiB", 64 << 20, "64MiB"}, {"1.5GiB", 3 << 29, "1.5GiB"},
		{"1 GB", 1e9, "1000000000"}, {"10B", 10, "10B"},
	} {
		var b ByteSize
		if err := b.Set(c.text); err != nil {
			t.Errorf("%q: %v", c.text, err)
		}
		if int64(b) != c.size || b.String() != c.back {
			t.Errorf("%q is %d, written %s; want %d, %s", c.text, int64(b), b.String(), c.size, c.back)
		}
	}
	for _, text := range []string{"", "many", "-1", "1XB", "9999999TiB", "NaN"} {
		var b ByteSize
		if err := b.Set(text); err == nil {
			t.Errorf("%q is accepted as %d", text, b)
		}
	}
}
