package opscmd

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/test/harness"
)

func TestConfig_NamesTheLineOfAnError(t *testing.T) {
	for text, want := range map[string]string{
		"":                                     "",
		"# only a comment":                     "",
		"join: a:1,b:2\nhistory-retention: 5m": "",
		"join: [a:1, b:2]\nadmin-addr: off":    "",
		"\nhistory-retentio: 1h":               `:2: unknown key "history-retentio"; did you mean "history-retention"?`,
		"config: other.yaml":                   `:1: unknown key "config"`,
		"iam-master-key: secret":               `:1: unknown key "iam-master-key"`,
		"node-id: a\n\nnode-id: b":             ":3: node-id is already set in line 1",
		"history-retention:":                   ":1: history-retention has no value",
		"history-retention: [1h]":              ":1: history-retention: expected a single value",
		"join: {a: b}":                         ":1: join: expected a single value or a list",
		"join: [a, [b]]":                       ":1: join: expected a list of single values",
		"allow-plaintext: perhaps":             `:1: allow-plaintext: "perhaps": expected true or false`,
		"data-dir: d\nmax-depth: many":         `:2: max-depth: "many": expected a number from 1 to 500`,
		"- data-dir":                           ":1: expected lines such as",
		"data-dir: a\n  b: c":                  ": not YAML: ",
		"data-dir: a\n---\ndata-dir: b":        "more than one YAML document",
	} {
		file := filepath.Join(t.TempDir(), "pemba.yaml")
		harness.WriteFile(t, file, text)
		cmd := &cobra.Command{}
		addNodeFlags(cmd)
		err := applyConfig(cmd.Flags(), flagSources{}, file)
		if (want == "" && err != nil) || (want != "" && (err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "secret"))) {
			t.Errorf("%q: got %v, want %q", text, err, want)
		}
	}
}

func TestServe_EachFlagHasAVariable(t *testing.T) {
	cmd := &cobra.Command{}
	addNodeFlags(cmd)
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		if !cli.HasVariable(f) {
			t.Errorf("--%s has no variable: add it with addFlagGroup", f.Name)
		}
	})
}

func TestStrict_EveryKeyOfTheConfigurationRejectsAnEmptyValue(t *testing.T) {
	cmd := &cobra.Command{}
	addNodeFlags(cmd)
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		for _, value := range []string{``, `""`, `[]`, `[""]`} {
			settings, err := parseConfig("pemba.yaml", []byte(f.Name+": "+value))
			if err != nil || settings[0].set(cmd.Flags()) == nil {
				t.Errorf("%s: %s is accepted, or not YAML: %v", f.Name, value, err)
			}
		}
	})
}
