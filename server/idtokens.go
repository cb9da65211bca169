package server

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/url"
	"slices"
	"sync"
	"time"

	"github.com/pemba-authz/pemba/internal/apierr"
	"github.com/pemba-authz/pemba/internal/authz"
	"github.com/pemba-authz/pemba/internal/oidc"
	"github.com/pemba-authz/pemba/internal/system"
)

// OIDCConfig names the OpenID Connect issuer whose ID tokens clients may send in place of keys.
// With the zero value, there is none. Config.KeysFile says what a token allows.
type OIDCConfig struct {
	// Issuer is the URL of the issuer. It may have a private address.
	Issuer string

	// Audience must be one of the token's audiences.
	Audience string

	// Clients are the IDs of the clients to which tokens may have been issued, besides Audience.
	Clients []string
}

// maxTokenBytes returns the size of the largest ID token that clients may send.
func (c *OIDCConfig) maxTokenBytes() int {
	if c.Issuer == "" {
		return 0
	}
	return oidc.MaxToken
}

func (c *OIDCConfig) validate(keysFile string) error {
	if c.Issuer == "" && c.Audience == "" {
		if len(c.Clients) > 0 {
			return errors.New("--oidc-clients requires --oidc-issuer and --oidc-audience")
		}
		return nil
	}
	if slices.Contains(c.Clients, "") {
		return errors.New("--oidc-clients: a client ID is empty")
	}
	if c.Issuer == "" || c.Audience == "" {
		return errors.New("--oidc-issuer and --oidc-audience must be used together")
	}
	if keysFile == "" {
		return errors.New(`--oidc-issuer requires --keys-file, whose lines "oidc:CLAIM=VALUE may=..." say who may do what`)
	}
	u, err := url.Parse(c.Issuer)
	if err != nil || u.Host == "" || u.Scheme != "https" && !(u.Scheme == "http" && system.IsLoopback(u.Hostname())) {
		return fmt.Errorf("--oidc-issuer %q: expected an https URL, for example https://login.example.com", c.Issuer)
	}
	return nil
}

// idTokens verifies ID tokens. Because that takes many times as long as a check, a valid token is not
// verified again for verifyAfter.
type idTokens struct {
	config   OIDCConfig
	clients  []string // accepted ones, with the audience
	verifier *oidc.Verifier
	log      *slog.Logger

	mu     sync.RWMutex
	valid  map[string]*oidc.Claims // guarded by mu; verified tokens
	size   int                     // guarded by mu; bytes of the tokens in valid
	since  time.Time               // guarded by mu; when valid was empty
	warned time.Time               // guarded by mu; when the log last said that tokens cannot be verified
}

const (
	verifyAfter         = time.Minute
	maxCachedTokens     = 4096        // tokens
	maxCachedTokenBytes = 16 << 20    // bytes of these
	warnInterval        = time.Minute // between log lines about tokens that cannot be verified: anybody can send some
)

// newIDTokens returns nil if there is no issuer.
func newIDTokens(log *slog.Logger, c OIDCConfig) *idTokens {
	if c.Issuer == "" {
		return nil
	}
	config := oidc.Config{AnyAddress: true, ClientAsSubject: true} // operators choose this issuer
	if u, err := url.Parse(c.Issuer); err == nil && u.Scheme == "http" {
		config.AllowHosts = []string{u.Hostname()} // this machine
	}
	return &idTokens{config: c, clients: append([]string{c.Audience}, c.Clients...), verifier: oidc.New(config), log: log}
}

// verify returns the claims of a valid token. Do not change them.
func (t *idTokens) verify(ctx context.Context, token string) (*oidc.Claims, error) {
	now := time.Now()
	t.mu.RLock()
	claims, isFresh := t.valid[token], now.Sub(t.since) < verifyAfter
	t.mu.RUnlock()
	if claims != nil && isFresh && now.Before(claims.Expiry) {
		return claims, nil
	}
	claims, err := t.verifier.Verify(ctx, t.config.Issuer, []string{t.config.Audience}, token)
	if rejected := (*oidc.Error)(nil); errors.As(err, &rejected) {
		if !rejected.IsSigned { // anybody can have sent it
			return nil, invalidIDToken(errors.New("the issuer has not signed it"))
		}
		return nil, invalidIDToken(rejected.Err)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if err != nil {
		if now.Sub(t.warned) >= warnInterval {
			t.warned = now
			t.log.Warn("ID tokens cannot be verified", "issuer", t.config.Issuer, "err", err)
		}
		return nil, &authz.Error{Reason: apierr.IssuerUnavailable, Message: "the keys of the OpenID issuer are not available", Fix: "try again later", Err: err}
	}
	if now.Sub(t.since) >= verifyAfter || len(t.valid) >= maxCachedTokens || t.size >= maxCachedTokenBytes {
		t.valid, t.size, t.since = map[string]*oidc.Claims{}, 0, now
	}
	t.valid[token] = claims
	t.size += len(token)
	return claims, nil
}

func invalidIDToken(why error) *authz.Error {
	return &authz.Error{Reason: apierr.InvalidIDToken, Message: "the ID token is not valid on this server: " + why.Error(),
		Fix: "get a new one from the server's issuer, for its audience"}
}
