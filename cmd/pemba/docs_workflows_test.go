//go:build unix

package main

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/pemba-authz/pemba/test/harness"
)

// guideWorkflows returns the workflows in the guide for schema changes.
func guideWorkflows(t *testing.T) (pullRequest, deployment string) {
	t.Helper()
	blocks := strings.Split(harness.ReadFile(t, "../../docs/model/shipping.md"), "```yaml\n")[1:]
	if len(blocks) != 2 {
		t.Fatalf("got %d workflows, want 2", len(blocks))
	}
	pullRequest, _, _ = strings.Cut(blocks[0], "```")
	deployment, _, _ = strings.Cut(blocks[1], "```")
	return pullRequest, deployment
}

// runWorkflow runs the commands of a workflow, except the one that installs pemba, in a directory with the given
// files. values has the value of each variable that a step sets. It returns the exit status of the first step that fails.
func runWorkflow(t *testing.T, text string, files, values map[string]string) (status int, output string) {
	t.Helper()
	var workflow struct {
		Jobs map[string]struct {
			Steps []struct {
				Name, Run string
				Env       map[string]string
			}
		}
	}
	if err := yaml.Unmarshal([]byte(text), &workflow); err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	for name, content := range files {
		if err := os.MkdirAll(filepath.Dir(filepath.Join(dir, name)), 0o700); err != nil {
			t.Fatal(err)
		}
		harness.WriteFile(t, filepath.Join(dir, name), content)
	}
	for _, job := range workflow.Jobs {
		for _, step := range job.Steps {
			if step.Run == "" || step.Name == "Install pemba" {
				continue
			}
			shell := exec.CommandContext(t.Context(), "sh", "-ec", step.Run)
			shell.Dir = dir
			shell.Env = append(os.Environ(), "PEMBA_TIMEOUT=1m")
			for name := range step.Env {
				shell.Env = append(shell.Env, name+"="+values[name])
			}
			out, err := shell.CombinedOutput()
			output += string(out)
			if failed, ok := errors.AsType[*exec.ExitError](err); ok {
				return failed.ExitCode(), output
			}
			if err != nil {
				t.Fatal(err)
			}
		}
	}
	return 0, output
}

func TestWorkflows_StopWhatTheGuideSays(t *testing.T) {
	if testing.Short() {
		t.Skip("starts many processes")
	}
	pullRequest, deployment := guideWorkflows(t)
	original := harness.ReadFile(t, "../../examples/notes/policy.yaml")
	narrower := strings.Replace(original, "view = manage + reader", "view = manage", 1)
	values := map[string]string{"PEMBA_ADDR": serveForTest(t), "PEMBA_KEY": "any", "PEMBA_TLS": "false"}
	const everything = "wider,narrower,removed"
	for _, c := range []struct {
		name, policy, allow string
		want                int
	}{
		{"the first schema", original, "", 0},
		{"an addition", strings.Replace(original, "definition user {}", "definition user {}\n  definition robot {}", 1), "", 0},
		{"a violated invariant", strings.Replace(original, " - private", "", 1), everything, 1},
		{"less access without consent", narrower, "", 1},
		{"less access with consent", narrower, everything, 0},
	} {
		values["ALLOW"] = c.allow
		files := map[string]string{"old/policy.yaml": original, "new/policy.yaml": c.policy}
		if got, output := runWorkflow(t, pullRequest, files, values); got != c.want {
			t.Errorf("pull request with %s: got status %d, want %d:\n%s", c.name, got, c.want, output)
		}
		if got, output := runWorkflow(t, deployment, map[string]string{"policy.yaml": c.policy}, values); got != c.want {
			t.Errorf("deployment of %s: got status %d, want %d:\n%s", c.name, got, c.want, output)
		}
	}
	_, live, stderr := pemba("", "schema", "read", "--latest", "--addr", values["PEMBA_ADDR"], "--timeout", "1m")
	if !strings.Contains(live, "view = manage\n") {
		t.Errorf("got the schema %q, %s; want the last one that was deployed", live, stderr)
	}
}
