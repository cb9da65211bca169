package lint

import (
	"go/ast"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// testFunctions returns the names of the functions in test files.
func testFunctions(t *testing.T) []string {
	t.Helper()
	var tests []string
	for _, f := range goFiles(t) {
		for _, decl := range f.ast.Decls {
			if fn, ok := decl.(*ast.FuncDecl); ok && f.test {
				tests = append(tests, fn.Name.Name)
			}
		}
	}
	return tests
}

// A renamed test would otherwise return to "make race" unnoticed, and make it minutes slower.
func TestMakefile_SkipsOnlyTestsThatExist(t *testing.T) {
	tests := testFunctions(t)
	skipped := regexp.MustCompile(`(?m)^NOT_RACY := (.*)`).FindStringSubmatch(read(t, "Makefile"))[1]
	for part := range strings.SplitSeq(skipped, "|") {
		if !slices.ContainsFunc(tests, func(name string) bool { return strings.Contains(name, part) }) {
			t.Errorf("Makefile: NOT_RACY has %q, which matches no test", part)
		}
	}
}
