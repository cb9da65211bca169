package server

import (
	"encoding/json"
	"net/http"
	"net/url"
	"slices"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/iam/oidc"
	"github.com/pemba-authz/pemba/iam/oidc/oidctest"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

func TestConsoleSignIn_ReturnsOnlyTokensOfThisSignIn(t *testing.T) {
	provider := oidctest.New(t)
	config := OIDCConfig{Issuer: provider.URL, Audience: "pemba", ClientSecretFile: writeFile(t, "open-sesame\n"), NameClaim: "email"}
	node := open(t, Config{OIDC: config, KeysFile: writeFile(t, "oidc:sub=u1 scopes=check")})
	c := dial(t, node)
	address := "http://" + node.Addr() + "/console/"
	const verifier = "verifier"

	// The cases must stay within the rate limit of one address.
	for _, test := range []struct {
		name string
		// claim and field replace one claim of the token and one field of the form.
		claim string
		field string
		value any
		// want is the name of the caller, or the reason of the error.
		want string
	}{
		{name: "valid", want: "oidc:ann@example.com"},
		{name: "unverified address", claim: "email_verified", value: false, want: "oidc-sub:u1"},
		{name: "other audience", claim: "aud", value: "wiki", want: "INVALID_ID_TOKEN"},
		{name: "other nonce", claim: "nonce", value: "x", want: "INVALID_ID_TOKEN"},
		{name: "expired", claim: "exp", value: 1, want: "INVALID_ID_TOKEN"},
		{name: "other verifier", field: "code_verifier", value: "x", want: "INVALID_ID_TOKEN"},
		{name: "other issuer", field: "iss", value: "https://example.com", want: "INVALID_ID_TOKEN"},
		{name: "callback of the IAM", field: "redirect_uri", value: address + "callback/users", want: "INVALID_FIELD"},
	} {
		claims := map[string]any{"sub": "u1", "email": "ann@example.com", "email_verified": true, "exp": time.Now().Add(time.Hour).Unix()}
		form := url.Values{"code": {provider.Code("pemba", verifier)}, "code_verifier": {verifier}, "redirect_uri": {address + "callback/server"}}
		if test.claim != "" {
			claims[test.claim] = test.value
		}
		if test.field != "" {
			form.Set(test.field, test.value.(string))
		}

		provider.SignIn(claims)
		token, got := redeemCode(t, address+"sign-in", form)
		if token != "" {
			caller, err := pb.NewCallerServiceClient(c.conn).WhoAmI(c.as(token), &pb.WhoAmIRequest{})
			if err != nil {
				t.Fatalf("%s: got a token that the server refuses: %v", test.name, err)
			}
			got = caller.GetName()
		}
		if got != test.want {
			t.Errorf("%s: got %s, want %s", test.name, got, test.want)
		}
	}

	if got := slices.Compact(provider.Secrets()); !slices.Equal(got, []string{"open-sesame"}) {
		t.Errorf("got the secrets %q, want that of the file", got)
	}
}

func TestNameClaim_LetsNobodyAppearAsAnother(t *testing.T) {
	config := OIDCConfig{Issuer: "https://login.example.com", Audience: "pemba", NameClaim: "email"}
	prefix, name := config.callerName(&oidc.Claims{Subject: "ann@example.com"})
	if got, want := prefix+name, "oidc-sub:ann@example.com"; got != want {
		t.Errorf("a subject that looks like an address: got the name %q, want %q", got, want)
	}
	for claim, want := range map[string]bool{"email": true, "name": false, "nickname": false} {
		config.NameClaim = claim
		if err := config.validate("keys"); (err == nil) != want {
			t.Errorf("claim %s: got the error %v, want it to be accepted: %v", claim, err, want)
		}
	}
}

// redeemCode posts a form, and returns the ID token or the reason of the error.
func redeemCode(t *testing.T, address string, form url.Values) (token, reason string) {
	t.Helper()
	client := http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
	response, err := client.PostForm(address, form)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	var reply struct{ IDToken, Reason string }
	if err := json.NewDecoder(response.Body).Decode(&reply); err != nil {
		t.Fatal(err)
	}
	if got := response.Header.Get("Cache-Control"); got != "no-store" {
		t.Errorf("got Cache-Control %q, want no-store", got)
	}
	return reply.IDToken, reply.Reason
}
