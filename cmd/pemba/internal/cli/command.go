package cli

import (
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// Group is a command that only holds others.
func Group(use, short string) *cobra.Command {
	cmd := &cobra.Command{Use: use, Short: short}
	MakeGroup(cmd)
	return cmd
}

// MakeGroup prints help for no arguments, and refuses a word that names no command.
func MakeGroup(cmd *cobra.Command) {
	cmd.Args = cobra.ArbitraryArgs
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if len(args) == 0 {
			return cmd.Help()
		}
		message := fmt.Sprintf("unknown command %q", args[0])
		if near := cmd.SuggestionsFor(args[0]); len(near) > 0 {
			message += fmt.Sprintf("; did you mean %q?", near[0])
		}
		return UsageError(cmd, message)
	}
	cmd.SuggestionsMinimumDistance = 2
	cmd.DisableFlagsInUseLine = true
}

// UsageError is a mistake on the command line, with where to read on.
func UsageError(cmd *cobra.Command, message string) error {
	return fmt.Errorf("%s (see %s --help)", message, cmd.CommandPath())
}

// FlagErrorText says what is wrong with a flag, and what would be right.
func FlagErrorText(err error) string {
	var invalid *pflag.InvalidValueError
	if !errors.As(err, &invalid) {
		return err.Error()
	}
	f := invalid.GetFlag()
	return fmt.Sprintf("--%s %q: %s", f.Name, invalid.GetValue(), ValueErrorText(f, invalid.Unwrap()))
}

// ValueErrorText says what f takes. The flags of pemba's own types say it in err.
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

// ExactArgs, MaxArgs and MinArgs say in one line what is missing or too much.
func ExactArgs(n int) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if len(args) != n {
			return UsageError(cmd, fmt.Sprintf("%s takes %s, got %d: %s", cmd.CommandPath(), argumentsText(n), len(args), Synopsis(cmd)))
		}
		return nil
	}
}

func MaxArgs(n int) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if len(args) > n {
			return UsageError(cmd, fmt.Sprintf("%s takes at most %s, got %d: %s", cmd.CommandPath(), argumentsText(n), len(args), Synopsis(cmd)))
		}
		return nil
	}
}

func argumentsText(n int) string {
	switch n {
	case 0:
		return "no arguments"
	case 1:
		return "1 argument"
	}
	return fmt.Sprintf("%d arguments", n)
}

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

func Synopsis(cmd *cobra.Command) string {
	return strings.TrimSuffix(cmd.UseLine(), " [flags]")
}

// OneStdin refuses a second "-" among args: standard input is read once.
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
