package iam

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/url"
	"strings"
	"time"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/iam/oidc"
	"github.com/pemba-authz/pemba/proto/apierr"
)

// consoleLoginAge is the maximum lifetime of a login to the web console.
const consoleLoginAge = time.Hour

// consoleClient returns the OAuth client ID that the web console uses with this provider.
func (p *Provider) consoleClient() string {
	if p.ConsoleClientID != "" || len(p.ClientIDs) == 0 {
		return p.ConsoleClientID
	}
	return p.ClientIDs[0]
}

// secretContext returns the encryption context for the console's client secret. The context includes the
// federation, issuer and client ID, so the secret cannot be decrypted if any of them changes.
func (p *Provider) secretContext(federationID string) string {
	return fmt.Sprintf("client secret %q %q %q", federationID, p.Issuer, p.consoleClient())
}

// setConsoleSecret sets p.SealedSecret when p replaces an existing provider. If p has no new secret, it
// inherits the old secret, but only if the issuer and client are unchanged. Otherwise a caller could steal
// the secret by switching to an issuer that they control.
func (c *change) setConsoleSecret(federationID string, p, old *Provider) error {
	p.SealedSecret = nil
	switch secret := p.ConsoleSecret; {
	case secret == nil && p.secretContext(federationID) == old.secretContext(federationID):
		p.SealedSecret = old.SealedSecret
	case secret != nil && *secret != "":
		key, err := c.dataKey()
		if err != nil {
			return err
		}
		p.SealedSecret = key.Seal([]byte(*secret), p.secretContext(federationID))
	}
	return nil
}

// consoleClientAt returns the OAuth client of the web console, with its decrypted secret.
func (s *Service) consoleClientAt(v *authz.ReservedView, federationID string, p *Provider) (oidc.Client, error) {
	client := oidc.Client{ID: p.consoleClient()}
	if p.SealedSecret == nil {
		return client, nil
	}
	key, err := s.dataKey(v)
	if err != nil {
		return client, err
	}
	if key != nil {
		if secret, err := key.Open(p.SealedSecret, p.secretContext(federationID)); err == nil {
			client.Secret = string(secret)
			return client, nil
		}
	}
	return client, detailedError(apierr.InvalidState, apierr.Case("client_secret_lost"),
		"the client secret was encrypted with a master key that has been given up",
		"have an administrator set it again")
}

// ConsoleSignIn holds what a browser needs to start signing in at an identity provider.
type ConsoleSignIn struct {
	AuthURL  string
	ClientID string
	Scopes   []string
}

// maxLoggedError limits the length of an issuer's error in the log, in bytes.
const maxLoggedError = 1 << 10

// ConsoleSignIn fetches the configuration of a provider's issuer and returns the parameters
// for signing in. Callers are not authenticated, so the cause of a failure is only logged and
// not returned.
func (s *Service) ConsoleSignIn(ctx context.Context, p *Provider) (*ConsoleSignIn, error) {
	m, err := s.issuersOf(p.OrganizationID).Metadata(ctx, p.Issuer)
	if err != nil {
		if s.signInLog.Admit() == nil {
			s.config.Log.Info("identity provider is not available", "error", shortText(err.Error(), maxLoggedError))
		}
		return nil, newError(apierr.IdentityProviderUnreachable, "the server cannot read the configuration of the identity provider",
			"try again in a minute; the server's log has the reason")
	}
	return &ConsoleSignIn{AuthURL: m.AuthURL, ClientID: p.consoleClient(), Scopes: m.DefaultScopes()}, nil
}

// Code is an OAuth authorization code, together with the values needed to redeem it.
type Code = oidc.Code

// CodeError describes why an authorization code could not be redeemed. Log the reason, but do not return it
// to the sender of the code, who is not authenticated.
type CodeError struct{ error }

// Redeem exchanges an authorization code that the web console has received for an IAM token.
// The token is for a user of the given federation, or for a user account if federationID is
// empty. The login lasts at most an hour and has no refresh token.
//
// The authorization request must have used its PKCE code challenge as its nonce. Redeem
// returns a *CodeError if the issuer does not accept the code, and an *IDTokenError if the
// issuer's ID token is rejected.
func (s *Service) Redeem(ctx context.Context, call *Call, federationID string, code Code) (*Session, error) {
	call.kind = loginEvent
	call.audience = federationID
	if federationID != "" && !idPattern.MatchString(federationID) {
		return nil, unknownAudience(federationID)
	}
	if err := checkRedirectURI(code.RedirectURI, federationID); err != nil {
		return nil, err
	}
	if err := s.redemptions.Admit(call.Address, federationID); err != nil {
		return nil, err
	}
	p, client, err := s.codeRecipient(ctx, federationID)
	if err != nil {
		return nil, err
	}
	idToken, accessToken, err := s.issuersOf(p.OrganizationID).Redeem(ctx, p.Issuer, client, code)
	if errors.Is(err, oidc.ErrTooManyWaiters) {
		return nil, issuerBusy()
	}
	if err != nil {
		s.reportUse(TokenCreated, idTokenCredential, "", "", &IDTokenError{Err: err})
		return nil, &CodeError{err}
	}
	call.AccessToken = accessToken
	call.codeVerifier = code.Verifier
	return s.login(ctx, call, federationID, idToken)
}

// codeRecipient returns the provider and the OAuth client to use for redeeming a federation's authorization
// codes.
func (s *Service) codeRecipient(ctx context.Context, federationID string) (*Provider, oidc.Client, error) {
	v, err := s.view(ctx, authz.Consistency{Mode: authz.Latest})
	if err != nil {
		return nil, oidc.Client{}, err
	}
	p, err := providerAt(v, federationID)
	if err != nil || !p.isSet() {
		return nil, oidc.Client{}, orElse(err, unknownAudience(federationID))
	}
	client, err := s.consoleClientAt(v, federationID, &p)
	return &p, client, err
}

// checkRedirectURI rejects a URI that is not the console's callback for the federation. Every
// federation has its own callback, so that one issuer cannot obtain the authorization codes
// of another (RFC 9700, section 4.4.2.2).
func checkRedirectURI(uri, federationID string) error {
	path := "/console/callback/" + cmp.Or(federationID, "users")
	if u, err := url.Parse(uri); err != nil || u.Host == "" || u.RawQuery != "" || u.Fragment != "" || !strings.HasSuffix(u.Path, path) {
		return invalid("redirect_uri", "", "the redirect URI is not that of the console", "use the address of the server, followed by "+path)
	}
	return nil
}
