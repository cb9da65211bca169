package oidc

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"encoding/base64"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/iam/oidc/oidctest"
)

// proxied holds the HOST:PORT of each request that the proxy in the environment has received.
var proxied sync.Map

// TestMain sets the proxy variables, because net/http reads them only once. They never apply to loopback addresses.
func TestMain(m *testing.M) {
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		proxied.Store(r.Host, true)
		w.WriteHeader(http.StatusBadGateway)
	}))
	defer proxy.Close()
	for name, value := range map[string]string{"HTTPS_PROXY": proxy.URL, "HTTP_PROXY": proxy.URL, "NO_PROXY": "none.invalid"} {
		if err := os.Setenv(name, value); err != nil {
			panic(err)
		}
	}
	m.Run()
}

// offLoopback returns the URL of the provider's keys with a host that is not a loopback address, but reaches it.
func offLoopback(p *oidctest.Provider) string {
	return strings.Replace(p.KeySetURL(), "localhost", "0.0.0.0", 1)
}

func TestTrustedIssuer_UsesTheProxyOnlyForHTTPS(t *testing.T) {
	proxied.Clear()
	distant := &TrustedIssuer{Issuer: "https://login.example.invalid"}
	if err := distant.FetchKeys(t.Context(), distant.NewVerifier(Config{})); err == nil {
		t.Error("got keys, want the proxy's error")
	}
	plain := &TrustedIssuer{Issuer: "shop", KeySetURL: offLoopback(oidctest.New(t)), AllowPlaintext: true}
	if err := plain.FetchKeys(t.Context(), plain.NewVerifier(Config{})); err != nil {
		t.Errorf("over plain HTTP: %v", err)
	}
	if _, err := New(Config{}).Metadata(t.Context(), "https://10.0.0.1"); err == nil || !strings.Contains(err.Error(), "10.0.0.1 is not a public address") {
		t.Errorf("for a user's issuer: got %v, want an error about its address", err)
	}
	var hosts []string
	for host := range proxied.Range {
		hosts = append(hosts, host.(string))
	}
	if got := strings.Join(hosts, " "); got != "login.example.invalid:443" {
		t.Errorf("the proxy got requests for %q, want only the operator's HTTPS issuer", got)
	}
}

func TestTrustedIssuer_AllowsPlaintextOnlyToItsOwnHost(t *testing.T) {
	other := offLoopback(oidctest.New(t))
	p := oidctest.New(t)
	p.ServeKeys(http.RedirectHandler(other, http.StatusFound).ServeHTTP)
	for _, issuer := range []*TrustedIssuer{{Issuer: "shop", KeySetURL: other}, {Issuer: other, KeySetURL: p.KeySetURL()}, {Issuer: p.URL, AllowPlaintext: true}} {
		if err := issuer.FetchKeys(t.Context(), issuer.NewVerifier(Config{})); err == nil || !strings.Contains(err.Error(), "only HTTPS") {
			t.Errorf("%+v: got %v, want an error about HTTPS", issuer, err)
		}
	}
}

func TestTrustedIssuer_IgnoresTheCertificatesOfKeys(t *testing.T) {
	p := oidctest.New(t)
	p.ServeKeys(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintf(w, `{"keys": [{"kty": "OKP", "crv": "Ed25519", "x": %q, "x5c": ["AAAA"], "x5t": "short"}]}`,
			base64.RawURLEncoding.EncodeToString(ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))[ed25519.SeedSize:]))
	})
	issuer := &TrustedIssuer{Issuer: p.URL}
	if err := issuer.FetchKeys(t.Context(), issuer.NewVerifier(Config{})); err != nil {
		t.Error(err)
	}
}

func TestTrustedIssuer_RelaxesNothingForOtherVerifiers(t *testing.T) {
	p := oidctest.New(t)
	issuer := &TrustedIssuer{Issuer: p.URL, Audience: "api", ClientsWithoutAudience: []string{"web"}}
	trusted, users := issuer.NewVerifier(Config{}), New(Config{AllowHosts: []string{"localhost"}})
	expiry := time.Now().Add(time.Hour).Unix()
	for _, name := range []string{"cid", "appid"} {
		token := p.Token(map[string]any{"sub": "ann", "exp": expiry, "aud": "api", name: "web"})
		if claims, err := issuer.Verify(t.Context(), trusted, token); err != nil || claims.ClientClaim() != name {
			t.Errorf("the operator's issuer: got %+v and %v, want the client claim %s", claims, err, name)
		}
		if claims, err := users.Verify(t.Context(), p.URL, []string{"api"}, token); err != nil || claims.ClientClaim() != "" {
			t.Errorf("a user's issuer: got %+v and %v, want no client claim", claims, err)
		}
	}
	token := p.Token(map[string]any{"sub": "ann", "exp": expiry, "client_id": "web"})
	if _, err := issuer.Verify(t.Context(), trusted, token); err != nil {
		t.Errorf("the operator's issuer without an audience: %v", err)
	}
	var rejected *Error
	if _, err := users.Verify(t.Context(), p.URL, []string{"api", "web"}, token); !errors.As(err, &rejected) {
		t.Errorf("a user's issuer without an audience: got %v, want a rejection", err)
	}
}

func TestTrustedIssuer_FollowsARecoveryOrRotationWithinSeconds(t *testing.T) {
	c, p := new(clock), newProvider(t)
	issuer := &TrustedIssuer{Issuer: p.URL, Audience: "app"}
	v := issuer.NewVerifier(Config{Now: c.now})
	p.breakDown(http.NotFound)
	if issuer.FetchKeys(t.Context(), v) == nil {
		t.Fatal("got keys from a broken issuer")
	}
	p.breakDown(nil)
	for i, id := range []string{"k1", "k2", "k2", "", ""} {
		p.rotate(t, id)
		token := p.token(t, id, nil)
		if _, err := issuer.Verify(t.Context(), v, token); err == nil {
			t.Errorf("key %d: got no error, want no fetch right after the last one", i)
		}
		c.advance(5 * time.Second)
		if _, err := issuer.Verify(t.Context(), v, token); err != nil {
			t.Errorf("key %d: %v", i, err)
		}
	}
}

func TestTrustedIssuer_LogsAFailedRefreshAndDoesNotWaitForRetries(t *testing.T) {
	c, p, transport := new(clock), newProvider(t), &hangingTransport{end: t.Context().Done()}
	var log bytes.Buffer
	issuer := &TrustedIssuer{Issuer: p.URL, Audience: "app"}
	v := issuer.NewVerifier(Config{Now: c.now, Transport: transport, RefreshTimeout: time.Hour, Log: slog.New(slog.NewTextHandler(&log, nil))})
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if err := issuer.FetchKeys(ctx, v); err != nil {
		t.Fatal(err)
	}
	p.rotate(t, "k2")
	p.breakDown(http.NotFound)
	for _, step := range []struct {
		wait     time.Duration
		warnings int
	}{{refreshAfter, 1}, {trustedFetchInterval, 1}, {warnInterval, 2}} {
		c.advance(step.wait)
		if _, err := issuer.Verify(ctx, v, p.token(t, "k2", nil)); err == nil || strings.Count(log.String(), "404 Not Found") != step.warnings {
			t.Errorf("%+v: got %v and the log %q", step, err, &log)
		}
	}
	transport.isHung.Store(true)
	c.advance(trustedFetchInterval)
	if _, err := issuer.Verify(ctx, v, p.token(t, "k1", func(m map[string]any) { m["exp"] = noon.Add(maxAge).Unix() })); err != nil {
		t.Errorf("got %v, want Verify to use the cached key", err)
	}
}
