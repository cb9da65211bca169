package iamcmd

import (
	"context"

	"github.com/google/uuid"
	"github.com/spf13/cobra"
	operationpb "github.com/yandex-cloud/go-genproto/yandex/cloud/operation"
	ompb "github.com/yandex-cloud/go-genproto/yandex/cloud/organizationmanager/v1"
	"google.golang.org/grpc/metadata"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	iamv1 "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
)

func newOrganizationCommand(env *cli.Env) *cobra.Command {
	return resourceGroup("organization", "List and update organizations; \"pemba iam admin organization\" creates and deletes them",
		newOrganizationListCommand(env), newOrganizationUpdateCommand(env))
}

var newOrganizations = ompb.NewOrganizationServiceClient

func newOrganizationListCommand(env *cli.Env) *cobra.Command {
	return authenticatedCommand(env, nil, &cobra.Command{Use: "list", Short: "List the organizations that the caller may view"},
		func(ctx context.Context, s *cli.Servers, _ []string) error {
			return printRows(env.IO, "ID NAME TITLE", func(token string) ([]*ompb.Organization, string, error) {
				r, err := newOrganizations(s).List(ctx, &ompb.ListOrganizationsRequest{PageSize: pageSize, PageToken: token})
				return r.GetOrganizations(), r.GetNextPageToken(), err
			}, func(o *ompb.Organization) []string {
				return []string{o.GetId(), o.GetName(), o.GetTitle()}
			})
		})
}

func newOrganizationCreateCommand(env *cli.Env) *cobra.Command {
	r := &iamv1.CreateOrganizationRequest{}
	var file string
	bits := keyBits(2048)
	cmd := authenticatedCommand(env, arguments{textArg("NAME")}, &cobra.Command{
		Use:   "create --out FILE",
		Short: "Create another organization with a cloud, a folder and a service account",
		Long: `Create another organization with a cloud and a folder, and a service account that owns
them. The account's key is generated on this machine and written to a new file that only
you can read. You have no access to the organization without it. Only operators (the
owners of the first organization) may do this.`,
		Example: "  pemba iam admin organization create globex --out globex.json",
	}, func(ctx context.Context, s *cli.Servers, args []string) error {
		r.Name = args[0]
		return createOwner(env.IO, file, int(bits), func(publicKey string) (createdOwner, error) {
			r.PublicKey = publicKey
			// Derive the idempotency key from the public key, so that the server treats a later run with the
			// same key file as a retry.
			ctx := metadata.AppendToOutgoingContext(ctx, "idempotency-key", uuid.NewSHA1(uuid.Nil, []byte(publicKey)).String())
			return newAdmin(s.Retrying()).CreateOrganization(ctx, r)
		})
	})
	cmd.Flags().StringVar(&file, "out", "", "new `FILE` for the service account key")
	cmd.Flags().StringVar(&r.CloudName, "cloud", "", "name of the new `CLOUD`")
	cmd.Flags().StringVar(&r.FolderName, "folder", "", "name of the new `FOLDER`")
	cmd.Flags().StringVar(&r.ServiceAccountName, "service-account", "", "name of the new service `ACCOUNT`")
	cmd.Flags().Var(&bits, "bits", "key size: 2048 or 4096")
	return requireFlags(cmd, "out")
}

func newOrganizationUpdateCommand(env *cli.Env) *cobra.Command {
	var meta metadataFlags
	cmd := authenticatedCommand(env, arguments{organizationArg}, &cobra.Command{Use: "update", Short: "Update an organization"},
		func(ctx context.Context, s *cli.Servers, args []string) error {
			mask, err := meta.mask()
			if err != nil {
				return err
			}
			op, err := callOperation(ctx, s, "updating the organization", newOrganizations, ompb.OrganizationServiceClient.Update, &ompb.UpdateOrganizationRequest{
				OrganizationId: args[0],
				UpdateMask:     mask,
				Name:           meta.name,
				Title:          meta.title,
				Description:    meta.description,
				Labels:         meta.labels,
			})
			return printOperation(env.IO, op, err)
		})
	meta.addUpdate(cmd)
	cmd.Flags().StringVar(&meta.title, "title", "", "new title")
	cli.AllowEmpty(cmd, "", "title")
	return cmd
}

func newOrganizationDeleteCommand(env *cli.Env) *cobra.Command {
	var deletion deletionFlags
	cmd := authenticatedCommand(env, arguments{organizationArg}, &cobra.Command{
		Use:   "delete",
		Short: "Delete an organization with everything in it",
		Long: `Delete an organization with everything in it, and the users who belong to no other one:
after one day, at the time in --after, or immediately with --now. Until then it is
read-only, and "pemba iam operation cancel" cancels the deletion. Only operators (the
owners of the first organization) may do this. The first organization cannot be
deleted.`,
	}, func(ctx context.Context, s *cli.Servers, args []string) error {
		after, err := deletion.deleteAfter()
		if err != nil {
			return err
		}
		r, err := callMutation(ctx, s, "deleting the organization", newAdmin, iamv1.AdminServiceClient.DeleteOrganization,
			&iamv1.DeleteOrganizationRequest{OrganizationId: args[0], DeleteTime: after})
		if err != nil {
			return err
		}
		op, err := operationpb.NewOperationServiceClient(s).Get(ctx, &operationpb.GetOperationRequest{OperationId: r.GetOperationId()})
		return printOperation(env.IO, op, err)
	})
	deletion.add(cmd)
	return cmd
}
