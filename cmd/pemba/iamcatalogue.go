package main

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/pemba-authz/pemba/internal/iam/catalogue"
	iamv1 "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
)

func (a *app) iamCatalogueCommand() *cobra.Command {
	cmd := group("catalogue", "Manage the catalogue of roles, permissions and resource kinds")
	cmd.AddCommand(a.catalogueReadCommand(), a.catalogueDiffCommand(), a.catalogueWriteCommand())
	return cmd
}

func (a *app) catalogueReadCommand() *cobra.Command {
	shipped := false
	cmd := a.identified(&cobra.Command{Use: "read", Short: "Print the catalogue", Args: exactArgs(0)},
		func(ctx context.Context, s *servers, _ []string) error {
			source, err := readCatalogue(ctx, s)
			if err != nil {
				return err
			}
			_, err = a.out.Write(source)
			return err
		})
	fromServer := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if !shipped {
			return fromServer(cmd, args)
		}
		if err := refuseFlags(cmd, "with --shipped", connectionFlags...); err != nil {
			return err
		}
		_, err := a.out.Write(catalogue.ShippedSource())
		return err
	}
	cmd.Flags().BoolVar(&shipped, "shipped", false, "print the catalogue that this program contains, without asking a server")
	return cmd
}

func readCatalogue(ctx context.Context, s *servers) ([]byte, error) {
	r, err := ask(ctx, s.call, newAdmin, iamv1.AdminServiceClient.GetCatalogue, &iamv1.GetCatalogueRequest{})
	return r.GetSource(), err
}

func (a *app) catalogueDiffCommand() *cobra.Command {
	return a.identified(&cobra.Command{
		Use: "diff", Short: "Compare the catalogue with the one that this program contains",
		Long: `Compare the cluster's catalogue with the one that this program contains. Lines with "-" are
only in the cluster, lines with "+" only in this program.`,
		Args: exactArgs(0),
	}, func(ctx context.Context, s *servers, _ []string) error {
		source, err := readCatalogue(ctx, s)
		if err != nil {
			return err
		}
		now, err := catalogue.Parse(source)
		if err != nil {
			return err
		}
		for _, line := range now.Diff(catalogue.Shipped()) {
			fmt.Fprintln(a.out, line)
		}
		return nil
	})
}

func (a *app) catalogueWriteCommand() *cobra.Command {
	return a.identified(&cobra.Command{
		Use: "write FILE", Short: "Replace the catalogue",
		Long: `Replace the catalogue with a file in the format of "pemba iam catalogue read"; "-" reads
standard input. It must contain every role that is granted somewhere. Only owners of
the first organization may do this.`,
		Args: exactArgs(1),
	}, func(ctx context.Context, s *servers, args []string) error {
		source, err := a.readFile(args[0])
		if err != nil {
			return err
		}
		reply, err := askChange(ctx, s, "replacing the catalogue", newAdmin, iamv1.AdminServiceClient.SetCatalogue, &iamv1.SetCatalogueRequest{Source: source})
		return a.printChange(reply, err)
	})
}
