package datacmd

import (
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/migrate"
	"github.com/pemba-authz/pemba/graph/validationfile"
)

// importOpenFGAStore runs the tests in an OpenFGA store file. If they pass, it creates a new OpenFGA store
// from the file and prints the store's ID.
func importOpenFGAStore(ctx context.Context, env *cli.Env, s *cli.Servers, cmd *cobra.Command, o *importOptions, file *validationfile.File) error {
	unused := []string{"id", "resume", "batch-size", "allow", "allow-older-models", "allow-epoch-expiry"}
	if err := cli.RejectFlags(cmd, "when a store file creates a new store", unused...); err != nil {
		return err
	}

	id := o.storeID
	if !cmd.Flags().Changed("store-id") {
		id = migrate.NewStoreID()
	}
	if err := authz.CheckOpenFGAStoreID(id); err != nil {
		return fmt.Errorf("--store-id: %w", err)
	}

	tested, err := file.Validate(ctx)
	if err != nil {
		return err
	}
	if len(tested.Errors) > 0 {
		for _, failure := range tested.Errors {
			cli.PrintFileError(env.Err, cli.OneLine(failure.Error()), "")
		}
		cli.Println(env.Err, cli.Bad.Text("nothing was written"), ", because the file has failures")
		return cli.ExitStatus(cli.ExitNo)
	}
	if o.gate.DryRun {
		return nil
	}

	s = s.Retrying()
	model := authz.Model{Original: file.Model, Schema: file.Schema.Text}
	result, err := migrate.CreateStore(ctx, s.Client, id, file.StoreName, model, tested.Tuples, env.NewProgress("tuples"))
	if failed, ok := errors.AsType[*migrate.IncompleteError](err); ok {
		return &cli.HintError{Err: s.WrapError(err), OnSignal: true, Hint: "remove the incomplete store with: " + deleteTenantCommand(failed.Tenant)}
	}
	if err != nil {
		return s.WrapError(err)
	}

	if env.JSON {
		return cli.PrintJSON(env.Out, map[string]any{"tenant": result.Tenant, "tuple_count": result.Tuples, "consistency_token": result.Token})
	}
	fmt.Fprintf(env.Err, "created the store %q with %s; select it with --tenant %s\n", file.StoreName, cli.TuplesText(result.Tuples), result.Tenant)
	return cli.PrintText(env.Out, result.Tenant)
}
