package schemacmd

import (
	"context"
	"fmt"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/graph/validationfile"
)

func newSchemaRollbackCommand(env *cli.Env) *cobra.Command {
	gate := &cli.SchemaGate{}
	cmd := env.TenantCommand(&cobra.Command{
		Use:   "rollback VERSION",
		Short: "Roll back to an earlier schema; print the consistency token",
		Long: `Restore a schema from "pemba schema history" as a new version. The tenant keeps its tuples and its
current constraints. The change is compared and needs confirmation like any other; see
"pemba schema write" for --allow. Rerunning the command changes nothing.`,
		Example: `  pemba schema rollback 3 --dry-run
  pemba schema rollback 3 --allow narrower`,
		Args: cli.ExactArgs(1),
	}, func(ctx context.Context, s *cli.Servers, args []string) error {
		version, err := strconv.ParseUint(args[0], 10, 64)
		if err != nil || version == 0 {
			return fmt.Errorf(`version %q: expected one of the numbers that "pemba schema history" lists`, args[0])
		}
		earlier, err := s.ReadSchema(ctx, client.ReadSchemaRequest{Consistency: client.Latest(), Version: version})
		if err != nil {
			return s.WrapError(err)
		}
		name := "version " + args[0]
		return gate.Write(ctx, env, s, &validationfile.File{Name: name, Kind: validationfile.SchemaFile, Schema: validationfile.NewSchema(name, earlier.Text, 1)})
	})
	gate.AddFlags(cmd)
	gate.AddUnusedValuesFlag(cmd)
	return env.AddReasonFlag(cmd)
}
