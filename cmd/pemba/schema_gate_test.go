package main

import (
	"context"
	"io"
	"os"
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/testserver"
)

const (
	gatedSchema  = "definition user {}\ndefinition doc {\nrelation viewer: user\nrelation banned: user\npermission view = viewer - banned\n}\n"
	gatedChange  = "definition user {}\ndefinition doc { relation viewer: user; relation banned: user; permission view = banned }\n"
	gatedPolicy  = "schema: |-\n  definition user {}\n  definition doc { relation viewer: user }\nrelationships: doc:test#viewer@user:1\n"
	gatedAllowed = "wider,narrower,removed"
)

func serveGatedSchema(t *testing.T) (*testserver.Node, string) {
	t.Helper()
	node := testserver.Open(t)
	node.WriteSchema(gatedSchema)
	return node, node.Serve(testserver.Config{}).Addr
}

func requireSchema(t *testing.T, addr, want string) {
	t.Helper()
	if _, got, stderr := pemba("", "schema", "read", "--latest", "--addr", addr, "--timeout", "1m"); got != want {
		t.Fatalf("got the schema %q (%s), want %q", got, stderr, want)
	}
}

// The change of doc#view cannot be classified, so it needs both wider and narrower.
func TestSchemaGate_AWrongAllowFlagWritesNothing(t *testing.T) {
	_, addr := serveGatedSchema(t)
	for allow, want := range map[string]int{
		"wider": cli.ExitNo, "narrower,removed": cli.ExitNo, "narrower,wider=doc#viewer": cli.ExitNo, "narrower,removed=doc#view": cli.ExitNo,
		"narrower,wider=": cli.ExitError, "narrower,wider=doc": cli.ExitError, "narrower,wider=doc#": cli.ExitError, "narrower,wider=#view": cli.ExitError,
		"narrower,wider=doc#*": cli.ExitError, "narrower,wider=doc#veiw": cli.ExitError, "narrower,wider,": cli.ExitError, "narrower,Wider": cli.ExitError,
		"narrower,wider=doc#view,doc#viewer": cli.ExitError, "narrower,wider,tuples": cli.ExitError, "changed": cli.ExitError, "": cli.ExitError,
	} {
		for _, dryRun := range []string{"--dry-run=false", "--dry-run"} {
			got, _, stderr := pemba(gatedChange, "schema", "write", "-", "--allow", allow, dryRun, "--addr", addr, "--timeout", "1m")
			if got != want {
				t.Errorf("--allow %q %s: got the status %d, want %d: %s", allow, dryRun, got, want, stderr)
			}
		}
	}
	requireSchema(t, addr, gatedSchema)
	pemba(gatedChange, "schema", "write", "-", "--allow", "narrower=doc#view,wider=doc#view", "--addr", addr, "--timeout", "1m")
	requireSchema(t, addr, gatedChange)
}

// A writerFunc is an io.Writer that calls a function.
type writerFunc func(text string)

func (f writerFunc) Write(p []byte) (int, error) {
	f(string(p))
	return len(p), nil
}

func TestSchemaGate_RejectsTheSecondOfTwoRacingWriters(t *testing.T) {
	for command, input := range map[string]string{"schema write": gatedChange, "import": gatedPolicy} {
		node, addr := serveGatedSchema(t)
		const other = gatedSchema + "definition other {}\n"
		status, stderr := raceWithWriter(node, addr, command, input, other)
		if status != cli.ExitError || !strings.Contains(stderr, "has changed since the comparison") {
			t.Errorf("%s: got the status %d, want %d: %s", command, status, cli.ExitError, stderr)
		}
		requireSchema(t, addr, other)
	}
}

func TestSchemaGate_AcceptsRacingWritersOfTheSameText(t *testing.T) {
	node, addr := serveGatedSchema(t)
	status, stderr := raceWithWriter(node, addr, "schema write", gatedChange, gatedChange)
	if status != cli.ExitOK {
		t.Errorf("got the status %d, want %d: %s", status, cli.ExitOK, stderr)
	}
}

// raceWithWriter runs a command that reads input. Between its comparison and its write, the node gets the
// schema other.
func raceWithWriter(node *testserver.Node, addr, command, input, other string) (status int, stderr string) {
	// The command prints the changes after it has compared the schemas, and before it writes.
	interfere := writerFunc(func(text string) {
		if stderr == "" {
			node.WriteSchema(other)
		}
		stderr += text
	})
	env := &cli.Env{IO: &cli.IO{In: strings.NewReader(input), Out: io.Discard, Err: interfere}}
	status = execute(context.Background(), env, append(strings.Fields(command), "-", "--allow", gatedAllowed, "--addr", addr, "--timeout", "1m"))
	return status, stderr
}

func TestSchemaGate_DoesNotPromptOnAPipeOrTheNullDevice(t *testing.T) {
	_, addr := serveGatedSchema(t)
	name := t.TempDir() + "/new.zed"
	harness.WriteFile(t, name, gatedChange)
	null, err := os.Open(os.DevNull)
	if err != nil {
		t.Fatal(err)
	}
	defer null.Close()
	for _, stdio := range []*cli.IO{{In: null}, {In: strings.NewReader("y\n")}} {
		var output strings.Builder
		stdio.Out, stdio.Err = &output, &output
		status := execute(context.Background(), &cli.Env{IO: stdio}, []string{"schema", "write", name, "--addr", addr, "--timeout", "1m"})
		if status != cli.ExitNo || strings.Contains(output.String(), "[y/N]") {
			t.Errorf("%T: got the status %d, want %d without a question: %s", stdio.In, status, cli.ExitNo, &output)
		}
	}
	requireSchema(t, addr, gatedSchema)
}
