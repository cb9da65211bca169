package querycmd

import (
	"context"
	"errors"

	"github.com/spf13/cobra"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// NewWhyCommand returns the command "pemba why".
func NewWhyCommand(env *cli.Env) *cobra.Command {
	o := &checkOptions{}
	var audit bool
	var line string
	cmd := env.TenantCommand(&cobra.Command{
		Use:   "why OBJECT PERMISSION SUBJECT",
		Short: "Explain in a few lines why a subject has a permission or not, and what would change that",
		Long: `Print the reason for a decision in at most 12 lines: the paths from the subject to the
object, or what prevents access. The lines below it are the smallest changes that would lead
to the opposite decision, first those that affect the fewest other subjects.
Beside each is what else it would change, on objects of every
type. If that is too much to compare, there is a warning instead. Nothing is changed. The exit
status is that of "pemba check". For all paths, up to 20, and everything that was evaluated,
use "pemba check --explain".

--line explains a line of a decision log instead, at the revision and the time of that decision.
This works within the history retention.`,
		Example: `  pemba why page:salaries view user:emma
  pemba why --audit page:salaries view user:emma
  pemba why --line "$(tail -n 1 decisions.log)"`,
		Args: func(cmd *cobra.Command, args []string) error {
			switch {
			case line == "":
				return cli.ExactArgs(3)(cmd, args)
			case len(args) > 0:
				return cli.UsageError(cmd, "--line has the question, so omit the arguments; put the line in single quotes")
			}
			return cli.RefuseFlags(cmd, "with --line", "tenant", "at", "at-least", "latest")
		},
	}, func(ctx context.Context, s *cli.Servers, args []string) error {
		if line != "" {
			return runWhyLine(ctx, env, s, line, &o.contextFlags, audit)
		}
		request, err := o.request(env.Tenant, args)
		if err != nil {
			return err
		}
		return runWhy(ctx, env.IO, s, &pb.ExplainRequest{Check: request, Remedies: true, Audit: audit})
	})
	cmd.Flags().BoolVar(&audit, "audit", false, "also search the audit trail for who wrote each tuple, and when; needs the right to read it")
	cmd.Flags().StringVar(&line, "line", "", "explain the decision in this `LINE` of a decision log; - reads it from standard input")
	o.contextFlags.add(cmd)
	o.ConsistencyFlags.Add(cmd)
	return cmd
}

// runWhy asks for the explanation of a decision and prints it. If the request asks for remedies, as
// "pemba why" does, it prints the short reason. Otherwise it prints the whole evaluation.
func runWhy(ctx context.Context, stdio *cli.IO, s *cli.Servers, request *pb.ExplainRequest) error {
	reply, err := pb.NewPermissionServiceClient(s).Explain(ctx, request)
	if err != nil {
		return err
	}
	text := reply.GetText()
	if request.GetRemedies() {
		text = reply.GetReason().GetText()
	}
	return printWhy(stdio, reply, text)
}

// printWhy prints text, or the whole reply with --json. Its error sets the exit status for the decision.
func printWhy(stdio *cli.IO, reply *pb.ExplainResponse, text string) (err error) {
	if stdio.JSON {
		err = cli.PrintSparseMessage(stdio.Out, reply)
	} else {
		err = cli.PrintText(stdio.Out, text)
	}
	if err != nil {
		return err
	}
	if failed := reply.GetError(); failed != nil {
		// No decision was made, so the exit status must mean "error" and not "denied".
		return errors.New(itemError(failed))
	}
	return decisionStatus(reply.GetAnswer())
}
