package opscmd

import (
	"context"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/dbcheck"
	"github.com/pemba-authz/pemba/pglog"
)

// databaseCheckOptions holds the flags of "pemba database check".
type databaseCheckOptions struct {
	database pglog.Location
	nodes    int
}

func newDatabaseCheckCommand(stdio *cli.IO) *cobra.Command {
	var o databaseCheckOptions
	cmd := &cobra.Command{
		Use:   "check",
		Short: "Test whether nodes can use a database",
		Long: `Check the server's version and settings, the role's privileges, the available connections and
the standbys, and report what to change. Run it before the first start, with the URL that the
nodes will use. It changes nothing, and is also safe while nodes are running.

The exit code is 1 if there is a problem. Warnings do not affect it.`,
		Example: "  pemba database check --database-url-file /etc/pemba/database-url --nodes 5",
		Args:    cli.ExactArgs(0),
		RunE:    func(cmd *cobra.Command, _ []string) error { return o.run(cmd.Context(), stdio) },
	}
	cmd.Flags().IntVar(&o.nodes, "nodes", 3, "`NUMBER` of nodes that will run at the same time")
	cmd.Flags().BoolVar(&stdio.JSON, "json", false, "print JSON")
	addLocationFlags(cmd, &o.database)
	return cmd
}

func (o *databaseCheckOptions) run(ctx context.Context, stdio *cli.IO) error {
	if o.nodes < 1 {
		return fmt.Errorf("--nodes %d: use at least 1", o.nodes)
	}
	findings, err := dbcheck.Run(ctx, o.database, o.nodes)
	if err != nil {
		return err
	}
	if stdio.JSON {
		err = cli.PrintJSON(stdio.Out, map[string]any{"findings": findings})
	} else {
		styles := map[dbcheck.Level]cli.Style{dbcheck.OK: cli.Good, dbcheck.Warning: cli.Caution, dbcheck.Problem: cli.Bad}
		var table cli.Table
		for _, f := range findings {
			table.Add(styles[f.Level].Textf("%-7s", f.Level), f.Topic+": "+cli.OneLine(f.Message))
		}
		err = table.Print(stdio.Out)
	}
	if err == nil && slices.ContainsFunc(findings, func(f dbcheck.Finding) bool { return f.Level == dbcheck.Problem }) {
		return cli.ExitStatus(cli.ExitNo)
	}
	return err
}
