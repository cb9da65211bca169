package datacmd

import (
	"context"
	"errors"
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
		Short: "Delete a user, with a preview and a report of what remains",
		Long: `Delete SUBJECT as "pemba tuple delete --object" does, and report the effects. The command shows a
preview and prompts before writing. If the schema or the tuples to delete change after the preview,
nothing is deleted. With --yes, it deletes the current tuples without showing a preview.

The report lists the deleted tuples, the bans that are kept, the permissions that lose their last
holder, and all permissions that the subject keeps. Permissions that the schema uses only in
exclusions are marked "only subtracted". Finally, it prints the command that undoes the deletion.

Access that a subject without tuples has as well, such as to a public document, is not a failure.
The exit code is 1 if a kept tuple may give the subject any other permission, even a marked one.
It is 2 if the deletion is rejected, for example because a sync manages one of the subject's grants.
The command needs the read, check and write scopes.`,
		Example: `  pemba tuple offboard user:mia --dry-run
  pemba tuple offboard user:mia --reason 'left the company, HR-1042' --yes`,
		Args: cli.ExactArgs(1),
	}, o.run)
	o.cmd.Flags().BoolVar(&o.yes, "yes", false, "delete without prompting")
	o.cmd.Flags().BoolVar(&o.dryRun, "dry-run", false, "print the full preview without deleting anything; does not need the write scope")
	return env.AddReasonFlag(o.cmd)
}

// offboarding implements "pemba tuple offboard" and holds its flags.
type offboarding struct {
	env         *cli.Env
	cmd         *cobra.Command
	yes, dryRun bool
}

func (o *offboarding) run(ctx context.Context, servers *cli.Servers, args []string) error {
	subject, err := tuple.ParseSubject(args[0])
	if err != nil {
		return err
	}

	preview := &pb.Offboarding{}
	request := &pb.PreviewOffboardingRequest{Tenant: o.env.Tenant, Subject: tuplepb.Subject(subject)}
	err = cli.StreamReview(ctx, servers, pb.ReviewServiceClient.PreviewOffboarding, request, func(part *pb.PreviewOffboardingResponse) {
		proto.Merge(preview, part.GetOffboarding())
	})
	if err != nil {
		return err
	}

	if remaining := preview.GetRemainingAccess(); remaining.GetSubjectUnknown() {
		cli.Warnf(o.env.Err, "%s; unless it has been offboarded before, check the ID and the tenant", remaining.GetSubjectUnknownMessage())
	}
	if o.dryRun || len(preview.GetDeletedTuples()) == 0 {
		return o.finish(preview, "to delete")
	}

	// With --yes, nobody reviews the preview, so do not require the deletion to match it. That requirement
	// would let the subject block its own offboarding by changing a tuple after the preview.
	confirmation := &pb.OffboardRequest{Tenant: o.env.Tenant, Subject: request.GetSubject(), SkipPreview: o.yes}
	if !o.yes {
		confirmation.PlanId = preview.GetPlanId()
		printOffboarding(o.env.Err, preview, "to delete", maxPlanLines)
		if preview.GetRejected() {
			cli.Warnf(o.env.Err, "the offboarding will fail after deleting these tuples: %s", preview.GetMessage())
		}
		if err := o.env.Confirm(ctx, fmt.Sprintf("Delete %s? [y/N] ", cli.TuplesText(len(preview.GetDeletedTuples())))); err != nil {
			return err
		}
	}

	result := &pb.Offboarding{}
	err = cli.StreamReview(ctx, servers, pb.ReviewServiceClient.Offboard, confirmation, func(part *pb.OffboardResponse) {
		proto.Merge(result, part.GetOffboarding())
	})
	if err != nil {
		hint := "rerun the command to see what is left; if tuples were deleted, " + o.undoHint(subject, preview, bulk.Now)
		if failover.Reason(err) == apierr.MissingScope {
			return err
		}
		return &cli.HintError{Err: servers.WrapWriteError(err, "the outcome is unknown"), Hint: hint, OnSignal: true}
	}

	err = o.finish(result, "deleted")
	fmt.Fprintln(o.env.Err, o.undoHint(subject, result, result.GetRemainingAccess().GetConsistencyToken()))
	return err
}

// undoHint returns the commands that undo an offboarding, from the plan's start token up to the given token.
func (o *offboarding) undoHint(subject tuple.Subject, plan *pb.Offboarding, to string) string {
	hasOwnTuples := slices.ContainsFunc(plan.GetDeletedTuples(), func(t *pb.Tuple) bool { return tuplepb.From(t).Object == subject.Object() })
	return undoDeletionHint(o.env, o.cmd, subject.Object(), plan.GetStartToken(), to, hasOwnTuples)
}

// finish prints an offboarding's result or preview to standard output. It returns an error if the server
// rejected the deletion. It returns exit status 1 if the subject may still have more access than an unknown
// subject would.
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
	if result.GetRejected() {
		return errors.New(result.GetMessage())
	}
	if result.GetKeepsAccess() {
		return cli.ExitStatus(cli.ExitNo)
	}
	return nil
}

// printOffboarding prints an offboarding result. Each list in it is cut off after the given number of lines.
// The caller must check w for errors.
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

	printList(cli.Heading, "tuples "+deletedHeading, len(o.GetDeletedTuples()), func(i int) string { return tuplepb.From(o.GetDeletedTuples()[i]).String() })
	printList(cli.Heading, "tuples kept", len(o.GetKeptTuples()), func(i int) string {
		return tuplepb.From(o.GetKeptTuples()[i].GetTuple()).String() + ": " + o.GetKeptTuples()[i].GetMessage()
	})

	heading := "permissions that lose their last holder"
	if !o.GetOrphansComplete() {
		cli.Warnf(w, "the search for %s was cut short", heading)
		heading += ", at least"
	}
	printList(cli.Caution, heading, len(o.GetOrphans()), func(i int) string {
		orphan := o.GetOrphans()[i]
		line := permissionText(orphan.GetPermission(), orphan.GetObject(), orphan.GetExclusionOnly())
		if orphan.GetHasAccess() {
			line += ", which keeps access of its own"
		}
		return line
	})

	remaining := o.GetRemainingAccess()
	heading = "access that remains"
	if !remaining.GetComplete() {
		cli.Warnf(w, "the list of remaining access is incomplete: %s", remaining.GetMessage())
		heading += ", at least"
	}
	style := cli.Heading
	if o.GetKeepsAccess() {
		style = cli.Bad
	}

	printList(style, heading, len(remaining.GetRows()), func(i int) string {
		row := remaining.GetRows()[i]
		var ways []string
		for _, p := range row.GetPaths() {
			ways = append(ways, p.GetVia())
		}
		if row.GetMessage() != "" {
			ways = append(ways, cli.OneLine(row.GetMessage()))
		}
		return permissionText(row.GetPermission(), row.GetObject(), row.GetExclusionOnly()) + ": " + strings.Join(slices.Compact(ways), "; ")
	})
}

// permissionText returns a text such as "view on doc:a".
func permissionText(permission string, object *pb.Object, isOnlySubtracted bool) string {
	if isOnlySubtracted {
		permission += " (" + review.OnlySubtracted + ")"
	}
	return permission + " on " + object.GetType() + ":" + object.GetId()
}
