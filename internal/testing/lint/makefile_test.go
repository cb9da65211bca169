package lint

import (
	"go/ast"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// A renamed test would otherwise return to "make race" unnoticed, and make it minutes slower.
func TestMakefile_SkipsOnlyTestsThatExist(t *testing.T) {
	var tests []string
	for _, f := range goFiles(t) {
		for _, decl := range f.ast.Decls {
			if fn, ok := decl.(*ast.FuncDecl); ok && f.test {
				tests = append(tests, fn.Name.Name)
			}
		}
	}
	skipped := regexp.MustCompile(`(?m)^NOT_RACY := (.*)`).FindStringSubmatch(read(t, "Makefile"))[1]
	for part := range strings.SplitSeq(skipped, "|") {
		if !slices.ContainsFunc(tests, func(name string) bool { return strings.Contains(name, part) }) {
			t.Errorf("Makefile: NOT_RACY has %q, which matches no test", part)
		}
	}
}
