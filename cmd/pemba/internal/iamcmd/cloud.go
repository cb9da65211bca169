package iamcmd

import (
	"context"

	"github.com/spf13/cobra"
	rmpb "github.com/yandex-cloud/go-genproto/yandex/cloud/resourcemanager/v1"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
)

func newCloudCommand(env *cli.Env) *cobra.Command {
	return resourceGroup("cloud", "Manage clouds, which contain folders",
		newCloudListCommand(env), newCloudCreateCommand(env), newCloudUpdateCommand(env), newCloudDeleteCommand(env))
}

var newClouds = rmpb.NewCloudServiceClient

func newCloudListCommand(env *cli.Env) *cobra.Command {
	return authenticatedCommand(env, arguments{organizationArg.optional()}, &cobra.Command{
		Use:   "list",
		Short: "List the clouds of an organization, or all that the caller may view",
	}, func(ctx context.Context, s *cli.Servers, args []string) error {
		return printRows(env.IO, "ID NAME ORGANIZATION LABELS", func(token string) ([]*rmpb.Cloud, string, error) {
			r, err := newClouds(s).List(ctx, &rmpb.ListCloudsRequest{OrganizationId: optionalArg(args), PageSize: pageSize, PageToken: token})
			return r.GetClouds(), r.GetNextPageToken(), err
		}, func(c *rmpb.Cloud) []string {
			return []string{c.GetId(), c.GetName(), c.GetOrganizationId(), labelsText(c.GetLabels())}
		})
	})
}

func newCloudCreateCommand(env *cli.Env) *cobra.Command {
	var meta metadataFlags
	var organization string
	cmd := authenticatedCommand(env, arguments{textArg("NAME")}, &cobra.Command{
		Use:   "create --organization ORGANIZATION",
		Short: "Create a cloud owned by the caller; print its ID",
	}, func(ctx context.Context, s *cli.Servers, args []string) error {
		op, err := callOperation(ctx, s, "creating the cloud", newClouds, rmpb.CloudServiceClient.Create, &rmpb.CreateCloudRequest{
			OrganizationId: organization,
			Name:           args[0],
			Description:    meta.description,
			Labels:         meta.labels,
		})
		return printCreated(env.IO, op, err, &rmpb.Cloud{})
	})
	meta.add(cmd)
	organizationArg.addFlag(cmd, &organization, "organization", "its %s")
	return requireFlags(cmd, "organization")
}

func newCloudUpdateCommand(env *cli.Env) *cobra.Command {
	var meta metadataFlags
	cmd := authenticatedCommand(env, arguments{cloudArg}, &cobra.Command{Use: "update", Short: "Update a cloud"},
		func(ctx context.Context, s *cli.Servers, args []string) error {
			mask, err := meta.mask()
			if err != nil {
				return err
			}
			op, err := callOperation(ctx, s, "updating the cloud", newClouds, rmpb.CloudServiceClient.Update, &rmpb.UpdateCloudRequest{
				CloudId:     args[0],
				UpdateMask:  mask,
				Name:        meta.name,
				Description: meta.description,
				Labels:      meta.labels,
			})
			return printOperation(env.IO, op, err)
		})
	meta.addUpdate(cmd)
	return cmd
}

func newCloudDeleteCommand(env *cli.Env) *cobra.Command {
	var deletion deletionFlags
	cmd := authenticatedCommand(env, arguments{cloudArg}, &cobra.Command{
		Use:   "delete",
		Short: "Delete a cloud with everything in it",
		Long: `Delete a cloud with everything in it: after one day, at the time in --after, or
immediately with --now. Until then it is read-only, and "pemba iam operation cancel"
cancels the deletion. Only its owners may do this.`,
	}, func(ctx context.Context, s *cli.Servers, args []string) error {
		after, err := deletion.deleteAfter()
		if err != nil {
			return err
		}
		op, err := callOperation(ctx, s, "deleting the cloud", newClouds, rmpb.CloudServiceClient.Delete,
			&rmpb.DeleteCloudRequest{CloudId: args[0], DeleteAfter: after})
		return printOperation(env.IO, op, err)
	})
	deletion.add(cmd)
	return cmd
}
