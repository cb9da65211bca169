package querycmd

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"text/tabwriter"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/graph/review"
	"github.com/pemba-authz/pemba/internal/consistencytoken"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/tuple"
)

// NewReviewCommand returns "pemba review".
func NewReviewCommand(env *cli.Env) *cobra.Command {
	r := &reviewCommand{env: env}
	cmd := env.TenantCommand(&cobra.Command{
		Use:   "review OBJECT|SUBJECT",
		Short: "List who has which permission, why, since when and on whose word",
		Long: `List who has which permission on an object, or which permissions a subject has, at one
revision. The argument is a subject if it is a userset, if its type has no relations, or with
--subject. The default is the latest revision.

A summary by path comes first. In it, "*" marks direct grants, and "!" marks wildcards, their
exceptions and failed checks. The rows follow. They name who wrote the granting tuple, which
is the tuple of a path that names the subject, if the audit trail still has it.

--csv prints a file that is safe to open in a spreadsheet. --against compares the access now
with such a file, and exits with status 1 if anything has changed.

A review that was cut short, or in which a check failed, says so first and exits with status 4.
The command needs the scopes read and check, and audit for authors.`,
		Example: `  pemba review document:salaries
  pemba review user:mia --permission edit --containing 'directly as' --sort time
  pemba review document:salaries --csv > salaries.csv
  pemba review document:salaries --against salaries.csv`,
		Args: cli.ExactArgs(1),
	}, r.run)
	f := cmd.Flags()
	f.BoolVar(&r.request.AsSubject, "subject", false, "review what the argument has access to, even if it is also an object")
	f.StringVar(&r.request.Permission, "permission", "", "review only the `PERMISSION` or relation with this name")
	f.Uint32Var(&r.request.Limit, "limit", 0, "cut the review short after this number of rows (default 250,000)")
	f.BoolVar(&r.isSummary, "summary", false, "print only the summary")
	f.BoolVar(&r.isCSV, "csv", false, "print the review as CSV")
	f.StringVar(&r.against, "against", "", "print what has changed since the review in this CSV `FILE`")
	f.StringVar(&r.filter, "containing", "", "print only the rows that contain this `TEXT` in a column or a path, in any case")
	f.StringVar(&r.sort, "sort", "", "sort the rows by this `COLUMN`: "+strings.Join(reviewColumns, ", "))
	r.consistency.Add(cmd)
	for _, flag := range []string{"summary", "containing", "sort"} {
		cmd.MarkFlagsMutuallyExclusive("csv", "against", flag)
	}
	return cmd
}

// reviewCommand is "pemba review" with its flags.
type reviewCommand struct {
	env                   *cli.Env
	request               pb.ReviewRequest
	consistency           cli.ConsistencyFlags
	isSummary, isCSV      bool
	against, filter, sort string
}

// reviewColumns names the cells that cellsOf returns.
var reviewColumns = []string{"subject", "permission", "object", "decision", "expires", "via", "author", "time"}

func cellsOf(r *review.Record) []string {
	return []string{r.Subject, r.Permission, r.Object, decisionCell(r), r.Expires, r.Via, r.Author, r.Time}
}

func decisionCell(r *review.Record) string {
	if r.Note == "" {
		return r.Decision
	}
	return r.Decision + " (" + cli.OneLine(r.Note) + ")"
}

func (r *reviewCommand) run(ctx context.Context, s *cli.Servers, args []string) error {
	if r.sort != "" && !slices.Contains(reviewColumns, r.sort) {
		return fmt.Errorf("--sort %q: expected one of %s", r.sort, strings.Join(reviewColumns, ", "))
	}
	var earlier *review.File
	if r.against != "" {
		data, err := r.env.ReadFile(r.against)
		if err == nil {
			earlier, err = review.ParseCSV(data)
		}
		if err != nil {
			return fmt.Errorf("--against %s: %w; use a file that \"pemba review --csv\" has printed", r.against, err)
		}
	}
	reply, err := r.fetch(ctx, s, args[0])
	if err != nil {
		return err
	}
	data := bytes.Join(reply.GetCsv(), nil)
	file, err := review.ParseCSV(data)
	if err != nil {
		return fmt.Errorf("read the server's review: %w", err)
	}
	if reply.GetUnknown() != "" {
		fmt.Fprintf(r.env.Err, "warning: %s; it has only the access that wildcards give\n", reply.GetUnknown())
	}
	// Flushing out reports the errors of all writes to it.
	out := bufio.NewWriter(r.env.Out)
	status := cli.ExitOK
	switch {
	case r.isCSV:
		if file.Status != review.Complete {
			fmt.Fprintf(r.env.Err, "warning: the review is %s\n", file.Status)
		}
		_, err = r.env.Data().Write(data)
	case r.against != "":
		status, err = r.printChanges(out, earlier, file)
	default:
		err = r.printReview(out, reply, file)
	}
	if err := cmp.Or(err, out.Flush()); err != nil {
		return err
	}
	if file.Status != review.Complete {
		status = cli.ExitInconclusive
	}
	if status != cli.ExitOK {
		return cli.ExitStatus(status)
	}
	return nil
}

// fetch returns the review of target, with its rows as CSV.
func (r *reviewCommand) fetch(ctx context.Context, s *cli.Servers, target string) (*pb.ReviewResponse, error) {
	subject, err := tuple.ParseSubject(target)
	if err != nil {
		return nil, err
	}
	consistency, err := r.consistency.Message()
	if err != nil {
		return nil, err
	}
	r.request.Tenant, r.request.Target, r.request.Consistency = r.env.Tenant, cli.SubjectMessage(subject), cmp.Or(consistency, cli.Latest())
	r.request.Csv, r.request.Authors = true, !r.isSummary
	reply := &pb.ReviewResponse{}
	err = cli.StreamReview(ctx, s, pb.ReviewServiceClient.Review, &r.request, func(part *pb.ReviewResponse) { proto.Merge(reply, part) })
	return reply, err
}

// printHeading prints what a review is about, after a warning if it is incomplete.
func printHeading(out io.Writer, h *review.Header) {
	if h.Status != review.Complete {
		fmt.Fprintf(out, "warning: the review is %s; there may be more access than it shows\n", h.Status)
	}
	fmt.Fprintf(out, "review of %s in tenant %s at %s, token %s\n", h.Review, h.Tenant, h.Time, h.Token)
}

func (r *reviewCommand) printReview(out io.Writer, reply *pb.ReviewResponse, file *review.File) error {
	filter := strings.ToLower(r.filter)
	records := slices.DeleteFunc(file.Records, func(record review.Record) bool {
		return r.isSummary || !strings.Contains(strings.ToLower(strings.Join(append(cellsOf(&record), record.Paths), "\t")), filter)
	})
	if column := slices.Index(reviewColumns, r.sort); column >= 0 {
		slices.SortStableFunc(records, func(a, b review.Record) int { return strings.Compare(cellsOf(&a)[column], cellsOf(&b)[column]) })
	}
	if r.env.JSON {
		return cli.PrintJSON(out, struct {
			review.Header
			Summary []*pb.ReviewLine `json:"summary"`
			Records []review.Record  `json:"records"`
		}{file.Header, append([]*pb.ReviewLine{}, reply.GetSummary()...), records})
	}
	printHeading(out, &file.Header)
	fmt.Fprintln(out)
	cli.PrintSummary(out, reply)
	if len(reply.GetSummary()) == 0 && file.Status == review.Complete {
		fmt.Fprintln(out, "no access")
	}
	if r.isSummary || len(reply.GetSummary()) == 0 {
		return nil
	}
	fmt.Fprintf(out, "\nrows: %d of %s; authors: %s\n", len(records), file.Rows, file.Authors)
	table := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	fmt.Fprintln(table, strings.ToUpper(strings.Join(reviewColumns, "\t")))
	for i := range records {
		cells := cellsOf(&records[i])
		for j := range cells {
			cells[j] = cmp.Or(cells[j], "-")
		}
		fmt.Fprintln(table, strings.Join(cells, "\t"))
	}
	return table.Flush()
}

// printChanges prints the changes between two reviews, and returns the exit status.
func (r *reviewCommand) printChanges(out io.Writer, earlier, later *review.File) (int, error) {
	changes, err := review.Compare(earlier, later)
	if err != nil {
		return 0, fmt.Errorf("--against %s: %w; use the same argument, --subject, --permission and --tenant", r.against, err)
	}
	if !isSameTenant(earlier.Token, later.Token) {
		fmt.Fprintf(r.env.Err, "warning: %s is from another cluster, or from another tenant of the same name\n", r.against)
	}
	status := cli.ExitOK
	switch {
	case earlier.Status != review.Complete:
		status = cli.ExitInconclusive
	case len(changes) > 0:
		status = cli.ExitNo
	}
	if r.env.JSON {
		return status, cli.PrintJSON(out, map[string]any{"old": earlier.Header, "new": later.Header, "changes": append([]review.Change{}, changes...)})
	}
	if earlier.Status != review.Complete {
		fmt.Fprintf(out, "warning: the review in %s is %s; rows that it lacks are shown as unknown\n", r.against, earlier.Status)
	}
	printHeading(out, &later.Header)
	if later.Status != review.Complete {
		fmt.Fprintln(out, "rows that are missing now are not reported")
	}
	fmt.Fprintf(out, "changes since %s: %d\n", earlier.Time, len(changes))
	table := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	for _, c := range changes {
		before, after := c.Old.Via, c.New.Via
		if c.Kind == review.Changed && before == after {
			before, after = c.Old.Paths, c.New.Paths
		}
		if c.New.Author != "" {
			after += ", by " + c.New.Author
		}
		fmt.Fprintf(table, "%s\t%s\t%s\t%s\t%s -> %s\n", c.Kind, c.New.Subject, c.New.Permission, c.New.Object,
			strings.TrimSpace(decisionCell(&c.Old)+" "+before), strings.TrimSpace(decisionCell(&c.New)+" "+after))
	}
	return status, table.Flush()
}

// isSameTenant reports whether two consistency tokens are of the same tenant of the same cluster.
func isSameTenant(a, b string) bool {
	x, errX := consistencytoken.Parse(a)
	y, errY := consistencytoken.Parse(b)
	return errX == nil && errY == nil && x.Cluster == y.Cluster && x.Tenant == y.Tenant
}
