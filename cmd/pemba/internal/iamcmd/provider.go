package iamcmd

import (
	"context"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/durationpb"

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
		return printFields(env.IO, p, "issuer", p.GetIssuer(), "client_ids", strings.Join(p.GetClientIds(), " "), "name_claim", p.GetNameClaim(),
			"groups_claim", p.GetGroupsClaim(), "trust_email", yesNo(p.GetTrustEmail()), "max_login_age", loginAgeText(p.GetMaxLoginAge()))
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
	var maxAge time.Duration
	cmd := authenticatedCommand(env, &cobra.Command{
		Use: "set --issuer URL --client-id ID", Short: "Set the identity provider of a federation or of user accounts",
		Long: `Set the OpenID Connect issuer with which users sign in. The issuer can sign in as each of
them, so the caller needs the right to act as all users of the federation. For user
accounts, the caller must be an owner of the first organization. Logins with another
issuer end.`,
		Args: cli.ExactArgs(0),
	}, func(ctx context.Context, s *cli.Servers, _ []string) error {
		p := provider.message()
		p.MaxLoginAge = loginAge(maxAge)
		reply, err := setProvider(ctx, s, federation, p)
		return printChange(env.IO, reply, err)
	})
	provider.add(cmd)
	addMaxLoginAge(cmd, &maxAge, "10m to 744h; only for user accounts")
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

func addMaxLoginAge(cmd *cobra.Command, age *time.Duration, limits string) {
	cmd.Flags().DurationVar(age, "max-login-age", 0, "`DURATION` after which users must sign in again, "+limits+" (default: 12h)")
}

// loginAge returns the maximum age of logins for a request; 0 = the default.
func loginAge(age time.Duration) *durationpb.Duration {
	if age == 0 {
		return nil
	}
	return durationpb.New(age)
}

// loginAgeText returns "" for the default.
func loginAgeText(age *durationpb.Duration) string {
	if age.AsDuration() == 0 {
		return ""
	}
	return age.AsDuration().String()
}
