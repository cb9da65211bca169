package iamcmd

import (
	"context"
	"strings"

	"github.com/spf13/cobra"
	oidcpb "github.com/yandex-cloud/go-genproto/yandex/cloud/iam/v1/workload/oidc"
	"google.golang.org/protobuf/types/known/fieldmaskpb"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
)

func newWorkloadFederationCommand(env *cli.Env) *cobra.Command {
	return resourceGroup("workload-federation", "Manage workload identity federations, which trust the ID tokens of CI jobs and pods",
		newWorkloadFederationListCommand(env), newWorkloadFederationGetCommand(env), newWorkloadFederationCreateCommand(env), newWorkloadFederationUpdateCommand(env),
		newWorkloadFederationSwitchCommand(env, "enable", "Enable a workload identity federation", false),
		newWorkloadFederationSwitchCommand(env, "disable", "Disable a workload identity federation and invalidate the tokens that were created with it", true),
		newWorkloadFederationDeleteCommand(env))
}

var newWorkloadFederations = oidcpb.NewFederationServiceClient

func newWorkloadFederationListCommand(env *cli.Env) *cobra.Command {
	return authenticatedCommand(env, arguments{folderArg}, &cobra.Command{Use: "list", Short: "List the workload identity federations of a folder"},
		func(ctx context.Context, s *cli.Servers, args []string) error {
			return printRows(env.IO, "ID NAME STATUS ISSUER", func(token string) ([]*oidcpb.Federation, string, error) {
				r, err := newWorkloadFederations(s).List(ctx, &oidcpb.ListFederationsRequest{FolderId: args[0], PageSize: pageSize, PageToken: token})
				return r.GetFederations(), r.GetNextPageToken(), err
			}, func(f *oidcpb.Federation) []string {
				return []string{f.GetId(), f.GetName(), workloadFederationStatus(f), f.GetIssuer()}
			})
		})
}

func workloadFederationStatus(f *oidcpb.Federation) string {
	if f.GetEnabled() {
		return "enabled"
	}
	return "disabled"
}

func newWorkloadFederationGetCommand(env *cli.Env) *cobra.Command {
	return authenticatedCommand(env, arguments{workloadFederationArg}, &cobra.Command{Use: "get", Short: "Print a workload identity federation"},
		func(ctx context.Context, s *cli.Servers, args []string) error {
			f, err := newWorkloadFederations(s).Get(ctx, &oidcpb.GetFederationRequest{FederationId: args[0]})
			if err != nil {
				return err
			}
			return printFields(env.IO, f, "id", f.GetId(), "name", f.GetName(), "folder", f.GetFolderId(), "status", workloadFederationStatus(f),
				"issuer", f.GetIssuer(), "keys", f.GetJwksUrl(), "audiences", strings.Join(f.GetAudiences(), ","),
				"description", f.GetDescription(), "labels", labelsText(f.GetLabels()), "created", timeText(f.GetCreatedAt()))
		})
}

func newWorkloadFederationCreateCommand(env *cli.Env) *cobra.Command {
	var meta metadataFlags
	var r oidcpb.CreateFederationRequest
	cmd := authenticatedCommand(env, arguments{textArg("NAME")}, &cobra.Command{
		Use:   "create --folder FOLDER --issuer URL --jwks-url URL --audiences AUDIENCE,...",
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
	cmd.Flags().StringSliceVar(audiences, "audiences", nil, "accepted audiences; a token must have one of them in the claim \"aud\"")
}

func newWorkloadFederationUpdateCommand(env *cli.Env) *cobra.Command {
	var meta metadataFlags
	var r oidcpb.UpdateFederationRequest
	cmd := authenticatedCommand(env, arguments{workloadFederationArg}, &cobra.Command{
		Use: "update", Short: "Update a workload identity federation",
		Long: `Update a workload identity federation. To change the keys or to add an audience, you must
be allowed to act as every service account that is linked to it.`,
	}, func(ctx context.Context, s *cli.Servers, args []string) (err error) {
		r.UpdateMask, err = meta.mask("jwks-url", "audiences")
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
	addKeysAndAudiences(cmd, &r.JwksUrl, &r.Audiences)
	return cmd
}

// newWorkloadFederationSwitchCommand returns "workload-federation enable" or "workload-federation disable".
func newWorkloadFederationSwitchCommand(env *cli.Env, verb, short string, disabled bool) *cobra.Command {
	return authenticatedCommand(env, arguments{workloadFederationArg}, &cobra.Command{Use: verb, Short: short},
		func(ctx context.Context, s *cli.Servers, args []string) error {
			op, err := callOperation(ctx, s, "updating the federation", newWorkloadFederations, oidcpb.FederationServiceClient.Update,
				&oidcpb.UpdateFederationRequest{FederationId: args[0], Disabled: disabled, UpdateMask: &fieldmaskpb.FieldMask{Paths: []string{"disabled"}}})
			return printOperation(env.IO, op, err)
		})
}

func newWorkloadFederationDeleteCommand(env *cli.Env) *cobra.Command {
	return authenticatedCommand(env, arguments{workloadFederationArg}, &cobra.Command{
		Use:   "delete",
		Short: "Delete a workload identity federation with its federated credentials, and invalidate the tokens that were created with them",
	}, func(ctx context.Context, s *cli.Servers, args []string) error {
		op, err := callOperation(ctx, s, "deleting the federation", newWorkloadFederations, oidcpb.FederationServiceClient.Delete,
			&oidcpb.DeleteFederationRequest{FederationId: args[0]})
		return printOperation(env.IO, op, err)
	})
}
