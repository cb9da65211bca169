package cli

import (
	"errors"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// Strict makes cmd and all commands below it refuse input that is empty or would be ignored. An unset
// shell variable must not select a default, which is often more than the user meant. The rules:
//
//   - Arguments, values of flags and items of lists are not empty. A description, a title and a flag
//     whose help says "empty = " can be.
//   - A value is not one of the command's flags, as in "--out $unset --may=check".
//   - A flag with one value is given once.
//   - A flag whose help begins with "with --FLAG:" or "with --FLAG VALUE:" requires that flag.
func Strict(cmd *cobra.Command) {
	StrictFlags(cmd.Flags())
	StrictFlags(cmd.PersistentFlags())
	if run := cmd.RunE; run != nil {
		cmd.RunE = func(cmd *cobra.Command, args []string) error {
			if i := slices.IndexFunc(args, isBlank); i >= 0 {
				return UsageError(cmd, fmt.Sprintf("argument %d is empty: %s", i+1, Synopsis(cmd)))
			}
			if err := checkRequirements(cmd); err != nil && cmd.Annotations[PrintsFlags] == "" {
				return err
			}
			return run(cmd, args)
		}
	}
	for _, subcommand := range cmd.Commands() {
		Strict(subcommand)
	}
}

// PrintsFlags annotates a command that prints its flags, and so ignores none.
const PrintsFlags = "prints flags"

func isBlank(text string) bool { return strings.TrimSpace(text) == "" }

// StrictFlags gives each flag a StrictValue.
func StrictFlags(flags *pflag.FlagSet) {
	flags.VisitAll(func(f *pflag.Flag) {
		if _, done := f.Value.(*StrictValue); done {
			return
		}
		mayBeEmpty := f.Name == "description" || f.Name == "title" || strings.Contains(f.Usage, "empty = ")
		f.Value = &StrictValue{Value: f.Value, flags: flags, mayBeEmpty: mayBeEmpty}
		if f.DefValue == "0s" || f.DefValue == "[]" {
			f.DefValue = "0" // which help omits for all types
		}
	})
}

// strictError is a violation of the rules of strict, as opposed to a value of the wrong type.
type strictError string

func (e strictError) Error() string { return string(e) }

const (
	errEmpty     strictError = "the value is empty; give one, or omit it"
	errEmptyItem strictError = "the list has an empty item"
	errRepeated  strictError = "the flag is repeated, but takes one value"
	errNoValue   strictError = "the value is missing, because this is the next flag"
)

// StrictValue applies the rules of strict to a flag, whether its value comes from the command line, a
// variable or a file.
type StrictValue struct {
	pflag.Value
	flags      *pflag.FlagSet // of the command
	mayBeEmpty bool
	isSet      bool
	labels     []string // the keys so far, if the flag takes KEY=VALUE,...
}

func (v *StrictValue) Set(text string) error {
	name, _, _ := strings.Cut(text, "=")
	switch {
	case isBlank(text) && !v.mayBeEmpty:
		return errEmpty
	case strings.HasPrefix(name, "--") && v.flags.Lookup(name[2:]) != nil:
		return errNoValue
	}
	wasSet, before := v.isSet, v.String()
	v.isSet = true
	if err := v.Value.Set(text); err != nil {
		return err
	}
	list, isList := v.Value.(pflag.SliceValue)
	switch {
	case isList && slices.ContainsFunc(list.GetSlice(), isBlank):
		return errEmptyItem
	case v.Type() == "stringToString":
		return v.addLabels(text)
	case wasSet && !isList && (v.Type() != "bool" || v.String() != before):
		return errRepeated
	}
	return nil
}

// addLabels refuses a second value for a key.
func (v *StrictValue) addLabels(text string) error {
	for pair := range strings.SplitSeq(text, ",") {
		key, _, isPair := strings.Cut(pair, "=")
		if isPair && slices.Contains(v.labels, key) {
			return strictError(fmt.Sprintf("the key %q is repeated", key))
		} else if isPair {
			v.labels = append(v.labels, key)
		}
	}
	return nil
}

// Replace sets all items of a list.
func (v *StrictValue) Replace(items []string) error {
	switch {
	case len(items) == 0:
		return errEmpty
	case slices.ContainsFunc(items, isBlank):
		return errEmptyItem
	}
	v.isSet = true
	return v.Value.(pflag.SliceValue).Replace(items)
}

// ListOf returns the items of a flag that takes a list.
func ListOf(f *pflag.Flag) (items []string, isList bool) {
	value := f.Value
	if v, ok := value.(*StrictValue); ok {
		value = v.Value
	}
	if list, ok := value.(pflag.SliceValue); ok {
		return list.GetSlice(), true
	}
	return nil, false
}

// isOn reports whether a flag is set, and not to false.
func isOn(f *pflag.Flag) bool {
	v, ok := f.Value.(*StrictValue)
	return ok && v.isSet && (v.Type() != "bool" || v.String() == "true")
}

var requirement = regexp.MustCompile(`^with --([a-z0-9-]+)(?: (\S+))?:`)

// checkRequirements refuses a flag that has no effect without another one.
func checkRequirements(cmd *cobra.Command) (err error) {
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		m := requirement.FindStringSubmatch(f.Usage)
		if m == nil || !isOn(f) || err != nil {
			return
		}
		other, value := cmd.Flags().Lookup(m[1]), m[2]
		if other == nil || value == "" && !isOn(other) || value != "" && other.Value.String() != value {
			err = UsageError(cmd, strings.TrimSpace(fmt.Sprintf("--%s requires --%s %s", f.Name, m[1], value)))
		}
	})
	return err
}

// RefuseFlags returns an error if the command line has one of the named flags, which have no effect in
// this mode of the command.
func RefuseFlags(cmd *cobra.Command, mode string, names ...string) error {
	for _, name := range names {
		if cmd.Flags().Changed(name) {
			return UsageError(cmd, fmt.Sprintf("--%s has no effect %s", name, mode))
		}
	}
	return nil
}

// ConnectionFlags say which server to ask, and as whom.
var ConnectionFlags = []string{
	"addr", "tls", "tls-ca", "tls-cert", "tls-key", "insecure", "key", "key-file", "iam-key-file", "iam-token", "iam-login-file",
}

// LookupEnv returns an environment variable, "" = it is not set. An empty one is an error.
func LookupEnv(name string) (string, error) {
	value, ok := os.LookupEnv(name)
	if ok && isBlank(value) {
		return "", errors.New("$" + name + " is set but empty; give it a value, or unset it")
	}
	return value, nil
}
