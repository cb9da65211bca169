package main

import (
	"fmt"
	"go/ast"
	"go/build"
	"go/constant"
	"go/parser"
	"go/token"
	"go/types"
	"log"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/pemba-authz/pemba/internal/numfmt"
)

// limitReference generates the reference page for limits from the constants in the source code. The argument
// is the text of the settings page, which is used to check that every mentioned flag exists.
func limitReference(settings string) string {
	source := newSourceTree()
	var page strings.Builder
	page.WriteString(limitsIntroduction)
	for _, section := range limitSections {
		fmt.Fprintf(&page, "\n## %s\n\n", section.title)
		if section.text != "" {
			text, err := source.expand(section.text)
			if err != nil {
				log.Fatalf("%s: %v; correct the section in tools/docs/limit_table.go", section.title, err)
			}
			page.WriteString(text + "\n\n")
		}

		page.WriteString("| Item | Limit | Set by | Reason |\n|---|---|---|---|\n")
		for _, l := range section.limits {
			for _, flag := range flagName.FindAllString(l.setBy, -1) {
				if !regexp.MustCompile("(?m)^\\| `" + flag + "[ `]").MatchString(settings) {
					log.Fatalf("%s: got the flag %s, want a flag of docs/reference/settings.md", l.what, flag)
				}
			}

			value, err := source.expand(l.value)
			if err != nil {
				log.Fatalf("%s: %v; correct the row in tools/docs/limit_table.go", l.what, err)
			}
			reason := "no error"
			if l.reason != "" {
				reason = "`" + string(l.reason) + "`"
			}
			fmt.Fprintf(&page, "| %s | %s | %s | %s |\n", l.what, value, l.setBy, reason)
		}
	}
	return page.String()
}

var (
	flagName    = regexp.MustCompile(`--[a-z-]+`)
	placeholder = regexp.MustCompile(`\{(?:(bytes|percent) )?([\w/]+)\.(\w+)\}`)
)

// A sourceTree evaluates constants from the module's source code. Importing them is not an option, because
// most limits are unexported.
type sourceTree struct {
	files    *token.FileSet
	packages map[string]*types.Package
}

func newSourceTree() *sourceTree {
	return &sourceTree{files: token.NewFileSet(), packages: map[string]*types.Package{"time": timePackage()}}
}

// timePackage returns a stub of package time that has just enough to evaluate constants. The standard
// importers cannot find the real package if this program was built with -trimpath.
func timePackage() *types.Package {
	pkg := types.NewPackage("time", "time")
	duration := types.NewNamed(types.NewTypeName(token.NoPos, pkg, "Duration", nil), types.Typ[types.Int64], nil)
	pkg.Scope().Insert(duration.Obj())
	for name, d := range map[string]time.Duration{"Millisecond": time.Millisecond, "Second": time.Second, "Minute": time.Minute, "Hour": time.Hour} {
		pkg.Scope().Insert(types.NewConst(token.NoPos, pkg, name, duration, constant.MakeInt64(int64(d))))
	}
	pkg.MarkComplete()
	return pkg
}

const module = "github.com/pemba-authz/pemba/"

// Import implements types.Importer. It loads only package time and this module's hand-written packages, which
// is enough to evaluate the limits. Type errors caused by other imports are ignored.
func (s *sourceTree) Import(path string) (*types.Package, error) {
	if pkg, ok := s.packages[path]; ok {
		return pkg, nil
	}
	dir, ok := strings.CutPrefix(path, module)
	if !ok || strings.HasPrefix(dir, "proto/") {
		return nil, fmt.Errorf("package %s declares no limits", path)
	}
	found, err := build.ImportDir(dir, 0)
	if err != nil {
		return nil, err
	}
	var files []*ast.File
	for _, name := range found.GoFiles {
		file, err := parser.ParseFile(s.files, filepath.Join(found.Dir, name), nil, parser.SkipObjectResolution)
		if err != nil {
			return nil, err
		}
		files = append(files, file)
	}
	config := types.Config{Importer: s, IgnoreFuncBodies: true, Error: func(error) {}}
	s.packages[path], _ = config.Check(path, s.files, files, nil)
	return s.packages[path], nil
}

// expand replaces the placeholders in text by the values of the constants that they name.
func (s *sourceTree) expand(text string) (string, error) {
	for _, match := range placeholder.FindAllStringSubmatch(text, -1) {
		unit, dir, name := match[1], match[2], match[3]
		pkg, err := s.Import(module + dir)
		if err != nil {
			return "", err
		}
		c, ok := pkg.Scope().Lookup(name).(*types.Const)
		if !ok || c.Val().Kind() == constant.Unknown {
			return "", fmt.Errorf("package %s has no constant %s with a known value", dir, name)
		}
		text = strings.Replace(text, match[0], formatConstant(c, unit), 1)
	}
	if strings.Contains(text, "{") {
		return "", fmt.Errorf("%q has a malformed placeholder", text)
	}
	return text, nil
}

// A scale is a unit in which a number can be written.
type scale struct {
	size             int64
	singular, plural string
}

var (
	byteScales = []scale{{1 << 30, "GiB", "GiB"}, {1 << 20, "MiB", "MiB"}, {1 << 10, "KiB", "KiB"}, {1, "byte", "bytes"}}
	timeScales = []scale{
		{int64(24 * time.Hour), "day", "days"}, {int64(time.Hour), "hour", "hours"}, {int64(time.Minute), "minute", "minutes"},
		{int64(time.Second), "second", "seconds"}, {1, "ns", "ns"},
	}
)

// formatConstant formats a constant, using the largest unit that divides it evenly.
func formatConstant(c *types.Const, unit string) string {
	if unit == "percent" {
		share, _ := constant.Float64Val(c.Val())
		return fmt.Sprintf("%.0f %%", 100*share)
	}
	n, _ := constant.Int64Val(c.Val())
	var scales []scale
	switch {
	case unit == "bytes":
		scales = byteScales
	case c.Type().String() == "time.Duration":
		scales = timeScales
	default:
		return numfmt.Thousands(n)
	}
	s := scales[slices.IndexFunc(scales, func(s scale) bool { return n%s.size == 0 })]
	if n == s.size {
		return "1 " + s.singular
	}
	return numfmt.Thousands(n/s.size) + " " + s.plural
}
