package cli

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
)

// synonyms maps the name of a command to the words that people try instead. They are only suggested, never
// accepted, so that each command has one spelling.
var synonyms = map[string][]string{
	"create":   {"add", "new"},
	"delete":   {"remove", "rm"},
	"format":   {"fmt"},
	"list":     {"ls", "lookup"},
	"read":     {"get", "show", "list", "ls"},
	"serve":    {"start", "server", "run"},
	"status":   {"info"},
	"tuple":    {"relationship", "relationships"},
	"validate": {"test", "lint"},
	"why":      {"explain", "expand"},
	"write":    {"add", "create", "touch", "grant", "put", "set", "apply"},

	// These words suit only one group.
	"cluster status": {"list", "nodes"},
	"tuple delete":   {"revoke"},
}

// unknownCommand returns the error for a word that is not a subcommand of group.
func unknownCommand(group *cobra.Command, word string) error {
	message := fmt.Sprintf("unknown command %q", word)
	if found := suggestions(group, word); len(found) > 0 {
		for i, name := range found {
			found[i] = strconv.Quote(name)
		}
		message += "; did you mean " + strings.Join(found, " or ") + "?"
	}
	return UsageError(group, message)
}

// suggestions returns the commands that the user may have meant by word. It prefers a synonym in the group,
// then a command one level further down, then a top-level command that is not a group, and then a similar
// spelling.
func suggestions(group *cobra.Command, word string) []string {
	matching := func(parent *cobra.Command, prefix string) (names []string) {
		for _, cmd := range parent.Commands() {
			if standsFor(word, cmd) {
				names = append(names, prefix+cmd.Name())
			}
		}
		return names
	}
	if found := matching(group, ""); len(found) > 0 {
		return found
	}
	var nested []string
	for _, cmd := range group.Commands() {
		nested = append(nested, matching(cmd, cmd.Name()+" ")...)
	}
	if len(nested) > 0 {
		return nested
	}
	for _, cmd := range group.Root().Commands() {
		if standsFor(word, cmd) && !cmd.HasSubCommands() {
			return []string{cmd.CommandPath()}
		}
	}
	near := group.SuggestionsFor(word)
	return near[:min(1, len(near))]
}

// standsFor reports whether word is the name of cmd or one of its synonyms.
func standsFor(word string, cmd *cobra.Command) bool {
	words := slices.Concat([]string{cmd.Name()}, synonyms[cmd.Name()], synonyms[cmd.Parent().Name()+" "+cmd.Name()])
	return cmd.IsAvailableCommand() && slices.Contains(words, word)
}

// CheckHelpTopic returns an error with suggestions if cmd, which has just run, printed the help of a group in
// place of the help of an unknown command.
func CheckHelpTopic(cmd *cobra.Command) error {
	args := cmd.Flags().Args()
	if cmd.Name() == "help" {
		cmd = cmd.Root()
	} else if !cmd.Flags().Changed("help") {
		return nil
	}
	// In "pemba --help tuple", the arguments name a command that exists. Cobra has reported any error.
	cmd, args, _ = cmd.Find(args)
	if cmd.HasSubCommands() && len(args) > 0 && len(suggestions(cmd, args[0])) > 0 {
		return unknownCommand(cmd, args[0])
	}
	return nil
}
