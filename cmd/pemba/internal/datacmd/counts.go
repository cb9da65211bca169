package datacmd

import (
	"fmt"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// writeResult is what a command has written, as --json prints it.
type writeResult struct {
	Token  string `json:"token"`  // of the last acknowledged write
	Tuples uint64 `json:"tuples"` // acknowledged updates
	writeCounts
}

// writeCounts is a sum of pb.WriteCounts.
type writeCounts struct {
	Created   uint64 `json:"created"`
	Changed   uint64 `json:"changed"`
	Deleted   uint64 `json:"deleted"`
	Unchanged uint64 `json:"unchanged"`
}

func (n writeCounts) plus(m *pb.WriteCounts) writeCounts {
	return writeCounts{n.Created + m.GetCreated(), n.Changed + m.GetChanged(), n.Deleted + m.GetDeleted(), n.Unchanged + m.GetUnchanged()}
}

// String says what the writes did. Counts are missing for writes of an interrupted run, and for those of
// servers of earlier versions.
func (r writeResult) String() string {
	text := fmt.Sprintf("%d created, %d changed, %d deleted, %d unchanged", r.Created, r.Changed, r.Deleted, r.Unchanged)
	if counted := r.Created + r.Changed + r.Deleted + r.Unchanged; counted < r.Tuples {
		text += fmt.Sprintf(", %d not counted", r.Tuples-counted)
	}
	return text
}

// printResult prints the counts on standard error, and the token.
func printResult(stdio *cli.IO, r writeResult) error {
	if stdio.JSON {
		return cli.PrintJSON(stdio.Out, r)
	}
	fmt.Fprintln(stdio.Err, r)
	if r.Token == "" {
		return nil
	}
	_, err := fmt.Fprintln(stdio.Out, r.Token)
	return err
}

func wereText(n uint64) string {
	if n == 1 {
		return "was"
	}
	return "were"
}
