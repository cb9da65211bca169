package main

import (
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/pemba-authz/pemba/server"
	"github.com/pemba-authz/pemba/test/harness"
)

// generateData has a schema, and a program in each language that uses its generated code in the same way.
const generateData = "../../schema/generate/testdata/"

// generateSample writes the code for the sample schema to the named file.
func generateSample(t *testing.T, out string, flags ...string) {
	t.Helper()
	status, _, stderr := pemba("", append([]string{"schema", "generate", generateData + "sample.zed", "--out", out}, flags...)...)
	if status != 0 {
		t.Fatalf("generate: got status %d and %s", status, stderr)
	}
}

func sampleProgram(t *testing.T, name string) string {
	t.Helper()
	text := harness.ReadFile(t, generateData+name)
	return text
}

// runToEnd runs a program that must succeed, and returns its standard output.
func runToEnd(t *testing.T, command ...string) string {
	t.Helper()
	var stderr strings.Builder
	cmd := exec.CommandContext(t.Context(), command[0], command[1:]...)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s: %v\n%s%s", command, err, out, &stderr)
	}
	return string(out)
}

// runSampleProgram runs a program of generateData against a node, and checks its decisions and its tuples.
func runSampleProgram(t *testing.T, command ...string) {
	t.Helper()
	config := server.Config{DataDir: filepath.Join(t.TempDir(), "data"), Testing: true, Load: generateData + "sample.zed", Log: slog.New(slog.DiscardHandler)}
	node, err := server.Open(t.Context(), config)
	if err != nil {
		t.Fatal(err)
	}
	defer node.Close()
	want := strings.Repeat("true\n", 7) + "false\nfalse\nacme/group owner iam.serviceAccounts.list on_duty\nrefused\n"
	if diff := cmp.Diff(want, runToEnd(t, append(command, node.Addr(), "key")...)); diff != "" {
		t.Errorf("output (-want +got):\n%s", diff)
	}
	_, tuples, _ := pemba("", "tuple", "read", "--addr", node.Addr(), "--key", "key", "--timeout", "1m")
	for _, want := range []string{`ben[on_duty:{"from":"home"}]`, "cat[expiration:2200-01-01T00:00:00.5Z]", "}][expiration:2200-01-01T00:00:00.5Z]"} {
		if !strings.Contains(tuples, want) {
			t.Errorf("got the tuples\n%s\nwant one with %s", tuples, want)
		}
	}
}

var wrongUse = regexp.MustCompile(`(//|#) wrong: ([A-Za-z])`)

// requireWrongUsesToFail enables the wrong uses in the program in the named file. The command must then report
// an error in each of them, and in no other line.
func requireWrongUsesToFail(t *testing.T, name, program string, command ...string) {
	t.Helper()
	harness.WriteFile(t, name, wrongUse.ReplaceAllString(program, "$2"))
	out, err := exec.CommandContext(t.Context(), command[0], command[1:]...).CombinedOutput()
	if err == nil {
		t.Fatalf("%s accepts the wrong uses", command)
	}
	for i, line := range strings.Split(program, "\n") {
		position := regexp.MustCompile(fmt.Sprintf(`%s[:(]%d\D`, filepath.Base(name), i+1))
		if got, want := position.Match(out), wrongUse.MatchString(line); got != want {
			t.Errorf("line %d, %s: got an error: %t, want %t\n%s", i+1, line, got, want, out)
		}
	}
}

func TestGenerate_GoCodeWorksAndWrongUsesDoNotCompile(t *testing.T) {
	if testing.Short() {
		t.Skip("compiles and links a program")
	}
	code, use := filepath.Join(t.TempDir(), "policy.go"), sampleProgram(t, "use.go")
	generateSample(t, code, "--lang", "go", "--package", "main")
	program := harness.WriteFile(t, filepath.Join(filepath.Dir(code), "use.go"), use)
	runSampleProgram(t, "go", "run", code, program)
	requireWrongUsesToFail(t, program, use, "go", "build", "-gcflags=-e", "-o", os.DevNull, code, program)
}

// unusualSchemas returns schemas that stress the code generator. Each needs a different set of imports and
// helpers, or has names or sizes that a target language cannot use directly.
func unusualSchemas() []string {
	var types, definitions []string
	for i := range 101 {
		types = append(types, fmt.Sprint("t", i))
		definitions = append(definitions, fmt.Sprintf("definition t%d {}\n", i))
	}
	return []string{
		"definition user {}",
		"caveat late(at list<timestamp>) { size(at) > 0 }",
		"definition user { relation friend: user }\ncaveat unused(a bool) { a }",
		"use expiration\ndefinition user { relation friend: user with expiration }",
		"definition user { relation friend: user with c }\ncaveat c(a bool) { a }",
		"use openfga\ndefinition `3d-model` { relation `-`: `3d-model` | `3d-model`#`-` | `_`:* }\ndefinition `_` {}",
		strings.Join(definitions, "") + "definition doc { relation viewer: " + strings.Join(types, " | ") + " }",
	}
}

// generateUnusual writes the code of each unusual schema to a file with the given extension, and returns their names.
func generateUnusual(t *testing.T, language, extension string) (names []string) {
	t.Helper()
	dir := t.TempDir()
	for i, text := range unusualSchemas() {
		status, code, stderr := pemba(text, "schema", "generate", "-", "--lang", language)
		if status != 0 {
			t.Fatalf("got status %d and %s for:\n%s", status, stderr, text)
		}
		names = append(names, harness.WriteFile(t, filepath.Join(dir, fmt.Sprint("unusual", i, extension)), code))
	}
	return names
}

func TestGenerate_GoCodeOfUnusualSchemasCompiles(t *testing.T) {
	if testing.Short() {
		t.Skip("runs the compiler")
	}
	for _, name := range generateUnusual(t, "go", ".go") {
		runToEnd(t, "go", "build", name)
	}
}

func TestGenerate_CreatesAnOrdinaryFileAndItsDirectory(t *testing.T) {
	dir := t.TempDir()
	out := filepath.Join(dir, "policy", "policy.py")
	generateSample(t, out, "--lang", "python")
	got, err := os.Stat(out)
	if err != nil {
		t.Fatal(err)
	}
	// The mode of an ordinary file depends on the umask.
	ordinary, err := os.Create(filepath.Join(dir, "ordinary"))
	if err != nil {
		t.Fatal(err)
	}
	defer ordinary.Close()
	want, err := ordinary.Stat()
	if err != nil {
		t.Fatal(err)
	}
	if got.Mode() != want.Mode() {
		t.Errorf("got the mode %s, want %s", got.Mode(), want.Mode())
	}
}

func TestGenerate_AnErrorLeavesTheFileUnchanged(t *testing.T) {
	out := harness.WriteFile(t, filepath.Join(t.TempDir(), "policy.py"), "old")
	status, _, stderr := pemba("definition a/b {}\ndefinition a_b {}\n", "schema", "generate", "-", "--lang", "python", "--out", out)
	text, err := os.ReadFile(out)
	const want = "the type a/b and the type a_b would both be named A_B_TYPE"
	if status != 2 || !strings.Contains(stderr, want) || err != nil || string(text) != "old" {
		t.Errorf("got status %d, %q and the file %q, %v; want %q and the old file", status, stderr, text, err, want)
	}
}
