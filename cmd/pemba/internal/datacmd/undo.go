package datacmd

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/pemba-authz/pemba/client/bulk"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
)

func newTupleUndoCommand(env *cli.Env) *cobra.Command {
	u := &undo{env: env}
	cmd := env.TenantCommand(&cobra.Command{
		Use:   "undo FROM TO",
		Short: "Revert the tuple changes between two tokens; print the consistency token",
		Long: `Revert the tuple changes made after the consistency token FROM, up to the token TO: restore
deleted tuples, reset changed caveats and expiries, and delete added tuples. A deletion by filter
prints this command, and "pemba audit" shows the tokens of every write. The command shows its
plan and prompts before writing. TO can be "now". Schema changes are not reverted.

Tuples that have changed again since TO are left alone. However, deleting a tuple that was
already gone, or writing a ban again, leaves no trace, so a revocation after TO may be undone:
review the plan.

The changes come from the history or, for older revisions, from the audit trail. If any are
missing, nothing is written. The command needs the read and write scopes.

` + orderHelp,
		Example: `  pemba tuple undo "$before" "$after" --dry-run
  pemba tuple undo "$before" "$after" --filter document:readme --only deleted --yes`,
		Args: cli.ExactArgs(2),
	}, cli.Retrying(u.run))
	u.cmd = cmd

	f := cmd.Flags()
	f.StringVar(&u.filter, "filter", "", "only tuples that match this `FILTER`")
	addPrefixFlag(cmd, &u.prefix)
	f.StringVar(&u.onlyKind, "only", "", "only one `KIND` of change: deleted, changed or added")
	f.BoolVar(&u.yes, "yes", false, "write without prompting")
	f.BoolVar(&u.dryRun, "dry-run", false, "print the full plan without writing anything")
	f.IntVar(&u.batch, "batch-size", bulk.MaxBatchSize, "tuples per atomic write, 1 to 10,000")
	return env.AddReasonFlag(cmd)
}

// undo implements "pemba tuple undo" and holds its flags.
type undo struct {
	env                      *cli.Env
	cmd                      *cobra.Command
	filter, prefix, onlyKind string
	yes, dryRun              bool
	batch                    int
}

// run undoes the changes between the two consistency tokens in args. It first prints the plan and asks for
// confirmation.
func (u *undo) run(ctx context.Context, s *cli.Servers, args []string) error {
	kind, err := parseChangeKind(u.onlyKind)
	if err := errors.Join(err, checkBatch(u.batch)); err != nil {
		return err
	}
	filter, err := parseOptionalFilter(u.filter)
	if err != nil {
		return err
	}
	filter, err = withPrefix(u.cmd, filter, u.prefix)
	if err != nil {
		return err
	}

	changes, err := bulk.NewUndo(ctx, s.Client, bulk.UndoConfig{From: args[0], To: args[1], Filter: filter, Only: kind})
	if err != nil {
		return s.WrapError(err)
	}
	if filter.LooksLikePattern() && len(slices.Collect(changes.Changes())) == 0 {
		return errUnmatchedPattern
	}
	if err := u.printPlan(changes); err != nil || u.dryRun {
		return err
	}

	plan, err := changes.Plan(ctx, bulk.Config{BatchSize: u.batch, AllowUnsafe: true})
	if err != nil {
		return wrapBatchError(s, err)
	}
	cli.WarnOfHazards(u.env.IO, plan.Hazards()...)
	if plan.Len() > 0 && !u.yes {
		if err := u.env.Confirm(ctx, fmt.Sprintf("Change %s? [y/N] ", cli.TuplesText(plan.Len()))); err != nil {
			return err
		}
	}

	result, err := plan.Write(ctx)
	if err != nil {
		err = wrapWriteError(s, err, bulk.OpTouch, result.Written)
		if result.Written > 0 {
			return &cli.HintError{Err: err, Hint: "rerun the command to continue", OnSignal: true}
		}
		return err
	}

	if skipped := plan.Len() - int(result.Written); skipped > 0 {
		fmt.Fprintf(u.env.Err, "note: %s changed after the plan and %s left alone\n", cli.TuplesText(skipped), wasOrWere(uint64(skipped)))
	}
	return printResult(u.env.IO, result)
}

// An undoAction labels a line of the undo plan, for example with "restore".
type undoAction string

const (
	restoreAction undoAction = "restore"
	resetAction   undoAction = "reset"
	deleteAction  undoAction = "delete"
	skipAction    undoAction = "skip"
)

var actionStyles = map[undoAction]cli.Style{restoreAction: cli.Good, resetAction: cli.Caution, deleteAction: cli.Bad}

func actionOf(c bulk.Change) undoAction {
	switch {
	case c.IsSuperseded:
		return skipAction
	case c.Kind() == bulk.Deleted:
		return restoreAction
	case c.Kind() == bulk.Added:
		return deleteAction
	}
	return resetAction
}

// maxPlanLines limits how many tuples the plan lists for each action. With --dry-run, there is no limit.
const maxPlanLines = 10

// printPlan prints the plan to standard error, or with --dry-run to standard output.
func (u *undo) printPlan(changes *bulk.Undo) error {
	destination := u.env.Err
	if u.dryRun {
		destination = u.env.Out
	}
	out := cli.NewBuffer(destination)

	counts := map[undoAction]int{}
	isShortened := false
	for c := range changes.Changes() {
		action := actionOf(c)
		counts[action]++
		if u.dryRun || counts[action] <= maxPlanLines {
			u.printAction(out, action, c)
		} else {
			isShortened = true
		}
	}
	if err := out.Flush(); err != nil {
		return err
	}

	if isShortened {
		fmt.Fprintln(u.env.Err, "... --dry-run prints the whole plan")
	}
	fmt.Fprintf(u.env.Err, "plan: %d to restore, %d to reset, %d to delete; %d changed again and skipped\n",
		counts[restoreAction], counts[resetAction], counts[deleteAction], counts[skipAction])

	if changes.SchemaChanged() {
		fmt.Fprintln(u.env.Err, "note: the schema changed between these tokens, which is not reverted")
	}
	if counts[restoreAction]+counts[resetAction]+counts[deleteAction] > 0 {
		cli.Warnf(u.env.Err, "a write that changes nothing, such as deleting a tuple that is already gone, leaves no trace; "+
			"reapply any later revocation or ban of these tuples")
	}
	return nil
}

// printAction prints one line of the plan. Write errors are reported when the caller flushes out.
func (u *undo) printAction(out *cli.Buffer, action undoAction, c bulk.Change) {
	t := c.Reversal().Tuple
	label := actionStyles[action].Textf("%-7s  ", action)
	switch {
	case u.dryRun && u.env.JSON:
		_ = cli.PrintJSON(out, struct {
			Action undoAction `json:"action"`
			cli.TupleJSON
		}{action, cli.TupleToJSON(t)})
	case action == resetAction:
		cli.Println(out, label, c.After, " to ", t)
	default:
		cli.Println(out, label, t)
	}
}
