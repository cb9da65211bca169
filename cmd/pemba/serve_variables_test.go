package main

import (
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/pemba-authz/pemba/cmd/pemba/commands"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/test/harness"
)

// nodeCommands run a node, or work on a node's own settings and storage. All other commands are clients.
var nodeCommands = []string{
	"pemba serve", "pemba config check", "pemba config print", "pemba health", "pemba restore", "pemba cluster recover",
	"pemba database check", "pemba database recover",
}

// variablesByRole returns the variables that the help of the commands and the source of the client libraries name.
// Each maps to one of its readers.
func variablesByRole(t *testing.T) (node, client map[string]string) {
	t.Helper()
	node, client = map[string]string{}, map[string]string{}
	add := func(variables map[string]string, reader, text string) {
		for _, name := range variableWord.FindAllString(text, -1) {
			variables[name] = reader
		}
	}
	eachCommand(commands.Describe(), func(cmd *cobra.Command) {
		variables := client
		if slices.Contains(nodeCommands, cmd.CommandPath()) {
			variables = node
		}
		add(variables, cmd.CommandPath(), cmd.Long+"\n"+cmd.Flags().FlagUsages())
	})
	for _, library := range []string{"client", "replica", "iam/iamclient", "sdk/python/pemba", "sdk/typescript/src"} {
		harness.NoError(t, filepath.WalkDir(filepath.Join("../..", library), func(path string, entry fs.DirEntry, err error) error {
			if err != nil || entry.IsDir() || strings.HasSuffix(path, "_test.go") || !slices.Contains([]string{".go", ".py", ".ts"}, filepath.Ext(path)) {
				return err
			}
			source, err := os.ReadFile(path)
			add(client, path, string(source))
			return err
		}))
	}
	return node, client
}

// wantOutput runs a command, and checks its exit status and a part of its output.
func wantOutput(t *testing.T, wantStatus int, wantText string, args ...string) {
	t.Helper()
	if status, stdout, stderr := pemba("", args...); status != wantStatus || !strings.Contains(stdout+stderr, wantText) {
		t.Errorf("%v: got status %d and %q, want %d and %q", args, status, stdout+stderr, wantStatus, wantText)
	}
}

func TestVariables_OfClientsDoNotConfigureANode(t *testing.T) {
	node, client := variablesByRole(t)
	if node["PEMBA_LISTEN"] == "" || client["PEMBA_INSECURE"] == "" || client["PEMBA_TEST_URL"] == "" {
		t.Fatalf("got the variables %v for nodes and %v for clients, which lack well-known ones", node, client)
	}
	_, defaults, _ := pemba("", "config", "print")
	for name, reader := range client {
		if node[name] != "" {
			t.Errorf("both %q and %q read $%s; rename one of the flags", reader, node[name], name)
		}
		t.Setenv(name, "true")
	}
	if status, got, stderr := pemba("", "config", "print"); status != cli.ExitOK || got != defaults {
		t.Errorf("config print with the variables of clients: got status %d and\n%s%s\nwant the defaults", status, got, stderr)
	}
	wantOutput(t, cli.ExitOK, "is valid", "config", "check")
	wantOutput(t, cli.ExitError, "TLS is required", "config", "check", "--listen", "0.0.0.0:0", "--allow-unauthenticated")
}

func TestVariables_OfClientsAreNotSuggestedToANode(t *testing.T) {
	t.Setenv("PEMBA_TLS_CLIENT_CERTS", "x")
	if status, _, stderr := pemba("", "config", "check"); status != cli.ExitOK || !strings.Contains(stderr, "PEMBA_TLS_CLIENT_CA") {
		t.Errorf("got the status %d and %q, want a warning that suggests PEMBA_TLS_CLIENT_CA", status, stderr)
	}
}

func TestVariables_UnknownOnesAreLoggedWithoutTheirValues(t *testing.T) {
	t.Setenv("PEMBA_OPEN", "a-secret")
	t.Setenv("PEMBA_DATABASE_SERVICE_HOST", "10.0.0.1")
	_, _, stderr := pemba("", "serve", "--listen", "invalid")
	if !strings.Contains(stderr, "name=PEMBA_OPEN") || strings.Contains(stderr, "a-secret") || strings.Contains(stderr, "SERVICE_HOST") {
		t.Errorf("got %q, want a warning with the name PEMBA_OPEN, but neither its value nor the variable of Kubernetes", stderr)
	}
}
