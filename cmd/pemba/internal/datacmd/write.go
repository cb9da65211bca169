package datacmd

import (
	"context"
	"fmt"
	"iter"
	"slices"

	"github.com/google/uuid"
	"github.com/spf13/cobra"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/internal/system"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// writeOptions say how tuples are written.
type writeOptions struct {
	operation pb.Update_Operation
	batch     int
	print     bool
	since     string // token since which the tuples must not have changed, "" = no condition
}

func (o *writeOptions) add(cmd *cobra.Command) {
	cmd.Flags().IntVar(&o.batch, "batch", defaultBatch, "tuples per atomic write, 1 to 10,000")
	cmd.Flags().BoolVar(&o.print, "print", false,
		"print each tuple when it is durable, instead of the consistency token; standard input is then written as it arrives, in its own order")
}

// unknownOutcomeText says that a batch of n may have been written, and what to do then.
func (o *writeOptions) unknownOutcomeText(n int) string {
	switch o.operation {
	case pb.Update_OPERATION_DELETE:
		return fmt.Sprintf("it is unknown whether the last batch of %s was deleted; deleting it again is safe", cli.TuplesText(n))
	case pb.Update_OPERATION_CREATE:
		return fmt.Sprintf("it is unknown whether the last batch of %s was written; writing it again without --create is safe", cli.TuplesText(n))
	}
	return fmt.Sprintf("it is unknown whether the last batch of %s was written; writing it again is safe", cli.TuplesText(n))
}

// writeTuples writes what args name and prints the result.
func writeTuples(ctx context.Context, env *cli.Env, s *cli.Servers, args []string, o writeOptions) error {
	if err := checkBatch(o.batch); err != nil {
		return err
	}
	w := &writer{env: env, servers: s, options: o}
	write := w.writeOrdered
	if o.print && slices.Contains(args, "-") && o.operation != pb.Update_OPERATION_REPLACE {
		write = w.writeAsRead
	}
	if err := write(ctx, args); err != nil {
		return w.wrapError(err)
	}
	if o.print && !env.JSON {
		w.result.Token = ""
	}
	return printResult(env.IO, w.result)
}

// writer sends batches, one after the other.
type writer struct {
	env     *cli.Env
	servers *cli.Servers
	options writeOptions
	result  writeResult
}

// writeOrdered reads all input, and then writes it in a safe order.
func (w *writer) writeOrdered(ctx context.Context, args []string) error {
	o := w.options
	var stdin updateSource
	if slices.Contains(args, "-") {
		data, release, err := system.Spool(ctx, w.env.In)
		if err != nil {
			return fmt.Errorf("read standard input: %w", err)
		}
		defer release()
		stdin = updatesOf(ctx, data, "", o.operation)
	}
	isReplace := o.operation == pb.Update_OPERATION_REPLACE // a second write would delete what the first one wrote
	if isReplace {
		o.batch = maxBatch
	}
	p, err := newPlan(func(visit func(update) error) (err error) {
		for i := 0; i < len(args) && err == nil; i++ {
			if args[i] == "-" {
				err = stdin(visit)
			} else {
				err = visit(update{cli.Input{Text: args[i]}, o.operation})
			}
		}
		return err
	}, o.batch)
	switch {
	case err != nil:
		return err
	case isReplace && !p.isAtomic:
		return fmt.Errorf("--replace is one atomic write of up to %d different tuples and %d KiB; replace fewer relations at a time", maxBatch, maxBatchBytes>>10)
	}
	if err := orderPlan(ctx, w.env, w.servers, p, ""); err != nil {
		return err
	}
	if err := (batching{size: o.batch}).each(p.ordered, func(b *updateBatch) error { return w.send(ctx, b) }); err != nil {
		return err
	}
	noteExpired(w.env.IO, p)
	return nil
}

// writeAsRead writes each batch as soon as it has been read, for programs that wait for its tuples to be printed.
func (w *writer) writeAsRead(ctx context.Context, args []string) error {
	fmt.Fprintln(w.env.Err, "warning: with --print, tuples are written in the order of the input; put those that take access away first")
	once := func(visit func(update) error) error {
		for in, err := range inputItems(ctx, w.env.IO, args) {
			if err == nil {
				err = visit(update{in, w.options.operation})
			}
			if err != nil {
				return err
			}
		}
		return nil
	}
	return batching{size: w.options.batch}.each(once, func(b *updateBatch) error { return w.send(ctx, b) })
}

// send writes a batch. Every attempt has the same request ID.
func (w *writer) send(ctx context.Context, b *updateBatch) error {
	id, err := uuid.NewV7()
	if err != nil {
		return fmt.Errorf("create a request ID: %w", err)
	}
	request := &pb.WriteRequest{Tenant: w.env.Tenant, Updates: b.updates, RequestId: id.String()}
	if since := w.options.since; since != "" {
		request.Preconditions = []*pb.Precondition{{Condition: &pb.Precondition_UpdatesUnchanged{UpdatesUnchanged: since}}}
	}
	reply, err := cli.Call(ctx, w.servers.RetryingRateLimited, pb.NewTupleServiceClient, pb.TupleServiceClient.Write, request)
	if err != nil {
		return w.servers.WrapUnknownOutcome(cli.WithInputs(err, b.from), w.options.unknownOutcomeText(len(b.updates)))
	}
	w.result = writeResult{reply.GetToken(), w.result.Tuples + uint64(len(b.updates)), w.result.plus(reply.GetCounts())}
	if w.options.print {
		for _, u := range b.updates {
			fmt.Fprintln(w.env.Out, cli.TupleFrom(u.GetTuple()))
		}
	}
	return nil
}

// wrapError adds to err how many tuples were written before it.
func (w *writer) wrapError(err error) error {
	n, done := w.result.Tuples, "written"
	if w.options.operation == pb.Update_OPERATION_DELETE {
		done = "deleted"
	}
	if n == 0 {
		return err
	}
	return fmt.Errorf("%s %s %s before this error: %w", cli.TuplesText(int(n)), wereText(n), done, err)
}

// inputItems yields args, and for "-" the lines of standard input without blank ones
// and comments.
func inputItems(ctx context.Context, stdio *cli.IO, args []string) iter.Seq2[cli.Input, error] {
	return func(yield func(cli.Input, error) bool) {
		for _, arg := range args {
			if arg != "-" {
				if !yield(cli.Input{Text: arg}, nil) {
					return
				}
				continue
			}
			for line, err := range cli.Lines(ctx, stdio.In) {
				if !yield(line, err) || err != nil {
					return
				}
			}
		}
	}
}
