package server

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/pemba-authz/pemba/api/console"
	"github.com/pemba-authz/pemba/api/guard"
	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/iam/oidc"
	"github.com/pemba-authz/pemba/proto/apierr"
)

// OIDCConfig names the OpenID Connect issuer whose ID tokens clients may send in place of keys. With the zero
// value, ID tokens are not accepted. Config.KeysFile defines the privileges of each token.
type OIDCConfig struct {
	// Issuer is the URL of the issuer. It may have a private address. With JWKSURL, it can be any text, but
	// signing in to the console still needs OpenID Connect discovery at this URL.
	Issuer string

	// JWKSURL is the URL of the issuer's keys. By default, it comes from OpenID Connect discovery.
	JWKSURL string

	// AllowPlaintext lets Issuer and JWKSURL use plain HTTP on a host other than loopback.
	AllowPlaintext bool

	// AllowMissingAudience accepts a token without an audience if it was issued to an accepted client.
	AllowMissingAudience bool

	// Audience must be one of the token's audiences. It is also the OAuth client ID with which people
	// sign in to the console.
	Audience string

	// ClientIDs lists the OAuth client IDs to which a token may have been issued. Audience is always
	// accepted as a client ID.
	ClientIDs []string

	// ClientSecretFile names a file with the OAuth client secret that the console uses. By default, the
	// console is a public client without a secret.
	ClientSecretFile string

	// NameClaim is the claim that names a caller in the audit trail, such as "email". By default, the token's
	// subject is the name. If the claim is missing, unverified or not a string, the caller is named
	// "oidc-sub:SUBJECT".
	NameClaim string
}

// displayNameClaims lists the standard claims that hold a person's name. They are not unique, and users can often edit them.
var displayNameClaims = []string{"name", "given_name", "middle_name", "family_name", "nickname"}

// maxTokenBytes returns the size of the largest ID token that clients may send.
func (c *OIDCConfig) maxTokenBytes() int {
	if c.Issuer == "" {
		return 0
	}
	return oidc.MaxToken
}

func (c *OIDCConfig) validate(keysFile string) error {
	if c.Issuer == "" && c.Audience == "" {
		if len(c.ClientIDs) > 0 {
			return errors.New("--oidc-client-ids requires --oidc-issuer and --oidc-audience")
		}
		if c.ClientSecretFile+c.NameClaim+c.JWKSURL != "" || c.AllowPlaintext || c.AllowMissingAudience {
			return errors.New("the other --oidc-* settings require --oidc-issuer and --oidc-audience")
		}
		return nil
	}
	if slices.Contains(c.ClientIDs, "") {
		return errors.New("--oidc-client-ids: a client ID is empty")
	}
	if c.Issuer == "" || c.Audience == "" {
		return errors.New("--oidc-issuer and --oidc-audience must be used together")
	}
	if keysFile == "" {
		return errors.New(`--oidc-issuer requires --keys-file, whose lines "oidc:CLAIM=VALUE scopes=..." say who may do what`)
	}
	if slices.Contains(displayNameClaims, c.NameClaim) {
		return fmt.Errorf("--oidc-name-claim %s: several people can have the same value; use a unique claim, such as email", c.NameClaim)
	}
	if err := c.trustedIssuer().Validate("--oidc-issuer", "--oidc-jwks-url", "--oidc-allow-plaintext"); err != nil {
		return err
	}
	_, err := c.consoleClient()
	return err
}

// clients returns the accepted client IDs.
func (c *OIDCConfig) clients() []string { return append([]string{c.Audience}, c.ClientIDs...) }

func (c *OIDCConfig) trustedIssuer() *oidc.TrustedIssuer {
	issuer := &oidc.TrustedIssuer{Issuer: c.Issuer, KeySetURL: c.JWKSURL, AllowPlaintext: c.AllowPlaintext, Audience: c.Audience}
	if c.AllowMissingAudience {
		issuer.ClientsWithoutAudience = c.clients()
	}
	return issuer
}

// consoleClient returns the OAuth client of the console. It reads the file with the secret.
func (c *OIDCConfig) consoleClient() (oidc.Client, error) {
	if c.ClientSecretFile == "" {
		return oidc.Client{ID: c.Audience}, nil
	}
	text, err := os.ReadFile(c.ClientSecretFile)
	if err != nil {
		return oidc.Client{}, fmt.Errorf("--oidc-client-secret-file: %w", err)
	}
	secret := strings.TrimSpace(string(text))
	if secret == "" {
		return oidc.Client{}, fmt.Errorf("--oidc-client-secret-file: %s is empty", c.ClientSecretFile)
	}
	return oidc.Client{ID: c.Audience, Secret: secret}, nil
}

// callerName returns the name of an ID token's caller, and the prefix to put before it. If the name claim is
// missing, it falls back to the token's subject. The fallback has a different prefix, because one user's
// subject could equal another user's name.
func (c *OIDCConfig) callerName(claims *oidc.Claims) (prefix, name string) {
	if c.NameClaim == "" {
		return "oidc:", claims.Subject
	}
	value, err := claims.Lookup(c.NameClaim)
	name, _ = value.(string) // A value that is not a string counts as missing.
	if err != nil || name == "" {
		return "oidc-sub:", claims.Subject
	}
	return "oidc:", name
}

// idTokens verifies ID tokens. Verification takes much longer than a permission check, so valid
// tokens are cached. The whole cache is discarded when it is full or older than verifyAfter.
type idTokens struct {
	config   OIDCConfig
	clients  []string // accepted client IDs, including the audience
	issuer   *oidc.TrustedIssuer
	verifier *oidc.Verifier
	log      *slog.Logger
	// now returns the current time for checking whether tokens have expired.
	now func() time.Time

	// mu guards the fields below.
	mu sync.RWMutex
	// valid caches the claims of verified tokens, keyed by token.
	valid map[string]*oidc.Claims
	// size is the total length of the cached tokens, in bytes.
	size int
	// emptiedAt is when the cache was last emptied.
	emptiedAt time.Time
}

const (
	// verifyAfter is how long the cache is used before all tokens must be verified again.
	verifyAfter = time.Minute
	// maxCachedTokens and maxCachedTokenBytes limit the number and the total length of cached tokens.
	maxCachedTokens     = 4096
	maxCachedTokenBytes = 16 << 20
)

// newIDTokens returns a verifier for the issuer of c, or nil if c has no issuer. For maxWaitingBytes, see oidc.Config.
func newIDTokens(log *slog.Logger, c OIDCConfig, maxWaitingBytes int64) *idTokens {
	if c.Issuer == "" {
		return nil
	}
	t := &idTokens{config: c, clients: c.clients(), issuer: c.trustedIssuer(), log: log, now: time.Now}
	t.verifier = t.issuer.NewVerifier(oidc.Config{
		ClientAsSubject: true,
		MaxWaitingBytes: maxWaitingBytes,
		Log:             log,
		TokenTime:       func() time.Time { return t.now() },
	})
	return t
}

// registerSignIn lets people sign in to the console at the issuer.
func (t *idTokens) registerSignIn(server *guard.Server) error {
	client, err := t.config.consoleClient()
	if err != nil {
		return err
	}
	signIn := &console.SignIn{Issuer: t.config.Issuer, Verifier: t.verifier, Client: client, Log: t.log}
	signIn.Register(server)
	return nil
}

// verify verifies token and returns its claims. The claims are shared and must not be modified.
func (t *idTokens) verify(ctx context.Context, token string) (*oidc.Claims, error) {
	now := time.Now()
	t.mu.RLock()
	claims := t.valid[token]
	isFresh := now.Sub(t.emptiedAt) < verifyAfter
	t.mu.RUnlock()
	if claims != nil && isFresh && t.now().Before(claims.Expiry) {
		return claims, nil
	}

	claims, err := t.issuer.Verify(ctx, t.verifier.ForRequest(guard.UnchargedBytes(ctx)), token)
	if rejected, ok := errors.AsType[*oidc.Error](err); ok {
		if !rejected.IsSigned {
			// Anybody can send an unsigned token, so the error gives no details.
			return nil, invalidIDToken(errors.New("the issuer has not signed it"))
		}
		return nil, invalidIDToken(rejected.Err)
	}
	if err != nil {
		return nil, &authz.Error{Reason: apierr.IssuerUnavailable, Message: "the keys of the OpenID issuer are not available", Fix: "try again later", Err: err}
	}

	t.mu.Lock()
	defer t.mu.Unlock()
	if now.Sub(t.emptiedAt) >= verifyAfter || len(t.valid) >= maxCachedTokens || t.size >= maxCachedTokenBytes {
		t.valid = map[string]*oidc.Claims{}
		t.size = 0
		t.emptiedAt = now
	}
	t.valid[token] = claims
	t.size += len(token)
	return claims, nil
}

func invalidIDToken(why error) *authz.Error {
	return &authz.Error{
		Reason:  apierr.InvalidIDToken,
		Message: "the ID token is not valid on this server: " + why.Error(),
		Fix:     "get a new one from the server's issuer, for its audience",
	}
}
