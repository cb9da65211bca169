package iamcmd

import (
	"context"
	"fmt"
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

func addFederationFlag(cmd *cobra.Command, id *string) *cobra.Command {
	federationArg.addFlag(cmd, id, "federation", "the %s (default: user accounts)")
	return cmd
}

func newProviderGetCommand(env *cli.Env) *cobra.Command {
	r := &iamv1.GetIdentityProviderRequest{}
	cmd := &cobra.Command{Use: "get", Short: "Print the identity provider of a federation or of user accounts", Args: cli.ExactArgs(0)}
	id := addIdentityFlags(env, cmd)
	cmd.RunE = env.WithServers(func(ctx context.Context, s *cli.Servers, _ []string) error {
		if err := id.resolver(ctx, env).commandLine(cmd, nil, nil); err != nil {
			return explainMissingIAM(err)
		}
		reply, err := providerOf(ctx, s, r)
		if err != nil {
			return err
		}
		p := reply.GetIdentityProvider()
		return printFields(env.IO, p, "issuer", p.GetIssuer(), "client_ids", strings.Join(p.GetClientIds(), " "), "name_claim", p.GetNameClaim(),
			"groups_claim", p.GetGroupsClaim(), "trust_email", yesIfSet(p.GetTrustEmail()), "max_login_age", loginAgeText(p.GetMaxLoginAge()),
			"console_client_id", p.GetConsoleClientId(), "console_client_secret", yesIfSet(reply.GetHasConsoleClientSecret()))
	})
	return addFederationFlag(cmd, &r.FederationId)
}

func providerOf(ctx context.Context, s *cli.Servers, r *iamv1.GetIdentityProviderRequest) (*iamv1.GetIdentityProviderResponse, error) {
	reply, err := newAdmin(s).GetIdentityProvider(ctx, r)
	return reply, explainMissingIAM(err)
}

func newProviderSetCommand(env *cli.Env) *cobra.Command {
	var federation string
	var provider providerFlags
	var maxAge time.Duration
	cmd := authenticatedCommand(env, nil, &cobra.Command{
		Use: "set --issuer URL --client-id ID", Short: "Set the identity provider of a federation or of user accounts",
		Long: `Set the OpenID Connect issuer with which users sign in. The issuer can sign in as each of
them, so the caller needs the right to act as all users of the federation. For user
accounts, the caller must be an owner of the first organization. Logins with another
issuer end. The console's client secret stays unless the issuer or that client changes.`,
	}, func(ctx context.Context, s *cli.Servers, _ []string) error {
		r, err := provider.request(env.IO)
		if err != nil {
			return err
		}
		r.IdentityProvider.MaxLoginAge = loginAge(maxAge)
		reply, err := setProvider(ctx, s, federation, r)
		return printChange(env.IO, reply, err)
	})
	provider.add(cmd)
	cmd.Flags().BoolVar(&provider.noSecret, "no-console-client-secret", false, "remove the secret of the console's client")
	cmd.MarkFlagsMutuallyExclusive("console-client-secret-file", "no-console-client-secret")
	addMaxLoginAge(cmd, &maxAge, "10m to 744h; only for user accounts")
	return requireFlags(addFederationFlag(cmd, &federation), "issuer", "client-id")
}

func newProviderRemoveCommand(env *cli.Env) *cobra.Command {
	var federation string
	cmd := authenticatedCommand(env, nil, &cobra.Command{
		Use: "remove", Short: "Remove the identity provider of a federation or of user accounts, and end their logins",
	}, func(ctx context.Context, s *cli.Servers, _ []string) error {
		reply, err := setProvider(ctx, s, federation, &iamv1.SetIdentityProviderRequest{})
		return printChange(env.IO, reply, err)
	})
	return addFederationFlag(cmd, &federation)
}

func addMaxLoginAge(cmd *cobra.Command, age *time.Duration, limits string) {
	cmd.Flags().DurationVar(age, "max-login-age", 0, "`DURATION` after which users must sign in again, "+limits+" (default: 12h)")
}

// loginAge converts the maximum age of logins for a request. It returns nil for 0, the default.
func loginAge(age time.Duration) *durationpb.Duration {
	if age == 0 {
		return nil
	}
	return durationpb.New(age)
}

// loginAgeText formats the maximum age of logins. It returns "" for the default.
func loginAgeText(age *durationpb.Duration) string {
	if age.AsDuration() == 0 {
		return ""
	}
	return age.AsDuration().String()
}

// providerFlags holds the flags that describe an identity provider.
type providerFlags struct {
	issuer      string
	clients     []string
	nameClaim   string
	groupsClaim string
	trustEmail  bool

	consoleClient string
	secretFile    string
	noSecret      bool
}

func (f *providerFlags) add(cmd *cobra.Command) {
	cmd.Flags().StringVar(&f.issuer, "issuer", "", "address of the OpenID Connect issuer, exactly as it names itself")
	cmd.Flags().StringSliceVar(&f.clients, "client-id", nil, "`IDS` of clients at the issuer whose ID tokens are accepted; \"pemba iam login\" uses the first")
	cmd.Flags().StringVar(&f.nameClaim, "name-claim", "",
		"`CLAIM` of ID tokens with the user's name (default: sub); email counts only if the issuer has verified it")
	cmd.Flags().StringVar(&f.groupsClaim, "groups-claim", "", "`CLAIM` with the user's groups, for \"pemba iam group-mapping\" (default: groups)")
	cmd.Flags().BoolVar(&f.trustEmail, "trust-email", false, "accept email addresses without the claim email_verified; only if users cannot choose theirs")
	cmd.Flags().StringVar(&f.consoleClient, "console-client-id", "",
		"`ID` of the client as which the web console signs people in (default: the first --client-id)")
	cmd.Flags().StringVar(&f.secretFile, "console-client-secret-file", "",
		"`FILE` with the secret of that client, - for standard input; the server stores it encrypted")
}

// request returns the request that sets the provider. The caller fills in the federation.
func (f *providerFlags) request(stdio *cli.IO) (*iamv1.SetIdentityProviderRequest, error) {
	r := &iamv1.SetIdentityProviderRequest{IdentityProvider: &iamv1.IdentityProvider{
		Issuer: f.issuer, ClientIds: f.clients, NameClaim: f.nameClaim, GroupsClaim: f.groupsClaim, TrustEmail: f.trustEmail, ConsoleClientId: f.consoleClient,
	}}
	if f.noSecret {
		// An empty secret removes the stored secret, whereas nil keeps it.
		r.ConsoleClientSecret = new(string)
	}
	if f.secretFile == "" {
		return r, nil
	}
	data, err := stdio.ReadFile(f.secretFile)
	if err != nil {
		return nil, fmt.Errorf("--console-client-secret-file: %w", err)
	}
	secret := strings.TrimSpace(string(data))
	if secret == "" {
		return nil, fmt.Errorf("--console-client-secret-file: %s is empty; omit the flag for a client without a secret", f.secretFile)
	}
	r.ConsoleClientSecret = &secret
	return r, nil
}

// setProvider sends r for the given federation. An empty federation stands for user accounts.
func setProvider(ctx context.Context, s *cli.Servers, federation string, r *iamv1.SetIdentityProviderRequest) (*iamv1.SetIdentityProviderResponse, error) {
	r.FederationId = federation
	return callMutation(ctx, s, "changing how users sign in", newAdmin, iamv1.AdminServiceClient.SetIdentityProvider, r)
}
