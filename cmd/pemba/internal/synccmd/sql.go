package synccmd

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/dbsync/postgres"
	"github.com/pemba-authz/pemba/dbsync/syncfile"
)

func newSQLCommand(env *cli.Env) *cobra.Command {
	var role string
	var remove bool
	cmd := &cobra.Command{
		Use:   "sql FILE",
		Short: "Print the SQL that installs a sync in a database",
		Long: `Print the SQL that prepares PostgreSQL for "pemba sync follow". It creates the schema pemba_NAME
with a copy of FILE and the function token, and triggers on the listed tables. It also lets the
followers' role read these tables. Create that role first; each sync needs its own. The
application needs no new privileges.

The output is one statement for your migration tool. Apply it as the owner of the tables. Apply
it again after each change to FILE, and when "pemba sync check" says so. Running followers pick
up the change. The SQL is idempotent. This command makes no connections.`,
		Example: `  pemba sync sql sync.yaml --role pemba_sync > migrations/0042_pemba.up.sql
  pemba sync sql sync.yaml --remove > migrations/0042_pemba.down.sql`,
		Args: cli.ExactArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			file, err := syncfile.Load(args[0])
			if err != nil {
				return err
			}

			sql := postgres.InstallSQL(file, role)
			if remove {
				sql = postgres.RemoveSQL(file)
			}

			if env.IO.JSON {
				return cli.PrintJSON(env.IO.Out, map[string]string{"sql": sql})
			}
			_, err = fmt.Fprint(env.Data(), sql)
			return err
		},
	}

	cmd.Flags().StringVar(&role, "role", "pemba_sync", "the `name` of the role with which the follower connects")
	cmd.Flags().BoolVar(&remove, "remove", false, "print the SQL that removes the sync from the database")
	return cmd
}
