package guard

import (
	"strings"
	"testing"

	"google.golang.org/grpc/mem"
)

func TestFindTenant_InAnyOrderOfFields(t *testing.T) {
	const tenant, number, text = "\x0a\x04shop", "\x10\xff\x01", "\x1a\x03abc"
	for message, want := range map[string]string{
		tenant + text:                                   "shop",
		number + text + tenant:                          "shop",
		number + text:                                   "",
		text + tenant[:4]:                               "",
		"\x1a\x7f" + tenant:                             "",
		"\x0a\x41" + strings.Repeat("a", 0x41):          "",
		strings.Repeat(text, maxSkippedFields) + tenant: "",
	} {
		// A message may arrive in several buffers.
		for cut := range len(message) {
			buffers := mem.BufferSlice{mem.SliceBuffer(message[:cut]), mem.SliceBuffer(message[cut:])}
			if got := findTenant(buffers, 1); got != want {
				t.Fatalf("%q, cut at %d: got %q, want %q", message, cut, got, want)
			}
		}
	}
}
