package main

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/test/harness"
)

func TestTestsReaching(t *testing.T) {
	for source, want := range map[string]string{
		"func TestA() { testing.Short() }":                                               "TestA",
		"func FuzzA() { w.fill() }; func (w world) fill() { w.fill(); testing.Short() }": "FuzzA",
		"func TestA() { run(cases) }; var cases = []any{testing.Short}":                  "TestA",
		"func TestMain() { isSmall = testing.Short() }":                                  "TestMain TestPlain",
		"func BenchmarkA() { testing.Short() }":                                          "",
	} {
		dir, r := t.TempDir(), references{}
		harness.WriteFile(t, filepath.Join(dir, "a.go"), "package a; func TestPlain() {}; "+source)
		r.addFiles(dir, "a.go")
		if got := strings.Join(r.testsReaching(set{"Short": true}), " "); got != want {
			t.Errorf("%s: got %q, want %q", source, got, want)
		}
	}
}
