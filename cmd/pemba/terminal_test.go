package main

import (
	"io"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/terminal"
)

var (
	colorSequence = regexp.MustCompile(`\x1b\[[0-9;]*m`)
	// colorTags replaces ANSI color codes with readable tags such as "<red>".
	colorTags = strings.NewReplacer("\x1b[31m", "<red>", "\x1b[32m", "<green>", "\x1b[33m", "<yellow>", "\x1b[1m", "<bold>",
		"\x1b[34m", "<blue>", "\x1b[0m", "</>", "\x1b[22m", "</>")
)

func allowColor(t *testing.T) {
	t.Setenv("NO_COLOR", "")
	t.Setenv("TERM", "xterm")
	t.Setenv("FORCE_COLOR", "")
	t.Setenv("CLICOLOR_FORCE", "")
}

// pembaOnTerminal runs a command with its standard output on a terminal, and returns that output.
func pembaOnTerminal(t *testing.T, columns int, stdin string, args ...string) string {
	t.Helper()
	return terminal.Capture(t, columns, func(f *os.File) { run(args, strings.NewReader(stdin), f, io.Discard) })
}

const terminalPolicy = `schema: |-
  caveat open(hour int) { hour > 8 }
  definition user {}
  definition doc {
    relation viewer: user | user with open
    relation editor: user
    permission view = viewer + editor
    permission edit = editor
  }
relationships: |-
  doc:a#viewer@user:ann
  doc:a#viewer@user:cat[open]
  doc:a#editor@user:0123456789abcdef0123456789
never:
  - doc: edit - view
`

func TestTerminal_AddsColorToTheSameWordsAndFitsTables(t *testing.T) {
	allowColor(t)
	t.Chdir(t.TempDir())
	write := func(name, text string) { harness.NoError(t, os.WriteFile(name, []byte(text), 0o600)) }
	mustRun := func(args ...string) string {
		t.Helper()
		status, stdout, stderr := pemba("", args...)
		if status != 0 {
			t.Fatalf("pemba %q: status %d: %s", args, status, stderr)
		}
		return stdout
	}

	write("master.key", mustRun("iam", "master-key"))
	t.Setenv("PEMBA_ADDR", startServe(t, "--iam-master-key-file", harness.Must(filepath.Abs("master.key"))).addr)
	write("policy.yaml", terminalPolicy)
	write("narrow.yaml", strings.Replace(terminalPolicy, "viewer + editor", "viewer", 1))
	write("wide.yaml", strings.Replace(terminalPolicy, "edit = editor", "edit = editor + viewer", 1))
	write("empty.zed", "definition user {}")

	mustRun("import", "policy.yaml")
	mustRun("tenant", "create", "empty")
	write("before.csv", mustRun("review", "doc:a", "--csv"))
	mustRun("tuple", "write", "doc:a#viewer@user:ben")
	mustRun("iam", "init", "--out", "owner.json")
	mustRun("iam", "folder", "create", "shop", "--cloud", "default/default", "--iam-key-file", "owner.json")

	for command, want := range map[string]string{
		"check doc:a view user:ann":                           "<green>allowed</>",
		"check doc:a edit user:ann":                           "<red>denied</>",
		"check doc:a view user:cat":                           "<yellow>conditional</>: missing context hour",
		"check -":                                             "doc:a edit user:ann: <red>denied</>",
		"why doc:a edit user:ann":                             "<red>no: user:ann cannot edit doc:a</>\n",
		"why doc:a view user:ann --tree":                      "\n<green>allowed</> ",
		"why doc:a view user:ann":                             "user:ann <blue>-viewer-></> doc:a\n",
		"list subjects doc:a view user --include-conditional": "user:cat  <yellow>conditional</> on hour",
		"review doc:a":                                        "<yellow>if</>",
		"review doc:a --baseline before.csv":                  "<green>gained</>",
		"validate policy.yaml":                                "<green>proved</>\npolicy.yaml: <green>ok</>",
		"validate narrow.yaml":                                "<red>FAILED</> (1 failure)\n<red>narrow.yaml:",
		"schema diff policy.yaml narrow.yaml":                 "<red>constraint fails",
		"schema diff narrow.yaml --impact":                    "<red>  - doc:a user:0123456789abcdef0123456789</>",
		"tenant diff default empty":                           "<red>deleted</>  doc:a#viewer@user:ann",
		"cluster status":                                      "(<green>leader</>",
		"health --admin-addr 127.0.0.1:1":                     "<red>no answer",
		"iam why folder/shop resource-manager.folders.get --iam-key-file owner.json": "<green>allowed</>",
	} {
		const stdin = "doc:a edit user:ann\n"
		got := pembaOnTerminal(t, 500, stdin, strings.Fields(command)...)
		if !strings.Contains(colorTags.Replace(got), want) {
			t.Errorf("pemba %s printed %q, want %q in it", command, colorTags.Replace(got), want)
		}

		if command == "cluster status" {
			// A lag or a problem may appear between two runs.
			continue
		}
		// Times and tokens differ between two runs.
		varying := regexp.MustCompile(`pt1_\S+|[0-9][0-9.]*`)
		_, piped, _ := pemba(stdin, strings.Fields(command)...)
		if words := colorSequence.ReplaceAllString(got, ""); varying.ReplaceAllString(words, "") != varying.ReplaceAllString(piped, "") {
			t.Errorf("pemba %s printed %q on a terminal, but %q in a pipe", command, words, piped)
		}

		t.Setenv("FORCE_COLOR", "1")
		if _, forced, _ := pemba(stdin, strings.Fields(command)...); !strings.Contains(colorTags.Replace(forced), want) {
			t.Errorf("pemba %s printed %q with FORCE_COLOR, want %q in it", command, colorTags.Replace(forced), want)
		}
		allowColor(t)
	}

	for _, command := range []string{
		"cluster status", "whoami", "schema history", "tenant list", "iam who folder/shop --iam-key-file owner.json",
		"why doc:a view user:ann", "why doc:a edit user:cat", "why doc:a view",
		"schema diff policy.yaml narrow.yaml", "schema diff narrow.yaml --impact", "schema diff empty.zed", "schema write wide.yaml --dry-run",
	} {
		for _, columns := range []int{30, 60} {
			got := colorSequence.ReplaceAllString(pembaOnTerminal(t, columns, "", strings.Fields(command)...), "")
			for line := range strings.SplitSeq(got, "\n") {
				if got == "" || (len(line) > columns && len(strings.Fields(line)) > 1) {
					t.Errorf("pemba %s: the line %q is empty or wider than %d columns", command, line, columns)
				}
			}
		}
	}
}

func TestValidate_FileNamesCannotFakeALine(t *testing.T) {
	t.Chdir(t.TempDir())
	files := map[string]string{
		"a\nfake.yaml": terminalPolicy, "b\nfake.tuples": "doc:a#viewer@user:ann\n", "c\nfake.tuples": "",
		"d\nfake.yaml": strings.Replace(terminalPolicy, "viewer + editor", "viewer", 1),
	}
	for name, text := range files {
		harness.NoError(t, os.WriteFile(name, []byte(text), 0o600))
	}
	status, stdout, stderr := pemba("", append([]string{"validate", "--min-coverage", "100"}, slices.Sorted(maps.Keys(files))...)...)
	if output := stdout + stderr; status != 1 || strings.Contains(output, "\nfake") {
		t.Errorf("got status %d and the output:\n%s", status, output)
	}
}

func TestTerminal_EachStreamDecidesOnColor(t *testing.T) {
	// This prints a failure to standard output, and then an error to standard error.
	args := []string{"validate", "-", "absent" + hostileText}
	for _, test := range []struct {
		name, variable, value string
		flags                 []string
		wantsColor            bool
	}{
		{name: "default", wantsColor: true},
		{name: "NO_COLOR", variable: "NO_COLOR", value: "1"},
		{name: "dumb", variable: "TERM", value: "dumb"},
		{name: "JSON", flags: []string{"--json"}},
		{name: "JSON after a wrong flag", flags: []string{"--wrong", "--json"}},
	} {
		t.Run(test.name, func(t *testing.T) {
			allowColor(t)
			if test.variable != "" {
				t.Setenv(test.variable, test.value)
			}
			for _, isStdout := range []bool{true, false} {
				var piped strings.Builder
				shown := terminal.Capture(t, 80, func(f *os.File) {
					var stdout, stderr io.Writer = f, &piped
					if !isStdout {
						stdout, stderr = stderr, stdout
					}
					run(append(args, test.flags...), strings.NewReader("definition {"), stdout, stderr)
				})
				others := colorSequence.ReplaceAllString(shown, "") + piped.String()
				if colorSequence.MatchString(shown) != test.wantsColor || strings.Contains(others, "\x1b") {
					t.Errorf("the terminal (standard output: %v) got %q, and the pipe %q", isStdout, shown, &piped)
				}
			}
		})
	}
}
