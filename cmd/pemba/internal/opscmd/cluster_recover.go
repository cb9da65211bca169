package opscmd

import (
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"github.com/pemba-authz/pemba/cluster"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/internal/system"
)

// newClusterRecoverCommand returns "pemba cluster recover", which works directly on the data directory
// of a stopped node.
func newClusterRecoverCommand(stdio *cli.IO) *cobra.Command {
	var dir, id string
	var yes bool
	cmd := &cobra.Command{
		Use:   "recover",
		Short: "Recover from quorum loss by turning a stopped node into a new cluster",
		Long: `Make a stopped node the only member of its cluster. Use this only if the majority of
the voters is lost permanently.

Acknowledged writes that are not on this disk are lost, and their consistency tokens
become invalid. The other members must stay down. They can join again with new data
directories; keep the old ones.

Recover the node with the most data: while the nodes run,
"pemba cluster status --node-only" prints the last index of each node's log. Copy the data
directory first. When the node starts, it contacts the other members and stops if they
have a leader. In that case, restore the copy.`,
		Args: cli.ExactArgs(0),
		RunE: func(*cobra.Command, []string) error {
			if !yes {
				return fmt.Errorf("recovering %s loses all data that only the other members have; confirm with --yes", dir)
			}
			if _, err := os.Stat(filepath.Join(dir, "node.json")); err != nil {
				return fmt.Errorf("recover %s: node.json: %w; --data-dir must be the data directory of a node", dir, system.RootCause(err))
			}

			log := stdio.NewLogger(slog.LevelWarn, false)
			r, err := cluster.Recover(cluster.Config{DataDir: dir, NodeID: id, Logger: log})
			if err != nil {
				return fmt.Errorf("recover %s: %w", dir, err)
			}

			if stdio.JSON {
				return cli.PrintJSON(stdio.Out, map[string]any{"node_id": r.NodeID, "revision": r.Revision, "incarnation": r.Incarnation, "removed_node_ids": r.Lost})
			}
			lost := "no other member"
			if len(r.Lost) > 0 {
				lost = strings.Join(r.Lost, ", ")
			}
			_, err = fmt.Fprintf(stdio.Out, "node %s is the only member, at revision %d, incarnation %d; gone: %s\n", r.NodeID, r.Revision, r.Incarnation, lost)
			return err
		},
	}

	f := cmd.Flags()
	f.StringVar(&dir, "data-dir", "./pemba-data", "data `DIRECTORY` of the node")
	f.StringVar(&id, "node-id", "n1", "ID of the node")
	f.BoolVar(&yes, "yes", false, "confirm")
	f.BoolVar(&stdio.JSON, "json", false, "print JSON")
	cli.FromEnv(cmd, "data-dir", "node-id")
	return cmd
}
