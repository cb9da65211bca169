package datacmd

import (
	"cmp"
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/internal/numfmt"
)

// NewTenantCommand returns "pemba tenant".
func NewTenantCommand(env *cli.Env) *cobra.Command {
	cmd := cli.Group("tenant", "Create, list, delete, restore and compare tenants, and set their quotas")
	cmd.AddCommand(
		env.AddReasonFlag(newTenantCreateCommand(env)), newTenantListCommand(env), env.AddReasonFlag(newTenantDeleteCommand(env)),
		newTenantQuotaCommand(env), env.AddReasonFlag(newTenantRestoreCommand(env)), newTenantDiffCommand(env),
	)
	return cmd
}

func newTenantCreateCommand(env *cli.Env) *cobra.Command {
	var storeName string
	var cmd *cobra.Command
	cmd = env.ClusterCommand(&cobra.Command{
		Use:   "create NAME",
		Short: "Create an empty tenant; print the consistency token",
		Long: `Create an empty tenant, which has its own schema and tuples. Other commands select it with
--tenant or $PEMBA_TENANT. A name has 1 to 64 letters, digits, "-", "_" and ".", and begins
with a letter or a digit.

With --store-name, the tenant is an OpenFGA store, and NAME is the store's ID. It must be a ULID.`,
		Example: `  pemba tenant create acme
  pemba schema write --tenant acme schema.zed
  pemba tenant create 01J0000000000000000000SH0P --store-name shop`,
		Args: cli.ExactArgs(1),
	}, func(ctx context.Context, s *cli.Servers, args []string) (err error) {
		var token string
		if cmd.Flags().Changed("store-name") {
			token, err = client.InternalOf(s.Client).CreateStore(ctx, args[0], storeName)
		} else {
			token, err = s.CreateTenant(ctx, args[0])
		}
		if err != nil {
			return s.WrapWriteError(err, "it is unknown whether the tenant was created; creating it again is safe")
		}
		return cli.PrintToken(env.IO, token)
	})

	cmd.Flags().StringVar(&storeName, "store-name", "", "create an OpenFGA store with this `TEXT` as its name")
	return cmd
}

func newTenantListCommand(env *cli.Env) *cobra.Command {
	return env.ClusterCommand(&cobra.Command{
		Use:   "list",
		Short: "List the tenants, one per line",
		Long: `List the tenants, one per line. When the output is piped, each name is followed by a tab and the
tenant's memory usage, as "pemba tenant quota" counts it. An OpenFGA store has its name in a
third column.`,
		Args: cli.ExactArgs(0),
	}, func(ctx context.Context, s *cli.Servers, _ []string) error {
		var table cli.Table
		for t, err := range s.ListTenants(ctx) {
			if err != nil {
				return cmp.Or(table.Print(env.Out), s.WrapError(err))
			}
			if err := printTenant(env.IO, &table, t); err != nil {
				return err
			}
		}
		return table.Print(env.Out)
	})
}

// tenantJSON is a tenant as commands print it with --json.
type tenantJSON struct {
	Name        string `json:"name"`
	Incarnation uint64 `json:"incarnation"`
	SizeBytes   int64  `json:"size_bytes"`
	StoreName   string `json:"openfga_store_name,omitempty"`
}

// printTenant prints one line of "pemba tenant list". On a terminal, it adds a row to table instead, and the
// caller prints the table.
func printTenant(stdio *cli.IO, table *cli.Table, t client.Tenant) (err error) {
	switch {
	case t.IsRestoring:
		fmt.Fprintf(stdio.Err, "note: tenant %s is being restored; if that was interrupted, rerun it or delete the tenant\n", t.Name)
	case stdio.JSON:
		err = cli.PrintJSON(stdio.Out, tenantJSON{t.Name, t.Incarnation, t.SizeBytes, t.OpenFGAStoreName})
	case cli.IsTerminal(stdio.Out):
		table.Add(t.Name, numfmt.Bytes(t.SizeBytes), t.OpenFGAStoreName)
	case t.OpenFGAStoreName != "":
		_, err = fmt.Fprintf(stdio.Out, "%s\t%s\t%s\n", t.Name, numfmt.Bytes(t.SizeBytes), cli.Escape(t.OpenFGAStoreName, ""))
	default:
		_, err = fmt.Fprintf(stdio.Out, "%s\t%s\n", t.Name, numfmt.Bytes(t.SizeBytes))
	}
	return err
}

// deleteTenantCommand returns the command line that deletes a tenant, for hints.
func deleteTenantCommand(tenant string) string {
	return fmt.Sprintf("pemba tenant delete %s --yes", cli.ShellWord(tenant))
}

func newTenantDeleteCommand(env *cli.Env) *cobra.Command {
	var yes bool
	cmd := env.ClusterCommand(&cobra.Command{
		Use:   "delete NAME",
		Short: "Delete a tenant with its schema and all its tuples",
		Long: `Delete a tenant with its schema and all its tuples. This cannot be undone. If you create a
tenant with the same name later, it rejects consistency tokens from the old one.`,
		Example: "  pemba tenant delete acme --yes",
		Args:    cli.ExactArgs(1),
	}, func(ctx context.Context, s *cli.Servers, args []string) error {
		if !yes {
			return fmt.Errorf("this deletes tenant %q with its schema and all its tuples and cannot be undone; confirm with --yes", args[0])
		}
		return s.WrapWriteError(s.DeleteTenant(ctx, args[0]), "it is unknown whether the tenant was deleted; deleting it again is safe")
	})
	cmd.Flags().BoolVar(&yes, "yes", false, "confirm")
	return cmd
}
