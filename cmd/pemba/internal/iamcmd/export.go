package iamcmd

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/iam/iamfile"
)

func newExportCommand(env *cli.Env) *cobra.Command {
	return authenticatedCommand(env, arguments{organizationArg.optional().repeated()}, &cobra.Command{
		Use:   "export",
		Short: "Export organizations as a YAML file for \"pemba iam apply\"",
		Long: `Print a YAML file for "pemba iam apply" that declares the contents of the given
organizations, or of all that the caller may view. For an operator, it also declares
your services. The file contains no keys and no resources of your services, so it is not
a backup. Anything it cannot declare is listed on standard error.`,
		Example: "  pemba iam export acme > acme.yaml",
	}, func(ctx context.Context, s *cli.Servers, args []string) error {
		roles, err := parsedCatalog(ctx, s)
		if err != nil {
			return err
		}
		file, skipped, err := iamfile.Export(ctx, fileServer{Servers: s, stdio: env.IO}, roles, args)
		if err != nil {
			return reportErrors(env.IO, err)
		}
		for _, text := range skipped {
			fmt.Fprintln(env.Err, "not in the file: "+text)
		}
		_, err = env.Data().Write(file)
		return err
	})
}
