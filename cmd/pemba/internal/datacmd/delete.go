package datacmd

import (
	"bufio"
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/internal/failover"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/tuple"
)

func newTupleDeleteCommand(env *cli.Env) *cobra.Command {
	o := writeOptions{operation: pb.Update_OPERATION_DELETE}
	d := &deletion{env: env}
	d.cmd = env.TenantCommand(&cobra.Command{
		Use:   "delete TUPLE... | --filter FILTER",
		Short: "Delete tuples; print the consistency token",
		Long: `Delete tuples, written as object#relation@subject. "-" reads them from standard
input, one per line. Deleting a tuple that does not exist is not an error; standard error
counts it as unchanged.

--filter deletes all tuples that match a filter (see "pemba tuple read"), or at most
--limit, and prints a command that undoes it. A filter with a type but no ID, such as
doc#viewer@user:ann, needs --all. --dry-run shows what would be deleted.

Up to 10,000 tuples are deleted atomically. Larger deletions take several writes, and the
command says so: others may see a part of the tuples, and after a failure a part stays
deleted. Repeat the command to continue. Tuples that are written during the deletion may
also be deleted.

` + orderHelp + `

To remove a user or a group, delete the tuples with it as the subject and also those
with it as the object.`,
		Example: `  pemba tuple delete doc:readme#viewer@user:ann
  pemba tuple read 'doc:readme' | pemba tuple delete -
  pemba tuple delete --filter @user:eve
  pemba tuple delete --filter doc#viewer --dry-run
  pemba tuple delete --filter @group:eng && pemba tuple delete --filter group:eng`,
		Args: func(cmd *cobra.Command, args []string) error {
			switch {
			case !cmd.Flags().Changed("filter"):
				return cobra.MatchAll(cli.MinArgs(1), cli.OneStdin)(cmd, args)
			case len(args) > 0:
				return cli.UsageError(cmd, "--filter cannot be used together with tuples")
			case cmd.Flags().Changed("limit") && d.limit == 0:
				return cli.UsageError(cmd, "--limit 0 would delete everything that matches; omit it for that")
			}
			return cli.RefuseFlags(cmd, "with --filter", "batch", "print")
		},
	}, func(ctx context.Context, s *cli.Servers, args []string) error {
		if len(args) == 0 {
			return d.deleteMatching(ctx, s)
		}
		return writeTuples(ctx, env, s, args, o)
	})
	o.add(d.cmd)
	f := d.cmd.Flags()
	f.StringVar(&d.filterText, "filter", "", "delete the tuples that match this `FILTER`")
	f.Uint64Var(&d.limit, "limit", 0, "with --filter: delete at most this number of tuples")
	f.BoolVar(&d.all, "all", false, "with --filter: confirm that a type without an ID means every ID")
	f.BoolVar(&d.dryRun, "dry-run", false, "with --filter: print the number of matching tuples and a sample, and delete nothing; needs the scope read")
	return d.cmd
}

// deletion deletes what a filter selects, in as many calls as it takes.
type deletion struct {
	env         *cli.Env
	cmd         *cobra.Command
	filterText  string
	limit       uint64 // 0 = none
	all, dryRun bool

	filter   tuple.Filter
	progress *cli.Progress
	calls    int
	before   uint64 // deleted by the calls before this one
	deleted  uint64 // deleted by all calls
	complete bool
	atomic   bool
	warned   bool
	start    string // token of the view before the first call that has answered
	token    string
}

func (d *deletion) deleteMatching(ctx context.Context, s *cli.Servers) (err error) {
	env := d.env
	switch d.filter, err = tuple.ParseFilter(d.filterText); {
	case err != nil:
		return err
	case d.dryRun:
		return d.preview(ctx, s)
	case d.filter.Type == "" && d.filter.Relation != "" && !d.all: // as in "$unset#banned@user:eve"
		return fmt.Errorf("--filter %q has a relation without an object, so it matches every object; see what it matches with --dry-run, and confirm with --all", d.filterText)
	case d.filter.IsBroad() && !d.all: // a server of an earlier version would accept it
		return fmt.Errorf("--filter %q has a type without an ID, so it matches every ID of that type; see what it matches with --dry-run, and confirm with --all", d.filterText)
	}
	d.progress = env.NewProgress("tuples deleted")
	err = d.run(ctx, s)
	d.progress.Done(int64(d.deleted))
	if err != nil {
		return d.wrapError(err)
	}
	if env.JSON {
		return cli.PrintJSON(env.Out, map[string]any{"deleted": d.deleted, "complete": d.complete, "atomic": d.atomic, "start_token": d.start, "token": d.token})
	}
	if d.complete {
		fmt.Fprintf(env.Err, "deleted %s\n", cli.TuplesText(int(d.deleted)))
	} else {
		fmt.Fprintf(env.Err, "deleted %s and reached --limit; there may be more\n", cli.TuplesText(int(d.deleted)))
	}
	if !d.atomic {
		fmt.Fprintln(env.Err, "note: this deletion was not atomic; other clients may have seen a part of the tuples")
	}
	if hint := d.undoHint(); hint != "" {
		fmt.Fprintln(env.Err, hint)
	}
	if d.token != "" {
		fmt.Fprintln(env.Out, d.token)
	}
	return nil
}

// undoHint names the command that restores the deleted tuples, "" = there is none.
func (d *deletion) undoHint() string {
	if d.deleted == 0 || d.start == "" {
		return ""
	}
	to := d.token
	if !d.complete { // a write in flight or a second run may delete the bans of these grants
		to = latestRevision
	}
	words := []string{"undo with:", d.cmd.Parent().CommandPath(), "undo", d.start, to, "--filter", cli.ShellWord(d.filterText), "--only", deletedTuple}
	if d.env.Tenant != "" {
		words = append(words, "--tenant", cli.ShellWord(d.env.Tenant))
	}
	return strings.Join(append(words, givenFlags(d.cmd, func(name string) bool { return slices.Contains(cli.ConnectionFlags, name) })...), " ")
}

// maxSample is the number of tuples that --dry-run prints.
const maxSample = 10

// preview prints what the filter matches. It only reads, so no server of any version deletes anything.
func (d *deletion) preview(ctx context.Context, s *cli.Servers) error {
	var sample []*pb.Tuple
	count := uint64(0)
	r := &read{env: d.env, filter: d.filter, consistency: &pb.Consistency{Level: &pb.Consistency_Latest{Latest: &pb.Consistency_LatestLevel{}}}}
	r.visit = func(tuples []*pb.Tuple) error {
		count += uint64(len(tuples))
		sample = append(sample, tuples[:min(len(tuples), maxSample-len(sample))]...)
		return nil
	}
	if err := r.run(ctx, s); err != nil {
		return err
	}
	if d.env.JSON {
		texts := []string{}
		for _, m := range sample {
			texts = append(texts, cli.TupleFrom(m).String())
		}
		return cli.PrintJSON(d.env.Out, map[string]any{"matching": count, "sample": texts})
	}
	if d.limit > 0 && d.limit < count {
		fmt.Fprintf(d.env.Out, "would delete %d of %s", d.limit, cli.TuplesText(int(count)))
	} else {
		fmt.Fprintf(d.env.Out, "would delete %s", cli.TuplesText(int(count)))
	}
	if count > maxSample {
		fmt.Fprint(d.env.Out, ", for example")
	}
	fmt.Fprintln(d.env.Out)
	return printTuples(d.env.IO, bufio.NewWriter(d.env.Out), sample)
}

func (d *deletion) run(ctx context.Context, s *cli.Servers) error {
	f := &cli.Stream[pb.TupleServiceClient, pb.DeleteMatchingRequest, pb.DeleteMatchingResponse]{
		Client: pb.NewTupleServiceClient, Method: pb.TupleServiceClient.DeleteMatching,
		NextRequest: d.request, Handle: d.handle,
	}
	// It is safe to repeat a deletion, unless there is a limit: an interrupted call may have
	// deleted more tuples than it reported.
	f.Retry = cli.RetryUntilTimeout
	if d.limit > 0 {
		f.Retry = cli.RetryUntilSent
	}
	for {
		err := f.Run(ctx, s)
		if err != nil || d.complete || d.limit > 0 || d.deleted == d.before {
			return err
		}
	}
}

func (d *deletion) request() *pb.DeleteMatchingRequest {
	d.calls, d.before = d.calls+1, d.deleted
	return &pb.DeleteMatchingRequest{Tenant: d.env.Tenant, Filter: cli.FilterMessage(d.filter), Limit: d.limit, All: d.all}
}

func (d *deletion) handle(reply *pb.DeleteMatchingResponse) error {
	d.deleted, d.complete = d.before+reply.GetDeleted(), reply.GetComplete()
	d.atomic = reply.GetAtomic() && d.calls == 1 // an interrupted call may have deleted some
	d.start = cmp.Or(d.start, reply.GetStartToken())
	if unsafe := reply.GetUnsafeRelations(); len(unsafe) > 0 && !d.warned {
		d.warned = true
		warnUnsafe(d.env.IO, mixedRelations, unsafe)
	}
	if d.start == "" && d.deleted >= maxBatch && !d.warned {
		d.warned = true
		fmt.Fprintln(d.env.Err, unorderedWarning)
	}
	if reply.GetToken() != "" {
		d.token = reply.GetToken()
	}
	d.progress.Show(int64(d.deleted))
	return nil
}

// wrapError adds to err how many tuples were deleted before it, and how to restore them.
func (d *deletion) wrapError(err error) error {
	switch {
	case failover.IsTemporary(err):
		err = fmt.Errorf("%s %s deleted, and possibly more, before this error; repeat the command to continue: %w",
			cli.TuplesText(int(d.deleted)), wereText(d.deleted), err)
	case d.deleted > 0:
		err = fmt.Errorf("%s %s deleted before this error: %w", cli.TuplesText(int(d.deleted)), wereText(d.deleted), err)
	}
	if hint := d.undoHint(); hint != "" {
		return &cli.HintError{Err: err, Hint: hint, OnSignal: true}
	}
	return err
}
