package cli

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// variableAnnotation is the flag annotation that stores the name of a flag's environment variable.
const variableAnnotation = "pemba-variable"

// FromEnv allows the named flags to be set by environment variables (see EnvName), and mentions the variables
// in the help. The command line takes precedence.
func FromEnv(cmd *cobra.Command, names ...string) {
	for _, name := range names {
		f := cmd.Flags().Lookup(name)
		f.Usage += " [$" + EnvName(name) + "]"
		annotate(cmd, name, variableAnnotation, EnvName(name))
	}
	previousPreRun := cmd.PreRunE
	cmd.PreRunE = func(cmd *cobra.Command, args []string) error {
		if previousPreRun != nil {
			if err := previousPreRun(cmd, args); err != nil {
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

// HasVariable reports whether FromEnv has given f an environment variable.
func HasVariable(f *pflag.Flag) bool { return f.Annotations[variableAnnotation] != nil }

func setFromEnv(cmd *cobra.Command, f *pflag.Flag) error {
	if f.Changed {
		return nil
	}
	name := EnvName(f.Name)
	value, err := LookupEnv(name)
	if value == "" {
		return err
	}
	if err := f.Value.Set(value); err != nil {
		return UsageError(cmd, fmt.Sprintf("%s=%q: %s", name, value, ValueErrorText(f, err)))
	}
	return nil
}

// EnvName returns the environment variable for a flag, such as PEMBA_KEY_FILE for "key-file".
func EnvName(flag string) string {
	return "PEMBA_" + strings.ToUpper(strings.ReplaceAll(flag, "-", "_"))
}
