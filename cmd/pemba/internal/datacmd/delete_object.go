package datacmd

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/client/bulk"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/tuple"
)

// minObjectTimeout is the minimum timeout for deleting an object. It gives the server enough time for an
// object with many tuples.
const minObjectTimeout = 2 * time.Minute

// objectDeletion implements "pemba tuple delete --object" and holds its flags.
type objectDeletion struct {
	env             *cli.Env
	objectText      string
	allowAccessGain bool
}

// run deletes the object's tuples and prints the result. It is not an error if the server keeps tuples that
// deny the object access.
func (d *objectDeletion) run(ctx context.Context, cmd *cobra.Command, s *cli.Servers, dryRun bool) error {
	object, err := tuple.ParseObject(d.objectText)
	if err != nil {
		return err
	}
	result, err := s.DeleteObject(ctx, client.DeleteObjectRequest{
		Object:          object,
		AllowAccessGain: d.allowAccessGain,
		DryRun:          dryRun,
		Timeout:         max(s.Timeout, minObjectTimeout),
	})
	if err != nil {
		return d.wrapError(cmd, s, object, err)
	}
	if len(result.DeletedTuples)+len(result.KeptTuples) == 0 {
		if (tuple.Filter{ID: object.ID}).LooksLikePattern() {
			return errUnmatchedPattern
		}
		cli.Warnf(d.env.Err, "%s appears in no tuple; unless it has been deleted before, check the ID and the tenant", object)
	}
	if d.env.JSON {
		return d.printJSON(result)
	}
	return d.print(result, dryRun)
}

// wrapError describes a failed deletion. If the server has deleted some tuples anyway, it adds the undo command.
func (d *objectDeletion) wrapError(cmd *cobra.Command, s *cli.Servers, object tuple.Object, err error) error {
	wrapped := s.WrapWriteError(err, "the outcome is unknown; rerun the command to delete what is left")
	e, ok := errors.AsType[*client.Error](err)
	if !ok || e.Metadata["start_token"] == "" {
		return wrapped
	}
	from := e.Metadata["start_token"]
	to := cmp.Or(e.Metadata["end_token"], bulk.Now)
	// A deletion without an end token has stopped midway. Unlike a rejected one, it may have deleted the object's own tuples.
	return &cli.HintError{Err: wrapped, Hint: undoDeletionHint(d.env, cmd, object, from, to, to == bulk.Now)}
}

// undoDeletionHint returns the commands that undo the deletion of an object between two tokens. If the deletion
// included the object's own tuples, they are restored first, because other objects may rely on bans among them.
func undoDeletionHint(env *cli.Env, cmd *cobra.Command, object tuple.Object, from, to string, hasOwnTuples bool) string {
	command := func(filter string) string {
		return env.UndoHint(cmd, from, to, "--filter", cli.ShellWord(filter), "--only", deletedTuple)
	}
	hint := command("@" + object.String())
	if hasOwnTuples {
		hint = command(object.String()+"#*@*") + "\n" + hint
	}
	return hint
}

func (d *objectDeletion) printJSON(result client.DeleteObjectResult) error {
	deleted := []string{}
	kept := []map[string]string{}
	for _, t := range result.DeletedTuples {
		deleted = append(deleted, t.String())
	}
	for _, k := range result.KeptTuples {
		kept = append(kept, map[string]string{"tuple": k.Tuple.String(), "message": k.Message})
	}
	return cli.PrintJSON(d.env.Out, map[string]any{
		"deleted_tuples":    deleted,
		"kept_tuples":       kept,
		"start_token":       result.StartToken,
		"consistency_token": result.ConsistencyToken,
	})
}

// print prints the deleted tuples to standard output, and everything else to standard error. The output can
// be piped to "pemba tuple write -" to restore the tuples.
func (d *objectDeletion) print(result client.DeleteObjectResult, dryRun bool) error {
	env := d.env
	if err := printTuples(env.IO, bufio.NewWriter(env.Out), result.DeletedTuples); err != nil {
		return err
	}
	if dryRun {
		fmt.Fprintf(env.Err, "would delete %s and keep %d\n", cli.TuplesText(len(result.DeletedTuples)), len(result.KeptTuples))
	} else {
		fmt.Fprintf(env.Err, "deleted %s and kept %d, at %s\n", cli.TuplesText(len(result.DeletedTuples)), len(result.KeptTuples), result.ConsistencyToken)
	}
	for _, k := range result.KeptTuples {
		fmt.Fprintf(env.Err, "  %s: %s\n", k.Tuple, k.Message)
	}
	if len(result.KeptTuples) > 0 && !d.allowAccessGain {
		fmt.Fprintln(env.Err, "note: a new object with this ID would inherit the kept bans; --allow-access-gain deletes those that no sync manages")
	}
	return nil
}
