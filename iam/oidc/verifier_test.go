package oidc

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"

	"github.com/pemba-authz/pemba/internal/work"
)

// provider is an issuer on this machine.
type provider struct {
	*httptest.Server
	fetches atomic.Int64

	mu     sync.Mutex // guards the fields below
	keys   jose.JSONWebKeySet
	signer map[string]*ecdsa.PrivateKey
	// broken, if not nil, handles requests for the key set.
	broken http.HandlerFunc
	// name is the issuer that the configuration names. The default is the provider's URL.
	name string
}

func newProvider(t *testing.T) *provider {
	p := &provider{signer: map[string]*ecdsa.PrivateKey{}}
	mux := http.NewServeMux()
	mux.HandleFunc("/.well-known/openid-configuration", func(w http.ResponseWriter, _ *http.Request) {
		p.mu.Lock()
		defer p.mu.Unlock()
		name := p.name
		if name == "" {
			name = p.URL
		}
		fmt.Fprintf(w, `{"issuer":%q,"jwks_uri":%q}`, name, p.URL+"/keys")
	})
	mux.HandleFunc("/keys", func(w http.ResponseWriter, r *http.Request) {
		p.fetches.Add(1)
		p.mu.Lock()
		broken, keys := p.broken, p.keys
		p.mu.Unlock()
		if broken != nil {
			broken(w, r)
			return
		}
		data, err := json.Marshal(keys)
		if err != nil {
			t.Error(err)
		}
		// A key of an unknown type must not make the others unusable.
		_, _ = w.Write([]byte(strings.Replace(string(data), `"keys":[`, `"keys":[{"kty":"future","kid":"x"},`, 1)))
	})
	p.Server = httptest.NewServer(mux)
	t.Cleanup(p.Close)
	p.rotate(t, "k1")
	return p
}

// rotate replaces all keys by a new one.
func (p *provider) rotate(t *testing.T, id string) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.signer[id] = key
	p.keys = jose.JSONWebKeySet{Keys: []jose.JSONWebKey{{Key: key.Public(), KeyID: id, Use: "sig", Algorithm: "ES256"}}}
}

func (p *provider) breakDown(h http.HandlerFunc) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.broken = h
}

// noon is the time of the tests.
var noon = time.Date(2030, 1, 1, 12, 0, 0, 0, time.UTC)

func (p *provider) token(t *testing.T, id string, change func(map[string]any)) string {
	p.mu.Lock()
	key := p.signer[id]
	p.mu.Unlock()
	claims := map[string]any{"iss": p.URL, "aud": "app", "sub": "ann", "exp": noon.Add(time.Hour).Unix(), "email": "ann@example.com"}
	if change != nil {
		change(claims)
	}
	return sign(t, jose.ES256, key, id, claims)
}

func sign(t *testing.T, algorithm jose.SignatureAlgorithm, key any, id string, claims any) string {
	t.Helper()
	signer, err := jose.NewSigner(jose.SigningKey{Algorithm: algorithm, Key: key}, (&jose.SignerOptions{}).WithHeader("kid", id))
	if err != nil {
		t.Fatal(err)
	}
	token, err := jwt.Signed(signer).Claims(claims).Serialize()
	if err != nil {
		t.Fatal(err)
	}
	return token
}

// clock is a fake clock that tests advance.
type clock struct{ offset atomic.Int64 }

func (c *clock) now() time.Time           { return noon.Add(time.Duration(c.offset.Load())) }
func (c *clock) advance(by time.Duration) { c.offset.Add(int64(by)) }

func newVerifier(c *clock) *Verifier {
	return New(Config{AllowHosts: []string{"127.0.0.1"}, Now: c.now})
}

// The header is decoded before the signature is verified, so its limit is much lower than the token's.
func TestParse_LimitsTheHeader(t *testing.T) {
	key, _ := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	for size, want := range map[int]bool{8 << 10: true, 10 << 10: false} {
		token := sign(t, jose.ES256, key, strings.Repeat("k", size), map[string]any{"name": strings.Repeat("n", 64<<10)})
		if _, err := parse(token); (err == nil) != want {
			t.Errorf("a key ID of %d bytes: got the error %v, want accepted = %t", size, err, want)
		}
	}
}

func TestVerify_AcceptsValidTokensOnly(t *testing.T) {
	p, other, v := newProvider(t), newProvider(t), newVerifier(new(clock))
	claims, err := v.Verify(t.Context(), p.URL, []string{"cli", "app"}, p.token(t, "k1", nil))
	if err != nil || claims.Subject != "ann" || claims.all["email"] != "ann@example.com" || !claims.Expiry.Equal(noon.Add(time.Hour)) {
		t.Fatalf("%+v, %v", claims, err)
	}
	good := p.token(t, "k1", nil)
	stranger, _ := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	secret := []byte(strings.Repeat("x", 32))
	for name, test := range map[string]struct {
		token    string
		isSigned bool
	}{
		"empty":             {"", false},
		"changed":           {good[:len(good)-4] + "AAAA", false},
		"other issuer":      {other.token(t, "k1", func(c map[string]any) { c["iss"] = p.URL }), false},
		"other key":         {sign(t, jose.ES256, stranger, "k1", map[string]any{"iss": p.URL}), false},
		"symmetric":         {sign(t, jose.HS256, secret, "k1", map[string]any{"iss": p.URL}), false},
		"unsigned":          {"eyJhbGciOiJub25lIn0.eyJzdWIiOiJhbm4ifQ.", false},
		"unknown key":       {sign(t, jose.ES256, stranger, "k9", map[string]any{"iss": p.URL}), false},
		"wrong issuer":      {p.token(t, "k1", func(c map[string]any) { c["iss"] = p.URL + "/" }), true},
		"wrong audience":    {p.token(t, "k1", func(c map[string]any) { c["aud"] = "App" }), true},
		"no audience":       {p.token(t, "k1", func(c map[string]any) { delete(c, "aud") }), true},
		"no subject":        {p.token(t, "k1", func(c map[string]any) { delete(c, "sub") }), true},
		"no expiry":         {p.token(t, "k1", func(c map[string]any) { delete(c, "exp") }), true},
		"expired":           {p.token(t, "k1", func(c map[string]any) { c["exp"] = noon.Add(-2 * time.Minute).Unix() }), true},
		"not valid yet":     {p.token(t, "k1", func(c map[string]any) { c["nbf"] = noon.Add(2 * time.Minute).Unix() }), true},
		"larger than limit": {good + strings.Repeat("A", MaxToken), false},
	} {
		claims, err := v.Verify(t.Context(), p.URL, []string{"app"}, test.token)
		var rejected *Error
		if claims != nil || !errors.As(err, &rejected) || rejected.IsSigned != test.isSigned {
			t.Errorf("%s: %+v, %v", name, claims, err)
		}
	}
}

func TestVerify_FollowsRotation(t *testing.T) {
	c := new(clock)
	p, v := newProvider(t), newVerifier(c)
	verify := func(id string) error {
		_, err := v.Verify(t.Context(), p.URL, []string{"app"}, p.token(t, id, func(m map[string]any) { m["exp"] = noon.Add(100 * time.Hour).Unix() }))
		return err
	}
	if err := verify("k1"); err != nil {
		t.Fatal(err)
	}
	p.rotate(t, "k2")
	// An unknown key causes at most one fetch a minute.
	for range 3 {
		if verify("k2") == nil {
			t.Fatal("the key was fetched again within a minute")
		}
	}
	if n := p.fetches.Load(); n != 1 {
		t.Errorf("%d fetches", n)
	}
	c.advance(retryAfter)
	if err := verify("k2"); err != nil {
		t.Fatal(err)
	}
	p.breakDown(func(w http.ResponseWriter, _ *http.Request) { http.Error(w, "down", http.StatusBadGateway) })
	c.advance(maxAge - time.Minute)
	if err := verify("k2"); err != nil {
		t.Errorf("keys are not used while the issuer is down: %v", err)
	}
	c.advance(2 * time.Minute)
	if err := verify("k2"); err == nil || !strings.Contains(err.Error(), "502") {
		t.Errorf("keys are older than %v: %v", maxAge, err)
	}
}

// When an issuer withdraws a stolen key, a stale copy in the cache must not be used, even for the
// first request after an idle period.
func TestVerify_StaleKeysAreUsedOnlyIfTheIssuerIsDown(t *testing.T) {
	c := new(clock)
	p, v := newProvider(t), newVerifier(c)
	verify := func() error {
		_, err := v.Verify(t.Context(), p.URL, []string{"app"}, p.token(t, "k1", func(m map[string]any) { m["exp"] = noon.Add(100 * time.Hour).Unix() }))
		return err
	}
	if err := verify(); err != nil {
		t.Fatal(err)
	}
	p.rotate(t, "k2")
	c.advance(maxAge - time.Minute)
	if verify() == nil {
		t.Error("a key that the issuer has removed is still valid")
	}
}

func TestVerify_SurvivesBadIssuers(t *testing.T) {
	for name, test := range map[string]struct {
		handler http.HandlerFunc
		name    string
		want    string
	}{
		"endless body": {handler: func(w http.ResponseWriter, r *http.Request) {
			for block := make([]byte, 64<<10); r.Context().Err() == nil; {
				if _, err := w.Write(block); err != nil {
					return
				}
			}
		}, want: "more than 1048576 bytes"},
		"no JSON": {handler: func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "<html>") }, want: "invalid character"},
		"no keys": {handler: func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, `{"keys":[]}`) }, want: "no supported key"},
		"many keys": {handler: func(w http.ResponseWriter, _ *http.Request) {
			fmt.Fprintf(w, `{"keys":[{}%s]}`, strings.Repeat(",{}", maxKeys))
		}, want: "101 keys"},
		"large RSA key": {handler: func(w http.ResponseWriter, _ *http.Request) {
			fmt.Fprintf(w, `{"keys":[{"kty":"RSA","kid":"k1","e":"AQAB","n":%q}]}`, strings.Repeat("_", 4000))
		}, want: "no supported key"},
		"another one": {name: "https://accounts.example.com", want: `names the issuer "https://accounts.example.com"`},
		"redirect to another host": {handler: func(w http.ResponseWriter, r *http.Request) {
			http.Redirect(w, r, "https://localhost:1/keys", http.StatusFound)
		}, want: "not a public address"},
		"redirect to plaintext": {handler: func(w http.ResponseWriter, r *http.Request) {
			http.Redirect(w, r, "http://example.com/keys", http.StatusFound)
		}, want: "only HTTPS is allowed"},
		"redirects for ever": {handler: func(w http.ResponseWriter, r *http.Request) { http.Redirect(w, r, "/keys", http.StatusFound) }, want: "too many redirects"},
	} {
		t.Run(name, func(t *testing.T) {
			p, v := newProvider(t), newVerifier(new(clock))
			p.mu.Lock()
			p.broken, p.name = test.handler, test.name
			p.mu.Unlock()
			_, err := v.Verify(t.Context(), p.URL, []string{"app"}, p.token(t, "k1", nil))
			var rejected *Error
			if err == nil || errors.As(err, &rejected) || !strings.Contains(err.Error(), test.want) {
				t.Errorf("%v, want %q", err, test.want)
			}
		})
	}
}

// A caller can stop waiting for an issuer that hangs, and other callers are not delayed.
func TestVerify_StopsWaitingForAHungIssuer(t *testing.T) {
	hanging, good, v := newProvider(t), newProvider(t), newVerifier(new(clock))
	begun, end := make(chan struct{}), make(chan struct{})
	t.Cleanup(func() { close(end) })
	hanging.breakDown(func(http.ResponseWriter, *http.Request) { close(begun); <-end })
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error)
	go func() {
		_, err := v.Verify(ctx, hanging.URL, []string{"app"}, hanging.token(t, "k1", nil))
		done <- err
	}()
	<-begun
	if _, err := v.Verify(t.Context(), good.URL, []string{"app"}, good.token(t, "k1", nil)); err != nil {
		t.Error(err)
	}
	cancel()
	if err := <-done; !errors.Is(err, context.Canceled) {
		t.Error(err)
	}
}

// hangingTransport ignores deadlines once isHung is set, so that a fetch ends only with the test.
type hangingTransport struct {
	isHung atomic.Bool
	end    <-chan struct{}
}

func (h *hangingTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	if h.isHung.Load() {
		<-h.end
	}
	return http.DefaultTransport.RoundTrip(r)
}

func TestVerify_UsesACachedKeyAfterTheRefreshTimeout(t *testing.T) {
	c, p, transport := new(clock), newProvider(t), &hangingTransport{end: t.Context().Done()}
	v := (&TrustedIssuer{Issuer: p.URL}).NewVerifier(Config{Now: c.now, Transport: transport})
	token := p.token(t, "k1", func(m map[string]any) { m["exp"] = noon.Add(100 * time.Hour).Unix() })
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if _, err := v.Verify(ctx, p.URL, []string{"app"}, token); err != nil {
		t.Fatalf("without a cached key: got %v, want Verify to wait for the fetch", err)
	}
	transport.isHung.Store(true)
	c.advance(refreshAfter)
	if _, err := v.Verify(ctx, p.URL, []string{"app"}, token); err != nil {
		t.Errorf("with a hung issuer: got %v, want Verify to use the cached key", err)
	}
}

// flakyTransport fails all requests while isDown is set.
type flakyTransport struct{ isDown atomic.Bool }

func (f *flakyTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	if f.isDown.Load() {
		return nil, http.ErrServerClosed
	}
	return http.DefaultTransport.RoundTrip(r)
}

func TestVerify_RetriesAFailedFetchAfterTheMinFetchInterval(t *testing.T) {
	c, p, transport := new(clock), newProvider(t), new(flakyTransport)
	v := New(Config{AllowHosts: []string{"127.0.0.1"}, Now: c.now, Transport: transport, MinFetchInterval: 5 * time.Second})
	token := p.token(t, "k1", func(map[string]any) {})
	for _, step := range []struct {
		wait           time.Duration
		isDown, wantOK bool
	}{{isDown: true}, {wait: 4 * time.Second}, {wait: time.Second, wantOK: true}} {
		c.advance(step.wait)
		transport.isDown.Store(step.isDown)
		if _, err := v.Verify(t.Context(), p.URL, []string{"app"}, token); (err == nil) != step.wantOK {
			t.Errorf("%+v: got the error %v", step, err)
		}
	}
}

// The issuer's own URL need not be reachable, and keys from different sources are kept apart.
func TestVerifyWithKeys_FetchesTheKeySetOnly(t *testing.T) {
	const issuer = "https://kubernetes.default.svc"
	p, v := newProvider(t), newVerifier(new(clock))
	token := p.token(t, "k1", func(c map[string]any) { c["iss"] = issuer })
	if _, err := v.VerifyWithKeys(t.Context(), issuer, p.URL+"/keys", []string{"app"}, token); err != nil {
		t.Error(err)
	}
	if got := UnverifiedIssuer(token); got != issuer {
		t.Errorf("issuer %q", got)
	}
	for _, other := range []string{issuer + "/", strings.ToUpper(issuer), p.URL} {
		if _, err := v.VerifyWithKeys(t.Context(), other, p.URL+"/keys", []string{"app"}, token); err == nil {
			t.Errorf("it counts as a token of %s", other)
		}
	}
	if _, err := v.Verify(t.Context(), p.URL+"/keys", []string{"app"}, token); err == nil {
		t.Error("a key set counts as an issuer")
	}
}

func TestCheckURL(t *testing.T) {
	v := newVerifier(new(clock))
	for url, want := range map[string]bool{
		"https://example.com/keys": true, "http://127.0.0.1:8080": true,
		"http://example.com": false, "example.com": false, "https://": false, "https:///keys": false, "file:///etc/passwd": false, "": false, "https://a b": false,
	} {
		if err := v.CheckURL(url); (err == nil) != want {
			t.Errorf("%q: %v", url, err)
		}
	}
}

func TestKeyCache_AnOwnerEvictsOnlyItsOwnIssuers(t *testing.T) {
	c := new(clock)
	cache := newKeyCache(nil, nil, c.now)
	other := cache.issuer(work.Organization("other"), source{url: "https://other.example.com"})
	first := cache.issuer(work.Organization("greedy"), source{url: "https://0.example.com"})
	for i := range maxIssuers + 10 {
		c.advance(time.Second)
		cache.issuer(work.Organization("greedy"), source{url: fmt.Sprintf("https://%d.example.com", i)})
		first.mu.Lock()
		first.used = c.now()
		first.mu.Unlock()
	}
	if n := len(cache.issuers); n != 1+(maxIssuers-1)*3/4 || cache.issuers[first.source] != first || cache.issuers[other.source] != other {
		t.Errorf("got %d issuers, want three quarters of the cache, with the one in use and that of the other organization", n)
	}
}

func TestRequirePublic(t *testing.T) {
	for address, want := range map[string]bool{
		"8.8.8.8:443": true, "[2606:4700::1]:443": true,
		"127.0.0.1:443": false, "10.0.0.1:443": false, "172.16.0.1:443": false, "192.168.1.1:443": false, "169.254.169.254:80": false,
		"100.64.0.1:443": false, "0.0.0.0:443": false, "255.255.255.255:443": false, "224.0.0.1:443": false,
		"[::1]:443": false, "[::]:443": false, "[fe80::1]:443": false, "[fd00::1]:443": false, "[ff02::1]:443": false,
		"[::ffff:127.0.0.1]:443": false, "[64:ff9b::7f00:1]:443": false, "[2002:7f00:1::]:443": false,
	} {
		if err := requirePublic(address); (err == nil) != want {
			t.Errorf("%s: %v", address, err)
		}
	}
}

func TestNewClient_ReachesPrivateAddressesOnlyForOperators(t *testing.T) {
	here := httptest.NewServer(http.NotFoundHandler())
	defer here.Close()
	for _, any := range []bool{false, true} {
		conn, err := newClient(nil, any).Transport.(*http.Transport).DialContext(t.Context(), "tcp", here.Listener.Addr().String())
		if (err == nil) != any {
			t.Errorf("any address %v: %v", any, err)
		}
		if err == nil {
			conn.Close()
		}
		if r, err := http.NewRequest("GET", here.URL, nil); err != nil || checkURL(r, nil) == nil {
			t.Errorf("plaintext is allowed: %v", err)
		}
	}
}

func TestParse_LimitsTheValuesInAHeader(t *testing.T) {
	for name, test := range map[string]struct {
		value   string
		isValid bool
	}{
		"long text":      {`"` + strings.Repeat("x", 8000) + `"`, true},
		"short list":     {"[" + strings.Repeat("0,", 50) + "0]", true},
		"long list":      {"[" + strings.Repeat("0,", 100) + "0]", false},
		"nested lists":   {strings.Repeat("[", 100) + strings.Repeat("]", 100), false},
		"nested objects": {strings.Repeat(`{"":`, 100) + "0" + strings.Repeat("}", 100), false},
	} {
		header := base64.RawURLEncoding.EncodeToString([]byte(`{"alg":"ES256","x":` + test.value + "}"))
		if _, err := parse(header + ".e30.AAAA"); (err == nil) != test.isValid {
			t.Errorf("%s: got the error %v, want success = %t", name, err, test.isValid)
		}
	}
}
