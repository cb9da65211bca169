package cli

import (
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// These flag annotations store the rules for Strict to enforce.
const (
	// onlyWithAnnotation stores a flag's required Setting as the pair {Flag, Value}.
	onlyWithAnnotation = "pemba-only-with"

	mayBeEmptyAnnotation = "pemba-may-be-empty"
)

// A Setting is a condition on a flag, such as "--lang go" or just "--filter". OnlyWith uses it to declare
// that other flags require this condition.
type Setting struct {
	Flag string

	// Value is the required value. If Value is empty, any value will do, except that a boolean flag must be
	// true.
	Value string
}

// String returns the setting as it is written on the command line.
func (s Setting) String() string { return strings.TrimSpace("--" + s.Flag + " " + s.Value) }

// holdsIn reports whether flags satisfy the setting.
func (s Setting) holdsIn(flags *pflag.FlagSet) bool {
	f := flags.Lookup(s.Flag)
	switch {
	case f == nil:
		return false
	case s.Value == "":
		return isOn(f)
	}
	return f.Value.String() == s.Value
}

// OnlyWith declares that the named flags are valid only together with another flag, as described by the
// Setting. Strict enforces the requirement. OnlyWith also mentions it at the start of each flag's help text.
func OnlyWith(cmd *cobra.Command, setting Setting, names ...string) {
	for _, name := range names {
		annotate(cmd, name, onlyWithAnnotation, setting.Flag, setting.Value)
		f := cmd.Flags().Lookup(name)
		f.Usage = "with " + setting.String() + ": " + f.Usage
	}
}

// AllowEmpty declares that the named flags accept an empty value, which Strict otherwise rejects. The
// optional meaning argument is added to their help text to explain what an empty value does.
func AllowEmpty(cmd *cobra.Command, meaning string, names ...string) {
	for _, name := range names {
		annotate(cmd, name, mayBeEmptyAnnotation, "true")
		if meaning != "" {
			cmd.Flags().Lookup(name).Usage += "; empty = " + meaning
		}
	}
}

// checkRequirements enforces the requirements that were declared with OnlyWith.
func checkRequirements(cmd *cobra.Command) (err error) {
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		rule := f.Annotations[onlyWithAnnotation]
		if rule == nil || !isOn(f) || err != nil {
			return
		}
		if setting := (Setting{Flag: rule[0], Value: rule[1]}); !setting.holdsIn(cmd.Flags()) {
			err = UsageError(cmd, "--"+f.Name+" requires "+setting.String())
		}
	})
	return err
}
