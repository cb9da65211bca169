package opscmd

import (
	"cmp"
	"log/slog"
	"os"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/schema"
)

// foreignVariable matches PEMBA_ variables that are not flags but are not typos either. Some belong to the
// client test helpers or to "pemba iam apply". Kubernetes sets the others for services whose names begin with
// "pemba".
var foreignVariable = regexp.MustCompile(`^PEMBA_(TEST|CONSOLE_CLIENT_SECRET)_|_SERVICE_(HOST|PORT)|_PORT($|_\d)`)

// logUnknownVariables warns about PEMBA_ variables that no command reads, since they are probably misspelled.
// It does not fail, because they may belong to an application or a script.
func logUnknownVariables(log *slog.Logger, cmd *cobra.Command) {
	// Suggest corrections only from the node's own variables. Suggesting a client variable would not help,
	// because the node ignores those.
	own := append(variablesOf(cmd), masterKeyVariable, followKeyVariable)
	known := append(variablesOf(cmd.Root()), own...)
	for _, variable := range os.Environ() {
		name, _, _ := strings.Cut(variable, "=")
		if !strings.HasPrefix(name, "PEMBA_") || foreignVariable.MatchString(name) || slices.Contains(known, name) {
			continue
		}
		hint := cmp.Or(schema.DidYouMean(name, own), `"pemba serve --help" lists the variables`)
		log.Warn("ignored an unknown environment variable", "name", name, "hint", hint)
	}
}

// variablesOf returns the names of all environment variables that set a flag of cmd or its subcommands.
func variablesOf(cmd *cobra.Command) (names []string) {
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		if cli.HasVariable(f) {
			names = append(names, cli.EnvName(f.Name))
		}
	})
	for _, subcommand := range cmd.Commands() {
		names = append(names, variablesOf(subcommand)...)
	}
	return names
}
