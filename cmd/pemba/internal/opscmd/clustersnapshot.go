package opscmd

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

func newClusterSnapshotCommand(env *cli.Env) *cobra.Command {
	var force bool
	cmd := env.ClusterCommand(&cobra.Command{
		Use:   "snapshot [ID]",
		Short: "Replace a node's snapshot and log by new files",
		Long: `Make the node ID write its data to a new snapshot, and replace its log by a new file
that begins there. Without an ID, all nodes do so, one after the other. This repairs
damage in these files, and shortens the next start. It is not a backup.

A node first verifies its memory and compares it with that of the voters. It refuses
unless a majority has the same data. If too few voters are available to compare,
--force proceeds without them. Nothing makes a node save data that it has found to
be damaged or different.

The exit status is 1 if a node has not replaced its files. Large data may need a
longer --timeout.`,
		Example: `  pemba cluster snapshot n2
  pemba cluster snapshot --timeout 10m`,
		Args: cli.MaxArgs(1),
	}, func(ctx context.Context, s *cli.Servers, args []string) error {
		request := &pb.TakeSnapshotRequest{All: len(args) == 0, Force: force}
		if len(args) == 1 {
			request.Id = args[0]
		}
		if force && request.GetAll() {
			return errors.New("--force needs the ID of a node")
		}
		reply, err := changeMembers(ctx, s, pb.ClusterServiceClient.TakeSnapshot, request)
		if err != nil {
			return err
		}
		return reportSnapshots(env.IO, reply)
	})
	cmd.Flags().BoolVar(&force, "force", false, "even if too few voters are available to compare the data")
	return cmd
}

// reportSnapshots prints the result of each node. It returns the exit status 1 if one has a problem.
func reportSnapshots(stdio *cli.IO, r *pb.TakeSnapshotResponse) error {
	var lines, problems strings.Builder
	for _, n := range r.GetNodes() {
		if n.GetProblem() == "" {
			fmt.Fprintf(&lines, "%s: snapshot at index %d\n", n.GetId(), n.GetSnapshotIndex())
		} else {
			fmt.Fprintf(&problems, "pemba: %s has taken no snapshot: %s\n", n.GetId(), problemText(n.GetProblem()))
		}
	}
	var err error
	if stdio.JSON {
		err = cli.PrintMessage(stdio.Out, r)
	} else {
		_, err = fmt.Fprint(stdio.Out, lines.String())
	}
	if err != nil || problems.Len() == 0 {
		return err
	}
	fmt.Fprint(stdio.Err, problems.String())
	return cli.ExitStatus(cli.ExitNo)
}
