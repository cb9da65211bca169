package main

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/test/harness"
)

// wholeExport returns the output of "pemba tuple export" for the given lines of tuples.
func wholeExport(tuples string) string {
	sum := cli.NewExportSum()
	fmt.Fprint(sum, tuples)
	return cli.ExportBegin + "\n" + tuples + sum.End() + "\n"
}

// TestImport_RejectsAnExportThatIsTruncated truncates an export at every byte. Importing the truncated file
// must write nothing, not even its complete lines, because a missing line may be a ban.
func TestImport_RejectsAnExportThatIsTruncated(t *testing.T) {
	if testing.Short() {
		t.Skip("runs a command for each byte of an export")
	}
	tuples := "doc:a#viewer@user:bobby\ndoc:a#banned@user:bob\n"
	all := wholeExport(tuples)
	s := newImporter()
	addr := serveImporter(t, s)
	name := filepath.Join(t.TempDir(), "all")
	// An export that lacks only its last newline is still complete.
	for n := range len(all) - 1 {
		harness.WriteFile(t, name, all[:n])
		code, _, stderr := pemba("", "import", name, "--addr", addr)
		if len(s.stored) > 0 || (n > len(cli.ExportBegin) && code != cli.ExitError) {
			t.Fatalf("cut to %q: status %d, %s, %v", all[:n], code, stderr, s.stored)
		}
	}
	code, _, stderr := pemba(all[:strings.Index(all, "// end")], "import", "-", "--addr", addr)
	want := "pemba: line 3: the export is truncated: its last line is missing; export again or, if you edited it, delete line 1\n"
	if code != cli.ExitError || stderr != want || len(s.stored) > 0 {
		t.Errorf("standard input: status %d, %s, %v", code, stderr, s.stored)
	}
	harness.WriteFile(t, name, all)
	for _, from := range []string{name, "-"} {
		clear(s.stored)
		if code, _, stderr := pemba(all, "import", from, "--addr", addr); code != cli.ExitOK || len(s.stored) != 2 {
			t.Errorf("%s: status %d, %s, %v", from, code, stderr, s.stored)
		}
	}
}

func TestImport_TakesAnEditedExportWithoutItsFirstLine(t *testing.T) {
	s := newImporter()
	addr := serveImporter(t, s)
	a, b := wholeExport("doc:a#viewer@user:ann\ndoc:b#viewer@user:ann\n"), wholeExport("doc:c#viewer@user:ann\n")
	for _, c := range []struct {
		name, text string
		// stored is 0 if the input is rejected.
		stored int
	}{
		{"one after the other", a + b, 3},
		{"with a note and Windows' newlines", strings.ReplaceAll(strings.Replace(a, "doc:b", "// a note\n\ndoc:b", 1), "\n", "\r\n"), 2},
		{"edited", strings.Replace(a, "doc:a", "doc:x", 1), 0},
		{"edited, without its first line", strings.TrimPrefix(strings.Replace(a, "doc:a", "doc:x", 1), cli.ExportBegin+"\n"), 2},
		{"the first of two is cut off", a[:strings.Index(a, "// end")] + b, 0},
		{"the second of two is cut off", a + b[:strings.Index(b, "// end")], 0},
	} {
		clear(s.stored)
		code, _, stderr := pemba(c.text, "import", "-", "--addr", addr)
		if (code == cli.ExitOK) != (c.stored > 0) || len(s.stored) != c.stored ||
			(code != cli.ExitOK && !strings.Contains(stderr, "if you edited it, delete line ")) {
			t.Errorf("%s: status %d, %s, %v", c.name, code, stderr, s.stored)
		}
	}
}
