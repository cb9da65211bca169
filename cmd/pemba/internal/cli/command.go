package cli

import (
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/pemba-authz/pemba/internal/numfmt"
)

// Group returns a command that does nothing but hold subcommands.
func Group(use, short string) *cobra.Command {
	cmd := &cobra.Command{Use: use, Short: short}
	MakeGroup(cmd)
	return cmd
}

// AddGroup adds commands to parent. The help lists them together under the given title.
func AddGroup(parent *cobra.Command, title string, commands ...*cobra.Command) {
	parent.AddGroup(&cobra.Group{ID: title, Title: title})
	for _, cmd := range commands {
		cmd.GroupID = title
		parent.AddCommand(cmd)
	}
}

// MakeGroup turns cmd into a command group. A group prints its help when run without arguments, and rejects
// unknown subcommands.
func MakeGroup(cmd *cobra.Command) {
	cmd.Args = cobra.ArbitraryArgs
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if len(args) == 0 {
			return cmd.Help()
		}
		return unknownCommand(cmd, args[0])
	}
	cmd.SuggestionsMinimumDistance = 2
	cmd.DisableFlagsInUseLine = true
}

// UsageError returns an error about an invalid command line. The error refers the user to the command's help.
func UsageError(cmd *cobra.Command, message string) error {
	return fmt.Errorf("%s (see %s --help)", message, cmd.CommandPath())
}

// FlagError returns the usage error for an error from parsing the flags of cmd.
func FlagError(cmd *cobra.Command, err error) error {
	// In "pemba tuple list --tenant shop", the flag is unknown only because the command is.
	if args := cmd.Flags().Args(); cmd.HasSubCommands() && len(args) > 0 && len(suggestions(cmd, args[0])) > 0 {
		return unknownCommand(cmd, args[0])
	}
	return UsageError(cmd, FlagErrorText(err))
}

// FlagErrorText formats an error from parsing flags. For an invalid value, it says what is expected.
func FlagErrorText(err error) string {
	var invalid *pflag.InvalidValueError
	if !errors.As(err, &invalid) {
		return err.Error()
	}
	f := invalid.GetFlag()
	value := invalid.GetValue()
	if MayHoldPassword(f, value) {
		value = "***"
	}
	return fmt.Sprintf("--%s %q: %s", f.Name, value, ValueErrorText(f, invalid.Unwrap()))
}

// MayHoldPassword reports whether a value of the flag f may contain a database password, and so must not be
// printed. It also detects a URL that was passed by accident in place of a file name.
func MayHoldPassword(f *pflag.Flag, value string) bool {
	isURL := strings.Contains(value, "://") || strings.ContainsAny(value, "@=")
	takesURL := f.Name == "database" || f.Name == "source-database-url"
	mayGetURL := strings.HasPrefix(f.Name, "database-") || f.Name == "source-database-url-file"
	return (takesURL && !isBlank(value)) || (mayGetURL && isURL)
}

// ValueErrorText returns a user-friendly message for an error from parsing a value of the flag f. It rewords
// the errors of pflag's built-in types, which mention Go functions. Messages from pemba's own flag types are
// unchanged.
func ValueErrorText(f *pflag.Flag, err error) string {
	if errors.As(err, new(strictError)) {
		return err.Error()
	}
	switch f.Value.Type() {
	case "int", "int32":
		return "expected a whole number, for example 100"
	case "uint32", "uint64":
		return "expected a whole number that is not negative, for example 100"
	case "intSlice":
		return "expected whole numbers separated by commas, for example 1,64"
	case "duration":
		return "expected a duration with a unit, for example 10s or 5m"
	case "bool":
		return "expected true or false"
	}
	return err.Error()
}

// ExactArgs requires exactly n arguments. Its error shows the command's synopsis.
func ExactArgs(n int) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if len(args) != n {
			return UsageError(cmd, fmt.Sprintf("%s takes %s, got %d: %s", cmd.CommandPath(), argumentsText(n), len(args), Synopsis(cmd)))
		}
		return nil
	}
}

// MaxArgs allows at most n arguments. Its error shows the command's synopsis.
func MaxArgs(n int) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if len(args) > n {
			return UsageError(cmd, fmt.Sprintf("%s takes at most %s, got %d: %s", cmd.CommandPath(), argumentsText(n), len(args), Synopsis(cmd)))
		}
		return nil
	}
}

func argumentsText(n int) string {
	if n == 0 {
		return "no arguments"
	}
	return numfmt.Count(n, "argument")
}

// MinArgs requires at least n arguments. Its error shows the command's synopsis.
func MinArgs(n int) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if len(args) < n {
			if n > 1 {
				return UsageError(cmd, fmt.Sprintf("%s takes at least %s, got %d: %s", cmd.CommandPath(), argumentsText(n), len(args), Synopsis(cmd)))
			}
			return UsageError(cmd, fmt.Sprintf("%s needs an argument: %s", cmd.CommandPath(), Synopsis(cmd)))
		}
		return nil
	}
}

// Synopsis returns the usage line of cmd without its "[flags]".
func Synopsis(cmd *cobra.Command) string {
	return strings.TrimSuffix(cmd.UseLine(), " [flags]")
}

// OneStdin returns an error if "-" appears twice in args, because standard input can be read only once.
func OneStdin(cmd *cobra.Command, args []string) error {
	seen := false
	for _, arg := range args {
		if arg == "-" && seen {
			return UsageError(cmd, `standard input, "-", can be read only once`)
		}
		seen = seen || arg == "-"
	}
	return nil
}
