package datacmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/migrate"
)

// NewMigrateCommand returns "pemba migrate".
func NewMigrateCommand(env *cli.Env) *cobra.Command {
	cmd := cli.Group("migrate", "Move the data of a running SpiceDB or OpenFGA to pemba")
	cmd.AddCommand(newMigrateSpiceDBCommand(env), newMigrateOpenFGACommand(env))
	return cmd
}

const moveHelp = `A tenant answers nothing until its copy is complete. --follow then applies the changes of the
source until you interrupt the command once. At the end, the command compares both sides. If they
differ, the exit status is 1.`

// moveOptions are the flags of "pemba migrate".
type moveOptions struct {
	follow bool
	cli.SourceFlags

	// store is a flag of "pemba migrate openfga" only.
	store string
}

// add adds the flags that all sources have, and returns cmd.
func (o *moveOptions) add(env *cli.Env, cmd *cobra.Command) *cobra.Command {
	cmd.Flags().BoolVar(&o.follow, "follow", false, "after the copy, apply the changes of the source until interrupted")
	o.Add(cmd)
	return env.AddReasonFlag(cmd)
}

func newMigrateSpiceDBCommand(env *cli.Env) *cobra.Command {
	o := &moveOptions{}
	cmd := env.TenantCommand(&cobra.Command{
		Use:   "spicedb HOST:PORT",
		Short: "Copy the schema and the tuples of a SpiceDB to a tenant",
		Long: `Copy the schema and the tuples of a running SpiceDB, as they are at one revision. HOST:PORT is the
address of its gRPC API. The tenant must be new or have no schema.

` + moveHelp,
		Example: "  pemba migrate spicedb spicedb:50051 --from-tls --from-key-file spicedb.key --follow",
		Args:    cli.ExactArgs(1),
	}, cli.Retrying(func(ctx context.Context, s *cli.Servers, args []string) error {
		source, err := o.Dial(env, args[0])
		if err != nil {
			return err
		}
		defer source.Close()
		printer := &movePrinter{stdio: env.IO, servers: s}
		config := migrate.Config{Follow: o.follow, Timeout: env.Timeout, Reporter: printer}
		from := migrate.SpiceDB{Addr: source.Addrs[0], DialOptions: source.Options}
		result, err := migrate.FromSpiceDB(ctx, s.Client, from, cmp.Or(env.Tenant, authz.DefaultTenant), config)
		return printer.finish(result, err, o.follow)
	}))
	o.AddTLS(o.add(env, cmd))
	return cmd
}

func newMigrateOpenFGACommand(env *cli.Env) *cobra.Command {
	o := &moveOptions{}
	cmd := env.ClusterCommand(&cobra.Command{
		Use:   "openfga URL",
		Short: "Copy the stores of an OpenFGA, each to a tenant",
		Long: `Copy all stores of a running OpenFGA, or the one in --store. URL is that of its HTTP API. Each store
becomes a tenant that is named by its ID, with its models, assertions and tuples.

` + moveHelp,
		Example: "  pemba migrate openfga https://openfga:8080 --from-key-file openfga.key --follow",
		Args:    cli.ExactArgs(1),
	}, cli.Retrying(func(ctx context.Context, s *cli.Servers, args []string) error {
		return o.moveStores(ctx, env, s, args[0])
	}))
	cmd.Flags().StringVar(&o.store, "store", "", "copy only the store with this `ID`")
	return o.add(env, cmd)
}

// moveStores moves the stores of an OpenFGA. With several stores, it prints the error of each one that
// fails, and returns a summary.
func (o *moveOptions) moveStores(ctx context.Context, env *cli.Env, s *cli.Servers, url string) error {
	printer := &movePrinter{stdio: env.IO, servers: s}
	config := migrate.Config{Follow: o.follow, Timeout: env.Timeout, Reporter: printer}
	// Limit the connections, because the command may read thousands of stores at the same time.
	const maxConns = 16
	httpClient, err := o.HTTPClient(env, url, maxConns)
	if err != nil {
		return err
	}
	defer httpClient.CloseIdleConnections()
	stores, err := migrate.FindStores(ctx, migrate.OpenFGA{URL: url, HTTP: httpClient}, o.store, config)
	if err != nil {
		return err
	}
	var equal, differing int
	var lastErr error
	stores.Move(ctx, s.Client, func(id string, result migrate.Result, err error) {
		lastErr = printer.finish(result, err, o.follow)
		switch {
		case lastErr == nil:
			equal++
		case errors.As(lastErr, new(cli.ExitStatus)):
			// The move has succeeded, but the comparison has found differences.
			differing++
		case stores.Len() > 1:
			printer.printStoreError(id, lastErr)
		}
	})
	switch failed := stores.Len() - equal - differing; {
	case stores.Len() == 1 && lastErr != nil:
		return lastErr
	case failed > 0:
		return cli.AfterSignal(fmt.Errorf("%d of %d stores were not moved; repeat the command for these with --store", failed, stores.Len()))
	case differing > 0:
		return cli.AfterSignal(cli.ExitStatus(cli.ExitNo))
	}
	return nil
}
