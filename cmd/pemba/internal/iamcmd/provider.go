package iamcmd

import (
	"context"
	"strings"

	"github.com/spf13/cobra"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	iamv1 "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
)

func newProviderCommand(env *cli.Env) *cobra.Command {
	return resourceGroup("provider", "Manage the identity providers with which users sign in",
		newProviderGetCommand(env), newProviderSetCommand(env), newProviderRemoveCommand(env))
}

func addFederation(cmd *cobra.Command, id *string) *cobra.Command {
	cmd.Flags().StringVar(id, "federation", "", "`ID` of the federation (default: user accounts)")
	return cmd
}

func newProviderGetCommand(env *cli.Env) *cobra.Command {
	r := &iamv1.GetIdentityProviderRequest{}
	cmd := &cobra.Command{Use: "get", Short: "Print the identity provider of a federation or of user accounts", Args: cli.ExactArgs(0)}
	env.AddConnectionFlags(cmd)
	env.CredentialFlags.AddTLSFlags(cmd)
	cmd.RunE = env.WithServers(func(ctx context.Context, s *cli.Servers, _ []string) error {
		p, err := providerOf(ctx, s, r)
		if err != nil {
			return err
		}
		return printFields(env.IO, p, "issuer", p.GetIssuer(), "client_ids", strings.Join(p.GetClientIds(), " "), "name_claim", p.GetNameClaim())
	})
	return addFederation(cmd, &r.FederationId)
}

func providerOf(ctx context.Context, s *cli.Servers, r *iamv1.GetIdentityProviderRequest) (*iamv1.IdentityProvider, error) {
	reply, err := cli.Call(ctx, s.Once, newAdmin, iamv1.AdminServiceClient.GetIdentityProvider, r)
	return reply.GetIdentityProvider(), explainMissingIAM(err)
}

func newProviderSetCommand(env *cli.Env) *cobra.Command {
	var federation string
	var provider providerFlags
	cmd := authenticatedCommand(env, &cobra.Command{
		Use: "set --issuer URL --client-id ID", Short: "Set the identity provider of a federation or of user accounts",
		Long: `Set the OpenID Connect issuer with which users sign in. The issuer can sign in as each of
them, so the caller needs the right to act as all users of the federation. For user
accounts, the caller must be an owner of the first organization. Logins with another
issuer end.`,
		Args: cli.ExactArgs(0),
	}, func(ctx context.Context, s *cli.Servers, _ []string) error {
		reply, err := setProvider(ctx, s, federation, provider.message())
		return printChange(env.IO, reply, err)
	})
	provider.add(cmd)
	return requireFlags(addFederation(cmd, &federation), "issuer", "client-id")
}

func newProviderRemoveCommand(env *cli.Env) *cobra.Command {
	var federation string
	cmd := authenticatedCommand(env, &cobra.Command{
		Use: "remove", Short: "Remove the identity provider of a federation or of user accounts, and end their logins", Args: cli.ExactArgs(0),
	}, func(ctx context.Context, s *cli.Servers, _ []string) error {
		reply, err := setProvider(ctx, s, federation, nil)
		return printChange(env.IO, reply, err)
	})
	return addFederation(cmd, &federation)
}
