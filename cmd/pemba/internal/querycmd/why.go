package querycmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/pemba-authz/pemba/client/failover"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/proto/apierr"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// whyOptions holds the flags of "pemba why".
type whyOptions struct {
	checkOptions
	audit bool
	tree  bool
	line  string

	// depth and maxNodes limit the size of the tree that is printed if no subject is given.
	depth    int32
	maxNodes uint32
}

// NewWhyCommand returns the command "pemba why".
func NewWhyCommand(env *cli.Env) *cobra.Command {
	options := &whyOptions{}
	cmd := env.TenantCommand(&cobra.Command{
		Use:   "why OBJECT PERMISSION [SUBJECT]",
		Short: "Explain why a subject is allowed or denied, and what would change that",
		Long: `Explain a decision. The output starts with up to 20 paths from the subject to the object, or with
whatever blocks access, followed by the caveats and expiries on those paths. It ends with the
smallest changes that would reverse the decision, starting with those that affect the fewest other
subjects. Each change lists its side effects on objects of every type. Counting stops at about
1,000 objects, and the line says so if the effects are not fully known. Nothing is changed. The
exit code is the same as for "pemba check".

--tree prints the evaluation and its cost instead of the changes: the steps that allowed access,
or everything that was tried.

Without a subject, the command prints how the permission is computed for everyone, as a tree of
expressions and tuples. It expands usersets and other objects up to --depth levels, each only
once.

--log-line explains a decision log entry, at the revision and time of that decision. This works
within the history retention period.`,
		Example: `  pemba why page:salaries view user:emma
  pemba why page:salaries view user:emma --audit
  pemba why page:salaries view user:emma --tree
  pemba why page:salaries view --depth 2
  pemba why --log-line "$(tail -n 1 decisions.log)"`,
		Args: options.checkArgs,
	}, func(ctx context.Context, s *cli.Servers, args []string) error {
		switch len(args) {
		case 0:
			return options.explainLine(ctx, env, s)
		case 2:
			return options.expand(ctx, env, s, args)
		}
		return options.explain(ctx, env, s, args)
	})

	flags := cmd.Flags()
	flags.BoolVar(&options.audit, "audit", false, "also search the audit trail for who wrote each tuple, and when; needs permission to read it")
	flags.BoolVar(&options.tree, "tree", false, "print the steps of the evaluation instead of the changes that would reverse it")
	flags.StringVar(&options.line, "log-line", "", "explain the decision in this `LINE` of a decision log; - reads it from standard input")
	flags.Int32Var(&options.depth, "depth", 0, "without a subject: levels of usersets and other objects to expand; 0 = only this object, negative = no limit")
	flags.Uint32Var(&options.maxNodes, "max-nodes", 0, "without a subject: maximum number of nodes in the tree, up to 100,000 (default 10,000)")
	options.contextFlags.add(cmd)
	options.ConsistencyFlags.Add(cmd)
	return cmd
}

// checkArgs accepts the three forms of the command, each with only the flags that apply to it.
func (o *whyOptions) checkArgs(cmd *cobra.Command, args []string) error {
	switch {
	case o.line != "" && len(args) > 0:
		return cli.UsageError(cmd, "--log-line has the query, so omit the arguments; put the line in single quotes")
	case o.line != "":
		return cli.RejectFlags(cmd, "with --log-line", "tenant", "at", "at-least", "latest", "depth", "max-nodes")
	case len(args) == 2:
		return cli.RejectFlags(cmd, "without a subject", "audit", "tree")
	}
	return cmp.Or(rejectTupleSyntax(cmd, args), cli.MinArgs(2)(cmd, args), cli.MaxArgs(3)(cmd, args),
		cli.RejectFlags(cmd, "with a subject", "depth", "max-nodes"))
}

// explain implements "pemba why OBJECT PERMISSION SUBJECT".
func (o *whyOptions) explain(ctx context.Context, env *cli.Env, s *cli.Servers, args []string) error {
	check, err := o.request(env.Tenant, args)
	if err != nil {
		return err
	}
	reply, err := requestExplanation(ctx, env.IO, s, &pb.ExplainRequest{Check: check, IncludeRemedies: !o.tree, IncludeOrigins: o.audit})
	if err != nil {
		return err
	}
	return o.print(env.IO, reply)
}

// requestExplanation calls the Explain method. The request may ask for remedies, which are changes that would
// reverse the decision. An edge that replicates only some permissions cannot compute them and rejects the
// request. In that case, requestExplanation retries without remedies.
func requestExplanation(ctx context.Context, stdio *cli.IO, s *cli.Servers, request *pb.ExplainRequest) (*pb.ExplainResponse, error) {
	service := pb.NewPermissionServiceClient(s)
	reply, err := service.Explain(ctx, request)
	if !request.GetIncludeRemedies() || failover.Reason(err) != apierr.NotServedByEdge {
		return reply, err
	}
	request.IncludeRemedies = false
	if reply, err = service.Explain(ctx, request); err == nil {
		fmt.Fprintln(stdio.Err, "note: this edge copies only some permissions; ask the cluster for the changes that would reverse the decision")
	}
	return reply, err
}

// print prints an explanation. It returns nil if the decision is "allowed", and otherwise an error that sets
// the exit status.
func (o *whyOptions) print(stdio *cli.IO, reply *pb.ExplainResponse) (err error) {
	switch {
	case stdio.JSON:
		err = cli.PrintSparseMessage(stdio.Out, reply)
	case o.tree:
		err = cli.PrintWrapped(stdio.Out, treeText(reply))
	default:
		err = cli.PrintWrapped(stdio.Out, reasonText(reply))
	}
	if err != nil {
		return err
	}
	if failed := reply.GetError(); failed != nil {
		// No decision was made, so the exit status must mean "error" and not "denied".
		return errors.New(itemError(failed))
	}
	return decisionStatus(reply.GetResult())
}
