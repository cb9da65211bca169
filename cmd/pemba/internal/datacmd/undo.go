package datacmd

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/internal/apierr"
	"github.com/pemba-authz/pemba/internal/failover"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/tuple"
)

func newTupleUndoCommand(env *cli.Env) *cobra.Command {
	u := &undo{env: env, byKey: map[string]*reversal{}}
	cmd := env.TenantCommand(&cobra.Command{
		Use:   "undo FROM TO",
		Short: "Revert the changes of tuples between two tokens; print the consistency token",
		Long: `Revert the changes of tuples after the consistency token FROM, up to the token TO: restore
deleted tuples, reset changed caveats and expiries, and delete added tuples. A deletion by filter
prints this command, and "pemba audit" shows the tokens of every write. The command shows its
plan and asks before it writes. TO can be "now". Changes of the schema are not reverted.

Tuples that have changed again since TO are left alone. But deleting a tuple that was already
gone, or writing a ban again, leaves no trace, so a revocation after TO may be undone: read the
plan.

The changes come from the history or, beyond it, from the audit trail. If some are missing
there, nothing is written. The command needs the scopes read and write, and audit for the trail.

` + orderHelp,
		Example: `  pemba tuple undo "$before" "$after" --dry-run
  pemba tuple undo "$before" "$after" --filter document:readme --only deleted --yes`,
		Args: cli.ExactArgs(2),
	}, u.run)
	f := cmd.Flags()
	f.StringVar(&u.filter, "filter", "", "only tuples that match this `FILTER`")
	f.StringVar(&u.only, "only", "", "only one `KIND` of change: deleted, changed or added")
	f.BoolVar(&u.yes, "yes", false, "write without asking")
	f.BoolVar(&u.dryRun, "dry-run", false, "print the whole plan, and write nothing")
	f.IntVar(&u.batch, "batch", maxBatch, "tuples per atomic write, 1 to 10,000")
	return cmd
}

// latestRevision is a value of TO.
const latestRevision = "now"

// undo reverts the changes between two tokens.
type undo struct {
	env          *cli.Env
	filter, only string
	yes, dryRun  bool
	batch        int

	reversals     []*reversal // in the order of their first change
	byKey         map[string]*reversal
	schemaChanged bool
	isPlanned     bool   // the changes up to TO have been read
	token         string // all changes up to it have been read
}

// reversal is the change of one tuple between FROM and TO.
type reversal struct {
	before, after string // the tuple at FROM and at TO, "" = it did not exist
	isSuperseded  bool   // it has changed again after TO
}

func (r *reversal) kind() string {
	switch {
	case r.after == "":
		return deletedTuple
	case r.before == "":
		return addedTuple
	}
	return changedTuple
}

func (r *reversal) update() update {
	if r.before == "" {
		return update{cli.Input{Text: r.after}, pb.Update_OPERATION_DELETE}
	}
	return update{cli.Input{Text: r.before}, pb.Update_OPERATION_TOUCH}
}

func (u *undo) run(ctx context.Context, s *cli.Servers, args []string) error {
	if err := errors.Join(checkDifferenceKind(u.only), checkBatch(u.batch)); err != nil {
		return err
	}
	u.token = args[0]
	to := args[1]
	if to == latestRevision {
		to = ""
	}
	if err := u.readChanges(ctx, s, to, u.record); err != nil {
		return err
	}
	u.isPlanned = true
	u.reversals = slices.DeleteFunc(u.reversals, func(r *reversal) bool {
		return r.before == r.after || u.only != "" && r.kind() != u.only
	})
	if err := u.catchUp(ctx, s); err != nil {
		return err
	}
	p, err := newPlan(u.updates, u.batch)
	if err != nil {
		return err
	}
	if err := u.printPlan(); err != nil || u.dryRun {
		return err
	}
	if err := orderPlan(ctx, u.env, s, p, ""); err != nil {
		return err
	}
	if p.total > 0 && !u.yes {
		if err := u.env.Confirm(ctx, fmt.Sprintf("Change %s? [y/N] ", cli.TuplesText(p.total))); err != nil {
			return err
		}
	}
	w := &writer{env: u.env, servers: s}
	if err := (batching{size: u.batch}).each(p.ordered, func(b *updateBatch) error { return u.write(ctx, w, b) }); err != nil && w.result.Tuples > 0 {
		return &cli.HintError{Err: w.wrapError(err), Hint: "repeat the command to continue", OnSignal: true}
	} else if err != nil {
		return err
	}
	if skipped := p.total - int(w.result.Tuples); skipped > 0 {
		fmt.Fprintf(u.env.Err, "note: %s changed after the plan and %s left alone\n", cli.TuplesText(skipped), wereText(uint64(skipped)))
	}
	return printResult(u.env.IO, w.result)
}

// readChanges visits the changes from u.token up to the token to, "" = the latest, and advances u.token.
// After a broken stream, it visits the last changes again.
func (u *undo) readChanges(ctx context.Context, s *cli.Servers, to string, visit func(key string, d *pb.TupleDifference)) error {
	filter, err := cli.OptionalFilter(u.filter)
	if err != nil {
		return err
	}
	f := &cli.Stream[pb.TupleServiceClient, pb.ReadChangesRequest, pb.ReadChangesResponse]{
		Client: pb.NewTupleServiceClient, Method: pb.TupleServiceClient.ReadChanges,
		NextRequest: func() *pb.ReadChangesRequest {
			return &pb.ReadChangesRequest{Tenant: u.env.Tenant, From: u.token, To: to, Filter: filter}
		},
		Handle: func(reply *pb.ReadChangesResponse) error {
			for _, d := range reply.GetChanges() {
				t := d.GetOld()
				if t == nil {
					t = d.GetNew()
				}
				visit(cli.TupleFrom(t).Key().String(), d)
			}
			u.schemaChanged = u.schemaChanged || !u.isPlanned && reply.GetSchemaChanged()
			if reply.GetToken() != "" {
				u.token = reply.GetToken()
			}
			return nil
		},
	}
	f.Retry = cli.RetryUntilTimeout
	return f.Run(ctx, s)
}

// record notes a change between FROM and TO.
func (u *undo) record(key string, d *pb.TupleDifference) {
	r := u.byKey[key]
	if r == nil {
		r = &reversal{before: effectiveText(d.GetOld())}
		u.byKey[key], u.reversals = r, append(u.reversals, r)
	}
	r.after = effectiveText(d.GetNew())
}

// maxClockError exceeds how far this machine's clock can be ahead: servers refuse its request IDs from a minute on.
const maxClockError = 2 * time.Minute

// effectiveText returns the text of a tuple, "" if there is none or it has certainly expired.
func effectiveText(m *pb.Tuple) string {
	if m == nil || m.GetExpires() != nil && time.Since(m.GetExpires().AsTime()) > maxClockError {
		return ""
	}
	return cli.TupleFrom(m).String()
}

// catchUp finds the tuples that have changed since u.token.
func (u *undo) catchUp(ctx context.Context, s *cli.Servers) error {
	return u.readChanges(ctx, s, "", func(key string, _ *pb.TupleDifference) {
		if r := u.byKey[key]; r != nil {
			r.isSuperseded = true
		}
	})
}

// updates is the updateSource of the plan. It omits tuples as soon as they are known to have changed again.
func (u *undo) updates(visit func(update) error) error {
	for _, r := range u.reversals {
		if r.isSuperseded {
			continue
		}
		if err := visit(r.update()); err != nil {
			return err
		}
	}
	return nil
}

// maxConflicts is how often a batch is repeated because other clients have changed its tuples.
const maxConflicts = 100

// write writes the tuples of b that have not changed since TO.
func (u *undo) write(ctx context.Context, w *writer, b *updateBatch) error {
	for attempt := 0; ; attempt++ {
		remaining := &updateBatch{}
		for i, m := range b.updates {
			if !u.byKey[cli.TupleFrom(m.GetTuple()).Key().String()].isSuperseded {
				remaining.add(m, b.from[i])
			}
		}
		if len(remaining.updates) == 0 {
			return nil
		}
		w.options.since = u.token
		err := w.send(ctx, remaining)
		if reason := failover.Reason(err); reason != apierr.PreconditionFailed && reason != apierr.TokenTooOld || attempt == maxConflicts {
			return err
		}
		if err := u.catchUp(ctx, w.servers); err != nil {
			return err
		}
	}
}

// maxPlanLines is the number of tuples that the plan shows of each action, except with --dry-run.
const maxPlanLines = 10

// printPlan prints the plan: with --dry-run on standard output, otherwise on standard error.
func (u *undo) printPlan() error {
	to := u.env.Err
	if u.dryRun {
		to = u.env.Out
	}
	out, counts := bufio.NewWriter(to), map[string]int{}
	for _, r := range u.reversals {
		action := map[string]string{deletedTuple: "restore", changedTuple: "reset", addedTuple: "delete"}[r.kind()]
		if r.isSuperseded {
			action = "skip"
		}
		if counts[action]++; u.dryRun || counts[action] <= maxPlanLines {
			u.printAction(out, action, r)
		}
	}
	if err := out.Flush(); err != nil {
		return err
	}
	if !u.dryRun && max(counts["restore"], counts["reset"], counts["delete"], counts["skip"]) > maxPlanLines {
		fmt.Fprintln(u.env.Err, "... --dry-run prints the whole plan")
	}
	fmt.Fprintf(u.env.Err, "plan: %d to restore, %d to reset, %d to delete; %d changed again and skipped\n",
		counts["restore"], counts["reset"], counts["delete"], counts["skip"])
	if u.schemaChanged {
		fmt.Fprintln(u.env.Err, "note: the schema changed between these tokens, which is not reverted")
	}
	if len(u.reversals) > counts["skip"] {
		fmt.Fprintln(u.env.Err, "warning: a write that changes nothing, such as deleting a tuple that is already gone, leaves no trace; repeat any later revocation or ban of these tuples")
	}
	return nil
}

// printAction prints a line of the plan. The caller checks out for errors.
func (u *undo) printAction(out io.Writer, action string, r *reversal) {
	text := r.update().Text
	switch {
	case u.dryRun && u.env.JSON:
		t, _ := tuple.ParseTuple(text) // it came from a server
		_ = cli.PrintJSON(out, struct {
			Action string `json:"action"`
			cli.TupleJSON
		}{action, cli.TupleToJSON(t)})
	case action == "reset":
		fmt.Fprintf(out, "%-7s  %s to %s\n", action, r.after, text)
	default:
		fmt.Fprintf(out, "%-7s  %s\n", action, text)
	}
}
