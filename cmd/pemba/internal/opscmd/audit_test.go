package opscmd

import (
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/internal/audit"
)

func TestRecordText_CannotForgeLines(t *testing.T) {
	if text := recordText(&audit.Record{Kind: audit.Refused, Caller: "a\nb", Message: "c\nd"}); strings.Count(text, "\n") != 1 {
		t.Errorf("want one line: %q", text)
	}
}
