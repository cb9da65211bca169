package datacmd

import (
	"cmp"
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/migrate"
)

// NewMigrateCommand returns "pemba migrate".
func NewMigrateCommand(env *cli.Env) *cobra.Command {
	cmd := cli.Group("migrate", "Migrate data from a running SpiceDB or OpenFGA to pemba")
	cmd.AddCommand(newMigrateSpiceDBCommand(env), newMigrateOpenFGACommand(env))
	return cmd
}

const migrateHelp = `A tenant serves no queries until its initial copy is complete. --follow then applies the source's
changes until you press Ctrl-C once. The final comparison reads the whole source and repairs the
copy, so stop all writes before it. The exit code is 0 if nothing blocks the cutover, and 1 if a
difference remains, pemba cannot evaluate a tuple, or the source was still changing.

Run the same command again to resume. Once another client has written to a tenant, the command
never writes to it again. It never writes to the source.`

// migrateOptions are the flags of "pemba migrate".
type migrateOptions struct {
	follow bool
	cli.SourceFlags

	// Only "pemba migrate openfga" has these flags.
	storeID  string
	parallel int
}

// add adds the flags that are common to all "pemba migrate" subcommands, and returns cmd.
func (o *migrateOptions) add(env *cli.Env, cmd *cobra.Command) *cobra.Command {
	cmd.Flags().BoolVar(&o.follow, "follow", false, "after the initial copy, apply changes from the source until interrupted")
	o.Add(cmd)

	previousPreRun := cmd.PreRunE
	cmd.PreRunE = func(cmd *cobra.Command, args []string) error {
		// A migration may follow its source for days, and must not depend on the reader of its progress reports.
		if o.follow {
			cli.NeverBlock(env.Err)
		}
		return previousPreRun(cmd, args)
	}
	return env.AddReasonFlag(cmd)
}

func newMigrateSpiceDBCommand(env *cli.Env) *cobra.Command {
	o := &migrateOptions{}
	cmd := env.TenantCommand(&cobra.Command{
		Use:   "spicedb HOST:PORT",
		Short: "Copy the schema and tuples from SpiceDB to a tenant",
		Long: `Copy the schema and tuples from a running SpiceDB at a single revision. HOST:PORT is the address
of its gRPC API. The tenant must be new, have no schema, or be an earlier copy of the same source.

` + migrateHelp,
		Example: "  pemba migrate spicedb spicedb:50051 --source-tls --source-key-file spicedb.key --follow",
		Args:    cli.ExactArgs(1),
	}, cli.Retrying(func(ctx context.Context, s *cli.Servers, args []string) error {
		source, err := o.Dial(env, args[0])
		if err != nil {
			return err
		}
		defer source.Close()
		printer := &migrationPrinter{stdio: env.IO, servers: s}
		config := migrate.Config{Follow: o.follow, Timeout: env.Timeout, Reporter: printer}
		from := migrate.SpiceDB{Addr: source.Addrs[0], DialOptions: source.Options}
		result, err := migrate.FromSpiceDB(ctx, s.Client, from, cmp.Or(env.Tenant, authz.DefaultTenant), config)
		return printer.finish([]migrate.Result{result}, err)
	}))
	o.AddTLS(o.add(env, cmd))
	return cmd
}

func newMigrateOpenFGACommand(env *cli.Env) *cobra.Command {
	o := &migrateOptions{}
	cmd := env.ClusterCommand(&cobra.Command{
		Use:   "openfga URL",
		Short: "Copy each OpenFGA store to a tenant",
		Long: `Copy all stores from a running OpenFGA, or the one in --store-id. URL is the address of its HTTP API.
Each store becomes a tenant named after the store ID, with its models, assertions and tuples. The
command also copies stores that are created while it runs, and reports deleted ones as
differences. Once another client has changed any of the stores in pemba, the command writes only
to a store that --store-id names.

` + migrateHelp,
		Example: "  pemba migrate openfga https://openfga:8080 --source-key-file openfga.key --follow",
		Args:    cli.ExactArgs(1),
	}, cli.Retrying(func(ctx context.Context, s *cli.Servers, args []string) error {
		return o.migrateOpenFGAStores(ctx, env, s, args[0])
	}))
	cmd.Flags().StringVar(&o.storeID, "store-id", "", "copy only the store with this `ID`")
	cmd.Flags().IntVar(&o.parallel, "parallel", 8, "copy and compare up to `N` stores at a time")
	return o.add(env, cmd)
}

// migrateOpenFGAStores migrates the stores of the OpenFGA server at url.
func (o *migrateOptions) migrateOpenFGAStores(ctx context.Context, env *cli.Env, s *cli.Servers, url string) error {
	// With --follow, limit the total number of connections to followConns, because there may be thousands of
	// stores.
	const maxParallel, followConns = 256, 16
	if o.parallel < 1 || o.parallel > maxParallel {
		return fmt.Errorf("--parallel %d: expected a number from 1 to %d", o.parallel, maxParallel)
	}
	httpClient, err := o.HTTPClient(env, url, o.parallel+followConns)
	if err != nil {
		return err
	}
	defer httpClient.CloseIdleConnections()
	printer := &migrationPrinter{stdio: env.IO, servers: s, isOpenFGA: true}
	config := migrate.Config{Follow: o.follow, Parallel: o.parallel, Timeout: env.Timeout, Reporter: printer}
	return printer.finish(migrate.FromOpenFGA(ctx, s.Client, migrate.OpenFGA{URL: url, HTTP: httpClient}, o.storeID, config))
}
