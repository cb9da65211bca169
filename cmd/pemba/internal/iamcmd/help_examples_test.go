package iamcmd

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
)

func newTestCommand() *cobra.Command { return NewIAMCommand(&cli.Env{IO: &cli.IO{}}) }

// commandsBelow returns the commands at any depth below cmd that do more than list subcommands.
func commandsBelow(cmd *cobra.Command) []*cobra.Command {
	var all []*cobra.Command
	for _, sub := range cmd.Commands() {
		if !sub.HasSubCommands() || sub.HasExample() {
			all = append(all, sub)
		}
		all = append(all, commandsBelow(sub)...)
	}
	return all
}

var (
	// exampleCall matches a "pemba iam" command in an example, and captures its arguments up to the next
	// shell operator or newline.
	exampleCall = regexp.MustCompile(`pemba iam ((?:"[^"]*"|[^\n|<>)])*)`)
	exampleWord = regexp.MustCompile(`"[^"]*"|'[^']*'|\S+`)
)

func TestHelp_HasAGroupForEachCommand(t *testing.T) {
	for _, cmd := range newTestCommand().Commands() {
		if cmd.GroupID == "" {
			t.Errorf("%s is in no group of the help", cmd.CommandPath())
		}
	}
}

func TestHelp_HasAValidExampleOfEachCommand(t *testing.T) {
	var lines []string
	for _, cmd := range commandsBelow(newTestCommand()) {
		if !strings.Contains(cmd.Example, "pemba "+cmd.CommandPath()) {
			t.Errorf("%s: got the example %q, want one that runs this command", cmd.CommandPath(), cmd.Example)
		}
		for _, call := range exampleCall.FindAllStringSubmatch(strings.ReplaceAll(cmd.Example, "\\\n", ""), -1) {
			lines = append(lines, call[1])
		}
	}
	for _, line := range append(lines, strings.Split(shortExamples, "\n")...) {
		line = exampleCall.FindStringSubmatch("pemba iam " + line)[1]
		cmd, args, err := newTestCommand().Find(exampleWord.FindAllString(line, -1))
		if err == nil {
			err = cmd.ParseFlags(args)
		}
		if err == nil {
			err = cmd.ValidateArgs(cmd.Flags().Args())
		}
		if err != nil || !cmd.HasExample() {
			t.Errorf("%q is no example of a command: %v", line, err)
		}
	}
}

// The help may require an ID only for resources that have no names.
func TestHelp_RequiresIDsOnlyForUnnamedResources(t *testing.T) {
	withoutNames := []string{"key", "federated-credential", "operation"}
	for _, cmd := range commandsBelow(newTestCommand()) {
		positional, _, _ := strings.Cut(cmd.Use, " --")
		for word := range strings.FieldsSeq(positional) {
			if placeholder := strings.Trim(word, "[.]"); strings.HasSuffix(placeholder, "ID") && !slices.Contains(withoutNames, cmd.Parent().Name()) {
				t.Errorf("%s: got the placeholder %s, want one that accepts names", cmd.CommandPath(), placeholder)
			}
		}
		cmd.Flags().VisitAll(func(f *pflag.Flag) {
			placeholder, _ := pflag.UnquoteUsage(f)
			if placeholder == "ID" && !strings.HasSuffix(f.Name, "client-id") {
				t.Errorf("%s --%s: got the placeholder ID, want one that accepts names", cmd.CommandPath(), f.Name)
			}
		})
	}
}
