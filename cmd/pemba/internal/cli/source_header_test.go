package cli

import (
	"path/filepath"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/test/harness"
)

func TestSourceHeader_ReloadsItsFile(t *testing.T) {
	file := filepath.Join(t.TempDir(), "token")
	harness.WriteFile(t, file, "first\n")
	header := harness.Must(parseSourceHeaders([]string{"X-Token: @" + file}))["x-token"]
	for _, step := range []struct{ content, want string }{{"", "first"}, {"second\n", "second"}} {
		harness.WriteFile(t, file, step.content)
		header.readAt = time.Time{}
		if got := header.current(); got != step.want {
			t.Errorf("after writing %q: got %q, want %q", step.content, got, step.want)
		}
	}
}
