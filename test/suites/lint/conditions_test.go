package lint

import (
	"go/ast"
	"go/parser"
	"go/token"
	"path/filepath"
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/test/harness"
)

// A reader should not need to know that && binds more tightly than ||.
func TestConditions_ThatMixAndWithOrHaveParentheses(t *testing.T) {
	fset := token.NewFileSet()
	sources(t, func(path string) {
		if !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, ".pb.go") {
			return
		}

		file := harness.Must(parser.ParseFile(fset, filepath.Join(root, path), nil, parser.SkipObjectResolution))
		for node := range ast.Preorder(file) {
			or, ok := node.(*ast.BinaryExpr)
			if ok && or.Op == token.LOR && (isBareAnd(or.X) || isBareAnd(or.Y)) {
				t.Errorf("%s:%d: the condition mixes && and ||; add parentheses, or name its parts", path, fset.Position(or.OpPos).Line)
			}
		}
	})
}

// isBareAnd reports whether e is an && expression without parentheses around it.
func isBareAnd(e ast.Expr) bool {
	and, ok := e.(*ast.BinaryExpr)
	return ok && and.Op == token.LAND
}
