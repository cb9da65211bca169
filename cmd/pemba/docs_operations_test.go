//go:build unix

package main

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/pemba-authz/pemba/cmd/pemba/commands"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/testcerts"
)

const (
	runbook = "../../docs/operate/runbook.md"
	alerts  = "../../deploy/prometheus/pemba.rules.yml"
)

// clusterPages returns the pages about running a cluster.
func clusterPages() []string {
	var paths []string
	for _, name := range []string{"checklist", "cluster", "security", "monitoring", "backup", "sizing", "runbook"} {
		paths = append(paths, "../../docs/operate/"+name+".md")
	}
	return paths
}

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
	flagWord     = regexp.MustCompile("[` ]--([a-z][a-z0-9-]+)")
	variableWord = regexp.MustCompile(`\bPEMBA_[A-Z_]+\b`)
	metricWord   = regexp.MustCompile(`\bpemba_[a-z_]+\b`)
)

func TestDocs_FlagsAndVariablesExist(t *testing.T) {
	flags, variables := map[string]bool{"help": true}, map[string]bool{}
	eachFlag(commands.Describe(), func(f *pflag.Flag) {
		flags[f.Name] = true
		if cli.HasVariable(f) {
			variables[cli.EnvName(f.Name)] = true
		}
	})
	files := append(clusterPages(), "../../docs/operate/postgresql.md",
		"../../deploy/helm/pemba/templates/_pod.tpl", "../../deploy/helm/pemba/templates/syncs.yaml",
		"../../deploy/helm/pemba/templates/rollout-check.yaml", "../../deploy/compose/compose.yaml",
		"../../deploy/helm/pemba/templates/edges.yaml", "../../deploy/kubernetes/sidecar.yaml")
	for _, page := range files {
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
	_, secret, _ := pemba("", "key", "create", "ops", "--expires-at", "2200-01-01", "--keys-file", keys)
	s := startServe(t, "--tls-cert", cert, "--tls-key", key, "--tls-client-ca", ca.File, "--keys-file", keys, "--backup-to", t.TempDir())
	s.client("--tls-ca", ca.File, "--tls-client-cert", cert, "--tls-client-key", key, "--key", secret)
	served := ""
	harness.Eventually(t, "the first backup, which starts immediately, has ended", func() bool {
		_, served = s.get(t, "/metrics")
		return strings.Contains(served, "pemba_backup_size_bytes")
	})
	for _, file := range append(clusterPages(), alerts, "../../deploy/grafana/pemba.json") {
		text := harness.ReadFile(t, file)
		for _, name := range metricWord.FindAllString(text, -1) {
			// Sync metrics are served by followers, so package synccmd checks their names. Database metrics
			// have their own test.
			isOptional := strings.HasPrefix(name, "pemba_sync_") || strings.HasPrefix(name, "pemba_database_")
			if !isOptional && !strings.Contains(served, "# TYPE "+strings.TrimSuffix(name, "_bucket")+" ") {
				t.Errorf("%s: there is no %s", file, name)
			}
		}
	}
}

// Prometheus scrapes once a minute by default, and a rate needs at least two samples in its range.
func TestOperations_RatesHaveSeveralValues(t *testing.T) {
	for _, file := range []string{alerts, "../../deploy/grafana/pemba.json"} {
		text := harness.ReadFile(t, file)
		if tooShort := regexp.MustCompile(`\[(\d+s|[1-3]m)\]`).FindAllString(text, -1); tooShort != nil {
			t.Errorf("%s has the ranges %v", file, tooShort)
		}
	}
}

func TestOperations_CheckLatencyCoversEveryAPI(t *testing.T) {
	selector := regexp.MustCompile(`\{service!="grpc.health.v1.Health",method=~"(.*?)"\}`).FindStringSubmatch(harness.ReadFile(t, alerts))
	if selector == nil {
		t.Fatal("no alert selects checks and excludes health checks")
	}
	if !strings.Contains(harness.ReadFile(t, "../../deploy/grafana/pemba.json"), strings.ReplaceAll(selector[0], `"`, `\"`)) {
		t.Errorf("the dashboard lacks the alert's selector %s", selector[0])
	}

	methods := regexp.MustCompile("^(" + selector[1] + ")$")
	for _, method := range []string{
		"Check", "BatchCheck", "StreamCheck/Check", "StreamCheck/BatchCheck", "Authorize", "BatchAuthorize",
		"CheckPermission", "CheckBulkPermissions", "BulkCheckPermission", "Evaluation", "Evaluations",
	} {
		if !methods.MatchString(method) {
			t.Errorf("the alert misses %s", method)
		}
	}
	// The duration of StreamCheck is the lifetime of a stream.
	for _, method := range []string{"StreamCheck", "DiffChecks"} {
		if methods.MatchString(method) {
			t.Errorf("the alert counts %s", method)
		}
	}
}

// TestRunbook_HasASectionForEachAlert follows the links of the alert rules.
func TestRunbook_HasASectionForEachAlert(t *testing.T) {
	rules := harness.ReadFile(t, alerts)
	anchors := headings(t, runbook)
	links := regexp.MustCompile(`runbook_url: \S*/docs/operate/runbook\.md#(\S+)`).FindAllStringSubmatch(rules, -1)
	if n := strings.Count(rules, "- alert: "); n == 0 || len(links) != n {
		t.Errorf("%d alerts have %d links", n, len(links))
	}
	for _, link := range links {
		if !anchors[link[1]] {
			t.Errorf("the runbook has no section %q", link[1])
		}
	}
}

func TestRunbook_HasARowForEachProblem(t *testing.T) {
	text := harness.ReadFile(t, runbook)
	_, rest, _ := strings.Cut(text, "\n## Problems\n")
	section, _, _ := strings.Cut(rest, "\n## ")
	var got, want []string
	for _, row := range regexp.MustCompile("(?m)^\\| `(\\w+)` \\| (\\w+) \\|").FindAllStringSubmatch(section, -1) {
		got = append(got, row[1]+" "+row[2])
	}
	for _, kind := range commitlog.Kinds() {
		want = append(want, string(kind.Cause)+" "+string(kind.Severity))
	}
	if !slices.Equal(got, want) {
		t.Errorf("got the rows %q, want %q", got, want)
	}
}

// A Helm chart cannot read files outside its directory, so it has a copy of the alert rules.
func TestChart_HasTheAlertRules(t *testing.T) {
	const copied = "../../deploy/helm/pemba/files/pemba.rules.yml"
	want, err := os.ReadFile(alerts)
	got, copyErr := os.ReadFile(copied)
	if err := errors.Join(err, copyErr); err != nil || !bytes.Equal(got, want) {
		t.Errorf("%s is not a copy of %s (error: %v)", copied, alerts, err)
	}
}

func TestPackages_ConfigurationIsValid(t *testing.T) {
	if status, _, stderr := pemba("", "config", "check", "--config", "../../deploy/linux/pemba.yaml"); status != cli.ExitOK {
		t.Errorf("status %d: %s", status, stderr)
	}
}
