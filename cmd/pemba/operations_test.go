//go:build unix

package main

import (
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"go.yaml.in/yaml/v3"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/internal/testing/testcerts"
)

const (
	operations = "../../docs/operations.md"
	deployment = "../../docs/deployment.md"
	runbook    = "../../docs/runbook.md"
	alerts     = "../../deploy/prometheus/pemba.rules.yml"
)

// blocks returns the code blocks of a language in a page.
func blocks(t *testing.T, page, language string) []string {
	t.Helper()
	text, err := os.ReadFile(page)
	if err != nil {
		t.Fatal(err)
	}
	var out []string
	for _, m := range regexp.MustCompile("(?ms)^```"+language+"\n(.*?)^```$").FindAllSubmatch(text, -1) {
		out = append(out, string(m[1]))
	}
	return out
}

// eachFlag visits the flags of cmd and of the commands below it.
func eachFlag(cmd *cobra.Command, visit func(*pflag.Flag)) {
	cmd.Flags().VisitAll(visit)
	for _, below := range cmd.Commands() {
		eachFlag(below, visit)
	}
}

var (
	flagWord     = regexp.MustCompile("[` ]--([a-z][a-z-]+)")
	variableWord = regexp.MustCompile(`\bPEMBA_[A-Z_]+\b`)
	metricWord   = regexp.MustCompile(`\bpemba_[a-z_]+\b`)
)

func TestDocs_FlagsAndVariablesExist(t *testing.T) {
	flags, variables := map[string]bool{"help": true}, map[string]bool{}
	eachFlag(newRoot(&cli.Env{IO: &cli.IO{}}), func(f *pflag.Flag) {
		flags[f.Name] = true
		if strings.Contains(f.Usage, "[$"+cli.EnvName(f.Name)+"]") {
			variables[cli.EnvName(f.Name)] = true
		}
	})
	for _, page := range []string{operations, deployment, "../../docs/backup.md"} {
		text, err := os.ReadFile(page)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range flagWord.FindAllSubmatch(text, -1) {
			if name := string(m[1]); !flags[name] {
				t.Errorf("%s: there is no --%s", page, name)
			}
		}
		for _, name := range variableWord.FindAllString(string(text), -1) {
			if !variables[name] {
				t.Errorf("%s: there is no %s", page, name)
			}
		}
	}
}

func TestOperations_MetricsExist(t *testing.T) {
	ca := testcerts.New(t)
	cert, key := ca.Issue("server", 2)
	keys := filepath.Join(t.TempDir(), "keys")
	_, secret, _ := pemba("", "key", "create", "ops", "--expires", "2200-01-01", "--keys-file", keys)
	s := startServe(t, "--tls-cert", cert, "--tls-key", key, "--tls-client-ca", ca.File, "--keys-file", keys, "--backup-to", t.TempDir())
	s.client("--tls-ca", ca.File, "--tls-cert", cert, "--tls-key", key, "--key", secret)
	served := ""
	for !strings.Contains(served, "pemba_backup_size_bytes") { // the first backup starts at once
		_, served = s.get(t, "/metrics")
	}
	for _, file := range []string{operations, runbook, alerts, "../../deploy/grafana/pemba.json"} {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		for _, name := range metricWord.FindAllString(string(text), -1) {
			if !strings.Contains(served, "# TYPE "+strings.TrimSuffix(name, "_bucket")+" ") {
				t.Errorf("%s: there is no %s", file, name)
			}
		}
	}
}

// Prometheus reads metrics each minute by default, and a rate needs two values.
func TestOperations_RatesHaveSeveralValues(t *testing.T) {
	for _, file := range []string{alerts, "../../deploy/grafana/pemba.json"} {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		if tooShort := regexp.MustCompile(`\[(\d+s|[1-3]m)\]`).FindAllString(string(text), -1); tooShort != nil {
			t.Errorf("%s has the ranges %v", file, tooShort)
		}
	}
}

// TestRunbook_HasASectionForEachAlert follows the links of the alert rules.
func TestRunbook_HasASectionForEachAlert(t *testing.T) {
	rules, err := os.ReadFile(alerts)
	if err != nil {
		t.Fatal(err)
	}
	anchors := headings(t, runbook)
	links := regexp.MustCompile(`runbook_url: \S*/docs/runbook\.md#(\S+)`).FindAllStringSubmatch(string(rules), -1)
	if n := strings.Count(string(rules), "- alert: "); n == 0 || len(links) != n {
		t.Errorf("%d alerts have %d links", n, len(links))
	}
	for _, link := range links {
		if !anchors[link[1]] {
			t.Errorf("the runbook has no section %q", link[1])
		}
	}
}

// container is what the page's StatefulSet says about a container.
type container struct {
	Spec struct {
		Template struct {
			Spec struct {
				Containers []struct {
					Args []string `yaml:"args"`
				} `yaml:"containers"`
			} `yaml:"spec"`
		} `yaml:"template"`
	} `yaml:"spec"`
}

// TestDeployment_YAMLIsYAML reads the page's YAML, and starts as much of the
// container as needs no files.
func TestDeployment_YAMLIsYAML(t *testing.T) {
	var args []string
	for _, block := range blocks(t, deployment, "yaml") {
		for decoder := yaml.NewDecoder(strings.NewReader(block)); ; {
			var node yaml.Node
			err := decoder.Decode(&node)
			if errors.Is(err, io.EOF) {
				break
			}
			var c container
			if err == nil {
				err = node.Decode(&map[string]any{}) // refuses a key that stands twice
			}
			if err == nil {
				err = node.Decode(&c)
			}
			if err != nil {
				t.Fatalf("%v in\n%s", err, block)
			}
			for _, each := range c.Spec.Template.Spec.Containers {
				args = append(args, each.Args...)
			}
		}
	}
	if !slices.Contains(args, "serve") {
		t.Fatalf("no container serves: %q", args)
	}
	for i := range args {
		args[i] = strings.ReplaceAll(args[i], "$(POD_NAME)", "pemba-0")
	}
	checkServes(t, args)
}

// checkServes wants args to be accepted up to the files that they name.
func checkServes(t *testing.T, args []string) {
	t.Helper()
	args = slices.DeleteFunc(slices.Clone(args), func(arg string) bool { return strings.HasPrefix(arg, "--data-dir=") })
	var output bytes.Buffer
	if status := run(append(args, "--data-dir", t.TempDir()), strings.NewReader(""), &output, &output); status != cli.ExitError || !strings.Contains(output.String(), "no such file") {
		t.Errorf("%q: status %d, %s", args, status, &output)
	}
}

// TestDeployment_EnvironmentIsAccepted runs serve with the variables of the
// page's unit.
func TestDeployment_EnvironmentIsAccepted(t *testing.T) {
	for _, block := range blocks(t, deployment, "sh") {
		for line := range strings.Lines(block) {
			if name, value, ok := strings.Cut(strings.TrimSpace(line), "="); ok {
				t.Setenv(name, value)
			}
		}
	}
	checkServes(t, []string{"serve"})
}
