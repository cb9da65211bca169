package authzen_test

import (
	"net/http"
	"testing"

	"github.com/pemba-authz/pemba/server"
	"github.com/pemba-authz/pemba/test/openfgatest"
)

// TestGolden runs the files in testdata/golden. See openfgatest.RunGolden for their commands.
func TestGolden(t *testing.T) { openfgatest.RunGolden(t, "testdata/golden") }

func TestMetadata_IsAbsentWithoutAPublicURL(t *testing.T) {
	e, _ := openfgatest.Open(t, server.Config{})
	for _, path := range []string{"", "/default", "/stores/default"} {
		if r := e.Send("GET", "/.well-known/authzen-configuration"+path, "", nil); r.Status != http.StatusNotFound {
			t.Errorf("%q: got %+v, want the status 404", path, r)
		}
	}
}
