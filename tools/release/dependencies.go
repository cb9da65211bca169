package main

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	cdx "github.com/CycloneDX/cyclonedx-go"
)

const (
	noticesName     = "THIRD_PARTY_NOTICES.txt"
	consoleLicenses = "api/console/static/licenses.txt"
)

// A module is a Go module, or the standard library, that contributes packages to a program.
type module struct {
	version, dir string
	// dirs lists where to look for license files: the directories of the linked packages, and all their
	// parents. The paths are relative to the module's root.
	dirs map[string]bool
}

// dependencies maps module paths to modules.
type dependencies map[string]*module

// findDependencies returns all modules that are linked into the programs.
func findDependencies(programs []program) (dependencies, error) {
	version, err := programs[0].goCommand("env", "GOVERSION")
	if err != nil {
		return nil, err
	}

	deps := dependencies{}
	for _, p := range programs {
		out, err := p.goCommand("list", "-deps", "-f", "{{with .Module}}{{if not .Main}}{{.Path}}\t{{.Version}}\t{{.Dir}}\t{{$.ImportPath}}{{end}}{{end}}",
			mainPackage)
		if err != nil {
			return nil, err
		}

		for line := range strings.Lines(string(out)) {
			fields := strings.Split(strings.TrimSpace(line), "\t")
			path := fields[0]
			if deps[path] == nil {
				deps[path] = &module{version: fields[1], dir: fields[2], dirs: map[string]bool{".": true}}
			}
			for dir := filepath.Clean("." + strings.TrimPrefix(fields[3], path)); dir != "."; dir = filepath.Dir(dir) {
				deps[path].dirs[dir] = true
			}
		}
	}

	// Debian and Homebrew install Go without a license file in GOROOT. The modules of the Go project carry
	// the same license, so take it from one of them.
	sys := deps["golang.org/x/sys"]
	if sys == nil {
		return nil, errors.New("golang.org/x/sys is no dependency; take the license of the standard library from another module")
	}
	deps["stdlib"] = &module{version: strings.TrimPrefix(strings.Fields(string(version))[0], "go"), dir: sys.dir, dirs: map[string]bool{".": true}}
	return deps, nil
}

var noticeFile = regexp.MustCompile(`(?i)^(licen[cs]e|copying|notice|patents)([-_.].*)?$`)

// notices collects the license and notice files of all Go modules and of the console's npm packages. It fails
// if a module has neither.
func (deps dependencies) notices() ([]byte, error) {
	out := []byte("pemba contains the following software of others, unchanged.\nTo get the source code of a Go module, run \"go mod download MODULE@VERSION\".\n")
	section := func(title, file string) error {
		text, err := os.ReadFile(file)
		out = fmt.Appendf(out, "\n======== %s\n\n%s\n", title, bytes.TrimSpace(text))
		return err
	}

	for _, path := range slices.Sorted(maps.Keys(deps)) {
		m := deps[path]
		before := len(out)
		for _, dir := range slices.Sorted(maps.Keys(m.dirs)) {
			files, err := os.ReadDir(filepath.Join(m.dir, dir))
			if err != nil {
				return nil, err
			}
			for _, f := range files {
				if f.IsDir() || !noticeFile.MatchString(f.Name()) || filepath.Ext(f.Name()) == ".go" {
					continue
				}
				name := filepath.Join(dir, f.Name())
				if err := section(fmt.Sprintf("%s %s: %s", path, m.version, name), filepath.Join(m.dir, name)); err != nil {
					return nil, err
				}
			}
		}
		if len(out) == before {
			return nil, fmt.Errorf("module %s has no license file in %s, so it cannot be distributed", path, m.dir)
		}
	}

	err := section("npm packages of the web console", consoleLicenses)
	return out, err
}

// npmPackage matches a heading of consoleLicenses.
var npmPackage = regexp.MustCompile(`(?m)^## (\S+) - (\d\S+)`)

// sbom returns the software bill of materials, a CycloneDX document that lists the modules and the
// console's npm packages.
func (r *release) sbom(deps dependencies) ([]byte, error) {
	byURL := map[string]cdx.Component{}
	add := func(kind, name, version string) {
		url := fmt.Sprintf("pkg:%s/%s@%s", kind, strings.ReplaceAll(name, "@", "%40"), strings.ReplaceAll(version, "+", "%2B"))
		byURL[url] = cdx.Component{BOMRef: url, Type: cdx.ComponentTypeLibrary, Name: name, Version: version, PackageURL: url}
	}

	for path, m := range deps {
		add("golang", path, m.version)
	}

	text, err := os.ReadFile(consoleLicenses)
	if err != nil {
		return nil, err
	}
	packages := npmPackage.FindAllStringSubmatch(string(text), -1)
	if len(packages) == 0 {
		return nil, fmt.Errorf("%s names no packages", consoleLicenses)
	}
	for _, p := range packages {
		add("npm", p[1], p[2])
	}

	var components []cdx.Component
	for _, url := range slices.Sorted(maps.Keys(byURL)) {
		components = append(components, byURL[url])
	}

	bom := cdx.NewBOM()
	bom.Components = &components
	bom.Metadata = &cdx.Metadata{
		Timestamp: r.time.Format(time.RFC3339),
		Component: &cdx.Component{Type: cdx.ComponentTypeApplication, Name: "pemba", Version: "v" + r.version},
	}
	if r.license.id != "" {
		bom.Metadata.Component.Licenses = &cdx.Licenses{{Expression: r.license.id}}
	}

	var out bytes.Buffer
	err = cdx.NewBOMEncoder(&out, cdx.BOMFileFormatJSON).SetPretty(true).EncodeVersion(bom, cdx.SpecVersion1_5)
	return out.Bytes(), err
}
