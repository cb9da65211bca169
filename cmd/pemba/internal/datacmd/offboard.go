package datacmd

import (
	"context"
	"fmt"
	"io"
	"math"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"

	"github.com/pemba-authz/pemba/client/bulk"
	"github.com/pemba-authz/pemba/client/failover"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/graph/review"
	"github.com/pemba-authz/pemba/proto/apierr"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/proto/tuplepb"
	"github.com/pemba-authz/pemba/tuple"
)

func newTupleOffboardCommand(env *cli.Env) *cobra.Command {
	o := &offboarding{env: env}
	o.cmd = env.TenantCommand(&cobra.Command{
		Use:   "offboard SUBJECT",
		Short: "Delete a subject's tuples without granting anyone access; list what remains",
		Long: `Delete the tuples whose subject is exactly SUBJECT. The command shows a preview and prompts before
writing. If the schema or the tuples to delete change after the preview, nothing is deleted. With
--yes, it deletes the current tuples without showing a preview. To delete a group or another
object with all its tuples, use "pemba tuple delete --object".

It keeps bans, the tuples that a sync manages, and every tuple whose deletion may grant someone
access, such as the membership in a group that is banned from a public document. It lists them,
the permissions that lose their last holder, and all permissions that the subject keeps.
Permissions that the schema uses only in exclusions, such as bans, are marked "only subtracted".
Finally, it prints the command that undoes the deletion.

The exit code is 1 if the subject keeps any permission, even a marked one or through a wildcard,
or if that could not be ruled out. The command needs the read, check and write scopes.`,
		Example: `  pemba tuple offboard user:mia --dry-run
  pemba tuple offboard user:mia --reason 'left the company, HR-1042' --yes`,
		Args: cli.ExactArgs(1),
	}, o.run)
	o.cmd.Flags().BoolVar(&o.yes, "yes", false, "delete without prompting")
	o.cmd.Flags().BoolVar(&o.dryRun, "dry-run", false, "print the full preview without deleting anything; does not need the write scope")
	return env.AddReasonFlag(o.cmd)
}

// offboarding is "pemba tuple offboard" with its flags.
type offboarding struct {
	env         *cli.Env
	cmd         *cobra.Command
	yes, dryRun bool
}

func (o *offboarding) run(ctx context.Context, s *cli.Servers, args []string) error {
	subject, err := tuple.ParseSubject(args[0])
	if err != nil {
		return err
	}
	preview := &pb.Offboarding{}
	request := &pb.PreviewOffboardingRequest{Tenant: o.env.Tenant, Subject: tuplepb.Subject(subject)}
	err = cli.StreamReview(ctx, s, pb.ReviewServiceClient.PreviewOffboarding, request, func(part *pb.PreviewOffboardingResponse) {
		proto.Merge(preview, part.GetOffboarding())
	})
	if err != nil {
		return err
	}
	if unknown := preview.GetRemaining().GetUnknown(); unknown != "" {
		cli.Warnf(o.env.Err, "%s; unless it has been offboarded before, check the ID and the tenant", unknown)
	}
	if o.dryRun || len(preview.GetDeleted()) == 0 {
		return o.finish(preview, "to delete")
	}
	// With --yes, nobody has seen the plan. Requiring it would only let the subject block the command by rewriting a tuple.
	confirmation := &pb.OffboardRequest{Tenant: o.env.Tenant, Subject: request.GetSubject(), SkipPreview: o.yes}
	if !o.yes {
		confirmation.Plan = preview.GetPlan()
		printOffboarding(o.env.Err, preview, "to delete", maxPlanLines)
		if err := o.env.Confirm(ctx, fmt.Sprintf("Delete %s? [y/N] ", cli.TuplesText(len(preview.GetDeleted())))); err != nil {
			return err
		}
	}
	undoHint := func(from, to string) string {
		return o.env.UndoHint(o.cmd, from, to, "--filter", cli.ShellWord("@"+subject.String()), "--only", deletedTuple)
	}
	result := &pb.Offboarding{}
	err = cli.StreamReview(ctx, s, pb.ReviewServiceClient.Offboard, confirmation, func(part *pb.OffboardResponse) { proto.Merge(result, part.GetOffboarding()) })
	if err != nil {
		hint := "rerun the command to see what is left; if tuples were deleted, " + undoHint(preview.GetStartToken(), bulk.Now)
		if failover.Reason(err) == apierr.MissingScope {
			return err
		}
		return &cli.HintError{Err: s.WrapWriteError(err, "the outcome is unknown"), Hint: hint, OnSignal: true}
	}
	err = o.finish(result, "deleted")
	fmt.Fprintln(o.env.Err, undoHint(result.GetStartToken(), result.GetRemaining().GetToken()))
	return err
}

// finish prints an offboarding to standard output. It returns the exit status as an error if access may remain.
func (o *offboarding) finish(result *pb.Offboarding, deletedHeading string) error {
	out := cli.NewBuffer(o.env.Out)
	if o.env.JSON {
		if err := cli.PrintMessage(out, result); err != nil {
			return err
		}
	} else {
		printOffboarding(out, result, deletedHeading, math.MaxInt)
	}
	if err := out.Flush(); err != nil {
		return err
	}
	if remaining := result.GetRemaining(); len(remaining.GetRows()) > 0 || remaining.GetIncomplete() != "" {
		return cli.ExitStatus(cli.ExitNo)
	}
	return nil
}

// printOffboarding prints an offboarding, with at most limit lines for each list. The caller must check w for errors.
func printOffboarding(w io.Writer, o *pb.Offboarding, deletedHeading string, limit int) {
	printList := func(style cli.Style, heading string, n int, line func(i int) string) {
		if n == 0 {
			style = cli.Plain
		}
		cli.Println(w, style.Textf("%s: %d", heading, n))
		for i := range min(n, limit) {
			fmt.Fprintln(w, "  "+line(i))
		}
		if n > limit {
			fmt.Fprintf(w, "  ... and %d more, which --dry-run prints\n", n-limit)
		}
	}
	printList(cli.Heading, "tuples "+deletedHeading, len(o.GetDeleted()), func(i int) string { return tuplepb.From(o.GetDeleted()[i]).String() })
	printList(cli.Heading, "tuples kept", len(o.GetKept()), func(i int) string {
		return tuplepb.From(o.GetKept()[i].GetTuple()).String() + ": " + o.GetKept()[i].GetWhy()
	})
	heading := "permissions that lose their last holder"
	if o.GetMoreOrphans() {
		cli.Warnf(w, "the search for %s was cut short", heading)
		heading += ", at least"
	}
	printList(cli.Caution, heading, len(o.GetOrphans()), func(i int) string {
		orphan := o.GetOrphans()[i]
		line := permissionText(orphan.GetPermission(), orphan.GetObject(), orphan.GetOnlySubtracted())
		if orphan.GetHasAccess() {
			line += ", which keeps access of its own"
		}
		return line
	})
	remaining := o.GetRemaining()
	heading = "access that remains"
	if remaining.GetIncomplete() != "" {
		cli.Warnf(w, "the list of remaining access is incomplete: %s", remaining.GetIncomplete())
		heading += ", at least"
	}
	printList(cli.Bad, heading, len(remaining.GetRows()), func(i int) string {
		row := remaining.GetRows()[i]
		var ways []string
		for _, p := range row.GetPaths() {
			ways = append(ways, p.GetVia())
		}
		if row.GetNote() != "" {
			ways = append(ways, cli.OneLine(row.GetNote()))
		}
		return permissionText(row.GetPermission(), row.GetObject(), row.GetOnlySubtracted()) + ": " + strings.Join(slices.Compact(ways), "; ")
	})
}

// permissionText returns a text such as "view on doc:a".
func permissionText(permission string, object *pb.Object, isOnlySubtracted bool) string {
	if isOnlySubtracted {
		permission += " (" + review.OnlySubtracted + ")"
	}
	return permission + " on " + object.GetType() + ":" + object.GetId()
}
