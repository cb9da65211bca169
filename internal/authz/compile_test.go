package authz

import (
	"testing"

	"github.com/pemba-authz/pemba/cluster"
)

func TestWriteSchema_ExtendedLanguageNeedsLevel6(t *testing.T) {
	for level, want := range map[int]string{5: "LEVEL", 6: "ok"} {
		w := newWorldOf(t, cluster.Config{Level: level})
		for _, source := range []string{"use openfga\ndefinition user {}", "caveat small(n uint) { n < 100 }"} {
			if got := outcomeOf(t, w.trySchema(source)); got[:len(want)] != want {
				t.Errorf("level %d: %s: %s", level, source, got)
			}
		}
		w.schema("caveat cheap(price double) { price < 2.5 }\ndefinition user { relation friend: user with cheap }")
		w.touch(`user:ann#friend@user:bob[cheap:{"price":1.5}]`)
		_, err := w.Write(t.Context(), ann, WriteRequest{Updates: updates(t, Touch, `user:ann#friend@user:bob[cheap:{"price":"1.5"}]`)})
		if got := outcomeOf(t, err); got[:len(want)] != want {
			t.Errorf("level %d: a number as text: %s", level, got)
		}
	}
}
