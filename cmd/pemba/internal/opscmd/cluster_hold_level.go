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
		Use:   "hold-feature-level",
		Short: "Hold the feature level so that an upgrade can be rolled back",
		Long: `Hold the cluster at its current feature level until you release it. Until then, nodes write
only what the previous version can read, so each of them can be rolled back.

Run the command against the first upgraded node, and before you upgrade the last one, which
would raise the level. Release the level when you are sure that you will not roll back. A
standalone node cannot hold its level.`,
		Example: `  pemba cluster hold-feature-level --addr n1:50051
  pemba cluster hold-feature-level --release`,
		Args: cli.ExactArgs(0),
	}, func(ctx context.Context, s *cli.Servers, _ []string) error {
		reply, err := changeMembers(ctx, s, pb.ClusterServiceClient.HoldFeatureLevel, &pb.HoldFeatureLevelRequest{Release: release})
		switch {
		case err != nil:
			return err
		case env.JSON:
			return cli.PrintJSON(env.Out, map[string]any{"feature_level": reply.GetFeatureLevel(), "feature_level_held": !release})
		case release:
			fmt.Fprintf(env.Out, "the feature level is %d and rises when all nodes support a higher one\n", reply.GetFeatureLevel())
		default:
			fmt.Fprintf(env.Out, "the feature level stays at %s\n", heldText(reply.GetFeatureLevel()))
		}
		return nil
	})

	cmd.Flags().BoolVar(&release, "release", false, "let the feature level rise again")
	return cmd
}

func heldText(level int32) string {
	return fmt.Sprintf("%d until you run \"pemba cluster hold-feature-level --release\"", level)
}
