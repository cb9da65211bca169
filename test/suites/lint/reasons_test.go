package lint

import (
	"go/ast"
	"go/token"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/proto/apierr"
)

// literalsAllowed lists the files that may contain string literals that look like error reasons.
var literalsAllowed = []string{
	"client/reasons.go",                  // is generated from the table of reasons
	"cluster/peer_failure.go",            // defines the error codes that nodes send to each other
	"cmd/pemba/internal/opscmd/serve.go", // has such a placeholder in the help of --log-level
}

// Go converts a string literal to a Reason silently, so the compiler would accept a misspelled one.
func TestReasons_AreNotLiterals(t *testing.T) {
	upperSnakeCase := regexp.MustCompile(`^[A-Z]+(_[A-Z]+)+$`)
	reportsErrors := []string{"authz", "api/guard", "api/native", "api/openfga", "api/spicedb", "client"}
	for _, f := range goFiles(t) {
		if f.test || within(f.dir, []string{"proto/apierr", "examples", "proto"}) || slices.Contains(literalsAllowed, f.path) {
			continue
		}
		isStrict := f.dir == "iam" || within(f.dir, reportsErrors)
		ast.Inspect(f.ast, func(n ast.Node) bool {
			if lit, ok := n.(*ast.BasicLit); ok && lit.Kind == token.STRING {
				text, _ := strconv.Unquote(lit.Value)
				if apierr.Reason(text).IsKnown() || (isStrict && upperSnakeCase.MatchString(text)) {
					t.Errorf("%s: got the literal %s, want a constant from proto/apierr/table.go", f.line(lit), lit.Value)
				}
			}
			return true
		})
	}
}

// Every error reason must be used, so that the reference documents no error that cannot occur.
func TestReasons_AreUsed(t *testing.T) {
	used := map[string]bool{}
	for _, f := range goFiles(t) {
		if f.test || f.path == "client/reasons.go" {
			continue
		}
		ast.Inspect(f.ast, func(n ast.Node) bool {
			switch n := n.(type) {
			case *ast.SelectorExpr:
				if pkg, ok := n.X.(*ast.Ident); ok && pkg.Name == "apierr" {
					used[strings.ToUpper(n.Sel.Name)] = true
				}
			case *ast.Ident:
				if name, ok := strings.CutPrefix(n.Name, "Reason"); ok && within(f.dir, []string{"client"}) {
					used[strings.ToUpper(name)] = true
				}
			}
			return true
		})
	}
	for _, section := range apierr.Sections() {
		for _, entry := range section.Entries {
			if !used[strings.ReplaceAll(string(entry.Reason), "_", "")] {
				t.Errorf("no code uses the reason %s: delete it from proto/apierr/table.go and run 'make docs'", entry.Reason)
			}
		}
	}
}

// The console is written in TypeScript and cannot use the Go constants, so this test checks that
// the error reasons in its source exist.
func TestReasons_OfTheConsoleExist(t *testing.T) {
	comparison := regexp.MustCompile(`\.reason [!=]== "(\w+)"`)
	found := 0
	sources(t, func(path string) {
		if !strings.HasPrefix(path, "api/console/web/src/") {
			return
		}
		for _, match := range comparison.FindAllStringSubmatch(read(t, path), -1) {
			found++
			if !apierr.Reason(match[1]).IsKnown() {
				t.Errorf("%s: got the reason %s, want one of proto/apierr/table.go", path, match[1])
			}
		}
	})
	if found == 0 {
		t.Error("got no comparison of a reason in the console, want some")
	}
}
