package cli

import (
	"strings"
	"testing"
)

func TestEscaper_EscapesTextThatIsSplitAcrossWrites(t *testing.T) {
	const text = "a\x1b[2K\rb\u202ec\u2066\u009b\u2028\x7f\x9b\xe2\x80 é日本😀\t\\\n"
	const want = `a\u001b[2K\u000db\u202ec\u2066\u009b\u2028\u007f\x9b\xe2\x80 é日本😀` + "\t\\\n"
	for size := 1; size <= len(text); size++ {
		var out strings.Builder
		w := &Escaper{Raw: &out}
		for i := 0; i < len(text); i += size {
			part := text[i:min(i+size, len(text))]
			if n, err := w.Write([]byte(part)); n != len(part) || err != nil {
				t.Fatal(n, err)
			}
		}
		if out.String() != want {
			t.Errorf("parts of %d bytes: %q", size, &out)
		}
	}
}
