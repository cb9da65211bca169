package lint

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/test/harness"
)

// root is the path of the repository's root, relative to this package.
const root = "../../.."

// module is the product's module path.
const module = "github.com/pemba-authz/pemba"

// outsideProduct lists the directories of the build tools and of the Go modules for tests and examples.
var outsideProduct = []string{"bench/peers", "api/iam/sdktest", "examples/instancegroups", "tools"}

// A goFile is one parsed file of the product's module.
type goFile struct {
	path string // relative to the repository's root, with slashes
	dir  string // the package's directory, "." for the root
	test bool   // whether the file's name ends in _test.go
	fset *token.FileSet
	ast  *ast.File
}

// imports returns the import paths of f.
func (f goFile) imports() []string {
	var paths []string
	for _, spec := range f.ast.Imports {
		path, _ := strconv.Unquote(spec.Path.Value)
		paths = append(paths, path)
	}
	return paths
}

// line returns where n begins, as path:line.
func (f goFile) line(n ast.Node) string {
	return f.path + ":" + strconv.Itoa(f.fset.Position(n.Pos()).Line)
}

// within reports whether dir is one of dirs or below one of them.
func within(dir string, dirs []string) bool {
	for _, d := range dirs {
		if dir == d || strings.HasPrefix(dir, d+"/") {
			return true
		}
	}
	return false
}

// sources calls visit with the path of every source file in the repository. It skips build output,
// dependencies, hidden directories and test data.
func sources(t *testing.T, visit func(path string)) {
	t.Helper()
	err := filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		rel, _ := filepath.Rel(root, path)
		rel = filepath.ToSlash(rel)
		hidden := strings.HasPrefix(d.Name(), ".") && rel != "." && rel != ".ci"
		skipped := slices.Contains([]string{"bin", "dist"}, rel) || slices.Contains([]string{"testdata", "node_modules", "pemba-data"}, d.Name())
		if d.IsDir() && (hidden || skipped) {
			return filepath.SkipDir
		}
		if !d.IsDir() {
			visit(rel)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

// parsedFiles caches the result of goFiles. The tests of this package do not run in parallel.
var parsedFiles []goFile

// goFiles returns the parsed Go files of the product. It skips generated files and the build tools.
func goFiles(t *testing.T) []goFile {
	t.Helper()
	if parsedFiles != nil {
		return parsedFiles
	}
	var files []goFile
	fset := token.NewFileSet()
	sources(t, func(path string) {
		if !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, ".pb.go") || within(path, outsideProduct) {
			return
		}
		parsed, err := parser.ParseFile(fset, filepath.Join(root, path), nil, parser.ParseComments)
		if err != nil {
			t.Fatal(err)
		}
		files = append(files, goFile{
			path: path,
			dir:  filepath.ToSlash(filepath.Dir(path)),
			test: strings.HasSuffix(path, "_test.go"),
			fset: fset,
			ast:  parsed,
		})
	})
	parsedFiles = files
	return files
}

// read returns the text of a source file.
func read(t *testing.T, path string) string {
	t.Helper()
	data := harness.ReadFile(t, filepath.Join(root, path))
	return data
}

// The DESIGN.md of each large package has a table that assigns every source file to a topic.
func TestDesignPages_ListEveryFile(t *testing.T) {
	for _, dir := range []string{"store", "authz", "iam", "graph"} {
		_, section, _ := strings.Cut(read(t, dir+"/DESIGN.md"), "\n## Files\n")
		section, _, _ = strings.Cut(section, "\n## ")
		topics := map[string]int{}
		for _, m := range regexp.MustCompile("`([\\w*]+\\.go)`").FindAllStringSubmatch(section, -1) {
			files := harness.Must(filepath.Glob(filepath.Join(root, dir, m[1])))
			if len(files) == 0 {
				t.Errorf("%s/DESIGN.md lists %s, which matches no file", dir, m[1])
			}
			for _, file := range files {
				topics[file]++
			}
		}
		for _, file := range harness.Must(filepath.Glob(filepath.Join(root, dir, "*.go"))) {
			if n := topics[file]; n != 1 && !strings.HasSuffix(file, "_test.go") {
				t.Errorf("the table in %s/DESIGN.md lists %s %d times, want once", dir, filepath.Base(file), n)
			}
		}
	}
}
