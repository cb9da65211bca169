package lint

import (
	"go/ast"
	"slices"
	"strings"
	"testing"
)

func TestTenantNames_AreInterpretedInOnePlace(t *testing.T) {
	for _, f := range goFiles(t) {
		// Skip the schema and its oracle, where a leading "_" marks a private permission instead of a
		// reserved tenant.
		if f.test || slices.Contains([]string{"internal/tenantname", "schema", "test/oracletest"}, f.dir) {
			continue
		}
		ast.Inspect(f.ast, func(n ast.Node) bool {
			call, isCall := n.(*ast.CallExpr)
			if !isCall || len(call.Args) != 2 {
				return true
			}
			function, isSelector := call.Fun.(*ast.SelectorExpr)
			if !isSelector || !slices.Contains([]string{"HasPrefix", "CutPrefix", "TrimPrefix"}, function.Sel.Name) {
				return true
			}
			literal, isLiteral := call.Args[1].(*ast.BasicLit)
			constant, isConstant := call.Args[1].(*ast.SelectorExpr)
			isPrefix := isLiteral && (literal.Value == `"_"` || strings.HasPrefix(literal.Value, `"_restoring`))
			if isPrefix || (isConstant && constant.Sel.Name == "RestoringPrefix") {
				t.Errorf("%s looks at how the name of a tenant begins; use tenantname.Name", f.line(call))
			}
			return true
		})
	}
}
