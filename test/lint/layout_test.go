package lint

import (
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

func TestLayout_PackageMainIsSmall(t *testing.T) {
	const limit = 300
	lines := 0
	for _, f := range goFiles(t) {
		if f.dir == "cmd/pemba" && !f.test {
			lines += strings.Count(read(t, f.path), "\n")
		}
	}
	if lines == 0 || lines >= limit {
		t.Errorf("package main has %d lines, want under %d; commands belong in cmd/pemba/internal", lines, limit)
	}
}

func TestLayout_HasFewTopLevelFolders(t *testing.T) {
	const limit = 26
	// The function sources skips the folder tools, so add it here.
	folders := map[string]bool{"tools": true}
	sources(t, func(path string) {
		if folder, _, ok := strings.Cut(path, "/"); ok && !strings.HasPrefix(folder, ".") {
			folders[folder] = true
		}
	})
	if len(folders) > limit {
		t.Errorf("%d top-level folders, want at most %d: %v", len(folders), limit, slices.Sorted(maps.Keys(folders)))
	}
}

func TestLayout_PackagesHaveFewDesignPages(t *testing.T) {
	const limit = 3
	inCapitals := regexp.MustCompile(`^[A-Z]+\.md$`)
	pages := map[string][]string{}
	sources(t, func(file string) {
		if dir, name := path.Split(file); dir != "" && name != "README.md" && inCapitals.MatchString(name) {
			pages[dir] = append(pages[dir], name)
		}
	})
	for dir, names := range pages {
		if len(names) > limit || !slices.Contains(names, "DESIGN.md") {
			t.Errorf("%s has the design pages %v, want DESIGN.md and at most %d in all", dir, names, limit)
		}
	}
}
