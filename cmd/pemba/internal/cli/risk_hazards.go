package cli

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/pemba-authz/pemba/client/bulk"
)

// WarnOfHazards prints a warning for each hazard. A hazard means that a change has no safe write order, so it
// may briefly grant extra access while it is being applied.
func WarnOfHazards(stdio *IO, hazards ...bulk.Hazard) {
	for _, h := range hazards {
		Warnf(stdio.Err, "no order of the writes is safe, because %v", h)
		fmt.Fprintln(stdio.Err, "until all writes are complete, subjects may have access that they have neither before nor after")
	}
}

// UndoHint returns a line that suggests a "pemba tuple undo" command. That command undoes the changes after
// the first consistency token, up to and including the second. It includes the given flags, the tenant, and
// cmd's connection flags.
func (env *Env) UndoHint(cmd *cobra.Command, from, to string, flags ...string) string {
	words := append([]string{"undo with:", cmd.Root().Name(), "tuple", "undo", from, to}, flags...)
	if env.Tenant != "" {
		words = append(words, "--tenant", ShellWord(env.Tenant))
	}
	words = append(words, GivenFlags(cmd, func(name string) bool { return slices.Contains(ConnectionFlags, name) })...)
	return strings.Join(words, " ")
}

// GivenFlags returns the flags that the user set on the command line, quoted for a shell. The given function
// selects flags by name. The value of --key is replaced with a placeholder, because callers print the result
// to standard error, which often ends up in a log.
func GivenFlags(cmd *cobra.Command, wanted func(name string) bool) (words []string) {
	cmd.Flags().Visit(func(f *pflag.Flag) {
		if !wanted(f.Name) {
			return
		}
		switch {
		case f.Name == "key":
			words = append(words, "--key", "KEY")
		case f.Value.Type() != "bool":
			words = append(words, "--"+f.Name, ShellWord(f.Value.String()))
		case f.Value.String() == "true":
			words = append(words, "--"+f.Name)
		}
	})
	return words
}
