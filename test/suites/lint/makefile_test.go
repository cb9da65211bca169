package lint

import (
	"go/ast"
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// testFunctions returns the names of the functions in test files.
func testFunctions(t *testing.T) []string {
	t.Helper()
	var tests []string
	for _, f := range goFiles(t) {
		for _, decl := range f.ast.Decls {
			if fn, ok := decl.(*ast.FuncDecl); ok && f.test {
				tests = append(tests, fn.Name.Name)
			}
		}
	}
	return tests
}

// makeCommand matches a quoted make command in a document, a comment or a message. Its groups are
// the target and the value of ONLY.
var makeCommand = regexp.MustCompile("[`\"']make ([a-z][a-z0-9-]*)(?: ONLY=([a-z0-9-]+))?(?:[`\"'\\\\]| [A-Z]+=)")

func TestMakefile_HasTheTargetsThatTextsName(t *testing.T) {
	makefile := read(t, "Makefile")
	sources(t, func(file string) {
		// The changelog also names targets that have been removed.
		if !slices.Contains(texts, path.Ext(file)) || file == "CHANGELOG.md" {
			return
		}
		for _, match := range makeCommand.FindAllStringSubmatch(read(t, file), -1) {
			target := match[1]
			if only := match[2]; only != "" {
				target += "-" + only
			}
			if !strings.Contains(makefile, "\n"+target+":") {
				t.Errorf("%s names the target %q, which the Makefile does not have", file, target)
			}
		}
	})
}

func TestWorkflow_HasAJobForEachStepOfCI(t *testing.T) {
	want := []string{"test"}
	for _, match := range regexp.MustCompile(`\$\(call timed,([a-z-]+)\)`).FindAllStringSubmatch(read(t, "Makefile"), -1) {
		want = append(want, match[1])
	}
	got := strings.Split(regexp.MustCompile(`target: \[(.*)\]`).FindStringSubmatch(read(t, ".github/workflows/ci.yml"))[1], ", ")
	slices.Sort(got)
	slices.Sort(want)
	if !slices.Equal(got, want) {
		t.Errorf("ci.yml has the jobs %v, want %v", got, want)
	}
}

// The nightly workflow must run every integration suite that regular CI skips. Otherwise the suite would
// never run.
func TestWorkflow_RunsEachNightlySuite(t *testing.T) {
	workflow := read(t, ".github/workflows/nightly.yml")
	suites := regexp.MustCompile(`(?m)^NIGHTLY_INTEGRATION := (.*)`).FindStringSubmatch(read(t, "Makefile"))[1]
	for suite := range strings.FieldsSeq(suites) {
		if !strings.Contains(workflow, "- integration ONLY="+suite+"\n") {
			t.Errorf("nightly.yml has no job for the integration suite %q", suite)
		}
	}
}

// The toolchain in go.work is the Go version that we ship. Every other mention of a toolchain must agree with it.
func TestToolchain_IsTheSameEverywhere(t *testing.T) {
	directive := regexp.MustCompile(`(?m)^toolchain go((1\.\d+)\.\d+)$`).FindStringSubmatch(read(t, "go.work"))
	if directive == nil {
		t.Fatal("go.work has no toolchain line")
	}
	line, release, minor := directive[0], directive[1], directive[2]
	mention := regexp.MustCompile(`(?:GOTOOLCHAIN=go|golang:|go-version: "|(?:downloads|requires) Go )([\d.]*\d)`)
	check := func(file string) {
		switch name := path.Base(file); {
		case name == "go.work" && !strings.Contains(read(t, file), line+"\n"):
			t.Errorf("%s lacks the line %q", file, line)
		case name == "go.mod" && strings.Contains(read(t, file), "\ntoolchain "):
			t.Errorf("%s has a toolchain line, which belongs in go.work", file)
		case name == "Dockerfile" || path.Ext(name) == ".md" || path.Ext(name) == ".yml":
			for _, match := range mention.FindAllStringSubmatch(read(t, file), -1) {
				if match[1] != release && match[1] != minor {
					t.Errorf("%s has %q, but go.work has %q", file, match[0], line)
				}
			}
		}
	}
	sources(t, check)

	// sources skips hidden directories.
	workflows, err := fs.Glob(os.DirFS(root), ".github/workflows/*")
	if len(workflows) == 0 {
		t.Fatalf("found no workflows: %v", err)
	}
	for _, file := range workflows {
		check(file)
	}
}

func TestDependabot_WatchesEveryModuleAndPackage(t *testing.T) {
	config := read(t, ".github/dependabot.yml")
	sources(t, func(file string) {
		if name := path.Base(file); name != "go.mod" && name != "package.json" {
			return
		}
		if dir := path.Join("/", path.Dir(file)); !strings.Contains(config, "- "+dir+"\n") {
			t.Errorf(".github/dependabot.yml does not list the directory %s", dir)
		}
	})
}
