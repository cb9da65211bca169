package synccmd

import (
	"github.com/spf13/cobra"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/dbsync"
)

func newCheckCommand(env *cli.Env) *cobra.Command {
	var flags databaseFlags
	cmd := &cobra.Command{
		Use:   "check FILE",
		Short: "Verify a sync against a database, without a pemba server",
		Long: `Verify the queries, tables and triggers of FILE as a follower would, run each query once, and
compare FILE with the definition stored in the database. Nothing is written. Run it in your
application's CI, after the migrations. Connect with the followers' role, so that its privileges
are checked, too. The exit code is 1 if there is a fault.
` + urlHelp + `

The command does not know pemba's schema. "pemba sync diff" also checks the queries against that.`,
		Example: "  pemba sync check sync.yaml",
		Args:    cli.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			file, database, err := flags.load(args[0])
			if err != nil {
				return err
			}
			found, err := dbsync.Check(cmd.Context(), file, database)
			if err != nil {
				return err
			}

			if err := printFindings(env.IO, found); err != nil {
				return err
			}
			if len(found.Faults) > 0 {
				return cli.ExitStatus(cli.ExitNo)
			}
			return nil
		},
	}

	flags.add(cmd)
	return cmd
}

func printFindings(stdio *cli.IO, found dbsync.Findings) error {
	if stdio.JSON {
		return cli.PrintJSON(stdio.Out, map[string]any{"faults": append([]string{}, found.Faults...), "warnings": append([]string{}, found.Warnings...)})
	}
	for _, warning := range found.Warnings {
		cli.Warnf(stdio.Err, "%s", warning)
	}
	for _, fault := range found.Faults {
		if err := cli.Println(stdio.Out, cli.Bad.Text(cli.OneLine(fault))); err != nil {
			return err
		}
	}
	if len(found.Faults) == 0 {
		cli.Println(stdio.Err, cli.Good.Text("the sync has no faults"))
	}
	return nil
}
