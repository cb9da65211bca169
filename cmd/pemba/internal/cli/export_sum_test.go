package cli

import (
	"io"
	"strings"
	"testing"
)

func TestIsExport_RejectsLinesThatNoChecksumCovers(t *testing.T) {
	const ban = "doc:a#banned@user:ann\n"
	export := ExportBegin + "\n" + NewExportSum().End() + "\n"
	for text, want := range map[string]bool{
		export:                           true,
		export + "\n":                    true,
		ban + export:                     false,
		export + ban:                     false,
		export + ban + export:            false,
		export + ban + exportEnd + "0\n": false,
		ExportBegin + "\n" + ban:         false,
	} {
		if got := IsExport(io.NewSectionReader(strings.NewReader(text), 0, int64(len(text)))); got != want {
			t.Errorf("IsExport(%q) = %t, want %t", text, got, want)
		}
	}
}
