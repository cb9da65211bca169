package main

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/pemba-authz/pemba/cmd/pemba/commands"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
)

const (
	// reversal shows the text after it from right to left. It is valid in an ID.
	reversal = "\u202e"
	// hostileText erases the line of a terminal and reverses what follows.
	hostileText = "\x1b[2K" + reversal
)

func TestEveryCommand_EscapesItsErrors(t *testing.T) {
	if testing.Short() {
		t.Skip("runs every command")
	}
	var visit func(*cobra.Command)
	visit = func(cmd *cobra.Command) {
		args := append(strings.Fields(cmd.CommandPath())[1:], "--x"+hostileText)
		if _, _, stderr := pemba("", args...); !strings.Contains(stderr, `--x\u001b[2K\u202e`) {
			t.Errorf("%s printed %q, want the flag with its escapes", cmd.CommandPath(), stderr)
		}
		for _, subcommand := range cmd.Commands() {
			visit(subcommand)
		}
	}
	visit(commands.Describe())
}

// Only the streams that are passed to a command are escaped, so it must not write to any others.
func TestCommands_UseOnlyTheStreamsThatTheyAreGiven(t *testing.T) {
	bypass := regexp.MustCompile(`os\.Std(out|err)|fmt\.Print|\bs?log\.(Print|Fatal|Default|Info\(|Warn\(|Error\()|\.Raw\b`)
	err := filepath.WalkDir("internal", func(name string, entry fs.DirEntry, err error) error {
		ownsStreams := entry.Name() == "output_escaper.go" || entry.Name() == "output_progress.go"
		if err != nil || ownsStreams || !strings.HasSuffix(name, ".go") || strings.HasSuffix(name, "_test.go") {
			return err
		}
		source, err := os.ReadFile(name)
		for _, found := range bypass.FindAllString(string(source), -1) {
			if isOwnLogger := strings.HasPrefix(found, "log.") && strings.HasSuffix(found, "("); !isOwnLogger {
				t.Errorf("%s uses %s; print to IO.Out, IO.Err or IO.Data", name, found)
			}
		}
		if strings.Contains(string(source), `"text/tabwriter"`) {
			t.Errorf("%s uses tabwriter; use cli.Table, which fits the terminal", name)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}

func TestOutput_IsEscapedForPeopleAndExactForPrograms(t *testing.T) {
	s := startServe(t)
	const user = "user:a" + reversal + "b"
	const stored = "doc:d#viewer@" + user
	mustRun := func(stdin string, args ...string) string {
		t.Helper()
		status, stdout, stderr := pemba(stdin, append(args, "--addr", s.addr)...)
		if status != 0 || strings.ContainsAny(stderr, "\x1b"+reversal) {
			t.Fatalf("pemba %q: status %d, standard error %q", args, status, stderr)
		}
		return stdout
	}
	mustRun("// "+reversal+"\ndefinition user {}\ndefinition doc {\n relation viewer: user\n permission view = viewer\n}\n", "schema", "write", "-")
	mustRun("", "tuple", "write", stored)
	mustRun("", "tenant", "create", "empty")
	for _, command := range []string{"why doc:d view " + user, "why doc:d view " + user + " --tree", "why doc:d view", "review doc:d", "audit",
		"tuple delete --filter doc:d --dry-run"} {
		if out := mustRun("", strings.Fields(command)...); strings.Contains(out, reversal) || !strings.Contains(out, `\u202e`) {
			t.Errorf("pemba %q printed %q, want the ID with an escape", command, out)
		}
	}
	for _, command := range []string{"tuple read", "tuple read doc", "tuple export", "tuple read --json", "tuple write --print-tuples " + stored, "schema read",
		"list subjects doc:d view user", "review doc:d --csv", "why doc:d view --json", "tenant diff default empty --only deleted"} {
		if out := mustRun("", strings.Fields(command)...); !strings.Contains(out, reversal) {
			t.Errorf("pemba %q printed %q, want the exact text", command, out)
		}
	}
}

func TestData_IsEscapedOnATerminal(t *testing.T) {
	device, err := os.OpenFile(os.DevNull, os.O_WRONLY, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer device.Close()
	stdio := &cli.IO{Out: &cli.Escaper{Raw: device}}
	if got := stdio.Data(); got != stdio.Out {
		t.Errorf("got a %T for a character device, want the Escaper", got)
	}
}
