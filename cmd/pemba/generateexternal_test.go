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
	tsc, err := filepath.Abs("../../api/console/web/node_modules/.bin/tsc")
	if err != nil {
		t.Fatal(err)
	}
	modules, err := filepath.Abs("../../examples/sharing/node_modules")
	if err != nil {
		t.Fatal(err)
	}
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

// TestGenerateExternal_Python also checks the types if the variable MYPY names that program.
func TestGenerateExternal_Python(t *testing.T) {
	dir := t.TempDir()
	generateSample(t, filepath.Join(dir, "policy.py"), "--lang", "python")
	use := sampleProgram(t, "use.py")
	program := harness.WriteFile(t, filepath.Join(dir, "use.py"), use)
	runSampleProgram(t, "python3", program)
	unusual := generateUnusual(t, "python", ".py")
	for _, name := range unusual {
		runToEnd(t, "python3", name)
	}
	if mypy := os.Getenv("MYPY"); mypy != "" {
		command := []string{mypy, "--strict", "--python-version", "3.10", "--cache-dir", t.TempDir(), program}
		runToEnd(t, append(command, unusual...)...)
		requireWrongUsesToFail(t, program, use, command...)
	}
}
