package datacmd

import (
	"errors"
	"fmt"

	"github.com/pemba-authz/pemba/client/bulk"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
)

// orderHelp is part of the help of commands that may need several writes.
const orderHelp = `If several writes are needed, revocations come first and grants last, so that an
interruption leaves no subject with more access than before or after. If the schema allows
no such order, or caveats or expiries are replaced, the command warns you first.`

// resultJSON is the result of a change as --json prints it.
type resultJSON struct {
	Token     string `json:"consistency_token"`
	Tuples    uint64 `json:"tuple_count"`
	Created   int    `json:"created_count"`
	Changed   int    `json:"changed_count"`
	Deleted   int    `json:"deleted_count"`
	Unchanged int    `json:"unchanged_count"`
}

// printResult prints the number of created, changed, deleted and unchanged tuples to standard error, and the
// consistency token to standard output.
func printResult(stdio *cli.IO, r bulk.Result) error {
	if stdio.JSON {
		return cli.PrintJSON(stdio.Out, resultJSON{
			Token:     r.ConsistencyToken,
			Tuples:    r.Written,
			Created:   r.Created,
			Changed:   r.Changed,
			Deleted:   r.Deleted,
			Unchanged: r.Unchanged,
		})
	}
	text := fmt.Sprintf("%d created, %d changed, %d deleted, %d unchanged", r.Created, r.Changed, r.Deleted, r.Unchanged)
	// A resumed import has no detailed counts for the batches written before the interruption.
	if counted := uint64(r.Created + r.Changed + r.Deleted + r.Unchanged); counted < r.Written {
		text += fmt.Sprintf(", %d not counted", r.Written-counted)
	}
	fmt.Fprintln(stdio.Err, text)
	if r.ConsistencyToken == "" {
		return nil
	}
	return cli.PrintToken(stdio, r.ConsistencyToken)
}

// wrapBatchError converts an error from package bulk into an error for the user. If the server has rejected
// an update, the error names the input line or argument that the update came from.
func wrapBatchError(s *cli.Servers, err error) error {
	var failed *bulk.BatchError
	if !errors.As(err, &failed) {
		return s.WrapError(err)
	}
	return cli.WithInputs(s.WrapError(err), inputsOf(failed.Batch))
}

// inputsOf returns the input line or argument for each update in the batch. For an update that was not parsed
// from input, it uses the tuple's text.
func inputsOf(batch []bulk.Update) []cli.Input {
	inputs := make([]cli.Input, len(batch))
	for i, u := range batch {
		in, ok := u.Origin.(cli.Input)
		if !ok {
			in = cli.Input{Text: u.Tuple.String()}
		}
		inputs[i] = in
	}
	return inputs
}

// wrapWriteError converts an error from bulk.Plan.Write into an error for the user. The message says how many
// tuples were written before the failure, and whether the outcome of the last batch is unknown. op selects
// the wording, such as "written" or "deleted".
func wrapWriteError(s *cli.Servers, err error, op bulk.Op, written uint64) error {
	participle := "written"
	advice := "writing it again is safe"
	switch op {
	case bulk.OpDelete:
		participle = "deleted"
		advice = "deleting it again is safe"
	case bulk.OpCreate:
		advice = "writing it again without --create is safe"
	}
	var failed *bulk.BatchError
	if errors.As(err, &failed) {
		unknownText := fmt.Sprintf("it is unknown whether the last batch of %s was %s; %s", cli.TuplesText(len(failed.Batch)), participle, advice)
		err = cli.WithInputs(s.WrapWriteError(err, unknownText), inputsOf(failed.Batch))
	}
	return withCount(s.WrapError(err), written, participle)
}

// withCount prefixes err with a text such as "3 tuples were written before this error". If tuples is 0, it
// returns err unchanged.
func withCount(err error, tuples uint64, participle string) error {
	if tuples == 0 {
		return err
	}
	return fmt.Errorf("%s %s %s before this error: %w", cli.TuplesText(int(tuples)), wasOrWere(tuples), participle, err)
}

func wasOrWere(n uint64) string {
	if n == 1 {
		return "was"
	}
	return "were"
}
