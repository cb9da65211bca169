package lint

import (
	"go/ast"
	"path"
	"slices"
	"strings"
	"testing"
)

// supported lists the packages whose API other modules can rely on. It does not cover the packages below them.
var supported = []string{
	"client", "tuple", "server", "server/pembatest", "replica", "iam/iamclient", "proto/pemba/v1", "proto/pemba/iam/v1",
}

func isSupported(dir string) bool { return slices.Contains(supported, dir) }

// The notice must be in the first paragraph, because many readers and tools see no more than that.
func TestAPI_OtherPackagesSayThatTheyMayChange(t *testing.T) {
	const notice = "This package is not part of the supported API and may change in any version."
	hasNotice := map[string]bool{}
	// goFiles omits generated files, and a package may have no others.
	sources(t, func(file string) {
		if strings.HasSuffix(file, ".pb.go") {
			hasNotice[path.Dir(file)] = false
		}
	})
	for _, f := range goFiles(t) {
		if !f.test && f.ast.Name.Name != "main" {
			firstParagraph, _, _ := strings.Cut(f.ast.Doc.Text(), "\n\n")
			hasNotice[f.dir] = hasNotice[f.dir] || strings.Contains(strings.ReplaceAll(firstParagraph, "\n", " "), notice)
		}
	}
	for dir, ok := range hasNotice {
		if !ok && !isSupported(dir) && !isInternal(dir) {
			t.Errorf("the first paragraph of the comment of package %s must say: %s", dir, notice)
		}
	}
}

// The API of a supported package must not mention types of unsupported packages, because other
// modules cannot or should not import those. A type is exempt if a supported package has an alias for it.
func TestAPI_SupportedPackagesNeedNoOthers(t *testing.T) {
	for _, f := range goFiles(t) {
		if f.test || !isSupported(f.dir) {
			continue
		}
		unsupported := map[string]bool{}
		for _, spec := range f.ast.Imports {
			dir, own := strings.CutPrefix(strings.Trim(spec.Path.Value, `"`), module+"/")
			name := path.Base(dir)
			if spec.Name != nil {
				name = spec.Name.Name
			}
			unsupported[name] = own && !isSupported(dir)
		}
		var visit func(ast.Node) bool
		visit = func(n ast.Node) bool {
			switch n := n.(type) {
			case *ast.FuncDecl:
				if n.Name.IsExported() && (n.Recv == nil || isExportedType(n.Recv.List[0].Type)) {
					ast.Inspect(n.Type, visit)
				}
				return false
			case *ast.TypeSpec:
				return n.Name.IsExported() && !n.Assign.IsValid()
			case *ast.StructType:
				for _, field := range n.Fields.List {
					if len(field.Names) == 0 || field.Names[0].IsExported() {
						ast.Inspect(field.Type, visit)
					}
				}
				return false
			case *ast.ValueSpec:
				return false
			case *ast.SelectorExpr:
				if pkg, ok := n.X.(*ast.Ident); ok && unsupported[pkg.Name] {
					t.Errorf("%s: the API uses %s.%s; use an alias or a plain type", f.line(n), pkg.Name, n.Sel.Name)
				}
			}
			return true
		}
		ast.Inspect(f.ast, visit)
	}
}

func isInternal(dir string) bool { return strings.Contains("/"+dir+"/", "/internal/") }

func isExportedType(e ast.Expr) bool {
	if pointer, ok := e.(*ast.StarExpr); ok {
		e = pointer.X
	}
	name, ok := e.(*ast.Ident)
	return ok && name.IsExported()
}
