package querycmd

import (
	"context"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/proto/tuplepb"
	"github.com/pemba-authz/pemba/tuple"
)

// expand implements "pemba why OBJECT PERMISSION". It prints the tree of the permission.
func (o *whyOptions) expand(ctx context.Context, env *cli.Env, s *cli.Servers, args []string) error {
	object, err := tuple.ParseObject(args[0])
	if err != nil {
		return err
	}
	consistency, contextual, err := o.messages()
	if err != nil {
		return err
	}
	reply, err := pb.NewPermissionServiceClient(s).Expand(ctx, &pb.ExpandRequest{
		Tenant:           env.Tenant,
		Object:           tuplepb.Object(object),
		Permission:       args[1],
		ContextJson:      o.context,
		ContextualTuples: contextual,
		Consistency:      consistency,
		Depth:            o.depth,
		MaxNodes:         o.maxNodes,
	})
	if err != nil {
		return err
	}
	if env.JSON {
		return cli.PrintSparseMessage(env.Out, reply)
	}
	return cli.PrintWrapped(env.Out, cli.Plain.Text(cli.WithFinalNewline(reply.GetText())))
}
