package iamcmd

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/internal/iam/catalogue"
	iamv1 "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
)

func newCatalogueCommand(env *cli.Env) *cobra.Command {
	cmd := cli.Group("catalogue", "Manage the catalogue of roles, permissions and resource kinds")
	cmd.AddCommand(newCatalogueReadCommand(env), newCatalogueDiffCommand(env), newCatalogueWriteCommand(env))
	return cmd
}

func newCatalogueReadCommand(env *cli.Env) *cobra.Command {
	shipped := false
	cmd := authenticatedCommand(env, &cobra.Command{Use: "read", Short: "Print the catalogue", Args: cli.ExactArgs(0)},
		func(ctx context.Context, s *cli.Servers, _ []string) error {
			source, err := readCatalogue(ctx, s)
			if err != nil {
				return err
			}
			_, err = env.Out.Write(source)
			return err
		})
	fromServer := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if !shipped {
			return fromServer(cmd, args)
		}
		if err := cli.RefuseFlags(cmd, "with --shipped", cli.ConnectionFlags...); err != nil {
			return err
		}
		_, err := env.Out.Write(catalogue.ShippedSource())
		return err
	}
	cmd.Flags().BoolVar(&shipped, "shipped", false, "print the catalogue that this program contains, without asking a server")
	return cmd
}

// readCatalogue returns the source text of the cluster's catalogue.
func readCatalogue(ctx context.Context, s *cli.Servers) ([]byte, error) {
	r, err := cli.Call(ctx, s.Once, newAdmin, iamv1.AdminServiceClient.GetCatalogue, &iamv1.GetCatalogueRequest{})
	return r.GetSource(), err
}

func newCatalogueDiffCommand(env *cli.Env) *cobra.Command {
	return authenticatedCommand(env, &cobra.Command{
		Use: "diff", Short: "Compare the catalogue with the one that this program contains",
		Long: `Compare the cluster's catalogue with the one that this program contains. Lines with "-" are
only in the cluster, lines with "+" only in this program.`,
		Args: cli.ExactArgs(0),
	}, func(ctx context.Context, s *cli.Servers, _ []string) error {
		source, err := readCatalogue(ctx, s)
		if err != nil {
			return err
		}
		current, err := catalogue.Parse(source)
		if err != nil {
			return err
		}
		for _, line := range current.Diff(catalogue.Shipped()) {
			fmt.Fprintln(env.Out, line)
		}
		return nil
	})
}

func newCatalogueWriteCommand(env *cli.Env) *cobra.Command {
	return authenticatedCommand(env, &cobra.Command{
		Use: "write FILE", Short: "Replace the catalogue",
		Long: `Replace the catalogue with a file in the format of "pemba iam catalogue read"; "-" reads
standard input. It must contain every role that is granted somewhere. Only owners of
the first organization may do this.`,
		Args: cli.ExactArgs(1),
	}, func(ctx context.Context, s *cli.Servers, args []string) error {
		source, err := env.ReadFile(args[0])
		if err != nil {
			return err
		}
		reply, err := callMutation(ctx, s, "replacing the catalogue", newAdmin, iamv1.AdminServiceClient.SetCatalogue, &iamv1.SetCatalogueRequest{Source: source})
		return printChange(env.IO, reply, err)
	})
}
