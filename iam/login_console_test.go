package iam

import (
	"bytes"
	"cmp"
	"crypto/rand"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/iam/oidc"
	"github.com/pemba-authz/pemba/iam/oidc/oidctest"
)

var testVerifier = strings.Repeat("v", 43)

// code returns an authorization code for the user ann, as the console would receive it from an
// issuer.
func (st *staff) code(issuer *oidctest.Provider, client, federationID string, claims map[string]any) oidc.Code {
	claims["sub"], claims["exp"] = "ann", st.clock.Load()/1e9+300
	issuer.SignIn(claims)
	return oidc.Code{Value: issuer.Code(client, testVerifier), Verifier: testVerifier,
		RedirectURI: "https://example.com/authz/console/callback/" + cmp.Or(federationID, "users")}
}

// redeem signs ann in to the console. Each call uses a new client address, to avoid the rate
// limit.
func (st *staff) redeem(issuer *oidctest.Provider, client string) *Session {
	st.t.Helper()
	session, err := st.Redeem(st.t.Context(), &Call{Address: rand.Text()}, st.ID, st.code(issuer, client, st.ID, map[string]any{}))
	if err != nil {
		st.t.Fatal(err)
	}
	return session
}

func TestRedeem_StartsShortLoginsThatEvictOnlyEachOther(t *testing.T) {
	w := newStaff(t, Federation{CreateUsers: true}, "")
	commandLine, first := w.signIn("ann"), w.redeem(w.issuer, "pemba")
	if first.RefreshToken != "" || first.ExpiresAt != w.clock.Load()/1e9+3600 {
		t.Errorf("got session %+v, want one that lasts an hour and has no refresh token", first)
	}
	var last *Session
	for range maxLogins {
		w.clock.Add(int64(time.Second))
		last = w.redeem(w.issuer, "pemba")
	}
	if _, err := w.whoIs(first.Token); err == nil {
		t.Error("the oldest login of the console is still valid")
	}
	if _, err := w.refresh(commandLine.RefreshToken); err != nil {
		t.Error(err)
	}
	if _, err := w.whoIs(last.Token); err != nil {
		t.Error(err)
	}
	p := w.provider("")
	p.ConsoleClientID = "web"
	w.done(w.SetProvider(t.Context(), w.owner, w.ID, p))
	if _, err := w.whoIs(last.Token); err == nil {
		t.Error("a login of the previous client is still valid")
	}
	if _, err := w.whoIs(commandLine.Token); err != nil {
		t.Error(err)
	}
	if _, err := w.Exchange(t.Context(), &Call{}, w.ID, w.idToken(map[string]any{"aud": "web"})); err == nil {
		t.Error("an ID token of the console's client has started a long login")
	}
}

func TestRedeem_SendsTheSecretOnlyToItsIssuerAndClient(t *testing.T) {
	w := newStaff(t, Federation{CreateUsers: true}, "")
	other, secret, none := oidctest.New(t), "open-sesame", ""
	for i, c := range []struct {
		issuer *oidctest.Provider
		client string
		set    *string
		want   string
	}{
		{w.issuer, "web", &secret, secret},
		{w.issuer, "web", nil, secret},
		{other, "web", nil, ""},
		{w.issuer, "web", nil, ""},
		{w.issuer, "web", &secret, secret},
		{w.issuer, "app", nil, ""},
		{w.issuer, "app", &secret, secret},
		{w.issuer, "app", &none, ""},
	} {
		op := w.done(w.SetProvider(t.Context(), w.owner, w.ID, Provider{
			Issuer: c.issuer.URL, ClientIDs: []string{"pemba"}, ConsoleClientID: c.client, ConsoleSecret: c.set,
		}))
		w.redeem(c.issuer, c.client)
		if sent := c.issuer.Secrets(); sent[len(sent)-1] != c.want {
			t.Errorf("step %d: sent %q, want %q last", i, sent, c.want)
		}
		v, err := w.view(t.Context(), authz.Consistency{Mode: authz.Latest})
		if err != nil {
			t.Fatal(err)
		}
		for _, key := range []string{federationKey(w.ID), operationKey(op.ID)} {
			if record, _ := v.Record(key); bytes.Contains(record, []byte(secret)) {
				t.Errorf("the record %s contains the secret in plain text", key)
			}
		}
	}
}

func TestRedeem_RejectsCodesOfOtherSignIns(t *testing.T) {
	w := newStaff(t, Federation{CreateUsers: true}, "")
	redeem := func(claims map[string]any, change func(*oidc.Code)) error {
		code := w.code(w.issuer, "pemba", w.ID, claims)
		change(&code)
		_, err := w.Redeem(t.Context(), &Call{}, w.ID, code)
		return err
	}
	var rejected *CodeError
	if err := redeem(map[string]any{}, func(c *oidc.Code) { c.Issuer = "https://other.example.com" }); !errors.As(err, &rejected) {
		t.Error("another issuer:", err)
	}
	if err := redeem(map[string]any{},
		func(c *oidc.Code) { c.RedirectURI = "https://example.com/console/callback/users" }); !strings.Contains(fmt.Sprint(err), "redirect URI") {
		t.Error("another callback:", err)
	}
	if sent := w.issuer.Secrets(); len(sent) > 0 {
		t.Error("the issuer has got these codes")
	}
	if err := redeem(map[string]any{}, func(c *oidc.Code) { c.Verifier += "x" }); !errors.As(err, &rejected) {
		t.Error("another verifier:", err)
	}
	for claim, want := range map[string]string{"nonce": "its nonce", "aud": "its audience"} {
		if err := redeem(map[string]any{claim: "other"}, func(*oidc.Code) {}); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("with a wrong %s: got %v, want an error that contains %q", claim, err, want)
		}
	}
}
