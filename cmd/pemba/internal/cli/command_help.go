package cli

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// groupAnnotation is the flag annotation that stores the title and position of a flag's help group.
const groupAnnotation = "pemba-group"

// connectionGroup is the title of the help group for flags that many commands share. These flags are
// described only in the root command's help. Other commands just list their names.
const connectionGroup = "Connection flags"

// GroupFlags makes the help list the named flags under a title. Groups appear in the order of the calls.
func GroupFlags(cmd *cobra.Command, title string, names ...string) {
	position := 0
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		if f.Annotations[groupAnnotation] != nil {
			position++
		}
	})
	for _, name := range names {
		annotate(cmd, name, groupAnnotation, title, strconv.Itoa(position))
	}
}

// annotate sets an annotation of a flag. It panics if cmd has no such flag.
func annotate(cmd *cobra.Command, flag, key string, values ...string) {
	if err := cmd.Flags().SetAnnotation(flag, key, values); err != nil {
		panic(err)
	}
}

// groupOf returns the title and the position of the help group that f belongs to.
func groupOf(f *pflag.Flag) (title string, position int) {
	group := f.Annotations[groupAnnotation]
	// Flags without a group come first.
	if group == nil {
		return "Flags", -1
	}
	position, _ = strconv.Atoi(group[1])
	return group[0], position
}

// PrintUsage prints the part of a command's help that follows its description: usage, examples,
// subcommands and flags. It wraps the descriptions of flags to the terminal.
func (stdio *IO) PrintUsage(cmd *cobra.Command) error {
	// Get the terminal width from stdio. The command's own output stream is a buffer while cobra prints help.
	columns := terminalWidth(stdio.Out)
	var b strings.Builder
	if cmd.HasAvailableSubCommands() {
		fmt.Fprintf(&b, "Usage:\n  %s\n  %s [command]\n", cmd.UseLine(), cmd.CommandPath())
	} else {
		fmt.Fprintf(&b, "Usage:\n  %s\n", cmd.UseLine())
	}
	if cmd.HasExample() {
		fmt.Fprintf(&b, "\nExamples:\n%s\n", cmd.Example)
	}
	writeCommands(&b, cmd)
	writeFlags(&b, cmd, columns)
	if !cmd.HasParent() {
		flags := &pflag.FlagSet{SortFlags: true}
		collectConnectionFlags(cmd, flags)
		fmt.Fprintf(&b, "\n%s, for commands that connect to servers:\n%s", connectionGroup, flags.FlagUsagesWrapped(columns))
	}
	if cmd.HasAvailableSubCommands() {
		fmt.Fprintf(&b, "\nUse \"%s [command] --help\" for more information about a command.\n", cmd.CommandPath())
	}
	return PrintText(cmd.OutOrStderr(), b.String())
}

// writeCommands lists the subcommands of cmd by group. It omits empty groups.
func writeCommands(b *strings.Builder, cmd *cobra.Command) {
	rest := &cobra.Group{Title: "Commands:"}
	if len(cmd.Groups()) > 0 {
		rest.Title = "Other commands:"
	}
	for _, group := range append(slices.Clone(cmd.Groups()), rest) {
		title := "\n" + group.Title + "\n"
		for _, sub := range cmd.Commands() {
			if sub.GroupID == group.ID && (sub.IsAvailableCommand() || sub.Name() == "help") {
				fmt.Fprintf(b, "%s  %-*s %s\n", title, sub.NamePadding(), sub.Name(), sub.Short)
				title = ""
			}
		}
	}
}

// writeFlags describes the flags of cmd by group. Connection flags are listed by name only.
func writeFlags(b *strings.Builder, cmd *cobra.Command, columns int) {
	var titles, connection []string
	groups := map[string]*pflag.FlagSet{}
	positions := map[string]int{}
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		title, position := groupOf(f)
		if title == connectionGroup {
			connection = append(connection, "--"+f.Name)
			return
		}
		if groups[title] == nil {
			titles = append(titles, title)
			groups[title] = &pflag.FlagSet{SortFlags: true}
			positions[title] = position
		}
		groups[title].AddFlag(f)
	})
	slices.SortFunc(titles, func(a, b string) int { return positions[a] - positions[b] })
	for _, title := range titles {
		fmt.Fprintf(b, "\n%s:\n%s", title, groups[title].FlagUsagesWrapped(columns))
	}
	if len(connection) > 0 {
		fmt.Fprintf(b, "\n%s (see %s --help):\n  %s\n", connectionGroup, cmd.Root().Name(), strings.Join(connection, " "))
	}
}

// collectConnectionFlags gathers the connection flags of cmd and all its subcommands into the given set.
func collectConnectionFlags(cmd *cobra.Command, flags *pflag.FlagSet) {
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		if title, _ := groupOf(f); title == connectionGroup && flags.Lookup(f.Name) == nil {
			flags.AddFlag(f)
		}
	})
	for _, sub := range cmd.Commands() {
		collectConnectionFlags(sub, flags)
	}
}

// MarkConnectionFlags marks the named flags as connection flags. Such flags can be set by environment
// variables, and are described only in the root command's help.
func MarkConnectionFlags(cmd *cobra.Command, names ...string) {
	FromEnv(cmd, names...)
	GroupFlags(cmd, connectionGroup, names...)
}
