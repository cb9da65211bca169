package main

import (
	"cmp"
	"fmt"
	"log"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/pemba-authz/pemba/cmd/pemba/commands"
)

// commandReference returns the help text for cmd and all its subcommands.
func commandReference(cmd *cobra.Command) string {
	usage := cmd.UsageString()
	settings := ""
	// Commands with these two flags accept all node settings. Link to the settings page instead of listing
	// them.
	if cmd.Flags().Lookup("history-retention") != nil && cmd.Flags().Lookup("config") != nil {
		usage = "Usage:\n  " + cmd.UseLine()
		settings = "See [configuration settings](settings.md) for this command's flags.\n\n"
		if cmd.HasExample() {
			usage += "\n\nExamples:\n" + cmd.Example
		}
	}
	level := strings.Repeat("#", max(2, len(strings.Fields(cmd.CommandPath()))))
	text := fmt.Sprintf("%s %s\n\n```text\n%s\n\n%s\n```\n\n%s", level, cmd.CommandPath(), cmp.Or(cmd.Long, cmd.Short), strings.TrimSpace(usage), settings)
	for _, sub := range cmd.Commands() {
		if sub.IsAvailableCommand() && cmd.Name() != "completion" {
			text += commandReference(sub)
		}
	}
	return text
}

// settingReference returns the reference page for the flags of "pemba serve", grouped as in its help.
func settingReference(root *cobra.Command) string {
	serve, _, err := root.Find([]string{"serve"})
	if err != nil {
		log.Fatal(err)
	}

	// tables maps the position of each group to its table.
	tables := map[int]string{}
	serve.Flags().VisitAll(func(f *pflag.Flag) {
		if f.Name == "config" {
			return
		}

		group := f.Annotations["pemba-group"]
		if group == nil {
			log.Fatalf("--%s is in no group", f.Name)
		}
		position, _ := strconv.Atoi(group[1])
		if tables[position] == "" {
			tables[position] = "\n## " + group[0] + "\n\n| Flag | Environment variable | Config file key | Default | Description |\n|---|---|---|---|---|\n"
		}

		value, usage := pflag.UnquoteUsage(f)
		variable := commands.EnvName(f.Name)
		byDefault := ""
		// The default "0" marks an empty list.
		if f.DefValue != "" && !(commands.IsList(f) && f.DefValue == "0") {
			byDefault = "`" + f.DefValue + "`"
		}
		tables[position] += fmt.Sprintf("| `--%s` | `%s` | `%s` | %s | %s |\n", strings.TrimSpace(f.Name+" "+markdown(value)), variable, f.Name,
			byDefault, tableCell(strings.TrimSuffix(usage, " [$"+variable+"]")))
	})

	text := "Configure a node with flags, environment variables or a YAML file (`--config` or `PEMBA_CONFIG`), in that order of precedence.\n" +
		"See [node configuration](../operate/cluster.md#configure-a-node) for the rules and an example.\n"
	for _, position := range slices.Sorted(maps.Keys(tables)) {
		text += tables[position]
	}
	return text
}
