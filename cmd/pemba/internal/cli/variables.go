package cli

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// FromEnv lets PEMBA_<FLAG> set the named flags where the command line does not.
func FromEnv(cmd *cobra.Command, names ...string) {
	for _, name := range names {
		f := cmd.Flags().Lookup(name)
		f.Usage += " [$" + EnvName(name) + "]"
	}
	before := cmd.PreRunE
	cmd.PreRunE = func(cmd *cobra.Command, args []string) error {
		if before != nil {
			if err := before(cmd, args); err != nil {
				return err
			}
		}
		for _, name := range names {
			if err := setFromEnv(cmd, cmd.Flags().Lookup(name)); err != nil {
				return err
			}
		}
		return nil
	}
}

func setFromEnv(cmd *cobra.Command, f *pflag.Flag) error {
	if f.Changed {
		return nil
	}
	name, value, err := Variable(f)
	if value == "" {
		return err
	}
	if err := f.Value.Set(value); err != nil {
		return UsageError(cmd, fmt.Sprintf("%s=%q: %s", name, value, ValueErrorText(f, err)))
	}
	return nil
}

func EnvName(flag string) string {
	return "PEMBA_" + strings.ToUpper(strings.ReplaceAll(flag, "-", "_"))
}

// oldNameAnnotation marks a flag with the name that it had in earlier versions.
const oldNameAnnotation = "pemba-old-name"

// KeepOldName lets a flag, its variable and its key in a configuration file also have an old name, which the
// help does not show.
func KeepOldName(cmd *cobra.Command, name, old string) {
	annotate(cmd, name, oldNameAnnotation, old)
	normalize := cmd.Flags().GetNormalizeFunc()
	cmd.Flags().SetNormalizeFunc(func(flags *pflag.FlagSet, given string) pflag.NormalizedName {
		if given == old {
			given = name
		}
		return normalize(flags, given)
	})
}

// EnvNames returns the variables that can set f: its own, and that of its old name.
func EnvNames(f *pflag.Flag) []string {
	names := []string{EnvName(f.Name)}
	for _, old := range f.Annotations[oldNameAnnotation] {
		names = append(names, EnvName(old))
	}
	return names
}

// Variable returns the name and the value of the variable that sets f, "" = none.
func Variable(f *pflag.Flag) (name, value string, err error) {
	for _, candidate := range EnvNames(f) {
		switch v, err := LookupEnv(candidate); {
		case err != nil:
			return "", "", err
		case v != "" && value == "":
			name, value = candidate, v
		case v != "" && v != value:
			return "", "", fmt.Errorf("$%s and its old name $%s have different values; unset one", name, candidate)
		}
	}
	return name, value, nil
}
