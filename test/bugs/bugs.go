// Package bugs builds pemba with deliberate bugs, to prove that the tests would catch such bugs. This
// package is not part of the supported API and may change in any version.
//
// The production code contains none of them. Instead, table.go lists edits, which one build overlay applies all
// at once. A bug stays off unless the environment variable PEMBA_FAULT names it, so one build serves all tests.
// That build also has the fault hooks of internal/system/faulty.
//
// If you change a line that an edit matches, TestEdits_MatchTheSource fails. Update the edit, and run the test
// that catches the bug.
package bugs

import (
	"fmt"
	"go/parser"
	"go/token"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/test/overlay"
	"github.com/pemba-authz/pemba/test/process"
)

// Binary returns the path of a pemba binary that has the bugs. The package's TestMain must call process.Main.
func Binary(t testing.TB) string {
	t.Helper()
	return process.Build(t, "pemba-bugs", buildFlags(t)...)
}

// RunTest runs a test of the current package with one bug turned on, and returns the output of "go test -v". A
// random test gets three minutes to find the bug.
func RunTest(t testing.TB, bug, test string) (string, error) {
	t.Helper()
	cmd := exec.Command("go", slices.Concat([]string{"test", "-vet=off", "-count=1", "-v", "-run", "^" + test + "$"}, buildFlags(t))...)
	cmd.Env = append(os.Environ(), "PEMBA_FAULT="+bug, "PEMBA_SIM=3m")
	out, err := cmd.CombinedOutput()
	return string(out), err
}

// buildFlags writes the overlay, and returns the flags that make a go command use it until the test ends.
func buildFlags(t testing.TB) []string {
	t.Helper()
	o, err := newOverlay(process.Root(t))
	if err != nil {
		t.Fatalf("%v; update test/bugs/table.go", err)
	}
	path, err := o.Write(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	return []string{"-tags", "faults", "-overlay", path}
}

// newOverlay applies all bugs to the source tree in the directory root.
func newOverlay(root string) (*overlay.Overlay, error) {
	o := overlay.New(root)
	for _, b := range table {
		for _, e := range b.edits {
			replacement := strings.ReplaceAll(e.replacement, "BUG", fmt.Sprintf("(activeBug == %q)", b.name))
			if err := o.Replace(e.file, regexp.QuoteMeta(e.text), replacement); err != nil {
				return nil, fmt.Errorf("bug %s: %w", b.name, err)
			}
			if err := addSwitch(o, root, e.file); err != nil {
				return nil, err
			}
		}
	}
	for _, file := range addedFiles {
		text, err := os.ReadFile(filepath.Join(root, "test/bugs/testdata", filepath.Base(file)))
		if err != nil {
			return nil, err
		}
		if err := o.Add(file, text); err != nil {
			return nil, err
		}
	}
	return o, nil
}

// switchSource declares what edits use to turn a bug on. It saves them from adding imports.
const switchSource = `package %s

import (
	"math/rand/v2"
	"os"
)

var activeBug = os.Getenv("PEMBA_FAULT")

func oneIn(n int) bool { return rand.IntN(n) == 0 }
`

// addSwitch adds switchSource to the package of the given file.
func addSwitch(o *overlay.Overlay, root, file string) error {
	parsed, err := parser.ParseFile(token.NewFileSet(), filepath.Join(root, file), nil, parser.PackageClauseOnly)
	if err != nil {
		return err
	}
	return o.Add(filepath.Join(filepath.Dir(file), "active_bug.go"), fmt.Appendf(nil, switchSource, parsed.Name.Name))
}
