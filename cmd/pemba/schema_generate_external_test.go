//go:build unix && external

package main

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/pemba-authz/pemba/test/harness"
)

func TestGenerateExternal_GoVet(t *testing.T) {
	code := filepath.Join(t.TempDir(), "policy.go")
	generateSample(t, code, "--lang", "go", "--package", "main")
	program := harness.WriteFile(t, filepath.Join(filepath.Dir(code), "use.go"), sampleProgram(t, "use.go"))
	runToEnd(t, "go", "vet", code, program)
}

func TestGenerateExternal_TypeScript(t *testing.T) {
	modules, err := filepath.Abs("../../examples/sharing/node_modules")
	if err != nil {
		t.Fatal(err)
	}
	tsc := filepath.Join(modules, ".bin", "tsc")
	dir := t.TempDir()
	if err := os.Symlink(modules, filepath.Join(dir, "node_modules")); err != nil {
		t.Fatal(err)
	}
	harness.WriteFile(t, filepath.Join(dir, "tsconfig.json"),
		`{"compilerOptions": {"target": "es2022", "module": "nodenext", "types": ["node"], "skipLibCheck": true,
		"strict": true, "noUnusedLocals": true, "noUncheckedIndexedAccess": true, "declaration": true}}`)
	generateSample(t, filepath.Join(dir, "policy.mts"), "--lang", "typescript")
	for _, name := range generateUnusual(t, "typescript", ".mts") {
		if err := os.Rename(name, filepath.Join(dir, filepath.Base(name))); err != nil {
			t.Fatal(err)
		}
	}
	use := sampleProgram(t, "use.mts")
	program := harness.WriteFile(t, filepath.Join(dir, "use.mts"), use)
	runToEnd(t, tsc, "--project", dir)
	runSampleProgram(t, "node", filepath.Join(dir, "use.mjs"))
	requireWrongUsesToFail(t, program, use, tsc, "--project", dir)
}

func TestGenerateExternal_Python(t *testing.T) {
	dir := t.TempDir()
	generateSample(t, filepath.Join(dir, "policy.py"), "--lang", "python")
	use := sampleProgram(t, "use.py")
	program := harness.WriteFile(t, filepath.Join(dir, "use.py"), use)
	runSampleProgram(t, "python3", program)
	unusual := generateUnusual(t, "python", ".py")
	runToEnd(t, append([]string{"python3", "-c", "import runpy, sys; [runpy.run_path(name) for name in sys.argv[1:]]"}, unusual...)...)
	mypy := []string{"python3", "-m", "mypy", "--strict", program}
	runToEnd(t, append(mypy, unusual...)...)
	requireWrongUsesToFail(t, program, use, mypy...)
}

// The examples are checked against the generated code that is committed beside them.
func TestGenerateExternal_CodeOfTheExamplesIsCurrent(t *testing.T) {
	const sharing = "../../examples/sharing/"
	for language, file := range map[string]string{"typescript": "policy.ts", "python": "policy.py"} {
		_, code, _ := pemba("", "schema", "generate", sharing+"policy.yaml", "--lang", language)
		if code != harness.ReadFile(t, sharing+file) {
			t.Errorf("%s is out of date; in examples/sharing, run: pemba schema generate policy.yaml --lang %s --out %[1]s", file, language)
		}
	}
}
