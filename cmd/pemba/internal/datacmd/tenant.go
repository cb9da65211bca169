package datacmd

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

func NewTenantCommand(env *cli.Env) *cobra.Command {
	cmd := cli.Group("tenant", "Create, list, delete, limit, restore and compare tenants")
	cmd.AddCommand(newTenantCreateCommand(env), newTenantListCommand(env), newTenantDeleteCommand(env), newTenantLimitCommand(env), newTenantRestoreCommand(env), newTenantDiffCommand(env))
	return cmd
}

func newTenantCreateCommand(env *cli.Env) *cobra.Command {
	return env.ClusterCommand(&cobra.Command{
		Use:   "create NAME",
		Short: "Create an empty tenant; print the consistency token",
		Long: `Create an empty tenant, which has its own schema and tuples. Other commands select it with
--tenant or $PEMBA_TENANT. A name has 1 to 64 letters, digits, "-", "_" and ".", and begins
with a letter or a digit.`,
		Example: `  pemba tenant create acme
  pemba schema write --tenant acme schema.zed`,
		Args: cli.ExactArgs(1),
	}, func(ctx context.Context, s *cli.Servers, args []string) error {
		return createTenant(ctx, env.IO, s, args)
	})
}

func createTenant(ctx context.Context, stdio *cli.IO, s *cli.Servers, args []string) error {
	reply, err := cli.Call(ctx, s.Once, pb.NewTenantServiceClient, pb.TenantServiceClient.CreateTenant, &pb.CreateTenantRequest{Name: args[0]})
	if err != nil {
		return s.WrapUnknownOutcome(err, "it is unknown whether the tenant was created; creating it again is safe")
	}
	if stdio.JSON {
		return cli.PrintJSON(stdio.Out, map[string]any{"token": reply.GetToken()})
	}
	_, err = fmt.Fprintln(stdio.Out, reply.GetToken())
	return err
}

func newTenantListCommand(env *cli.Env) *cobra.Command {
	return env.ClusterCommand(&cobra.Command{
		Use:   "list",
		Short: "List the tenants, one per line",
		Long:  "List the tenants, one per line. The ID of an OpenFGA store is followed by a tab and its name.",
		Args:  cli.ExactArgs(0),
	}, func(ctx context.Context, s *cli.Servers, args []string) error {
		return listTenants(ctx, env.IO, s, args)
	})
}

// tenantJSON is a tenant as commands print it with --json.
type tenantJSON struct {
	Name        string `json:"name"`
	Incarnation uint64 `json:"incarnation"`
	StoreName   string `json:"store_name,omitempty"`
}

func listTenants(ctx context.Context, stdio *cli.IO, s *cli.Servers, _ []string) error {
	const page = 1000
	request := &pb.ListTenantsRequest{PageSize: page}
	for {
		reply, err := cli.Call(ctx, s.Once, pb.NewTenantServiceClient, pb.TenantServiceClient.ListTenants, request)
		if err != nil {
			return err
		}
		for _, name := range reply.GetRestoring() {
			fmt.Fprintf(stdio.Err, "note: tenant %s is being restored; if that was interrupted, repeat it or delete the tenant\n", name)
		}
		for _, t := range reply.GetTenants() {
			switch {
			case stdio.JSON:
				err = cli.PrintJSON(stdio.Out, tenantJSON{t.GetName(), t.GetIncarnation(), t.GetStoreName()})
			case t.GetStoreName() != "":
				_, err = fmt.Fprintf(stdio.Out, "%s\t%s\n", t.GetName(), t.GetStoreName())
			default:
				_, err = fmt.Fprintln(stdio.Out, t.GetName())
			}
			if err != nil {
				return err
			}
		}
		if request.PageToken = reply.GetNextPageToken(); request.PageToken == "" {
			return nil
		}
	}
}

func newTenantDeleteCommand(env *cli.Env) *cobra.Command {
	var yes bool
	cmd := env.ClusterCommand(&cobra.Command{
		Use:   "delete NAME",
		Short: "Delete a tenant with its schema and all its tuples",
		Long: `Delete a tenant with its schema and all its tuples. This cannot be undone. If you create a
tenant with the same name later, it refuses consistency tokens of the old one.`,
		Example: "  pemba tenant delete acme --yes",
		Args:    cli.ExactArgs(1),
	}, func(ctx context.Context, s *cli.Servers, args []string) error {
		if !yes {
			return fmt.Errorf("this deletes tenant %q with its schema and all its tuples and cannot be undone; confirm with --yes", args[0])
		}
		_, err := cli.Call(ctx, s.Once, pb.NewTenantServiceClient, pb.TenantServiceClient.DeleteTenant, &pb.DeleteTenantRequest{Name: args[0]})
		if err != nil {
			return s.WrapUnknownOutcome(err, "it is unknown whether the tenant was deleted; deleting it again is safe")
		}
		return nil
	})
	cmd.Flags().BoolVar(&yes, "yes", false, "confirm")
	return cmd
}
