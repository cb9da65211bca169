package guard

import (
	"net/http"
	"testing"

	"github.com/pemba-authz/pemba/authz"
)

func TestStatusOf_Is413OnlyForTooManyBytes(t *testing.T) {
	for e, want := range map[*authz.Error]int{tooLarge(11, 10): http.StatusRequestEntityTooLarge, tooMany("objects", 10): http.StatusBadRequest} {
		if got := statusOf(e); got != want {
			t.Errorf("%v: got the status %d, want %d", e, got, want)
		}
	}
}
