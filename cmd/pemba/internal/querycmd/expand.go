package querycmd

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/tuple"
)

// expandOptions holds the flags of "pemba expand".
type expandOptions struct {
	contextFlags
	cli.ConsistencyFlags
	depth    int32
	maxNodes uint32
}

// NewExpandCommand returns the command "pemba expand".
func NewExpandCommand(env *cli.Env) *cobra.Command {
	o := &expandOptions{}
	cmd := env.TenantCommand(&cobra.Command{
		Use:   "expand OBJECT PERMISSION",
		Short: "Print how a permission of an object is computed, as a tree",
		Long: `Print how a permission of an object is computed, as a tree of expressions and tuples,
with the results of caveats. Usersets and other objects in the tree are expanded up to
--depth levels, and each only once.`,
		Example: `  pemba expand doc:readme view
  pemba expand doc:readme view --depth -1`,
		Args: cli.ExactArgs(2),
	}, func(ctx context.Context, s *cli.Servers, args []string) error { return runExpand(ctx, env, s, args, o) })
	cmd.Flags().Int32Var(&o.depth, "depth", 0, "levels of usersets and other objects to expand; 0 = only this object, negative = no limit")
	cmd.Flags().Uint32Var(&o.maxNodes, "max-nodes", 0, "maximum number of nodes in the tree, up to 100,000; a larger tree is an error (default 10,000)")
	o.contextFlags.add(cmd)
	o.ConsistencyFlags.Add(cmd)
	return cmd
}

func runExpand(ctx context.Context, env *cli.Env, s *cli.Servers, args []string, o *expandOptions) error {
	object, err := tuple.ParseObject(args[0])
	if err != nil {
		return err
	}
	consistency, err := o.Message()
	if err != nil {
		return err
	}
	contextual, err := o.tuples()
	if err != nil {
		return err
	}
	reply, err := pb.NewPermissionServiceClient(s).Expand(ctx, &pb.ExpandRequest{
		Tenant: env.Tenant, Object: cli.ObjectMessage(object), Permission: args[1], ContextJson: o.context,
		ContextualTuples: contextual, Consistency: consistency, Depth: o.depth, MaxNodes: o.maxNodes,
	})
	if err != nil {
		return err
	}
	if env.JSON {
		return cli.PrintSparseMessage(env.Out, reply)
	}
	return cli.PrintText(env.Out, reply.GetText())
}
