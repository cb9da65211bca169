package iamcmd

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/pemba-authz/pemba/client/failover"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/proto/apierr"
	iamv1 "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
)

// providerChangeHelp is the help text for commands that update an identity provider.
const providerChangeHelp = `Settings that you omit are unchanged, but a new issuer resets the clients, the claims and
--trust-email, and ends all logins. "--issuer none" removes the provider.`

func newProviderCommand(env *cli.Env) *cobra.Command {
	var provider providerFlags
	cmd := authenticatedCommand(env, nil, &cobra.Command{
		Use:   "provider",
		Short: "Print or change the identity provider of user accounts",
		Long: `Print the OpenID Connect issuer with which user accounts sign in, or change it with flags. It can
sign in as every user account of every organization. A federation has its own issuer.
` + providerChangeHelp,
		Example: "  pemba iam admin provider --issuer https://sso.example.com --client-id pemba --name-claim email",
	}, func(ctx context.Context, s *cli.Servers, _ []string) error {
		if provider.isChanged() || provider.cmd.Flags().Changed("max-login-age") {
			return provider.update(ctx, env.IO, s, "")
		}
		reply, err := providerOf(ctx, s, &iamv1.GetIdentityProviderRequest{})
		if err != nil {
			return err
		}
		return printMessages(env.IO, reply)
	})
	provider.addUpdate(cmd)
	addMaxLoginAge(cmd, &provider.maxAge, "10m to 744h")
	return cmd
}

func providerOf(ctx context.Context, s *cli.Servers, r *iamv1.GetIdentityProviderRequest) (*iamv1.GetIdentityProviderResponse, error) {
	reply, err := newAdmin(s).GetIdentityProvider(ctx, r)
	return reply, explainMissingIAM(err)
}

func addMaxLoginAge(cmd *cobra.Command, age *time.Duration, limits string) {
	cmd.Flags().DurationVar(age, "max-login-age", 0, "`DURATION` after which users must sign in again, "+limits+" (default: 12h)")
}

// loginAge converts a maximum login age to its protobuf form. It returns nil for 0, which selects the
// server's default.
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

	// maxAge is the maximum login age for user accounts. It does not apply to federations, which have their
	// own setting.
	maxAge time.Duration

	cmd *cobra.Command
}

func (f *providerFlags) add(cmd *cobra.Command) {
	f.cmd = cmd
	cmd.Flags().StringVar(&f.issuer, "issuer", "", "`URL` of the OpenID Connect issuer, exactly as it identifies itself")
	cmd.Flags().StringSliceVar(&f.clients, "client-id", nil, "`IDS` of clients at the issuer whose ID tokens are accepted; \"pemba iam login\" uses the first")
	cmd.Flags().StringVar(&f.nameClaim, "name-claim", "",
		"`CLAIM` of ID tokens with the user's name (default: sub); email counts only if the issuer has verified it")
	cmd.Flags().StringVar(&f.groupsClaim, "groups-claim", "", "`CLAIM` with the user's groups, for \"pemba iam group-mapping\" (default: groups)")
	cmd.Flags().BoolVar(&f.trustEmail, "trust-email", false, "accept email addresses without the claim email_verified; only if users cannot choose theirs")
	cmd.Flags().StringVar(&f.consoleClient, "console-client-id", "",
		"`ID` of the client that the web console uses for sign-in (default: the first --client-id)")
	cmd.Flags().StringVar(&f.secretFile, "console-client-secret-file", "",
		"`FILE` with the secret of that client, - for standard input; the server stores it encrypted")
}

// addUpdate adds the flags of a command that changes an existing provider.
func (f *providerFlags) addUpdate(cmd *cobra.Command) {
	f.add(cmd)
	cmd.Flags().BoolVar(&f.noSecret, "no-console-client-secret", false, "remove the secret of the console's client")
	cmd.MarkFlagsMutuallyExclusive("console-client-secret-file", "no-console-client-secret")
}

// isChanged reports whether the user set any of the flags that addUpdate defines.
func (f *providerFlags) isChanged() bool {
	return slices.ContainsFunc([]string{
		"issuer", "client-id", "name-claim", "groups-claim", "trust-email", "console-client-id", "console-client-secret-file", "no-console-client-secret",
	}, f.cmd.Flags().Changed)
}

// hasNoProvider reports whether err means that no identity provider is configured. It returns false if the
// federation itself does not exist.
func hasNoProvider(err error) bool {
	return failover.HasDetail(err, apierr.ResourceNotFound, apierr.ResourceIdentityProvider)
}

// update changes the identity provider of a federation. If federation is empty, it changes the identity
// provider for user accounts.
func (f *providerFlags) update(ctx context.Context, stdio *cli.IO, s *cli.Servers, federation string) error {
	current, err := providerOf(ctx, s, &iamv1.GetIdentityProviderRequest{FederationId: federation})
	if err != nil && (f.issuer == "" || !hasNoProvider(err)) {
		return err
	}
	r, err := f.request(stdio, current.GetIdentityProvider())
	if err != nil {
		return err
	}
	reply, err := setProvider(ctx, s, federation, r)
	return printChange(stdio, reply, err)
}

// request builds an update request from the current provider p and the flags. The provider may be nil, and is
// otherwise modified in place. The caller must set the request's federation ID.
func (f *providerFlags) request(stdio *cli.IO, p *iamv1.IdentityProvider) (*iamv1.SetIdentityProviderRequest, error) {
	switch {
	case f.issuer == "none":
		p = &iamv1.IdentityProvider{}
	case f.issuer != "" && f.issuer != p.GetIssuer():
		// Reset the other settings when the issuer changes. Options such as --trust-email may be unsafe for
		// the new issuer.
		p = &iamv1.IdentityProvider{Issuer: f.issuer, MaxLoginAge: p.GetMaxLoginAge()}
	}

	f.cmd.Flags().Visit(func(flag *pflag.Flag) {
		switch flag.Name {
		case "client-id":
			p.ClientIds = f.clients
		case "name-claim":
			p.NameClaim = f.nameClaim
		case "groups-claim":
			p.GroupsClaim = f.groupsClaim
		case "trust-email":
			p.TrustEmail = f.trustEmail
		case "console-client-id":
			p.ConsoleClientId = f.consoleClient
		case "max-login-age":
			p.MaxLoginAge = loginAge(f.maxAge)
		}
	})

	r := &iamv1.SetIdentityProviderRequest{IdentityProvider: p}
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

// setProvider sends r to set the identity provider of a federation. If federation is empty, it sets the
// identity provider for user accounts.
func setProvider(ctx context.Context, s *cli.Servers, federation string, r *iamv1.SetIdentityProviderRequest) (*iamv1.SetIdentityProviderResponse, error) {
	r.FederationId = federation
	return callMutation(ctx, s, "changing how users sign in", newAdmin, iamv1.AdminServiceClient.SetIdentityProvider, r)
}
