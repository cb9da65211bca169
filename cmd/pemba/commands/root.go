// Package commands builds pemba's command tree, for the binary and for the generator of the CLI reference.
// This package is not part of the supported API and may change in any version.
package commands

import (
	"github.com/spf13/cobra"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/benchcmd"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/datacmd"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/iamcmd"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/opscmd"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/querycmd"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/schemacmd"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/synccmd"
)

// NewRoot returns the command "pemba" with all its subcommands.
func NewRoot(env *cli.Env) *cobra.Command {
	root := cli.Group("pemba", "A distributed authorization service: schemas, tuples and checks.")
	root.Long = `pemba is an authorization service. It answers "may this subject do this to that object?"
from a schema and tuples, as in Google's Zanzibar paper. "pemba serve" runs a node; the
other commands are clients.

Each flag's description names its environment variable. A flag overrides its variable.
An argument, flag or variable that is set but empty is an error.
The exit code is 0 for success or "allowed", 1 for a negative result (denied,
conditional, or a failed validation), and 2 or more for an error or an inconclusive result.

On a terminal, output is colored and wrapped to fit. FORCE_COLOR=1 or CLICOLOR_FORCE=1 also
colors pipes and files, such as CI logs. NO_COLOR=1 and --json always turn color off.`

	root.SilenceErrors = true
	root.SilenceUsage = true
	root.SetFlagErrorFunc(cli.FlagError)
	root.PersistentPreRun = func(*cobra.Command, []string) {
		if env.JSON {
			env.Out = env.Data()
		}
	}
	root.SetUsageFunc(env.PrintUsage)
	root.Version = cli.VersionText()
	root.SetVersionTemplate("pemba {{.Version}}\n")

	cli.AddGroup(root, "Queries:",
		querycmd.NewCheckCommand(env),
		querycmd.NewWhyCommand(env),
		querycmd.NewListCommand(env),
		querycmd.NewReviewCommand(env))

	cli.AddGroup(root, "Schemas and tuples:",
		opscmd.NewPlayCommand(env.IO),
		schemacmd.NewValidateCommand(env.IO),
		schemacmd.NewLSPCommand(env.IO),
		datacmd.NewImportCommand(env),
		datacmd.NewMigrateCommand(env),
		benchcmd.NewTrialCommand(env),
		schemacmd.NewSchemaCommand(env),
		datacmd.NewTupleCommand(env),
		datacmd.NewTenantCommand(env),
		synccmd.NewSyncCommand(env))

	cli.AddGroup(root, "Servers:",
		opscmd.NewServeCommand(env.IO),
		opscmd.NewForwardAuthCommand(env),
		opscmd.NewConfigCommand(env.IO),
		opscmd.NewHealthCommand(env.IO),
		opscmd.NewClusterCommand(env),
		opscmd.NewDatabaseCommand(env.IO),
		opscmd.NewDebugCommand(env),
		opscmd.NewBackupCommand(env),
		opscmd.NewRestoreCommand(env),
		benchcmd.NewBenchCommand(env))

	cli.AddGroup(root, "Keys, audit and IAM:",
		opscmd.NewKeyCommand(env.IO),
		opscmd.NewWhoamiCommand(env),
		opscmd.NewAuditCommand(env),
		iamcmd.NewIAMCommand(env))
	root.AddCommand(opscmd.NewVersionCommand(env.IO))

	root.InitDefaultCompletionCmd()
	for _, cmd := range root.Commands() {
		if cmd.Name() == "completion" {
			cli.MakeGroup(cmd)
		}
	}

	cli.Strict(root)
	return root
}
