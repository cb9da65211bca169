package main

import (
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/pemba-authz/pemba/cmd/pemba/commands"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
)

// allCommands returns cmd and all commands below it.
func allCommands(cmd *cobra.Command) []*cobra.Command {
	all := []*cobra.Command{cmd}
	for _, below := range cmd.Commands() {
		all = append(all, allCommands(below)...)
	}
	return all
}

func TestStrict_EveryFlagRejectsAnEmptyValue(t *testing.T) {
	// These flags may be empty, because that clears a field.
	mayBeEmpty := []string{"--description", "--title", "pemba iam resource update --service-account", "pemba iam resource update --node-service-account"}
	for _, cmd := range allCommands(commands.Describe()) {
		cmd.Flags().VisitAll(func(f *pflag.Flag) {
			name := cmd.CommandPath() + " --" + f.Name
			if slices.ContainsFunc(mayBeEmpty, func(end string) bool { return strings.HasSuffix(name, end) }) {
				if err := cmd.ParseFlags([]string{"--" + f.Name, ""}); err != nil {
					t.Errorf("%s: %v", name, err)
				}
				return
			}
			for _, value := range []string{"", " "} {
				if err := cmd.ParseFlags([]string{"--" + f.Name + "=" + value}); err == nil || !strings.Contains(cli.FlagErrorText(err), "the value is empty") {
					t.Errorf("%s %q: %v", name, value, err)
				}
			}
		})
	}
}

func TestStrict_EveryCommandRejectsEmptyAndSurplusArguments(t *testing.T) {
	for _, cmd := range allCommands(commands.Describe()) {
		if err := cmd.RunE(cmd, []string{"a", ""}); err == nil || !strings.Contains(err.Error(), "argument 2 is empty") {
			t.Errorf("%s with an empty argument: %v", cmd.CommandPath(), err)
		}
		if !cmd.HasSubCommands() && !strings.Contains(cmd.Use, "...") && cmd.ValidateArgs(strings.Fields("a b c d e")) == nil {
			t.Errorf("%s ignores arguments", cmd.CommandPath())
		}
	}
}

func TestStrict_EveryVariableRejectsAnEmptyValue(t *testing.T) {
	rejected := map[string]bool{}
	for _, cmd := range allCommands(commands.Describe()) {
		cmd.Flags().VisitAll(func(f *pflag.Flag) {
			name := cli.EnvName(f.Name)
			if !cli.HasVariable(f) {
				return
			}
			t.Setenv(name, "")
			defer func() { _ = os.Unsetenv(name) }()
			err := cmd.PreRunE(cmd, nil)
			if err == nil {
				t.Errorf("%s ignores an empty $%s", cmd.CommandPath(), name)
			}
			// Some commands fail earlier, because a required flag is missing.
			rejected[name] = rejected[name] || (err != nil && strings.Contains(err.Error(), "$"+name+" is set but empty"))
		})
	}
	for name, ok := range rejected {
		if !ok {
			t.Errorf("no error names $%s", name)
		}
	}
}

func TestStrict_RejectsIgnoredInput(t *testing.T) {
	for line, want := range map[string]string{
		"config check --backup-interval 1h":                                               "--backup-interval requires --backup-to",
		"config check --backup-retention-count 0":                                         "--backup-retention-count requires --backup-to",
		"config check --allow-node-plaintext":                                             "--allow-node-plaintext requires --raft-addr",
		"config check --raft-addr 127.0.0.1:1 --nonvoter":                                 "--nonvoter requires --join",
		"config check --join a:1,,b:1":                                                    "the list has an empty item",
		"config check --allow-unauthenticated --allow-unauthenticated=false":              "the flag is repeated",
		"config check --allow-unauthenticated --tls-client-ca a --tls-cert b --tls-key c": "use only one of them",
		"key create a --out --scopes=check":                                               "the value is missing",
		"iam folder update a --labels a=1 --labels b=2,a=3":                               `the key "a" is repeated`,
		"iam catalog kinds --iam-token a --iam-login-file b":                              "--iam-login-file has no effect",
		"audit --data-dir a --key b":                                                      "--key has no effect with --data-dir",
		"schema diff a b --tenant c":                                                      "--tenant has no effect with two files",
		"check - view user:ann":                                                           "takes 1 argument, got 3",
		"check -":                                                                         "standard input has no query",
		"bench --zipf-exponent 2":                                                         "--zipf-exponent requires --distribution zipf",
		"bench --cache-size 0":                                                            "--cache-size requires --spawn",
		"bench --mix check=1":                                                             "--mix has no effect",
		"bench --populate-only --out a":                                                   "--out has no effect",
		"backup list . --s3-endpoint http://a":                                            "the S3 endpoint has no effect",
		"cluster upgrade-check --identity a":                                              "--identity requires --backups",
		"cluster status --wait=false --voters 3":                                          "--voters requires --wait",
		"cluster status --wait --node-only":                                               "--wait cannot be used with --node-only",
	} {
		var out strings.Builder
		status := execute(t.Context(), &cli.Env{IO: &cli.IO{In: strings.NewReader("\n"), Out: &out, Err: &out}}, strings.Fields(line))
		if status != cli.ExitError || !strings.Contains(out.String(), want) {
			t.Errorf("%s: status %d, %q; want %q", line, status, &out, want)
		}
	}
}

func TestStrict_RejectsIgnoredAndEmptyVariablesOfANode(t *testing.T) {
	for name, value := range map[string]string{"PEMBA_BACKUP_INTERVAL": "1h", "PEMBA_IAM_MASTER_KEY": ""} {
		t.Run(name, func(t *testing.T) {
			t.Setenv(name, value)
			var out strings.Builder
			if status := execute(t.Context(), &cli.Env{IO: &cli.IO{Out: &out, Err: &out}}, []string{"config", "check"}); status != cli.ExitError {
				t.Errorf("status %d, %q", status, &out)
			}
		})
	}
}
