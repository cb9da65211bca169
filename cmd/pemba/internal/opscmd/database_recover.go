package opscmd

import (
	"context"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/pglog"
)

// NewDatabaseCommand returns the command "pemba database" with its subcommands.
func NewDatabaseCommand(stdio *cli.IO) *cobra.Command {
	cmd := cli.Group("database", "Maintain the PostgreSQL database of nodes that run with --database")
	cmd.AddCommand(newDatabaseCheckCommand(stdio), newDatabaseRecoverCommand(stdio))
	return cmd
}

const schemaUsage = "`NAME` of the schema with the tables; installations that share a database need different ones (default: " + pglog.DefaultSchema + ")"

// addLocationFlags adds the flags that locate pemba's tables: the database URL and the PostgreSQL schema. It
// also adds --config, so that they can be read from a node's configuration file.
func addLocationFlags(cmd *cobra.Command, l *pglog.Location) {
	cmd.Flags().StringVar(&l.URL, "database", "", "`URL` of the PostgreSQL database")
	cmd.Flags().StringVar(&l.File, "database-url-file", "", "read the --database URL from this `FILE`")
	cmd.Flags().StringVar(&l.Schema, "database-schema", "", schemaUsage)
	cli.FromEnv(cmd, "database", "database-url-file", "database-schema")
	addConfig(cmd, flagSources{})
}

// databaseRecoverOptions holds the flags of "pemba database recover".
type databaseRecoverOptions struct {
	database    pglog.Location
	yes, dryRun bool
}

func newDatabaseRecoverCommand(stdio *cli.IO) *cobra.Command {
	var o databaseRecoverOptions
	cmd := &cobra.Command{
		Use:   "recover",
		Short: "Invalidate IAM tokens and clear the alarm after the database loses writes",
		Long: `Run the command after the database was restored from a backup, or has failed over to a standby
that may lack acknowledged writes. It asks for confirmation. Nodes may be running or stopped.

All IAM tokens and logins are invalidated, because their revocations may have been lost, and
the database_writes_lost alarm is cleared. Lost writes are not recovered, so reapply any lost
revocations. The command is safe to rerun. Consistency tokens from surviving writes stay valid.`,
		Example: `  pemba database recover --database-url-file /etc/pemba/database-url --dry-run
  pemba database recover --config /etc/pemba/pemba.yaml --yes`,
		Args: cli.ExactArgs(0),
		RunE: func(cmd *cobra.Command, _ []string) error { return o.run(cmd.Context(), stdio) },
	}
	f := cmd.Flags()
	f.BoolVar(&o.yes, "yes", false, "do not ask for confirmation")
	f.BoolVar(&o.dryRun, "dry-run", false, "show what would happen without changing anything")
	f.BoolVar(&stdio.JSON, "json", false, "print JSON")
	addLocationFlags(cmd, &o.database)
	return cmd
}

func (o *databaseRecoverOptions) run(ctx context.Context, stdio *cli.IO) error {
	if err := o.database.Validate(); err != nil {
		return err
	}
	loss, err := pglog.ReadLoss(ctx, o.database)
	if err != nil {
		return fmt.Errorf("--database: %w", err)
	}
	out := stdio.Out
	if stdio.JSON {
		out = stdio.Err
	}
	printRecoveryPlan(out, loss)
	if !o.dryRun && !o.yes {
		if err := stdio.Confirm(ctx, "Recover the database? [y/N] "); err != nil {
			return err
		}
	}
	if !o.dryRun {
		if err := pglog.Recover(ctx, o.database); err != nil {
			return &cli.HintError{Err: fmt.Errorf("the recovery may be incomplete: %w", err), OnSignal: true, Hint: "rerun the command"}
		}
		fmt.Fprintln(out, "recovered; now reapply the revocations that were lost")
	}
	if stdio.JSON {
		return cli.PrintJSON(stdio.Out, map[string]any{"loss_detected": loss.IsNoticed, "recovered": !o.dryRun})
	}
	return nil
}

func printRecoveryPlan(w io.Writer, loss pglog.Loss) {
	switch {
	case loss.IsNoticed:
		cli.Println(w, cli.Bad.Text("A node has noticed that the database has lost writes."))
	case loss.Recovered != nil:
		fmt.Fprintf(w, "The database was already recovered at %s, and no node has noticed a loss since.\n", loss.Recovered.UTC().Format(time.RFC3339))
	default:
		fmt.Fprintln(w, "No node has noticed a loss. Nodes that were stopped at that time cannot notice one.")
	}
	fmt.Fprintln(w, "All IAM tokens and logins will end.")
}
