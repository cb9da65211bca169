package cli

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// Strict makes cmd and its subcommands reject input that is empty or would be ignored. Otherwise an unset
// shell variable could select a default, which often affects more than the user intended. The rules are:
//
//   - Arguments, flag values and list items must not be empty. AllowEmpty declares the exceptions.
//   - A flag's value must not be another flag of the command, as happens in "--out $unset --scopes=check".
//   - A flag that takes one value must not be repeated.
//   - A flag that was declared with OnlyWith must be used with the flag that it depends on.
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

// PrintsFlags is the annotation for commands that only print their flags, such as "pemba config print". Every
// flag affects such a command's output, so Strict does not enforce OnlyWith for it.
const PrintsFlags = "prints flags"

func isBlank(text string) bool { return strings.TrimSpace(text) == "" }

// StrictFlags wraps the value of each flag in a StrictValue.
func StrictFlags(flags *pflag.FlagSet) {
	flags.VisitAll(func(f *pflag.Flag) {
		if _, done := f.Value.(*StrictValue); done {
			return
		}
		f.Value = &StrictValue{Value: f.Value, flags: flags, mayBeEmpty: f.Annotations[mayBeEmptyAnnotation] != nil}
		if f.DefValue == "0s" || f.DefValue == "[]" {
			// Keep zero defaults out of the help. Once a value is wrapped, pflag no longer recognizes "0s" or
			// "[]" as zero, but it always recognizes "0".
			f.DefValue = "0"
		}
	})
}

// A strictError reports a violation of the rules of Strict, as opposed to a value of the wrong type.
type strictError string

func (e strictError) Error() string { return string(e) }

const (
	errEmpty     strictError = "the value is empty; give one, or omit it"
	errEmptyItem strictError = "the list has an empty item"
	errRepeated  strictError = "the flag is repeated, but takes one value"
	errNoValue   strictError = "the value is missing, because this is the next flag"
)

// A StrictValue applies the rules of Strict to a flag. They apply whether the value comes from the
// command line, an environment variable or a configuration file.
type StrictValue struct {
	pflag.Value

	// flags holds all flags of the command.
	flags *pflag.FlagSet

	mayBeEmpty bool
	isSet      bool

	// keys lists the KEYs seen so far, for a flag that takes KEY=VALUE pairs.
	keys []string
}

// Set sets the wrapped value. It returns an error if text breaks a rule.
func (v *StrictValue) Set(text string) error {
	name, _, _ := strings.Cut(text, "=")
	switch {
	case isBlank(text) && !v.mayBeEmpty:
		return errEmpty
	case strings.HasPrefix(name, "--") && v.flags.Lookup(name[2:]) != nil:
		return errNoValue
	}
	wasSet := v.isSet
	previous := v.String()
	v.isSet = true
	if err := v.Value.Set(text); err != nil {
		return err
	}
	list, isList := v.Value.(pflag.SliceValue)
	switch {
	case isList && slices.ContainsFunc(list.GetSlice(), isBlank):
		return errEmptyItem
	case v.Type() == "stringToString":
		return v.addKeys(text)
	case wasSet && !isList && (v.Type() != "bool" || v.String() != previous):
		// Only a boolean flag may be repeated, and only with the same value.
		return errRepeated
	}
	return nil
}

// addKeys records the keys of the KEY=VALUE pairs in text. It fails if a key is repeated.
func (v *StrictValue) addKeys(text string) error {
	for pair := range strings.SplitSeq(text, ",") {
		key, _, isPair := strings.Cut(pair, "=")
		if !isPair {
			continue
		}
		if slices.Contains(v.keys, key) {
			return strictError(fmt.Sprintf("the key %q is repeated", key))
		}
		v.keys = append(v.keys, key)
	}
	return nil
}

// Replace replaces all items of a list flag. It panics if the flag does not take a list; use ListOf to check.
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

// ValueOf returns f's underlying value, unwrapping a StrictValue if necessary.
func ValueOf(f *pflag.Flag) pflag.Value {
	if v, ok := f.Value.(*StrictValue); ok {
		return v.Value
	}
	return f.Value
}

// ListOf reports whether a flag takes a list, and returns its items if so.
func ListOf(f *pflag.Flag) (items []string, isList bool) {
	if list, ok := ValueOf(f).(pflag.SliceValue); ok {
		return list.GetSlice(), true
	}
	return nil, false
}

// isOn reports whether a flag has been set. A boolean flag must have been set to true.
func isOn(f *pflag.Flag) bool {
	v, ok := f.Value.(*StrictValue)
	return ok && v.isSet && (v.Type() != "bool" || v.String() == "true")
}

// RejectFlags returns an error if any of the named flags is on the command line. The message has the form
// "--FLAG has no effect MODE", where MODE is a phrase such as "without --spawn".
func RejectFlags(cmd *cobra.Command, mode string, names ...string) error {
	for _, name := range names {
		if cmd.Flags().Changed(name) {
			return UsageError(cmd, fmt.Sprintf("--%s has no effect %s", name, mode))
		}
	}
	return nil
}

// ConnectionFlags lists the flags that choose a server and the credentials for it.
var ConnectionFlags = []string{
	"addr", "tls", "tls-ca", "tls-client-cert", "tls-client-key", "insecure", "key", "key-file", "iam-key-file", "iam-token", "iam-login-file",
}

// LookupEnv returns the value of an environment variable, or "" if it is not set. A variable that is
// set but empty is an error.
func LookupEnv(name string) (string, error) {
	value, ok := os.LookupEnv(name)
	if ok && isBlank(value) {
		return "", errors.New("$" + name + " is set but empty; give it a value, or unset it")
	}
	return value, nil
}
