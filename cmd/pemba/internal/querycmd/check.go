package querycmd

import (
	"cmp"
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/proto/tuplepb"
	"github.com/pemba-authz/pemba/tuple"
)

// checkOptions holds the flags of "pemba check".
type checkOptions struct {
	contextFlags
	cli.ConsistencyFlags
}

// NewCheckCommand returns the command "pemba check".
func NewCheckCommand(env *cli.Env) *cobra.Command {
	o := &checkOptions{}
	cmd := env.TenantCommand(&cobra.Command{
		Use:   "check OBJECT PERMISSION SUBJECT",
		Short: "Check whether a subject has a permission on an object",
		Long: `Check whether a subject has a permission on an object. It prints allowed, denied, or
conditional with the missing context. The exit code is 0 if allowed, 1 if denied or
conditional, and 2 on an error. "pemba why" prints the reason.

"check -" reads one check per line from standard input, written as "object
permission subject" or object#permission@subject. It prints one decision per line,
all at the same revision. The exit code is 0 if all are allowed.`,
		Example: `  pemba check doc:readme view user:ann
  pemba check doc:readme view 'group:eng#member' --latest
  pemba check doc:readme edit user:ann --context '{"hour": 9}'
  pemba check doc:readme view user:ann --contextual-tuple group:eng#member@user:ann`,
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) > 0 && args[0] == "-" {
				return cli.ExactArgs(1)(cmd, args)
			}
			return cmp.Or(rejectTupleSyntax(cmd, args), cli.ExactArgs(3)(cmd, args))
		},
	}, func(ctx context.Context, s *cli.Servers, args []string) error {
		if args[0] == "-" {
			return checkLines(ctx, env, s, o)
		}
		return runCheck(ctx, env, s, args, o)
	})

	o.contextFlags.add(cmd)
	o.ConsistencyFlags.Add(cmd)
	return cmd
}

// messages converts the consistency flags and the contextual tuples to protobuf messages.
func (o *checkOptions) messages() (*pb.Consistency, []*pb.Tuple, error) {
	consistency, err := o.Message()
	if err != nil {
		return nil, nil, err
	}
	contextual, err := o.tuples()
	return consistency, contextual, err
}

// request builds the request from the flags and the arguments OBJECT PERMISSION SUBJECT.
func (o *checkOptions) request(tenant string, args []string) (*pb.CheckRequest, error) {
	q, err := parseCheck(args[0], args[1], args[2])
	if err != nil {
		return nil, err
	}
	consistency, contextual, err := o.messages()
	return &pb.CheckRequest{
		Tenant:           tenant,
		Object:           tuplepb.Object(q.Object),
		Permission:       q.Relation,
		Subject:          tuplepb.Subject(q.Subject),
		ContextJson:      o.context,
		ContextualTuples: contextual,
		Consistency:      consistency,
	}, err
}

func runCheck(ctx context.Context, env *cli.Env, s *cli.Servers, args []string, o *checkOptions) error {
	request, err := o.request(env.Tenant, args)
	if err != nil {
		return err
	}
	reply, err := pb.NewPermissionServiceClient(s).Check(ctx, request)
	if err != nil {
		return err
	}
	if env.JSON {
		err = cli.PrintJSON(env.Out, jsonDecision(reply))
	} else {
		err = cli.Println(env.Out, decisionText(reply.GetDecision(), reply.GetMissingContext()))
	}
	if err != nil {
		return err
	}
	return decisionStatus(reply)
}

// decisionStatus returns nil if the decision is "allowed". Otherwise it returns an error that sets the
// exit status to 1.
func decisionStatus(r checkResult) error {
	if r.GetDecision() != pb.Decision_DECISION_ALLOWED {
		return cli.ExitStatus(cli.ExitNo)
	}
	return nil
}

// rejectTupleSyntax returns an error that shows the right command if the only argument is a query in tuple syntax.
func rejectTupleSyntax(cmd *cobra.Command, args []string) error {
	if len(args) != 1 {
		return nil
	}
	t, err := tuple.ParseTuple(args[0])
	if err != nil {
		return nil
	}
	return cli.UsageError(cmd, fmt.Sprintf("write the query as three arguments: %s %s %s %s", cmd.CommandPath(), t.Object, t.Relation, t.Subject))
}
