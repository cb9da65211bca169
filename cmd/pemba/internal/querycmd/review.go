package querycmd

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/graph/review"
	"github.com/pemba-authz/pemba/internal/numfmt"
	"github.com/pemba-authz/pemba/proto/consistencytoken"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/proto/tuplepb"
	"github.com/pemba-authz/pemba/tuple"
)

// NewReviewCommand returns "pemba review".
func NewReviewCommand(env *cli.Env) *cobra.Command {
	command := &reviewCommand{env: env}
	cmd := env.TenantCommand(&cobra.Command{
		Use:   "review OBJECT|SUBJECT|TYPE|--all",
		Short: "Review who has which permission, why, since when and who granted it",
		Long: `List who has which permission on an object, or which permissions a subject has, at one
revision. The argument is a subject if it is a userset, if its type has no relations, or with
--subject. A type selects all its objects or subjects, and --all selects the whole tenant.
The default is the latest revision.

The review is a table of subjects or objects against permissions. Above it, "!" marks access
through wildcards, their exceptions and failed checks. A permission that the schema uses only
in exclusions is marked "only subtracted".

--paths adds the tuples that grant each access. It shows who wrote the first tuple (the one
that names the subject) if that is still in the audit trail. --summary counts the access by
path instead, and marks direct grants with "*".

--csv prints a file that is safe to open in a spreadsheet. --baseline compares current access
with such a file, and exits with code 1 if anything has changed.

A review that was truncated, or in which a check failed, says so first and exits with code 4.
The command needs the read and check scopes, and audit for authors.`,
		Example: `  pemba review document:salaries
  pemba review document:salaries --match user:mia --paths
  pemba review user:mia --permission edit
  pemba review user --csv > people.csv
  pemba review --all --summary
  pemba review document:salaries --csv > salaries.csv
  pemba review document:salaries --baseline salaries.csv`,
		Args: cli.MaxArgs(1),
	}, command.run)

	f := cmd.Flags()
	f.BoolVar(&command.request.WholeTenant, "all", false, "review the whole tenant")
	f.BoolVar(&command.request.AsSubject, "subject", false, "review what the argument has access to, even if it is also an object")
	f.StringVar(&command.request.Permission, "permission", "", "review only the `PERMISSION` or relation with this name")
	f.Uint32Var(&command.request.MaxRows, "limit", 0, "truncate the review after this many rows (default 250,000)")
	f.BoolVar(&command.isSummary, "summary", false, "print the number of subjects or objects for each path, instead of the table")
	f.BoolVar(&command.hasPaths, "paths", false, "also print the paths, and who wrote their first tuples")
	f.StringVar(&command.filter, "match", "", "print only the access that has this `TEXT` in a name, a path or an author (case-insensitive)")
	f.BoolVar(&command.isCSV, "csv", false, "print the review as CSV")
	f.StringVar(&command.baseline, "baseline", "", "print what has changed since the review in this CSV `FILE`")
	command.consistency.Add(cmd)

	cmd.MarkFlagsMutuallyExclusive("csv", "baseline", "summary", "paths")
	cmd.MarkFlagsMutuallyExclusive("csv", "baseline", "summary", "match")
	cmd.MarkFlagsMutuallyExclusive("all", "subject")
	return cmd
}

// reviewCommand implements "pemba review" and holds its flags.
type reviewCommand struct {
	env              *cli.Env
	request          pb.ReviewRequest
	consistency      cli.ConsistencyFlags
	isSummary, isCSV bool
	hasPaths         bool
	baseline, filter string
}

// narrowingHint explains how to split up a review that is too large. It is a format string that takes the
// review's consistency token.
const narrowingHint = `hint: if it is too large, review one type, --permission, object or subject at a time, each with --at %s
hint: "pemba tuple read" lists each grant once, and "pemba list" lists access without paths; neither has this limit
`

func decisionCell(r *review.Record) string {
	if r.Note == "" {
		return r.Decision
	}
	return r.Decision + " (" + cli.OneLine(r.Note) + ")"
}

func (r *reviewCommand) run(ctx context.Context, s *cli.Servers, args []string) error {
	if r.request.GetWholeTenant() == (len(args) == 1) {
		return errors.New("name either an object, a subject or a type, or use --all for the whole tenant")
	}

	var earlier *review.File
	if r.baseline != "" {
		data, err := r.env.ReadFile(r.baseline)
		if err == nil {
			earlier, err = review.ParseCSV(data)
		}
		if err != nil {
			return fmt.Errorf("--baseline %s: %w; use a file that \"pemba review --csv\" has printed", r.baseline, err)
		}
	}

	reply, err := r.fetch(ctx, s, args)
	if err != nil {
		return err
	}
	data := bytes.Join(reply.GetCsv(), nil)
	file, err := review.ParseCSV(data)
	if err != nil {
		return fmt.Errorf("read the server's review: %w", err)
	}
	if reply.GetSubjectUnknown() {
		cli.Warnf(r.env.Err, "%s; it has only the access that wildcards give", reply.GetSubjectUnknownMessage())
	}

	// Write errors are reported when out is flushed.
	out := cli.NewBuffer(r.env.Out)
	status := cli.ExitOK
	switch {
	case r.isCSV:
		_, err = r.env.Data().Write(data)
	case r.baseline != "":
		status, err = r.printChanges(out, earlier, file)
	default:
		err = r.printReview(out, reply, file)
	}
	if err := cmp.Or(err, out.Flush()); err != nil {
		return err
	}

	if file.Status != review.Complete {
		// Repeat the warning. The first one may have scrolled away or been redirected to a file.
		cli.Warnf(r.env.Err, "the review is %s", file.Status)
		fmt.Fprintf(r.env.Err, narrowingHint, file.Token)
		status = cli.ExitInconclusive
	}
	if status != cli.ExitOK {
		return cli.ExitStatus(status)
	}
	return nil
}

// fetch requests the review from the server, with its rows in CSV format. The optional argument names the
// object, subject or type to review. Without it, the whole tenant is reviewed.
func (r *reviewCommand) fetch(ctx context.Context, s *cli.Servers, args []string) (*pb.ReviewResponse, error) {
	for _, target := range args {
		if !strings.Contains(target, ":") {
			target += ":" + tuple.Wildcard
		}
		subject, err := tuple.ParseSubject(target)
		if err != nil {
			return nil, err
		}
		r.request.Target = tuplepb.Subject(subject)
	}
	consistency, err := r.consistency.Message()
	if err != nil {
		return nil, err
	}
	r.request.Tenant = r.env.Tenant
	r.request.Consistency = cmp.Or(consistency, cli.Latest())
	r.request.Csv = true
	r.request.IncludeAuthors = !r.isSummary && (r.hasPaths || r.isCSV || r.env.JSON || r.baseline != "" || r.filter != "")
	reply := &pb.ReviewResponse{}
	err = cli.StreamReview(ctx, s, pb.ReviewServiceClient.Review, &r.request, func(part *pb.ReviewResponse) { proto.Merge(reply, part) })
	return reply, err
}

// printHeading prints the target, tenant, time and token of a review. If the review is incomplete, it prints
// a warning first.
func printHeading(out io.Writer, h *review.Header) {
	if h.Status != review.Complete {
		cli.Warnf(out, "the review is %s; there may be more access than it shows", h.Status)
	}
	fmt.Fprintf(out, "review of %s in tenant %s at %s, token %s\n", h.Review, h.Tenant, h.Time, h.Token)
}

func (r *reviewCommand) printReview(out io.Writer, reply *pb.ReviewResponse, file *review.File) error {
	if r.isSummary {
		file.Records = file.Records[:0]
	}
	if r.env.JSON {
		file.Records = slices.DeleteFunc(file.Records, func(record review.Record) bool { return !containsText(&record, r.filter) })
		return printReviewJSON(out, reply.GetSummaryLines(), file)
	}

	printHeading(out, &file.Header)
	lines := reply.GetSummaryLines()
	isEmpty := len(lines) == 0 && file.Status == review.Complete
	if !r.isSummary {
		lines = slices.DeleteFunc(lines, func(l *pb.ReviewLine) bool {
			return l.GetKind() == pb.ReviewLine_KIND_DIRECT || l.GetKind() == pb.ReviewLine_KIND_INDIRECT
		})
	}
	if len(lines) > 0 {
		fmt.Fprintln(out)
		printSummary(out, reply.GetTargetKind(), lines)
	}

	tables := newReviewTables(file.Records, r.filter)
	switch {
	case isEmpty:
		fmt.Fprintln(out, "\nno access")
	case len(tables) == 0 && len(file.Records) > 0:
		fmt.Fprintln(out, "\nno row contains the text of --match")
	}
	printReviewTables(out, tables, reply.GetTargetKind(), file.Status == review.Complete)
	if r.hasPaths && len(tables) > 0 {
		printPaths(out, tables)
		fmt.Fprintf(out, "\nauthors: %s\n", file.Authors)
	}
	return nil
}

// A headerJSON describes a review in the output of --json.
type headerJSON struct {
	IsComplete bool `json:"complete"`
	// Message says why the review is incomplete.
	Message string `json:"message,omitempty"`
	// Object and Subject are both empty for a review of the whole tenant.
	Object  string `json:"object,omitempty"`
	Subject string `json:"subject,omitempty"`
	// Permission is empty if all permissions were reviewed.
	Permission string      `json:"permission,omitempty"`
	Tenant     string      `json:"tenant"`
	Token      string      `json:"consistency_token"`
	Time       string      `json:"decision_time"`
	Authors    string      `json:"authors_message"`
	Rows       json.Number `json:"row_count"`
}

func jsonHeader(f *review.File) headerJSON {
	j := headerJSON{IsComplete: f.Status == review.Complete, Tenant: f.Tenant, Token: f.Token, Time: f.Time, Authors: f.Authors, Rows: json.Number(f.Rows)}
	if !j.IsComplete {
		j.Message = strings.TrimPrefix(f.Status, "incomplete: ")
	}
	if f.Permission != review.AllPermissions {
		j.Permission = f.Permission
	}
	switch kind, target, _ := strings.Cut(f.Review, " "); kind {
	case "object":
		j.Object = target
	case "subject":
		j.Subject = target
	}
	return j
}

func printReviewJSON(out io.Writer, lines []*pb.ReviewLine, file *review.File) error {
	summary := []json.RawMessage{}
	for _, line := range lines {
		var text bytes.Buffer
		if err := cli.PrintSparseMessage(&text, line); err != nil {
			return err
		}
		summary = append(summary, text.Bytes())
	}
	return cli.PrintJSON(out, struct {
		headerJSON
		Summary []json.RawMessage `json:"summary"`
		Records []review.Record   `json:"records"`
	}{jsonHeader(file), summary, file.Records})
}

var changeStyles = map[review.ChangeKind]cli.Style{review.Gained: cli.Good, review.Lost: cli.Bad}

// printChanges prints the changes between two reviews, and returns the exit status.
func (r *reviewCommand) printChanges(out io.Writer, earlier, later *review.File) (int, error) {
	changes, err := review.Compare(earlier, later)
	if err != nil {
		return 0, fmt.Errorf("--baseline %s: %w; use the same argument, --subject, --permission and --tenant", r.baseline, err)
	}
	if !isSameTenant(earlier.Token, later.Token) {
		cli.Warnf(r.env.Err, "%s is from another cluster, or from another tenant of the same name", r.baseline)
	}

	status := cli.ExitOK
	switch {
	case earlier.Status != review.Complete:
		status = cli.ExitInconclusive
	case len(changes) > 0:
		status = cli.ExitNo
	}

	if r.env.JSON {
		return status, cli.PrintJSON(out, map[string]any{
			"before":  jsonHeader(earlier),
			"after":   jsonHeader(later),
			"changes": append([]review.Change{}, changes...),
		})
	}

	if earlier.Status != review.Complete {
		cli.Warnf(out, "the review in %s is %s; rows that it lacks are shown as unknown", r.baseline, earlier.Status)
	}
	printHeading(out, &later.Header)
	if later.Status != review.Complete {
		fmt.Fprintln(out, "rows that are missing now are not reported")
	}
	fmt.Fprintf(out, "changes since %s: %d\n", earlier.Time, len(changes))

	var table cli.Table
	for _, c := range changes {
		before, after := c.Old.Via, c.New.Via
		if c.Kind == review.Changed && before == after {
			before, after = c.Old.Paths, c.New.Paths
		}
		if c.New.Author != "" {
			after += ", by " + c.New.Author
		}
		table.Add(cmp.Or(changeStyles[c.Kind], cli.Caution).Text(string(c.Kind)), c.New.Subject, c.New.Permission, c.New.Object,
			strings.TrimSpace(decisionCell(&c.Old)+" "+before)+" -> "+strings.TrimSpace(decisionCell(&c.New)+" "+after))
	}
	return status, table.Print(out)
}

// isSameTenant reports whether two consistency tokens belong to the same tenant in the same cluster.
func isSameTenant(a, b string) bool {
	x, errX := consistencytoken.Parse(a)
	y, errY := consistencytoken.Parse(b)
	return errX == nil && errY == nil && x.Cluster == y.Cluster && x.Tenant == y.Tenant
}

// maxIndirectLines limits the summary lines per permission for indirect access, such as access through a
// group.
const maxIndirectLines = 10

// printSummary prints the summary of a review. A "*" marks a direct grant. A "!" marks a wildcard, an
// exception to a wildcard, or a failure. The caller must check w for errors.
func printSummary(w io.Writer, scope pb.ReviewResponse_TargetKind, lines []*pb.ReviewLine) {
	for len(lines) > 0 {
		heading := lines[0].GetPermission()
		if scope != pb.ReviewResponse_TARGET_KIND_OBJECT {
			heading = lines[0].GetType() + "#" + heading
		}
		if lines[0].GetExclusionOnly() {
			heading += " (" + review.OnlySubtracted + ")"
		}
		cli.Println(w, cli.Heading.Text(heading))

		n := 0
		indirect := 0
		for ; n < len(lines) && lines[n].GetPermission() == lines[0].GetPermission() && lines[n].GetType() == lines[0].GetType(); n++ {
			mark := cli.Caution.Text("!")
			switch lines[n].GetKind() {
			case pb.ReviewLine_KIND_DIRECT:
				mark = cli.Plain.Text("*")
			case pb.ReviewLine_KIND_INDIRECT:
				mark = cli.Plain.Text(" ")
				indirect++
			}
			if notes := notesOf(lines[n]); indirect <= maxIndirectLines || notes != "" {
				cli.Println(w, "  ", mark, " ", lines[n].GetText(), notes)
			}
		}

		if indirect > maxIndirectLines {
			fmt.Fprintf(w, "    ... of %s groups and objects in all\n", numfmt.Thousands(indirect))
		}
		lines = lines[n:]
	}
}

// notesOf returns a suffix such as " (2 conditional, 1 expiring)" for a summary line, or "" if none of the
// line's access is conditional or expiring.
func notesOf(line *pb.ReviewLine) string {
	var notes []string
	for i, n := range []uint32{line.GetConditionalCount(), line.GetExpiringCount()} {
		switch word := []string{"conditional", "expiring"}[i]; n {
		case 0:
			// There is nothing to note.
		case line.GetRowCount():
			notes = append(notes, word)
		default:
			notes = append(notes, numfmt.Thousands(int(n))+" "+word)
		}
	}
	if len(notes) == 0 {
		return ""
	}
	return " (" + strings.Join(notes, ", ") + ")"
}
