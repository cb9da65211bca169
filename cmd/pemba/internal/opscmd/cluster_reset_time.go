package opscmd

import (
	"context"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// resetTimeOptions holds the flags of "cluster reset-time".
type resetTimeOptions struct {
	yes    bool
	dryRun bool
}

func newResetTimeCommand(env *cli.Env) *cobra.Command {
	var o resetTimeOptions
	cmd := env.ClusterCommand(&cobra.Command{
		Use:   "reset-time",
		Short: "Reset the cluster's time after its clocks were ahead for more than an hour",
		Long: `Lower the watermark, the time that the cluster is known to have reached, to the nodes' clocks, or
with --database to the database's clock. Run the command if the clock_skew alarm tells you to,
and you have checked that these clocks are correct.

The command first shows what counts as expired now and would be valid again, and asks for
confirmation. If the clocks are wrong, the reset restores access that should have expired. It
invalidates all IAM tokens and logins. The audit trail records the reset.`,
		Example: `  pemba cluster reset-time --dry-run
  pemba cluster reset-time --yes`,
		Args: cli.ExactArgs(0),
	}, func(ctx context.Context, s *cli.Servers, _ []string) error {
		return resetTime(ctx, env.IO, s, o)
	})
	cmd.Flags().BoolVar(&o.yes, "yes", false, "do not ask for confirmation")
	cmd.Flags().BoolVar(&o.dryRun, "dry-run", false, "show what would happen without changing anything")
	return cmd
}

func resetTime(ctx context.Context, stdio *cli.IO, s *cli.Servers, o resetTimeOptions) error {
	plan, err := changeMembers(ctx, s, pb.ClusterServiceClient.ResetTime, &pb.ResetTimeRequest{})
	if err != nil {
		return err
	}
	ahead := plan.GetWatermarkOffset().AsDuration()
	resets := ahead > 0 && !o.dryRun

	if !stdio.JSON {
		printTimeReset(stdio.Out, plan)
	} else if resets && !o.yes {
		printTimeReset(stdio.Err, plan)
	}
	if resets && !o.yes {
		if err := stdio.Confirm(ctx, "Set the time back? [y/N] "); err != nil {
			return err
		}
	}

	if resets {
		if _, err := changeMembers(ctx, s, pb.ClusterServiceClient.ResetTime, &pb.ResetTimeRequest{ConfirmedWatermarkOffset: plan.GetWatermarkOffset()}); err != nil {
			return err
		}
	}

	if stdio.JSON {
		return cli.PrintMessageWith(stdio.Out, plan, "reset", resets)
	}
	if resets {
		fmt.Fprintf(stdio.Out, "the time was set back by %v\n", ahead.Round(time.Second))
	}
	return nil
}

// printTimeReset prints what resetting the cluster's time would do, including which expired items would
// become valid again.
func printTimeReset(w io.Writer, plan *pb.ResetTimeResponse) {
	now := plan.GetDecisionTime().AsTime()
	ahead := plan.GetWatermarkOffset().AsDuration()
	if ahead == 0 {
		fmt.Fprintln(w, "the watermark is not ahead of the clocks, so there is nothing to reset")
		return
	}
	fmt.Fprintf(w, "The watermark is %s, which is %v ahead of the clocks (%s).\n",
		now.Format(time.RFC3339), ahead.Round(time.Second), now.Add(-ahead).Format(time.RFC3339))
	if n := plan.GetUnexaminedTenantCount(); n > 0 {
		fmt.Fprintf(w, "Tenants that this node has not loaded, and has not examined: %d. The reset also revives their tuples.\n", n)
		fmt.Fprintln(w, "The following covers only the IAM and the tenants in this node's memory.")
	}
	if len(plan.GetRevivedItems()) == 0 {
		fmt.Fprintln(w, "No stored tuple, key or login expires between these times.")
	} else {
		cli.Println(w, cli.Caution.Text("These count as expired now, and would be valid again:"))
	}
	for _, r := range plan.GetRevivedItems() {
		count := fmt.Sprint(r.GetCount())
		if !r.GetComplete() {
			count = "at least " + count
		}
		fmt.Fprintf(w, "  %s in tenant %s: %s\n", r.GetDescription(), r.GetTenant(), count)
	}
	fmt.Fprintln(w, "Expired tuples may already have been deleted, and do not come back; the audit trail lists them. All IAM tokens and logins would end.")
}
