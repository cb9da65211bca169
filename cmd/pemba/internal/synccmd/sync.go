// Package synccmd contains the commands for syncs, which copy tuples from an application's database.
package synccmd

import (
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
)

// NewSyncCommand returns "pemba sync".
func NewSyncCommand(env *cli.Env) *cobra.Command {
	cmd := cli.Group("sync", "Manage the syncs that copy tuples from a database")
	cmd.AddCommand(newDiffCommand(env), env.AddReasonFlag(newRunCommand(env)), newFollowCommand(env))
	cmd.AddCommand(newSQLCommand(env), newListCommand(env), env.AddReasonFlag(newReleaseCommand(env)), env.AddReasonFlag(newResumeCommand(env)))
	return cmd
}

func newListCommand(env *cli.Env) *cobra.Command {
	return env.TenantCommand(&cobra.Command{
		Use:   "list",
		Short: "List the tenant's syncs and the relations that they manage",
		Long: `List the tenant's syncs, one per line, with their state and the shapes of their tuples. While
a sync is registered, nobody else can write tuples of these shapes. An idle sync manages nothing;
pemba only remembers its database and its last "pemba sync run". Runs with --from appear under a
name that begins with "list-". To remove an idle sync, release and resume it.`,
		Args: cli.ExactArgs(0),
	}, func(ctx context.Context, s *cli.Servers, _ []string) error {
		syncs, _, err := s.ListSyncs(ctx, env.Tenant)
		if err != nil {
			return s.WrapError(err)
		}
		for _, sync := range syncs {
			if err := printSync(env.IO, sync); err != nil {
				return err
			}
		}
		return nil
	})
}

func printSync(stdio *cli.IO, s client.Sync) error {
	state := "registered"
	switch {
	case s.IsReleased:
		state = "released"
	case len(s.Shapes) == 0:
		state = "idle"
	}
	if stdio.JSON {
		return cli.PrintJSON(stdio.Out, map[string]any{"name": s.Fence.Name, "state": state, "shapes": append([]string{}, s.Shapes...), "source": s.Source})
	}
	_, err := fmt.Fprintf(stdio.Out, "%s\t%s\t%s\n", s.Fence.Name, state, strings.Join(s.Shapes, " "))
	return err
}

func newReleaseCommand(env *cli.Env) *cobra.Command {
	return env.TenantCommand(&cobra.Command{
		Use:   "release NAME",
		Short: "Stop a sync from managing its relations",
		Long: `End the registration of a sync, for example to revoke access by hand while its database is
down. The tuples stay, and everybody may write them again. The sync can neither write nor
register until you run "pemba sync resume". This needs the scope "schema", and is audited.`,
		Example: "  pemba sync release shop",
		Args:    cli.ExactArgs(1),
	}, func(ctx context.Context, s *cli.Servers, args []string) error {
		return s.WrapWriteError(s.ReleaseSync(ctx, env.Tenant, args[0]), "it is unknown whether the sync was released; releasing it again is safe")
	})
}

func newResumeCommand(env *cli.Env) *cobra.Command {
	return env.TenantCommand(&cobra.Command{
		Use:   "resume NAME",
		Short: "Let a released sync register again",
		Long: `Let a released sync register again. It then makes the tuples equal to its database, which
undoes the changes that were made by hand. So make them in the database first. This needs the
scope "schema", and is audited.`,
		Example: "  pemba sync resume shop",
		Args:    cli.ExactArgs(1),
	}, func(ctx context.Context, s *cli.Servers, args []string) error {
		return s.WrapWriteError(s.ResumeSync(ctx, env.Tenant, args[0]), `it is unknown whether the sync was resumed; "pemba sync list" shows its state`)
	})
}
