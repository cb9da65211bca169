package synccmd

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/pemba-authz/pemba/client/bulk"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/dbsync"
)

func newRunCommand(env *cli.Env) *cobra.Command {
	r := &runCommand{env: env}
	r.cmd = env.TenantCommand(&cobra.Command{
		Use:   "run [FILE]",
		Short: "Sync tuples from a database once",
		Long: `Print the differences as "pemba sync diff" does, prompt for confirmation, and repair them. Then
print the command that undoes the repair, and the consistency token. Up to 10,000 tuples
(and 2 MiB) change atomically. Larger repairs revoke access first; if no order is safe, a warning
appears before the prompt.

Deleting more than 100 tuples and 5% of a relation needs --max-delete, and switching to a
different database needs --allow-new-database.

A row that cannot be converted to a tuple is skipped, and the exit code is 1. If that row may
revoke access, only revocations are written.

The command does not take over management of the relations. It rejects those that a follower
manages, until you run "pemba sync release". If two runs of one sync overlap, one of them fails,
so that an older snapshot never overwrites a newer one.

` + sourceHelp,
		Example: `  pemba sync run sync.yaml
  pemba sync run --tuples-file members.txt --relation 'team#member@user' --yes`,
	}, cli.Retrying(r.run))
	r.source.add(r.cmd)
	addOverrideFlags(r.cmd, &r.overrides)
	r.cmd.Flags().BoolVar(&r.yes, "yes", false, "write without prompting")
	return r.cmd
}

// runCommand implements "pemba sync run" and holds its flags.
type runCommand struct {
	env       *cli.Env
	cmd       *cobra.Command
	source    sourceFlags
	overrides dbsync.Overrides
	yes       bool
}

func (r *runCommand) run(ctx context.Context, s *cli.Servers, args []string) error {
	if err := checkOverrides(r.overrides); err != nil {
		return err
	}

	comparison, err := r.source.compare(ctx, r.env, s, args)
	if err != nil {
		return err
	}
	repair, err := dbsync.NewRepair(ctx, s.Client, comparison, r.overrides)
	if err != nil {
		return s.WrapError(err)
	}

	if held := len(comparison.Differences) - repair.Len(); held > 0 {
		cli.Warnf(r.env.Err, "only revocations are written until the bad rows are fixed; held back: %s", cli.TuplesText(held))
	}
	cli.WarnOfHazards(r.env.IO, repair.Hazards()...)
	if repair.Len() > 0 && !r.yes {
		if err := r.env.Confirm(ctx, fmt.Sprintf("Change %s? [y/N] ", cli.TuplesText(repair.Len()))); err != nil {
			return err
		}
	}

	if err := repair.Register(ctx); err != nil {
		return s.WrapError(err)
	}
	if repair.Len() > 0 {
		if err := r.write(ctx, s, repair); err != nil {
			return err
		}
	}

	if len(comparison.BadRows) > 0 {
		return cli.ExitStatus(cli.ExitNo)
	}
	return nil
}

// write applies the repair. It then prints the command that undoes the repair, and the consistency token.
func (r *runCommand) write(ctx context.Context, s *cli.Servers, repair *dbsync.Repair) error {
	before, err := bulk.Checkpoint(ctx, s.Client, "")
	if err != nil {
		return s.WrapError(err)
	}
	result, err := repair.Write(ctx)
	if err != nil {
		hasChanged := result.Written > 0 || cli.IsUnknownOutcome(err)
		err = s.WrapWriteError(err, "it is unknown whether the last write took effect")
		if !hasChanged {
			return err
		}
		return &cli.HintError{Err: err, OnSignal: true, Hint: "rerun the command to continue, or " + r.env.UndoHint(r.cmd, before, bulk.Now)}
	}
	fmt.Fprintf(r.env.Err, "%d created, %d changed, %d deleted\n", result.Created, result.Changed, result.Deleted)
	fmt.Fprintln(r.env.Err, r.env.UndoHint(r.cmd, before, result.ConsistencyToken))
	return cli.PrintToken(r.env.IO, result.ConsistencyToken)
}
