package datacmd

import (
	"context"
	"errors"

	"github.com/spf13/cobra"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

func NewWhyCommand(env *cli.Env) *cobra.Command {
	o, audit := &checkOptions{}, false
	cmd := env.TenantCommand(&cobra.Command{
		Use:   "why OBJECT PERMISSION SUBJECT",
		Short: "Explain in a few lines why a subject has a permission or not, and what would change that",
		Long: `Print the reason for a decision in at most 12 lines: the path from the subject to the
object, or what prevents access. The lines below it are the smallest changes that would
lead to the opposite decision. Beside each is what else it would change, on objects of every
type. If that is too much to compare, there is a warning instead. Nothing is changed. The exit
status is that of "pemba check". For everything that was evaluated, use "pemba check --explain".`,
		Example: `  pemba why page:salaries view user:emma
  pemba why --audit page:salaries view user:emma`,
		Args: cli.ExactArgs(3),
	}, func(ctx context.Context, s *cli.Servers, args []string) error {
		request, err := o.request(env.Tenant, args)
		if err != nil {
			return err
		}
		return runWhy(ctx, env.IO, s, &pb.ExplainRequest{Check: request, Remedies: true, Audit: audit})
	})
	cmd.Flags().BoolVar(&audit, "audit", false, "also search the audit trail for who wrote each tuple, and when; needs the right to read it")
	o.contextFlags.add(cmd)
	o.ConsistencyFlags.Add(cmd)
	return cmd
}

// runWhy asks why a question has its answer, and prints the reason if remedies are wanted, else
// everything.
func runWhy(ctx context.Context, stdio *cli.IO, s *cli.Servers, request *pb.ExplainRequest) error {
	reply, err := cli.Call(ctx, s.Once, pb.NewPermissionServiceClient, pb.PermissionServiceClient.Explain, request)
	if err != nil {
		return err
	}
	text := reply.GetText()
	if request.GetRemedies() {
		text = reply.GetReason().GetText()
	}
	if stdio.JSON {
		err = cli.PrintSparseMessage(stdio.Out, reply)
	} else {
		err = cli.PrintText(stdio.Out, text)
	}
	if err != nil {
		return err
	}
	if failed := reply.GetError(); failed != nil {
		return errors.New(itemError(failed)) // no decision was made, so this is no "no"
	}
	return decisionStatus(reply.GetAnswer())
}
