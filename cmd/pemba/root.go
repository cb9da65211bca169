package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// app is what all commands share: the streams, and the flags of the client
// commands.
type app struct {
	in       io.Reader
	out, err io.Writer

	addrs   string
	tenant  string
	json    bool
	timeout time.Duration
	network func(context.Context, string) (net.Conn, error) // nil = TCP; tests use another one
	credentialOptions
	identityOptions
}

func newRoot(a *app) *cobra.Command {
	root := group("pemba", "A distributed authorization service: schemas, tuples and checks.")
	root.Long = `pemba is an authorization service. It answers "may this subject do this to that object?"
from a schema and tuples, as in Google's Zanzibar paper. "pemba serve" runs a node; the
other commands are clients.

The description of a flag names its environment variable. A flag overrides its variable.
An argument, flag or variable that is given but empty is an error.
The exit status is 0 for success or "allowed", 1 for a negative result (denied,
conditional, or a failed validation), and 2 or more for an error.`
	root.SilenceErrors, root.SilenceUsage = true, true
	root.SetFlagErrorFunc(func(cmd *cobra.Command, err error) error { return usage(cmd, flagMistake(err)) })
	root.Version = versionText()
	root.SetVersionTemplate("pemba {{.Version}}\n")
	addGroup(root, "Ask:", a.checkCommand(), a.whyCommand(), a.listCommand(), a.expandCommand())
	addGroup(root, "Schemas and tuples:", a.playCommand(), a.validateCommand(), a.importCommand(), a.schemaCommand(), a.tupleCommand(), a.tenantCommand())
	addGroup(root, "Servers:", a.serveCommand(), a.configCommand(), a.healthCommand(), a.clusterCommand(), a.backupCommand(), a.restoreCommand(), a.benchCommand())
	addGroup(root, "Keys, audit and IAM:", a.keyCommand(), a.whoamiCommand(), a.auditCommand(), a.iamCommand())
	root.AddCommand(a.versionCommand())
	root.InitDefaultCompletionCmd()
	for _, cmd := range root.Commands() {
		if cmd.Name() == "completion" {
			onlyHolds(cmd)
		}
	}
	strict(root)
	return root
}

// addGroup adds commands that the help shows together.
func addGroup(root *cobra.Command, title string, commands ...*cobra.Command) {
	root.AddGroup(&cobra.Group{ID: title, Title: title})
	for _, cmd := range commands {
		cmd.GroupID = title
		root.AddCommand(cmd)
	}
}

// group is a command that only holds others.
func group(use, short string) *cobra.Command {
	cmd := &cobra.Command{Use: use, Short: short}
	onlyHolds(cmd)
	return cmd
}

// onlyHolds prints help for no arguments, and refuses a word that names no command.
func onlyHolds(cmd *cobra.Command) {
	cmd.Args = cobra.ArbitraryArgs
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if len(args) == 0 {
			return cmd.Help()
		}
		message := fmt.Sprintf("unknown command %q", args[0])
		if near := cmd.SuggestionsFor(args[0]); len(near) > 0 {
			message += fmt.Sprintf("; did you mean %q?", near[0])
		}
		return usage(cmd, message)
	}
	cmd.SuggestionsMinimumDistance = 2
	cmd.DisableFlagsInUseLine = true
}

// usage is a mistake on the command line, with where to read on.
func usage(cmd *cobra.Command, message string) error {
	return fmt.Errorf("%s (see %s --help)", message, cmd.CommandPath())
}

// flagMistake says what is wrong with a flag, and what would be right.
func flagMistake(err error) string {
	var invalid *pflag.InvalidValueError
	if !errors.As(err, &invalid) {
		return err.Error()
	}
	f := invalid.GetFlag()
	return fmt.Sprintf("--%s %q: %s", f.Name, invalid.GetValue(), valueMistake(f, invalid.Unwrap()))
}

// valueMistake says what f takes. The flags of pemba's own types say it in err.
func valueMistake(f *pflag.Flag, err error) string {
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

// exactArgs, maxArgs and minArgs say in one line what is missing or too much.
func exactArgs(n int) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if len(args) != n {
			return usage(cmd, fmt.Sprintf("%s takes %s, got %d: %s", cmd.CommandPath(), argumentsText(n), len(args), synopsis(cmd)))
		}
		return nil
	}
}

func maxArgs(n int) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if len(args) > n {
			return usage(cmd, fmt.Sprintf("%s takes at most %s, got %d: %s", cmd.CommandPath(), argumentsText(n), len(args), synopsis(cmd)))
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

func minArgs(n int) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if len(args) < n {
			if n > 1 {
				return usage(cmd, fmt.Sprintf("%s takes at least %s, got %d: %s", cmd.CommandPath(), argumentsText(n), len(args), synopsis(cmd)))
			}
			return usage(cmd, fmt.Sprintf("%s needs an argument: %s", cmd.CommandPath(), synopsis(cmd)))
		}
		return nil
	}
}

func synopsis(cmd *cobra.Command) string {
	return strings.TrimSuffix(cmd.UseLine(), " [flags]")
}

// client adds the flags of a command that asks a server about a tenant.
func (a *app) client(cmd *cobra.Command) *cobra.Command {
	cmd.Flags().StringVar(&a.tenant, "tenant", "", "name of the tenant (default: the default tenant)")
	fromEnv(cmd, "tenant")
	return a.clusterClient(cmd)
}

// clusterClient adds the flags of a command that asks a server.
func (a *app) clusterClient(cmd *cobra.Command) *cobra.Command {
	a.connecting(cmd)
	a.credentialOptions.add(cmd)
	return cmd
}

// connecting adds the flags of a command that sends requests to servers, without those for
// authentication.
func (a *app) connecting(cmd *cobra.Command) {
	f := cmd.Flags()
	f.StringVar(&a.addrs, "addr", "127.0.0.1:50051", "addresses of servers, `HOST:PORT[,HOST:PORT...]`; the client fails over between them")
	f.BoolVar(&a.json, "json", false, "print JSON")
	f.DurationVar(&a.timeout, "timeout", 10*time.Second, "timeout of a request, or of the next part of a streamed response")
	fromEnv(cmd, "addr", "timeout")
}

// fromEnv lets PEMBA_<FLAG> set the named flags where the command line does not.
func fromEnv(cmd *cobra.Command, names ...string) {
	for _, name := range names {
		f := cmd.Flags().Lookup(name)
		f.Usage += " [$" + envName(name) + "]"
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
	value, err := lookupEnv(envName(f.Name))
	if value == "" {
		return err
	}
	if err := f.Value.Set(value); err != nil {
		return usage(cmd, fmt.Sprintf("%s=%q: %s", envName(f.Name), value, valueMistake(f, err)))
	}
	return nil
}

func envName(flag string) string {
	return "PEMBA_" + strings.ToUpper(strings.ReplaceAll(flag, "-", "_"))
}

// oneStdin refuses a second "-" among args: standard input is read once.
func oneStdin(cmd *cobra.Command, args []string) error {
	seen := false
	for _, arg := range args {
		if arg == "-" && seen {
			return usage(cmd, `standard input, "-", can be read only once`)
		}
		seen = seen || arg == "-"
	}
	return nil
}

// readFile reads a named file, or standard input for "-".
func (a *app) readFile(name string) ([]byte, error) {
	if name == "-" {
		return io.ReadAll(a.in)
	}
	data, err := os.ReadFile(name)
	var path *os.PathError
	if errors.As(err, &path) {
		return nil, fmt.Errorf("read %s: %w", name, path.Err)
	}
	return data, err
}
