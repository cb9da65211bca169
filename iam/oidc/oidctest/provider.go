// Package oidctest runs an OpenID Connect issuer inside a test.
// This package is not part of the supported API and may change in any version.
package oidctest

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"
)

// Provider is a test issuer that supports the authorization code flow with PKCE, and the device flow. It
// serves plain HTTP on the loopback interface. Its URL is also its issuer identifier. The URL uses the name
// localhost, so that tests can treat 127.0.0.1 as a different host.
type Provider struct {
	*httptest.Server
	t testing.TB

	mu sync.Mutex // guards the fields below
	// key signs ID tokens, and id is its key ID.
	id  string
	key *ecdsa.PrivateKey
	// keys, if not nil, handles requests for the key set.
	keys http.HandlerFunc
	// person holds the claims that SignIn has set.
	person map[string]any
	// grants maps each unredeemed code to the request that it was issued for.
	grants map[string]url.Values
	// info maps access tokens to the claims that the UserInfo endpoint returns.
	info map[string]map[string]any
	// secrets records the client secret of each token request.
	secrets []string
	// polls counts the device flow token requests that received authorization_pending.
	polls int
}

// New starts a provider, and stops it when the test ends.
func New(t testing.TB) *Provider {
	t.Helper()
	p := &Provider{t: t, grants: map[string]url.Values{}, info: map[string]map[string]any{}}
	p.Rotate()
	mux := http.NewServeMux()
	mux.HandleFunc("GET /.well-known/openid-configuration", func(w http.ResponseWriter, _ *http.Request) {
		p.reply(w, http.StatusOK, map[string]any{
			"issuer":                        p.URL,
			"jwks_uri":                      p.KeySetURL(),
			"authorization_endpoint":        p.URL + "/authorize",
			"token_endpoint":                p.URL + "/token",
			"device_authorization_endpoint": p.URL + "/device",
			"userinfo_endpoint":             p.URL + "/userinfo",
		})
	})
	mux.HandleFunc("GET /keys", p.serveKeys)
	mux.HandleFunc("GET /authorize", p.authorize)
	mux.HandleFunc("POST /device", p.authorizeDevice)
	mux.HandleFunc("POST /token", p.token)
	mux.HandleFunc("GET /userinfo", p.serveUserInfo)
	p.Server = httptest.NewServer(mux)
	p.URL = strings.Replace(p.URL, "127.0.0.1", "localhost", 1)
	t.Cleanup(func() {
		// Close would wait forever for handlers that hang on purpose.
		p.CloseClientConnections()
		p.Close()
	})
	return p
}

func (p *Provider) reply(w http.ResponseWriter, status int, body any) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	if err := json.NewEncoder(w).Encode(body); err != nil {
		p.t.Log(err) // the client is gone
	}
}

// KeySetURL returns the URL of the provider's keys.
func (p *Provider) KeySetURL() string { return p.URL + "/keys" }

// Rotate replaces the key that signs ID tokens.
func (p *Provider) Rotate() {
	p.t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		p.t.Fatal(err)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.id, p.key = rand.Text(), key
}

// ServeKeys makes h handle requests for the key set. A nil h restores the normal behavior.
func (p *Provider) ServeKeys(h http.HandlerFunc) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.keys = h
}

func (p *Provider) serveKeys(w http.ResponseWriter, r *http.Request) {
	p.mu.Lock()
	override := p.keys
	set := jose.JSONWebKeySet{Keys: []jose.JSONWebKey{{Key: p.key.Public(), KeyID: p.id, Use: "sig", Algorithm: "ES256"}}}
	p.mu.Unlock()
	if override != nil {
		override(w, r)
		return
	}
	p.reply(w, http.StatusOK, set)
}

// SignIn sets the claims that the provider issues for all later sign-ins.
func (p *Provider) SignIn(claims map[string]any) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.person = claims
}

// Token returns a unique ID token with these claims. The claim "iss" defaults to the URL of p.
func (p *Provider) Token(claims map[string]any) string {
	p.t.Helper()
	all := map[string]any{"iss": p.URL, "jti": rand.Text()}
	maps.Copy(all, claims)
	p.mu.Lock()
	defer p.mu.Unlock()
	signer, err := jose.NewSigner(jose.SigningKey{Algorithm: jose.ES256, Key: p.key}, (&jose.SignerOptions{}).WithHeader("kid", p.id))
	if err != nil {
		p.t.Error(err)
		return ""
	}
	token, err := jwt.Signed(signer).Claims(all).Serialize()
	if err != nil {
		p.t.Error(err)
	}
	return token
}

// AccessToken returns a new access token. When it is presented, the UserInfo endpoint returns the given
// claims.
func (p *Provider) AccessToken(claims map[string]any) string {
	token := rand.Text()
	p.mu.Lock()
	defer p.mu.Unlock()
	p.info[token] = claims
	return token
}

func (p *Provider) serveUserInfo(w http.ResponseWriter, r *http.Request) {
	p.mu.Lock()
	claims := p.info[strings.TrimPrefix(r.Header.Get("Authorization"), "Bearer ")]
	p.mu.Unlock()
	if claims == nil {
		p.reply(w, http.StatusUnauthorized, map[string]string{"error": "invalid_token"})
		return
	}
	p.reply(w, http.StatusOK, claims)
}

// challenge returns the code challenge of a verifier (RFC 7636, 4.2).
func challenge(verifier string) string {
	sum := sha256.Sum256([]byte(verifier))
	return base64.RawURLEncoding.EncodeToString(sum[:])
}

// grant remembers a request and returns a code for it.
func (p *Provider) grant(r url.Values) string {
	code := rand.Text()
	p.mu.Lock()
	defer p.mu.Unlock()
	p.grants[code] = r
	return code
}

// Code returns an authorization code for the given client and PKCE verifier. Redeeming it yields an ID token
// with the claims passed to SignIn. The token's nonce is the code challenge.
func (p *Provider) Code(client, verifier string) string {
	return p.grant(url.Values{"client_id": {client}, "code_challenge": {challenge(verifier)}, "nonce": {challenge(verifier)}})
}

// Secrets returns the client secret of each token request so far. A request without a secret
// contributes an empty string.
func (p *Provider) Secrets() []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Clone(p.secrets)
}

// authorize serves the sign-in page. It immediately redirects back with a code, without prompting for
// credentials.
func (p *Provider) authorize(w http.ResponseWriter, r *http.Request) {
	q := r.URL.Query()
	if q.Get("response_type") != "code" || q.Get("client_id") == "" || q.Get("code_challenge_method") != "S256" || q.Get("code_challenge") == "" ||
		q.Get("state") == "" {
		http.Error(w, "not a request for a code with PKCE", http.StatusBadRequest)
		return
	}
	http.Redirect(w, r, q.Get("redirect_uri")+"?"+url.Values{"code": {p.grant(q)}, "state": q["state"]}.Encode(), http.StatusFound)
}

// authorizeDevice starts the device flow (RFC 8628, 3.2).
func (p *Provider) authorizeDevice(w http.ResponseWriter, r *http.Request) {
	if err := r.ParseForm(); err != nil {
		p.t.Error(err)
	}
	p.reply(w, http.StatusOK, map[string]any{
		"device_code":      p.grant(r.PostForm),
		"user_code":        "ABCD-EFGH",
		"verification_uri": p.URL + "/activate",
		"expires_in":       60,
		"interval":         1,
	})
}

// token exchanges a code for an ID token. It answers the first request of the device flow with
// authorization_pending, so that the client has to poll.
func (p *Provider) token(w http.ResponseWriter, r *http.Request) {
	if err := r.ParseForm(); err != nil {
		p.t.Error(err)
	}
	form := r.PostForm
	if id, secret, ok := r.BasicAuth(); ok {
		form.Set("client_id", id)
		form.Set("client_secret", secret)
	}
	code := form.Get("code") + form.Get("device_code")

	p.mu.Lock()
	p.secrets = append(p.secrets, form.Get("client_secret"))
	grant := p.grants[code]
	person := p.person
	early := form.Has("device_code") && p.polls == 0
	if early {
		p.polls++
	} else {
		delete(p.grants, code)
	}
	p.mu.Unlock()

	switch {
	case early:
		p.reply(w, http.StatusBadRequest, map[string]string{"error": "authorization_pending"})
		return
	case grant == nil || grant.Get("client_id") != form.Get("client_id") ||
		(form.Has("code") && grant.Get("code_challenge") != challenge(form.Get("code_verifier"))):
		p.reply(w, http.StatusBadRequest, map[string]string{"error": "invalid_grant"})
		return
	}

	claims := map[string]any{"aud": form.Get("client_id")}
	if grant.Has("nonce") {
		claims["nonce"] = grant.Get("nonce")
	}
	maps.Copy(claims, person)
	p.reply(w, http.StatusOK, map[string]any{"access_token": p.AccessToken(person), "token_type": "Bearer", "id_token": p.Token(claims)})
}
