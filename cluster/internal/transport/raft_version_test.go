package transport

import (
	"slices"
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/test/harness"
)

// This package and package disk rely on behavior that the Raft libraries do not promise. A change in that
// behavior may break safety without failing another test, so every new version needs a review.
func TestRaft_HasTheReviewedVersion(t *testing.T) {
	reviewed := []string{"github.com/hashicorp/raft v1.7.3", "github.com/hashicorp/raft-boltdb/v2 v2.3.1"}
	text := harness.ReadFile(t, "../../../go.mod")
	// The search also finds replace directives.
	var got []string
	for line := range strings.Lines(text) {
		if strings.Contains(line, "github.com/hashicorp/raft") {
			got = append(got, strings.TrimSpace(line))
		}
	}
	if !slices.Equal(got, reviewed) {
		t.Errorf("go.mod has %q, want %q; review each row of \"Internals of hashicorp/raft\" in cluster/DESIGN.md, run \"make sim\", and then update this test",
			got, reviewed)
	}
}
