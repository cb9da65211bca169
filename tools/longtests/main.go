// Command longtests prints "go test" arguments that select the tests affected by -short. CI runs these tests
// after "make test", which has already run all other tests in full. Run it in the repository's root.
//
// It selects the tests that refer to testing.Short, directly or through other declarations. It matches names
// without type information, so it may select a test needlessly.
package main

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"log"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// A set holds identifiers.
type set = map[string]bool

// references maps each name declared in a package to the identifiers that its declaration uses.
type references map[string]set

var testName = regexp.MustCompile(`^(Test|Fuzz|Example)`)

func main() {
	// Each line has a package's path, its directory, its imports and its files.
	const format = `{{.ImportPath}};{{.Dir}};{{join .Imports " "}};{{join .GoFiles " "}};{{join .TestGoFiles " "}} {{join .XTestGoFiles " "}}`
	list := exec.Command("go", "list", "-f", format, "work")
	list.Stderr = os.Stderr
	out, err := list.Output()
	if err != nil {
		log.Fatalf("list packages: %v", err)
	}

	helpers := references{}
	packages := map[string]references{}
	for line := range strings.Lines(string(out)) {
		fields := strings.Split(line, ";")
		path, dir, imports, files, testFiles := fields[0], fields[1], fields[2], fields[3], fields[4]
		packages[path] = references{}
		packages[path].addFiles(dir, testFiles)
		if slices.Contains(strings.Fields(imports), "testing") {
			helpers.addFiles(dir, files)
		}
	}

	shared := helpers.reaching(set{"Short": true})
	var paths, tests []string
	for _, path := range slices.Sorted(maps.Keys(packages)) {
		if found := packages[path].testsReaching(shared); len(found) > 0 {
			paths = append(paths, path)
			tests = append(tests, found...)
		}
	}
	fmt.Printf("-run=^(%s)$\n%s\n", strings.Join(tests, "|"), strings.Join(paths, "\n"))
}

// addFiles adds the declarations from some files in dir. The file names are separated by spaces.
func (r references) addFiles(dir, names string) {
	for name := range strings.FieldsSeq(names) {
		file, err := parser.ParseFile(token.NewFileSet(), filepath.Join(dir, name), nil, parser.SkipObjectResolution)
		if err != nil {
			log.Fatal(err)
		}
		ast.Inspect(file, func(n ast.Node) bool {
			switch n := n.(type) {
			case *ast.FuncDecl:
				r.add(n.Name.Name, n)
				return false
			case *ast.ValueSpec:
				for _, name := range n.Names {
					r.add(name.Name, n)
				}
				return false
			}
			return true
		})
	}
}

func (r references) add(name string, declaration ast.Node) {
	if r[name] == nil {
		r[name] = set{}
	}
	for n := range ast.Preorder(declaration) {
		if identifier, ok := n.(*ast.Ident); ok {
			r[name][identifier.Name] = true
		}
	}
}

// reaching returns the targets and all names that refer to them, directly or indirectly.
func (r references) reaching(targets set) set {
	found := maps.Clone(targets)
	for queue := slices.Collect(maps.Keys(targets)); len(queue) > 0; queue = queue[1:] {
		for name, used := range r {
			if used[queue[0]] && !found[name] {
				found[name] = true
				queue = append(queue, name)
			}
		}
	}
	return found
}

// testsReaching returns the sorted names of the tests that refer to any target, directly or indirectly. If
// TestMain or init refers to a target, it returns all tests.
func (r references) testsReaching(targets set) (tests []string) {
	found := r.reaching(targets)
	for _, name := range slices.Sorted(maps.Keys(r)) {
		if testName.MatchString(name) && (found[name] || found["TestMain"] || found["init"]) {
			tests = append(tests, name)
		}
	}
	return tests
}
