package lint

import (
	"go/ast"
	"go/token"
	"regexp"
	"slices"
	"strconv"
	"testing"
)

// reason looks like an error's reason: upper snake case with at least one "_".
var reason = regexp.MustCompile(`^[A-Z]+(_[A-Z]+)+$`)

func TestReasons_AreDocumented(t *testing.T) {
	documented := regexp.MustCompile(`[A-Z_]+`).FindAllString(read(t, "docs/reference/errors.md"), -1)
	for _, f := range goFiles(t) {
		if f.test || f.dir != "internal/iam" && !within(f.dir, []string{"internal/authz", "internal/api/native", "internal/api/guard"}) {
			continue
		}
		ast.Inspect(f.ast, func(n ast.Node) bool {
			lit, ok := n.(*ast.BasicLit)
			if !ok || lit.Kind != token.STRING {
				return true
			}
			text, _ := strconv.Unquote(lit.Value)
			if reason.MatchString(text) && !slices.Contains(documented, text) {
				t.Errorf("%s: reason %s is not documented: add it to error.proto or iam.Error, and run 'make proto docs'", f.line(lit), text)
			}
			return true
		})
	}
}
