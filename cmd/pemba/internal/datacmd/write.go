package datacmd

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/client/bulk"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
)

// writeOptions holds the flags shared by "pemba tuple write" and "pemba tuple delete", and the operation to
// apply.
type writeOptions struct {
	op    bulk.Op
	batch int
	print bool

	// unchangedSince is the value of --if-unchanged-since.
	unchangedSince string

	ifAllowed ifAllowedFlags

	allowOlderModels bool
	allowEpochExpiry bool
}

// isAtomic reports whether all tuples must go into one write.
func (o *writeOptions) isAtomic() bool { return o.op == bulk.OpReplace || o.ifAllowed.isSet() }

// addOlderModelsFlag adds the flag that sets bulk.Config.AllowOlderModels.
func addOlderModelsFlag(cmd *cobra.Command, value *bool) {
	cmd.Flags().BoolVar(value, "allow-older-models", false,
		"in an OpenFGA store, also accept tuples that only an older model allows; they have no effect under the newest model")
}

// addEpochExpiryFlag adds the flag that sets bulk.Config.AllowEpochExpiry.
func addEpochExpiryFlag(cmd *cobra.Command, value *bool) {
	cmd.Flags().BoolVar(value, "allow-epoch-expiry", false, "also accept tuples that expire in 1970, which usually results from a wrong time unit")
}

func (o *writeOptions) add(env *cli.Env, cmd *cobra.Command) {
	env.AddReasonFlag(cmd)
	o.ifAllowed.add(cmd)
	cmd.Flags().IntVar(&o.batch, "batch-size", defaultBatch, "tuples per atomic write, 1 to 10,000")
	cmd.Flags().BoolVar(&o.print, "print-tuples", false,
		"print each tuple when it is durable, instead of the consistency token; standard input is then written as it arrives, in input order")
}

// config converts the flags to a bulk.Config. The config allows a change even if it has no safe write order.
// The command then warns instead of failing.
func (o *writeOptions) config(stdio *cli.IO) (bulk.Config, error) {
	checks, err := o.ifAllowed.parse()
	if err != nil {
		return bulk.Config{}, err
	}
	config := bulk.Config{BatchSize: o.batch, AllowUnsafe: true, AllowOlderModels: o.allowOlderModels, AllowEpochExpiry: o.allowEpochExpiry, IfAllowed: checks}
	if o.isAtomic() {
		config.BatchSize = bulk.MaxBatchSize
	}
	if o.unchangedSince != "" {
		config.Preconditions = []client.Precondition{client.UpdatesUnchangedSince(o.unchangedSince)}
	}
	if o.print {
		config.Progress = func(p bulk.Progress) {
			for _, u := range p.Batch {
				fmt.Fprintln(stdio.Data(), u.Tuple)
			}
		}
	}
	return config, nil
}

// writeTuples applies the operation to the tuples that args name, and prints the result.
func writeTuples(ctx context.Context, env *cli.Env, servers *cli.Servers, args []string, options writeOptions) error {
	if err := checkBatch(options.batch); err != nil {
		return err
	}
	config, err := options.config(env.IO)
	if err != nil {
		return err
	}

	readsStdin := slices.Contains(args, "-")
	if readsStdin && options.print && !options.isAtomic() {
		// Do not wait for the end of the input. The program that produces it may wait to see each tuple
		// printed before it sends more.
		cli.Warnf(env.Err, "with --print-tuples, tuples are written in the order of the input; put those that revoke access first")
		plan, err := bulk.NewUnorderedPlan(servers.Client, parseUpdates(expandArgs(args, cli.Lines(ctx, env.In)), options.op), config)
		if err != nil {
			return err
		}
		return writePlan(ctx, env, servers, plan, options)
	}

	// Planning reads the input more than once, so standard input has to be stored first.
	var stdin inputs
	if readsStdin {
		data, release, err := env.OpenRereadable(ctx, "-")
		if err != nil {
			return err
		}
		defer release()
		stdin = cli.FileLines(ctx, data, "")
	}

	plan, err := bulk.NewPlan(ctx, servers.Client, parseUpdates(expandArgs(args, stdin), options.op), config)
	if errors.Is(err, bulk.ErrAuthorizedNotAtomic) {
		return fmt.Errorf("--if-allowed is one atomic write of up to %d different tuples and %d KiB; remove duplicates, or change fewer tuples",
			bulk.MaxBatchSize, bulk.MaxBatchBytes>>10)
	}
	if errors.Is(err, bulk.ErrReplaceNotAtomic) {
		return fmt.Errorf("--replace is one atomic write of up to %d different tuples and %d KiB; replace fewer relations at a time",
			bulk.MaxBatchSize, bulk.MaxBatchBytes>>10)
	}
	if err != nil {
		return wrapBatchError(servers, err)
	}

	cli.WarnOfHazards(env.IO, plan.Hazards()...)
	return writePlan(ctx, env, servers, plan, options)
}

// writePlan writes the tuples of a plan and prints the result.
func writePlan(ctx context.Context, env *cli.Env, s *cli.Servers, plan *bulk.Plan, o writeOptions) error {
	result, err := plan.Write(ctx)
	if err != nil {
		return wrapWriteError(s, err, o.op, result.Written)
	}
	switch expired := plan.Expired(); {
	case expired == 1:
		fmt.Fprintln(env.Err, "note: 1 tuple has already expired, so writing it is like deleting it")
	case expired > 1:
		fmt.Fprintf(env.Err, "note: %d tuples have already expired, so writing them is like deleting them\n", expired)
	}
	if o.print && !env.JSON {
		// With --print-tuples, standard output carries the tuples, so omit the token.
		result.ConsistencyToken = ""
	}
	return printResult(env.IO, result)
}
