package iamcmd

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"
	iampb "github.com/yandex-cloud/go-genproto/yandex/cloud/iam/v1"
	"golang.org/x/oauth2"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/iam/oidc"
	iamv1 "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
)

const (
	// signInTimeout is how long the person has to sign in.
	signInTimeout = 10 * time.Minute
	// issuerTimeout limits one request to the issuer.
	issuerTimeout = 20 * time.Second
)

var errSignInTimeout = fmt.Errorf("no sign-in within %s; try again", signInTimeout)

// loginOptions holds the flags of "pemba iam login".
type loginOptions struct {
	federation   string
	device       bool
	clientSecret string
	callbackPort uint16
	scopes       []string
	identity     identityOptions
}

func newLoginCommand(env *cli.Env) *cobra.Command {
	o := &loginOptions{}
	cmd := &cobra.Command{
		Use:   "login",
		Short: "Sign in as a user; other \"pemba iam\" commands then act as that user",
		Long: `Sign in with the identity provider of a federation or of user accounts. The command prints
a URL to open in a browser on this machine. On a machine without a browser, use --device.
The login is stored in a file that only you can read. It lasts until you run
"pemba iam logout" or it reaches its maximum age, 12 hours by default.`,
		Example: "  pemba iam login --federation bpf0123456789abcdefg",
		Args:    cli.ExactArgs(0),
	}
	env.AddConnectionFlags(cmd)
	env.CredentialFlags.AddTLSFlags(cmd)
	o.identity.addLogin(cmd)
	cmd.RunE = env.WithServers(func(ctx context.Context, s *cli.Servers, _ []string) error {
		return runLogin(ctx, env, s, o)
	})
	cmd.Flags().StringVar(&o.federation, "federation", "", "ID of your `FEDERATION`; names work only after you have signed in (default: user accounts)")
	cmd.Flags().BoolVar(&o.device, "device", false, "sign in with a browser on another device")
	cmd.Flags().StringVar(&o.clientSecret, "client-secret", "",
		"client `SECRET`, for issuers that require one for native apps, such as Google; prefer the environment variable")
	cmd.Flags().Uint16Var(&o.callbackPort, "callback-port", 0,
		"`PORT` of the redirect URI http://127.0.0.1:PORT/callback, for issuers that require a fixed one (default: a free port)")
	cmd.Flags().StringSliceVar(&o.scopes, "oidc-scopes", nil, "`SCOPES` to request besides openid (default: email, profile, and groups if the issuer offers it)")
	cli.FromEnv(cmd, "client-secret", "callback-port")
	return cmd
}

func newLogoutCommand(env *cli.Env) *cobra.Command {
	cmd := &cobra.Command{Use: "logout", Short: "Revoke the login created by \"pemba iam login\"", Args: cli.ExactArgs(0)}
	env.AddConnectionFlags(cmd)
	env.CredentialFlags.AddTLSFlags(cmd)
	id := &identityOptions{}
	id.addLogin(cmd)
	cmd.RunE = env.WithServers(func(ctx context.Context, s *cli.Servers, _ []string) error {
		l, err := id.readLogin(s)
		if err != nil {
			return err
		}
		created, err := refreshLogin(ctx, env, s, l)
		if err == nil {
			_, err = callMutation(withIAMToken(ctx, created.GetIamToken()), s, "revoking the login",
				iampb.NewRefreshTokenServiceClient, iampb.RefreshTokenServiceClient.Revoke,
				&iampb.RevokeRefreshTokenRequest{Filter: &iampb.RevokeRefreshTokenRequest_RefreshToken{RefreshToken: l.RefreshToken}})
		}
		// The error invalid_grant means that the login has already ended.
		var rejected *tokenError
		hasEnded := errors.As(err, &rejected) && rejected.Code == "invalid_grant"
		if err != nil && !hasEnded {
			return fmt.Errorf("the login is still valid: %w", err)
		}
		return l.remove()
	})
	return cmd
}

// runLogin signs a person in at the identity provider, exchanges the resulting ID token for a pemba refresh
// token, and stores the refresh token in the login file.
func runLogin(ctx context.Context, env *cli.Env, servers *cli.Servers, options *loginOptions) error {
	if err := env.CheckTransport("ID token", servers.Addrs); err != nil {
		return err
	}
	file, err := options.identity.loginPath()
	if err != nil {
		return err
	}

	// Find the identity provider and its endpoints.
	found, err := providerOf(ctx, servers, &iamv1.GetIdentityProviderRequest{FederationId: options.federation})
	if err != nil {
		return err
	}
	provider := found.GetIdentityProvider()
	client := &http.Client{Timeout: issuerTimeout}
	issuer, err := oidc.Discover(ctx, client, provider.GetIssuer())
	if err != nil {
		return fmt.Errorf("issuer %s: %w", provider.GetIssuer(), err)
	}
	endpoint := oauth2.Endpoint{AuthURL: issuer.AuthURL, TokenURL: issuer.TokenURL, DeviceAuthURL: issuer.DeviceAuthURL, AuthStyle: oauth2.AuthStyleInParams}
	config := &oauth2.Config{ClientID: provider.GetClientIds()[0], ClientSecret: options.clientSecret, Endpoint: endpoint, Scopes: options.scopesAt(issuer)}

	// Let the person sign in.
	signInCtx, cancel := context.WithTimeoutCause(context.WithValue(ctx, oauth2.HTTPClient, client), signInTimeout, errSignInTimeout)
	defer cancel()
	var token *oauth2.Token
	if options.device {
		token, err = signInWithDevice(signInCtx, env.IO, config)
	} else {
		token, err = signInWithBrowser(signInCtx, env.IO, config, options.callbackPort)
	}
	if err != nil {
		return fmt.Errorf("sign in at %s: %w", provider.GetIssuer(), err)
	}

	// Exchange the ID token for a refresh token, and store that token.
	idToken, _ := token.Extra("id_token").(string)
	form := url.Values{
		"grant_type":         {"urn:ietf:params:oauth:grant-type:token-exchange"},
		"subject_token":      {idToken},
		"subject_token_type": {"urn:ietf:params:oauth:token-type:id_token"},
		// The server needs the access token for claims that only the issuer's UserInfo endpoint returns.
		"access_token": {token.AccessToken},
	}
	if options.federation != "" {
		form.Set("audience", options.federation)
	}
	reply, err := requestToken(ctx, env, servers, form)
	if err != nil {
		return err
	}

	l := &login{file: file, Servers: servers.Addrs, RefreshToken: reply.RefreshToken}
	if err := l.write(); err != nil {
		return err
	}

	if _, err := fmt.Fprintln(env.Err, "You are signed in."); err != nil {
		return err
	}
	for _, name := range []string{cli.EnvName("iam-key-file"), cli.EnvName("iam-token")} {
		if os.Getenv(name) != "" {
			fmt.Fprintf(env.Err, "%s is set, so commands do not use this login; unset it to act as this user.\n", name)
		}
	}
	return nil
}

// scopesAt returns the OAuth scopes to request from the issuer.
func (o *loginOptions) scopesAt(issuer oidc.Metadata) []string {
	if o.scopes != nil {
		return append([]string{"openid"}, o.scopes...)
	}
	return issuer.DefaultScopes()
}

// signInWithBrowser runs the authorization code flow with PKCE (RFC 7636). The issuer redirects the
// browser to a loopback port of this process (RFC 8252, section 7.3).
func signInWithBrowser(ctx context.Context, stdio *cli.IO, config *oauth2.Config, port uint16) (*oauth2.Token, error) {
	listener, err := net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d", port))
	if err != nil {
		return nil, fmt.Errorf("%w; use another --callback-port, or --device", err)
	}
	config.RedirectURL = "http://" + listener.Addr().String() + "/callback"

	verifier := oauth2.GenerateVerifier()
	state := rand.Text()
	responses := make(chan url.Values, 1)
	mux := http.NewServeMux()
	mux.HandleFunc("GET /callback", func(w http.ResponseWriter, r *http.Request) {
		// A request with a different state parameter does not belong to this sign-in.
		if r.URL.Query().Get("state") != state {
			http.Error(w, "This address is only for the identity provider.", http.StatusBadRequest)
			return
		}
		// Keep only the first response.
		select {
		case responses <- r.URL.Query():
		default:
		}
		fmt.Fprintln(w, "Close this page and return to the terminal.")
	})

	server := &http.Server{Handler: mux, ReadHeaderTimeout: issuerTimeout}
	go func() { _ = server.Serve(listener) }()
	defer func() {
		shutdownCtx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		// Shutdown, unlike Close, lets the browser receive the final page.
		_ = server.Shutdown(shutdownCtx)
	}()

	// The server rejects an ID token that was already used for a login, so send a nonce to make the token
	// unique.
	nonce := oauth2.SetAuthURLParam("nonce", rand.Text())
	fmt.Fprintf(stdio.Err, "Open this page to sign in:\n%s\n", config.AuthCodeURL(state, oauth2.S256ChallengeOption(verifier), nonce))

	select {
	case response := <-responses:
		if code := response.Get("code"); code != "" {
			return config.Exchange(ctx, code, oauth2.VerifierOption(verifier))
		}
		return nil, errors.New(strings.TrimSuffix("rejected: "+response.Get("error")+": "+response.Get("error_description"), ": "))
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
}

// signInWithDevice runs the device authorization flow (RFC 8628).
func signInWithDevice(ctx context.Context, stdio *cli.IO, config *oauth2.Config) (*oauth2.Token, error) {
	if config.Endpoint.DeviceAuthURL == "" {
		return nil, errors.New("it does not support the device flow; sign in without --device")
	}
	// RFC 8628, section 3.1, requires the client secret, but DeviceAuth does not send it.
	var secret []oauth2.AuthCodeOption
	if config.ClientSecret != "" {
		secret = append(secret, oauth2.SetAuthURLParam("client_secret", config.ClientSecret))
	}
	device, err := config.DeviceAuth(ctx, secret...)
	if err != nil {
		return nil, err
	}
	fmt.Fprintf(stdio.Err, "Open %s on any device and enter the code %s\n", device.VerificationURI, device.UserCode)
	token, err := config.DeviceAccessToken(ctx, device)
	// If the code has expired, say so instead of reporting a timeout.
	if err != nil && !device.Expiry.IsZero() && !time.Now().Before(device.Expiry) {
		return nil, errors.New("the code expired before it was entered; try again")
	}
	return token, err
}
