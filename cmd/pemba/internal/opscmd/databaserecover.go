package opscmd

import (
	"context"
	"errors"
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
	cmd.AddCommand(newDatabaseRecoverCommand(stdio))
	return cmd
}

const schemaUsage = "`NAME` of the schema with the tables; installations that share a database need different ones (default: " + pglog.DefaultSchema + ")"

// addLocationFlags adds the flags that name the tables of an installation, and --config, which may set them.
func addLocationFlags(cmd *cobra.Command, l *pglog.Location) {
	cli.AddDatabaseFlags(cmd, &l.URL, &l.File)
	cmd.Flags().StringVar(&l.Schema, "database-schema", "", schemaUsage)
	cli.FromEnv(cmd, "database-schema")
	addConfig(cmd, flagSources{})
}

// databaseRecoverOptions holds the flags of "pemba database recover".
type databaseRecoverOptions struct {
	database    pglog.Location
	timeline    int64
	yes, dryRun bool
}

func newDatabaseRecoverCommand(stdio *cli.IO) *cobra.Command {
	var o databaseRecoverOptions
	cmd := &cobra.Command{
		Use:   "recover",
		Short: "Invalidate the tokens of lost writes after a restore or a failover of the database",
		Long: `Begin a new incarnation of every tenant. Run the command after the database was restored from
a backup, or has failed over to a standby that may lack acknowledged writes. It shows its plan
and asks for confirmation. Nodes may be running or stopped.

New writes get the revisions of the lost ones. So consistency tokens stay valid only for the
writes that were made before PostgreSQL's timeline of the loss. That is the timeline which the
restore or the failover has begun. A restore from a disk snapshot or a dump may begin none; then
no token of the current timeline stays valid. If the database has failed over again since the
loss, set --timeline. A lower number is always safe, and 1 keeps no token valid. Use 1 if nodes
have run after a restore without this command, because such a restore may leave no trace.

All IAM tokens and logins end. The lost writes do not come back: repeat the lost revocations.
The command is safe to repeat, but then also ends the tokens that were issued since its last run.`,
		Example: `  pemba database recover --database-file /etc/pemba/database-url --dry-run
  pemba database recover --config /etc/pemba/pemba.yaml --timeline 4 --yes`,
		Args: cli.ExactArgs(0),
		RunE: func(cmd *cobra.Command, _ []string) error { return o.run(cmd.Context(), stdio) },
	}
	f := cmd.Flags()
	f.Int64Var(&o.timeline, "timeline", 0, "`NUMBER` of the first timeline after the loss (default: the one that a node has noticed, or else the current one)")
	f.BoolVar(&o.yes, "yes", false, "do not ask for confirmation")
	f.BoolVar(&o.dryRun, "dry-run", false, "show what would happen, and change nothing")
	f.BoolVar(&stdio.JSON, "json", false, "print JSON")
	addLocationFlags(cmd, &o.database)
	return cmd
}

func (o *databaseRecoverOptions) run(ctx context.Context, stdio *cli.IO) error {
	if err := o.database.Validate(); err != nil {
		return err
	}
	r, err := pglog.OpenRecovery(ctx, o.database)
	if err != nil {
		return fmt.Errorf("--database: %w", err)
	}
	defer r.Close()
	out := stdio.Out
	if stdio.JSON {
		out = stdio.Err
	}
	printRecoveryFacts(out, r)
	timeline, err := r.LossTimeline(o.timeline)
	if errors.Is(err, pglog.ErrAmbiguousTimeline) {
		return fmt.Errorf("%w; set --timeline to the first one after the loss, or to 1 if you do not know it", err)
	}
	if err != nil {
		return fmt.Errorf("--timeline %d: %w", o.timeline, err)
	}
	printRecoveryPlan(out, timeline)
	if !o.dryRun && !o.yes {
		if err := stdio.Confirm(ctx, "Recover the database? [y/N] "); err != nil {
			return err
		}
	}
	if !o.dryRun {
		if err := r.Run(ctx, timeline); err != nil {
			return &cli.HintError{Err: fmt.Errorf("the recovery is incomplete: %w", err), OnSignal: true, Hint: "repeat the command"}
		}
		fmt.Fprintf(out, "recovered %s; now repeat the revocations that were lost\n", tenantsText(r.Tenants))
	}
	if stdio.JSON {
		return cli.PrintJSON(stdio.Out, map[string]any{
			"tenants": r.Tenants, "nodes": r.Nodes, "timelines": r.Timelines, "timeline": timeline, "recovered": !o.dryRun,
		})
	}
	return nil
}

// printRecoveryFacts prints what the operator needs to choose the timeline of the loss.
func printRecoveryFacts(w io.Writer, r *pglog.Recovery) {
	fmt.Fprintf(w, "The database has %s and is on timeline %d. Running nodes: %d.\n", tenantsText(r.Tenants), r.Current, r.Nodes)
	for _, t := range r.Timelines {
		if t.FirstUsed.IsZero() {
			fmt.Fprintf(w, "  timeline %d: not used yet\n", t.ID)
		} else {
			fmt.Fprintf(w, "  timeline %d: first used at %s\n", t.ID, t.FirstUsed.Format(time.RFC3339))
		}
	}
	if r.Noticed != 0 {
		fmt.Fprintf(w, "A loss is known on timeline %d.\n", r.Noticed)
	} else if !r.Previous.IsZero() {
		fmt.Fprintf(w, "It was already recovered at %s, and no node has noticed a loss since.\n", r.Previous.Format(time.RFC3339))
	}
}

func printRecoveryPlan(w io.Writer, timeline int64) {
	if timeline == 1 {
		fmt.Fprintln(w, "The last write before the loss is unknown, so no consistency token since the last recovery will stay valid.")
	} else {
		fmt.Fprintf(w, "Consistency tokens will stay valid only for the surviving writes before timeline %d.\n", timeline)
		fmt.Fprintf(w, "If the loss is older than timeline %d, stop here and set a lower --timeline.\n", timeline)
	}
	fmt.Fprintln(w, "All IAM tokens and logins will end.")
}
