package opscmd

import (
	"context"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// newClusterChangeCommands returns the commands that change the members or the leader of a cluster.
// Each of them waits until its change is complete.
func newClusterChangeCommands(env *cli.Env) []*cobra.Command {
	var removeForce, demoteForce bool
	remove := env.ClusterCommand(&cobra.Command{
		Use:   "remove ID",
		Short: "Remove a node from the cluster permanently",
		Long: `Remove a node from the cluster permanently. Its data directory cannot be used again.
To add the machine again, start it with a new directory, preferably with a new ID.
The command fails if too few reachable voters would remain, unless --force is set.

Stop the node first. Otherwise it exits when it notices the removal, and its open requests
fail. Every removal makes all edges and replicas reload their tenants.

If the node's address will not be used again, delete it from --join on the other nodes.
Otherwise, a restore with --restore-from waits for that address forever.`,
		Args: cli.ExactArgs(1),
	}, func(ctx context.Context, s *cli.Servers, args []string) error {
		_, err := changeMembers(ctx, s, pb.ClusterServiceClient.RemoveNode, &pb.RemoveNodeRequest{NodeId: args[0], Force: removeForce})
		return err
	})
	remove.Flags().BoolVar(&removeForce, "force", false, "remove the node even if too few reachable voters remain")

	demote := env.ClusterCommand(&cobra.Command{
		Use:   "demote ID",
		Short: "Demote a voter to a nonvoter",
		Args:  cli.ExactArgs(1),
	}, func(ctx context.Context, s *cli.Servers, args []string) error {
		_, err := changeMembers(ctx, s, pb.ClusterServiceClient.DemoteNode, &pb.DemoteNodeRequest{NodeId: args[0], Force: demoteForce})
		return err
	})
	demote.Flags().BoolVar(&demoteForce, "force", false, "demote the node even if too few reachable voters remain")

	return []*cobra.Command{
		remove,
		env.ClusterCommand(&cobra.Command{
			Use:   "promote ID",
			Short: "Promote a caught-up nonvoter to a voter",
			Args:  cli.ExactArgs(1),
		}, func(ctx context.Context, s *cli.Servers, args []string) error {
			_, err := changeMembers(ctx, s, pb.ClusterServiceClient.PromoteNode, &pb.PromoteNodeRequest{NodeId: args[0]})
			return err
		}),
		demote,
		env.ClusterCommand(&cobra.Command{
			Use:   "transfer-leadership [ID]",
			Short: "Transfer leadership to another voter; print its ID",
			Args:  cli.MaxArgs(1),
		}, func(ctx context.Context, s *cli.Servers, args []string) error {
			return transferLeadership(ctx, env.IO, s, args)
		}),
	}
}

// changeMembers calls a ClusterService method that changes the cluster. If the outcome is unknown, the error
// tells the user to run "pemba cluster status".
func changeMembers[Q, R any](ctx context.Context, s *cli.Servers,
	method func(pb.ClusterServiceClient, context.Context, *Q, ...grpc.CallOption) (*R, error), request *Q) (*R, error) {
	reply, err := method(pb.NewClusterServiceClient(s), ctx, request)
	if err != nil {
		return nil, s.WrapWriteError(err, "the outcome is unknown; run \"pemba cluster status\" to see it")
	}
	return reply, nil
}

func transferLeadership(ctx context.Context, stdio *cli.IO, s *cli.Servers, args []string) error {
	request := &pb.TransferLeadershipRequest{}
	if len(args) == 1 {
		request.NodeId = args[0]
	}
	reply, err := changeMembers(ctx, s, pb.ClusterServiceClient.TransferLeadership, request)
	if err != nil {
		return err
	}
	if stdio.JSON {
		return cli.PrintMessage(stdio.Out, reply)
	}
	return cli.PrintText(stdio.Out, reply.GetLeaderId())
}
