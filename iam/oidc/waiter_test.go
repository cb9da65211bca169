package oidc

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/test/harness"
)

func TestVerify_DoesNotWaitBeyondTheMemoryLimit(t *testing.T) {
	const limit = 256 << 10
	ctx := harness.Context(t)
	c := new(clock)
	p := newProvider(t)
	transport := &hangingTransport{end: t.Context().Done()}
	issuer := &TrustedIssuer{Issuer: p.URL, Audience: "app"}
	v := issuer.NewVerifier(Config{Now: c.now, Transport: transport, RefreshTimeout: time.Hour, MaxWaitingBytes: limit})
	users := New(Config{Now: c.now, Transport: transport, AllowHosts: []string{"127.0.0.1"}, MaxWaitingBytes: limit})
	harness.NoError(t, errors.Join(issuer.FetchKeys(ctx, v), issuer.FetchKeys(ctx, users)))

	valid := p.token(t, "k1", nil)
	transport.isHung.Store(true)
	c.advance(refreshAfter)

	if _, err := issuer.Verify(ctx, v.ForRequest(limit), valid); err != nil {
		t.Errorf("a cached key during the hourly refresh: got %v, want success", err)
	}
	if _, err := users.ForRequest(limit).Verify(ctx, p.URL, []string{"app"}, valid); err != nil {
		t.Errorf("a cached key without a RefreshTimeout: got %v, want success", err)
	}

	c.advance(refreshAfter)
	if _, err := users.ForRequest(limit).Verify(ctx, p.URL, []string{"app"}, valid); !errors.Is(err, ErrTooManyWaiters) {
		t.Errorf("an old key without a RefreshTimeout: got %v, want %v", err, ErrTooManyWaiters)
	}

	for name, test := range map[string]struct {
		keyID                    string
		claimBytes, requestBytes int
	}{
		"unknown key":     {keyID: "k2", requestBytes: limit},
		"wrong signature": {keyID: "k1", requestBytes: limit},
		"long header":     {keyID: strings.Repeat("k", 4<<10)},
		"long claims":     {keyID: "k2", claimBytes: 80 << 10},
	} {
		p.rotate(t, test.keyID)
		token := p.token(t, test.keyID, func(claims map[string]any) { claims["name"] = strings.Repeat("x", test.claimBytes) })
		if _, err := issuer.Verify(ctx, v.ForRequest(test.requestBytes), token); !errors.Is(err, ErrTooManyWaiters) {
			t.Errorf("%s: got %v, want %v", name, err, ErrTooManyWaiters)
		}
	}

	if used := v.keys.waiting.Used(); used != 0 {
		t.Errorf("got %d bytes in use after all calls have ended, want 0", used)
	}
}

func TestVerify_StartsAFetchEvenIfItCannotWait(t *testing.T) {
	p := newProvider(t)
	issuer := &TrustedIssuer{Issuer: p.URL, Audience: "app"}
	v := issuer.NewVerifier(Config{Now: new(clock).now, MaxWaitingBytes: 1})
	token := p.token(t, "k1", nil)

	harness.Eventually(t, "a retry succeeds", func() bool {
		_, err := issuer.Verify(t.Context(), v, token)
		return err == nil
	})
}
