// Package oidc verifies ID tokens of OpenID Connect issuers (OpenID Connect Core 1.0).
//
// Users of a server can enter the URLs of issuers. The server must not be misused to reach
// addresses behind its firewall: see dialer.go.
package oidc

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"
)

// algorithms are the signature algorithms that are accepted: asymmetric ones only.
var algorithms = []jose.SignatureAlgorithm{
	jose.RS256, jose.RS384, jose.RS512, jose.PS256, jose.PS384, jose.PS512, jose.ES256, jose.ES384, jose.ES512, jose.EdDSA,
}

// MaxToken is the size of the largest token in bytes: enough for 1,000 groups with names of 90 bytes.
const MaxToken = 128 << 10

// Error says why a token is rejected.
type Error struct {
	// IsSigned says that the signature is valid. Otherwise the reason is for logs only:
	// the sender of the token may be anybody.
	IsSigned bool
	Err      error
}

func (e *Error) Error() string { return "ID token: " + e.Err.Error() }
func (e *Error) Unwrap() error { return e.Err }

// Verifier verifies tokens and caches the keys of issuers. It is safe for concurrent use.
type Verifier struct {
	now  func() time.Time
	keys *keyCache

	clientAsSubject bool
}

// Config configures a Verifier. The zero value is the default.
type Config struct {
	// AllowHosts are issuers that may have any address and may use HTTP, as for one in the same
	// network: HOST:PORT, or HOST for all ports.
	AllowHosts []string

	// AnyAddress lets all issuers have private addresses, because users cannot name them.
	AnyAddress bool

	// ClientAsSubject gives a token without a subject that of its client. Some issuers omit it for
	// client credentials.
	ClientAsSubject bool

	// Now is the clock; nil = time.Now.
	Now func() time.Time
}

// New returns a Verifier.
func New(c Config) *Verifier {
	if c.Now == nil {
		c.Now = time.Now
	}
	return &Verifier{now: c.Now, keys: newKeyCache(newClient(c.AllowHosts, c.AnyAddress), c.AllowHosts, c.Now), clientAsSubject: c.ClientAsSubject}
}

// Verify returns the claims of a token if the issuer has signed it for one of the
// audiences and it is valid now. A rejected token is an *Error. Other errors mean that
// the keys of the issuer are not available.
func (v *Verifier) Verify(ctx context.Context, issuer string, audiences []string, token string) (*Claims, error) {
	return v.verify(ctx, source{url: issuer}, issuer, audiences, token)
}

// VerifyWithKeys is like Verify for an issuer whose key set is at a known URL. Nothing is
// fetched from the issuer's own URL, which may be unreachable.
func (v *Verifier) VerifyWithKeys(ctx context.Context, issuer, keySetURL string, audiences []string, token string) (*Claims, error) {
	return v.verify(ctx, source{url: keySetURL, isKeySet: true}, issuer, audiences, token)
}

func (v *Verifier) verify(ctx context.Context, from source, issuer string, audiences []string, token string) (*Claims, error) {
	if len(token) > MaxToken {
		return nil, &Error{Err: fmt.Errorf("it has %d bytes, at most %d are allowed", len(token), MaxToken)}
	}
	t, err := jwt.ParseSigned(token, algorithms)
	if err != nil {
		return nil, &Error{Err: err}
	}
	key, err := v.keys.find(ctx, from, t.Headers[0].KeyID, t.Headers[0].Algorithm)
	if err != nil {
		return nil, err
	}
	var standard jwt.Claims
	var payload json.RawMessage
	c := &Claims{}
	if err := t.Claims(key, &standard, &c.all, &payload); err != nil {
		return nil, &Error{Err: err}
	}
	if name := c.ClientClaim(); v.clientAsSubject && standard.Subject == "" && name != "" {
		standard.Subject, _ = c.all[name].(string)
	}
	if err := v.check(&standard, issuer, audiences); err != nil {
		return nil, &Error{IsSigned: true, Err: err}
	}
	c.Subject, c.Audience, c.Expiry = standard.Subject, standard.Audience, standard.Expiry.Time()
	c.Digest = sha256.Sum256(payload)
	return c, nil
}

// UnverifiedIssuer returns the issuer that a token names, "" if it is not a token. Anybody
// can name any issuer: use it only to select what to verify the token with.
func UnverifiedIssuer(token string) string {
	if len(token) > MaxToken {
		return ""
	}
	t, err := jwt.ParseSigned(token, algorithms)
	if err != nil {
		return ""
	}
	var c jwt.Claims
	if t.UnsafeClaimsWithoutVerification(&c) != nil {
		return ""
	}
	return c.Issuer
}

// CheckURL returns an error if the URL of an issuer or of its keys is not allowed. It does
// not connect.
func (v *Verifier) CheckURL(url string) error {
	r, err := http.NewRequest(http.MethodGet, url, nil)
	if err != nil {
		return err
	}
	return checkURL(r, v.keys.allowed)
}

// check verifies the claims of a signed token (OpenID Connect Core 1.0, 3.1.3.7).
func (v *Verifier) check(c *jwt.Claims, issuer string, audiences []string) error {
	switch {
	case c.Issuer != issuer:
		return fmt.Errorf("its issuer is %q, expected %q", c.Issuer, issuer)
	case !slices.ContainsFunc(audiences, c.Audience.Contains):
		return fmt.Errorf("its audience is %q, expected one of %q", c.Audience, audiences)
	case c.Subject == "":
		return errors.New("it has no subject")
	case c.Expiry == nil:
		return errors.New("it has no expiry")
	}
	err := c.ValidateWithLeeway(jwt.Expected{Time: v.now()}, leeway)
	switch {
	case errors.Is(err, jwt.ErrExpired):
		return errors.New("it has expired")
	case err != nil:
		return errors.New("it is not valid yet; compare the clocks of its issuer and of this server")
	}
	return nil
}

// leeway is how much the clocks of issuers may differ from this one.
const leeway = time.Minute
