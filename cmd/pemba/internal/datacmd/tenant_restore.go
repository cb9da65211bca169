package datacmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/codes"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/migrate"
)

// tenantRestore implements "pemba tenant restore" and holds its flags.
type tenantRestore struct {
	env     *cli.Env
	newName string
	cli.ArchiveFlags
}

func newTenantRestoreCommand(env *cli.Env) *cobra.Command {
	r := &tenantRestore{env: env}
	cmd := env.TenantCommand(&cobra.Command{
		Use:   "restore ARCHIVE",
		Short: "Restore a tenant from a backup under a new name; print the consistency token",
		Long: `Restore one tenant into the running cluster from a "pemba backup" archive. The tenant is
restored under the name in --as; existing tenants do not change. Compare the two with
"pemba tenant diff".

All requests for the new tenant fail until it is complete, because a subset of its tuples
could grant access that the others deny. If the command is interrupted, rerun it to continue,
or delete the new tenant.

The schema keeps its constraints, and tuples keep their caveats and expiry times. The schema
history and request IDs are not restored. The tenant keeps its syncs, which lag until
"pemba sync bind" or "pemba sync remove" is run for it.
Consistency tokens of the writes in the archive stay valid for --at-least.

An OpenFGA store keeps its name, models, assertions and all tuples, which get new timestamps.
OpenFGA clients reach it only if the tenant's name is a ULID.`,
		Example: `  pemba tenant restore nightly.backup --tenant shop --as shop-old
  pemba tenant diff shop-old shop`,
		Args: cli.ExactArgs(1),
	}, cli.Retrying(r.run))
	cmd.Flags().StringVar(&r.newName, "as", "", "`NAME` of the restored tenant (default: the old one, which must not exist anymore)")
	r.Add(cmd)
	return cmd
}

func (r *tenantRestore) run(ctx context.Context, s *cli.Servers, args []string) error {
	source := cmp.Or(r.env.Tenant, authz.DefaultTenant)
	target := cmp.Or(r.newName, source)
	archive, err := r.Open(ctx, args[0])
	if err != nil {
		return err
	}
	result, err := migrate.FromArchive(ctx, s.Client, archive, source, target, r.env.NewProgress("tuples"))
	switch wrapped := s.WrapError(err); {
	case errors.As(err, new(*migrate.IncompleteError)):
		return &cli.HintError{Err: wrapped, OnSignal: true, Hint: "rerun the command to continue, or give up with: " + deleteTenantCommand(target)}
	case cli.CodeOf(wrapped) == codes.AlreadyExists && r.newName == "":
		return &cli.HintError{Err: wrapped, Hint: "existing tenants do not change; restore it under a new name with --as"}
	case err != nil:
		return wrapped
	}
	if r.env.JSON {
		return cli.PrintJSON(r.env.Out, map[string]any{"tenant": target, "tuple_count": result.Tuples, "consistency_token": result.Token})
	}
	fmt.Fprintf(r.env.Err, "restored %s of tenant %s as %s, as of %s\n", cli.TuplesText(result.Tuples), source, target, cli.ArchiveTime(&archive.Manifest))
	if target != source {
		fmt.Fprintf(r.env.Err, "see what has changed since: pemba tenant diff %s %s\n", cli.ShellWord(target), cli.ShellWord(source))
	}
	return cli.PrintToken(r.env.IO, result.Token)
}
