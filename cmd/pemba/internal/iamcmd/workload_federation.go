package iamcmd

import (
	"context"

	"github.com/spf13/cobra"
	oidcpb "github.com/yandex-cloud/go-genproto/yandex/cloud/iam/v1/workload/oidc"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
)

func newWorkloadFederationCommand(env *cli.Env) *cobra.Command {
	return resourceGroup("workload-federation", "Manage workload identity federations, which trust the ID tokens of CI jobs and pods",
		newWorkloadFederationListCommand(env), newWorkloadFederationCreateCommand(env), newWorkloadFederationUpdateCommand(env),
		newWorkloadFederationDeleteCommand(env))
}

var newWorkloadFederations = oidcpb.NewFederationServiceClient

func newWorkloadFederationListCommand(env *cli.Env) *cobra.Command {
	return authenticatedCommand(env, arguments{folderArg}, &cobra.Command{Use: "list", Short: "List the workload identity federations of a folder"},
		func(ctx context.Context, s *cli.Servers, args []string) error {
			return printRows(env.IO, "ID NAME STATUS ISSUER", func(token string) ([]*oidcpb.Federation, string, error) {
				r, err := newWorkloadFederations(s).List(ctx, &oidcpb.ListFederationsRequest{FolderId: args[0], PageSize: pageSize, PageToken: token})
				return r.GetFederations(), r.GetNextPageToken(), err
			}, func(f *oidcpb.Federation) []any {
				return []any{f.GetId(), f.GetName(), statusCell(workloadFederationStatus(f), "enabled"), f.GetIssuer()}
			})
		})
}

func workloadFederationStatus(f *oidcpb.Federation) string {
	if f.GetEnabled() {
		return "enabled"
	}
	return "disabled"
}

func newWorkloadFederationCreateCommand(env *cli.Env) *cobra.Command {
	var meta metadataFlags
	var r oidcpb.CreateFederationRequest
	cmd := authenticatedCommand(env, arguments{textArg("NAME")}, &cobra.Command{
		Use:   "create --folder FOLDER --issuer URL --jwks-url URL --audiences AUDIENCES",
		Short: "Create a workload identity federation; print its ID",
		Long: `Create a workload identity federation; print its ID. It accepts the ID tokens that the
issuer signs for one of the audiences. No workload can use it until "pemba iam
federated-credential create" links a workload to a service account.`,
		Example: `  pemba iam workload-federation create github --folder acme/shop/production --audiences pemba \
    --issuer https://token.actions.githubusercontent.com \
    --jwks-url https://token.actions.githubusercontent.com/.well-known/jwks`,
	}, func(ctx context.Context, s *cli.Servers, args []string) error {
		r.Name = args[0]
		r.Description = meta.description
		r.Labels = meta.labels
		op, err := callOperation(ctx, s, "creating the federation", newWorkloadFederations, oidcpb.FederationServiceClient.Create, &r)
		return printCreated(env.IO, op, err, &oidcpb.Federation{})
	})
	meta.add(cmd)
	folderArg.addFlag(cmd, &r.FolderId, "folder", "its %s")
	cmd.Flags().StringVar(&r.Issuer, "issuer", "", "`URL` of the issuer, exactly as in the claim \"iss\" of its tokens")
	addKeysAndAudiences(cmd, &r.JwksUrl, &r.Audiences)
	return requireFlags(cmd, "folder", "issuer", "jwks-url", "audiences")
}

func addKeysAndAudiences(cmd *cobra.Command, keys *string, audiences *[]string) {
	cmd.Flags().StringVar(keys, "jwks-url", "", "`URL` of the issuer's keys, \"jwks_uri\" in its OpenID configuration")
	cmd.Flags().StringSliceVar(audiences, "audiences", nil, "accepted `AUDIENCES`; a token must have one of them in the claim \"aud\"")
}

func newWorkloadFederationUpdateCommand(env *cli.Env) *cobra.Command {
	var meta metadataFlags
	var r oidcpb.UpdateFederationRequest
	cmd := authenticatedCommand(env, arguments{workloadFederationArg}, &cobra.Command{
		Use:   "update",
		Short: "Update a workload identity federation",
		Long: `Update a workload identity federation. To change the keys, add an audience or enable it,
you must be allowed to act as every service account that is linked to it.`,
	}, func(ctx context.Context, s *cli.Servers, args []string) (err error) {
		r.UpdateMask, err = meta.mask("jwks-url", "audiences", "disabled")
		if err != nil {
			return err
		}
		r.FederationId = args[0]
		r.Name = meta.name
		r.Description = meta.description
		r.Labels = meta.labels
		op, err := callOperation(ctx, s, "updating the federation", newWorkloadFederations, oidcpb.FederationServiceClient.Update, &r)
		return printOperation(env.IO, op, err)
	})
	meta.addUpdate(cmd)
	cmd.Flags().BoolVar(&r.Disabled, "disabled", false, "reject its workloads, and permanently invalidate their IAM tokens; --disabled=false enables it again")
	addKeysAndAudiences(cmd, &r.JwksUrl, &r.Audiences)
	return cmd
}

func newWorkloadFederationDeleteCommand(env *cli.Env) *cobra.Command {
	return authenticatedCommand(env, arguments{workloadFederationArg}, &cobra.Command{
		Use:   "delete",
		Short: "Delete a workload identity federation with its federated credentials, and invalidate the tokens created with them",
	}, func(ctx context.Context, s *cli.Servers, args []string) error {
		op, err := callOperation(ctx, s, "deleting the federation", newWorkloadFederations, oidcpb.FederationServiceClient.Delete,
			&oidcpb.DeleteFederationRequest{FederationId: args[0]})
		return printOperation(env.IO, op, err)
	})
}
