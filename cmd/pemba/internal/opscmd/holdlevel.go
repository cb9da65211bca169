package opscmd

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

func newHoldLevelCommand(env *cli.Env) *cobra.Command {
	var release bool
	cmd := env.ClusterCommand(&cobra.Command{
		Use:   "hold-level",
		Short: "Keep the feature level, so that an upgrade can be reverted",
		Long: `Keep the cluster's feature level as it is until it is released. Until then, nodes write
only what the previous version can read, so each of them can go back to it.

Run the command when the first node has the new version, with the address of that node, and
before the last one has it: then the level would rise. Release the level when you are sure that
you will not go back. A node without a cluster cannot hold its level.`,
		Example: `  pemba cluster hold-level --addr n1:50051
  pemba cluster hold-level --release`,
		Args: cli.ExactArgs(0),
	}, func(ctx context.Context, s *cli.Servers, _ []string) error {
		reply, err := changeMembers(ctx, s, pb.ClusterServiceClient.HoldLevel, &pb.HoldLevelRequest{Release: release})
		switch {
		case err != nil:
			return err
		case env.JSON:
			return cli.PrintJSON(env.Out, map[string]any{"level": reply.GetLevel(), "held": !release})
		case release:
			fmt.Fprintf(env.Out, "the feature level is %d and rises when all nodes support a higher one\n", reply.GetLevel())
		default:
			fmt.Fprintf(env.Out, "the feature level stays at %s\n", heldText(reply.GetLevel()))
		}
		return nil
	})
	cmd.Flags().BoolVar(&release, "release", false, "let the feature level rise again")
	return cmd
}

func heldText(level int32) string {
	return fmt.Sprintf("%d until you run \"pemba cluster hold-level --release\"", level)
}
