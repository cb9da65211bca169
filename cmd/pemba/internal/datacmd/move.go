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

const moveHelp = `--from-spicedb copies the schema and the tuples of a running SpiceDB at one revision, instead
of a file. The tenant must be new or have no schema, and answers nothing until the copy is
complete. --follow then applies the source's changes until you interrupt the command once.
At the end it compares both sides; if they differ, the exit status is 1.

--from-openfga does the same for all stores of a running OpenFGA, or for one (--store). Each
becomes a tenant named by its ID, with its models, assertions and tuples. --follow also copies
new models.`

// moveOptions are the flags with which "pemba import" copies from another server.
type moveOptions struct {
	spicedb string
	openfga string
	store   string
	follow  bool
	cli.SourceFlags
}

// add adds the flags to the import command. If they name a source, the command runs a move instead of
// importing a file.
func (o *moveOptions) add(env *cli.Env, cmd *cobra.Command) {
	cmd.Flags().StringVar(&o.spicedb, "from-spicedb", "", "copy from the SpiceDB at `HOST:PORT` (gRPC) instead of a file")
	cmd.Flags().StringVar(&o.openfga, "from-openfga", "", "copy the stores of the OpenFGA at this `URL` (HTTP) instead of a file")
	cmd.Flags().StringVar(&o.store, "store", "", "`ID` of the only store that --from-openfga copies, or of the store that a store file creates")
	cmd.Flags().BoolVar(&o.follow, "follow", false, "after the copy, apply the changes of the source until interrupted")
	o.Add(cmd)
	fileArgs, runFile := cmd.Args, cmd.RunE
	// Refuse the flags that do not apply to the chosen source.
	cmd.Args = func(cmd *cobra.Command, args []string) error {
		switch {
		case !o.isSet():
			return cmp.Or(cli.RefuseFlags(cmd, "with a file", append([]string{"follow"}, cli.SourceFlagNames...)...), fileArgs(cmd, args))
		case len(args) > 0:
			return cli.UsageError(cmd, "import either a file or from a server")
		case o.openfga != "":
			return cli.RefuseFlags(cmd, "with --from-openfga", "id", "resume", "batch", "allow", "dry-run", "from-spicedb", "from-tls", "tenant")
		}
		return cli.RefuseFlags(cmd, "with --from-spicedb", "id", "resume", "batch", "allow", "dry-run", "store")
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if !o.isSet() {
			return runFile(cmd, args)
		}
		run := func(ctx context.Context, s *cli.Servers, _ []string) error { return o.run(ctx, env, s) }
		return env.WithServers(cli.Retrying(run))(cmd, args)
	}
}

func (o *moveOptions) isSet() bool { return o.spicedb != "" || o.openfga != "" }

func (o *moveOptions) run(ctx context.Context, env *cli.Env, s *cli.Servers) error {
	printer := &movePrinter{stdio: env.IO, servers: s}
	config := migrate.Config{Follow: o.follow, Timeout: env.Timeout, Reporter: printer}
	if o.openfga != "" {
		return o.moveStores(ctx, s, config, printer)
	}
	source, err := o.Dial(env, o.spicedb)
	if err != nil {
		return err
	}
	defer source.Close()
	from := migrate.SpiceDB{Addr: source.Addrs[0], DialOptions: source.Options}
	result, err := migrate.FromSpiceDB(ctx, s.Client, from, cmp.Or(env.Tenant, authz.DefaultTenant), config)
	return printer.finish(result, err, o.follow)
}

// moveStores moves the stores of an OpenFGA. With several stores, it prints the error of each one that
// fails, and returns a summary.
func (o *moveOptions) moveStores(ctx context.Context, s *cli.Servers, config migrate.Config, printer *movePrinter) error {
	httpClient, err := o.HTTPClient(o.openfga, config.Timeout)
	if err != nil {
		return err
	}
	defer httpClient.CloseIdleConnections()
	stores, err := migrate.FindStores(ctx, migrate.OpenFGA{URL: o.openfga, HTTP: httpClient}, o.store, config)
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
