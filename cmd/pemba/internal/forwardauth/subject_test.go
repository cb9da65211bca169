package forwardauth

import (
	"fmt"
	"maps"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/iam/oidc"
	"github.com/pemba-authz/pemba/iam/oidc/oidctest"
	"github.com/pemba-authz/pemba/test/harness"
)

type claims = map[string]any

// absent, as the value of a claim, removes the claim from a token.
type absent struct{}

// jwtPreamble returns the first two lines of a routes file. settings are the other keys of jwt.
func jwtPreamble(issuer, settings string) string {
	return fmt.Sprintf("original_request: forwarded-headers\nsubject: {type: user, jwt: {issuer: %q, %s}}\n", issuer, settings)
}

// bearer returns the Authorization header of ben for the audience api, with changed claims.
func bearer(p *oidctest.Provider, changes claims) string {
	all := claims{"sub": "ben", "aud": "api", "exp": time.Now().Add(time.Hour).Unix()}
	maps.Copy(all, changes)
	maps.DeleteFunc(all, func(_ string, value any) bool { return value == absent{} })
	return "Authorization: Bearer " + p.Token(all)
}

// load replaces the routes file and reloads it.
func (f *fixture) load(text string) {
	harness.WriteFile(f.t, f.file, text)
	f.reload(f.t.Context(), false)
}

func TestAuthorizer_AcceptsTheTokensOfCommonProviders(t *testing.T) {
	issuer := oidctest.New(t)
	f := newFixture(t, preamble+documentRoutes)
	none := absent{}
	for _, c := range []struct {
		settings           string
		accepted, rejected []claims
	}{{
		"audience: api, client_ids: [web]",
		[]claims{{"aud": []string{"api", "account"}, "azp": "web"}, {"client_id": "web"}, {"cid": "web"}, {"appid": "web"}, {"azp": "web", "cid": "other"}},
		[]claims{
			{}, {"cid": "other"}, {"appid": "other"}, {"azp": "other", "client_id": "web"}, {"client_id": "other", "cid": "web"}, {"cid": "other", "appid": "web"},
			{"azp": nil, "cid": "web"}, {"azp": "", "cid": "web"}, {"cid": []string{"web"}}, {"aud": none, "client_id": "web"},
		},
	}, {
		"client_ids: [web], allow_missing_audience: true",
		[]claims{{"aud": none, "client_id": "web"}, {"aud": []string{}, "client_id": "web"}},
		[]claims{
			{"aud": []string{}}, {"aud": []string{}, "client_id": "other"},
			{"aud": none}, {"aud": none, "client_id": "other"}, {"aud": "web"}, {"aud": "web", "azp": "web"},
			{"aud": "", "client_id": "web"}, {"aud": []string{""}, "client_id": "web"}, {"aud": nil, "client_id": "web"},
		},
	}, {
		"audience: api, client_ids: [web], allow_missing_audience: true",
		[]claims{{"aud": none, "client_id": "web"}, {"client_id": "web"}},
		[]claims{{"aud": "other", "client_id": "web"}, {"client_id": "other"}, {"aud": none, "client_id": "api"}, {"aud": none, "client_id": "web", "iss": "other"}},
	}, {
		"audience: api, subject_claim: oid",
		[]claims{{"sub": "pairwise", "oid": "ben"}, {"sub": none, "oid": "ben"}},
		[]claims{{}, {"oid": ""}, {"oid": nil}, {"oid": 7}, {"oid": []string{"ben"}}, {"oid": "*"}, {"oid": "eng#member"}},
	}, {
		"audience: api, subject_claim: email",
		[]claims{{"email": "ben", "email_verified": true}},
		[]claims{{"email": "ben"}, {"email": "ben", "email_verified": false}, {"email": "ben", "email_verified": "false"}, {"email_verified": true}},
	}, {
		"audience: api, subject_claim: 'https://example.com/email'",
		[]claims{{"https://example.com/email": "ben", "https://example.com/email_verified": true}},
		[]claims{{"https://example.com/email": "ben"}, {"https://example.com/email": "ben", "email_verified": true}},
	}} {
		f.load(jwtPreamble(issuer.URL, c.settings) + documentRoutes)
		for want, tokens := range map[string][]claims{"200 user:ben": c.accepted, "401 ": c.rejected} {
			for _, changes := range tokens {
				if w := f.ask("/documents/news", bearer(issuer, changes)); fmt.Sprint(w.Code, " ", w.Header().Get(subjectHeader)) != want {
					t.Errorf("%s, with the claims %v: got %d and %v, want %s", c.settings, changes, w.Code, w.Header(), want)
				}
			}
		}
	}
}

func TestAuthorizer_TakesKeysFromAnExplicitURL(t *testing.T) {
	issuer := oidctest.New(t)
	keys := strings.Replace(issuer.KeySetURL(), "localhost", "0.0.0.0", 1)
	f := newFixture(t, jwtPreamble("shop", fmt.Sprintf("audience: api, jwks_url: %q, allow_plaintext: true", keys))+documentRoutes)
	f.want(200, "user:ben", "/documents/plan", bearer(issuer, claims{"iss": "shop"}))
	for _, name := range []string{issuer.URL, keys, "shop/", "Shop", ""} {
		f.want(401, "", "/documents/plan", bearer(issuer, claims{"iss": name}))
	}
}

func TestAuthorizer_RequiresSignInAndScopes(t *testing.T) {
	issuer := oidctest.New(t)
	f := newFixture(t, jwtPreamble(issuer.URL, "audience: api")+`routes:
  - {match: "GET /me", authenticated: true}
  - {match: "GET /mail", authenticated: true, scopes: [read, "mail:all"]}
  - {match: "GET /documents/{id}", object: "document:{id}", permission: view, scopes: [read, "mail:all"]}
`)
	harness.NoError(t, f.activate(t.Context(), f.config.Load()))
	f.want(401, "", "/me")
	f.want(401, "", "/mail", bearer(issuer, claims{"aud": "other", "scope": "read mail:all"}))
	f.want(200, "user:eve", "/me", bearer(issuer, claims{"sub": "eve"}))
	f.want(403, "", "/documents/plan", bearer(issuer, claims{"sub": "eve", "scope": "read mail:all"}))
	for _, name := range []string{"scope", "scp"} {
		for _, uri := range []string{"/mail", "/documents/plan"} {
			for _, value := range []any{"read mail:all", "openid mail:all  read", []any{"mail:all", claims{}, "read"}} {
				f.want(200, "user:ben", uri, bearer(issuer, claims{name: value}))
			}
			for _, value := range []any{
				absent{}, nil, "", "openid", "read", "read mail:allx", "unread mail:all", "READ mail:all", "read,mail:all", "read\tmail:all", "read\u00a0mail:all",
				[]string{"read"}, []string{"read mail:all"}, []any{[]string{"read", "mail:all"}}, claims{"read": true, "mail:all": true}, true,
			} {
				// The first request puts the token into the cache.
				header := bearer(issuer, claims{name: value})
				f.want(200, "user:ben", "/me", header)
				f.want(403, "", uri, header)
			}
		}
	}
	if got := f.ask("/mail", bearer(issuer, nil)).Header().Get("WWW-Authenticate"); !strings.Contains(got, "insufficient_scope") {
		t.Errorf("got the challenge %q, want insufficient_scope", got)
	}
	f.proxy.Close()
	f.want(200, "user:ben", "/me", bearer(issuer, nil))
}

func TestAuthorizer_FillsCaveatParameters(t *testing.T) {
	issuer := oidctest.New(t)
	f := newFixture(t, jwtPreamble(issuer.URL, "audience: api")+`routes:
  - match: "GET /documents/{id}"
    object: "document:{id}"
    permission: view
    consistency: latest
    context: {now: time, is_on_site: "claim:place.on_site", account: "claim:account", email: "claim:email"}
`)
	write := func(text string) {
		_, err := f.client.Write(t.Context(), client.WriteRequest{Touch: harness.Tuples(t, text)})
		harness.NoError(t, err)
	}
	f.want(200, "user:cat", "/documents/plan", bearer(issuer, claims{"sub": "cat", "place": claims{"on_site": true}}))
	f.want(403, "", "/documents/plan", bearer(issuer, claims{"sub": "cat", "place": claims{"on_site": false}}))
	f.want(503, "", "/documents/plan", bearer(issuer, claims{"sub": "cat", "place": claims{"on_site": []string{"yes"}}}))
	f.want(403, "", "/documents/plan", bearer(issuer, claims{"sub": "cat", "place": claims{"on_site": nil}, "is_on_site": true}))
	if !f.logs.Contains("[is_on_site] are missing") {
		t.Errorf("got the log\n%s\nwant the missing parameter", f.logs.String())
	}

	// As floating-point numbers, these accounts would be equal.
	write(`document:bill#viewer@user:ben[owns:{"owner":9007199254740992}]`)
	f.want(200, "user:ben", "/documents/bill", bearer(issuer, claims{"account": int64(1 << 53)}))
	f.want(403, "", "/documents/bill", bearer(issuer, claims{"account": int64(1<<53 + 1)}))

	write(`document:memo#viewer@user:ben[outsider]`)
	f.want(200, "user:ben", "/documents/memo", bearer(issuer, claims{"email": "a@b", "email_verified": true}))
	f.want(403, "", "/documents/memo", bearer(issuer, claims{"email": "a@b"}))
	f.want(403, "", "/documents/memo", bearer(issuer, nil))

	// The time is that of the request, even if the token is cached.
	header := bearer(issuer, claims{"account": 1, "groups": []string{"staff"}})
	f.want(403, "", "/documents/talk", header)
	for offset, status := range map[time.Duration]int{0: 200, time.Hour: 403} {
		write(fmt.Sprintf(`document:talk#viewer@user:ben[begun:{"start":%q}]`, time.Now().Add(offset).Format(time.RFC3339Nano)))
		if got := f.ask("/documents/talk", header).Code; got != status {
			t.Errorf("for a grant that begins in %v: got %d, want %d", offset, got, status)
		}
	}
	for _, token := range f.config.Load().tokens.tokens {
		if token.user.claims["groups"] != nil || token.user.claims["aud"] != nil {
			t.Errorf("got the cached claims %v, want only configured ones", token.user.claims)
		}
	}
}

func TestTokenCache_LimitsTheSizeOfClaims(t *testing.T) {
	var cache tokenCache
	var sizes []int
	for i := range 4 {
		cache.add([32]byte{byte(i)}, verifiedToken{claimBytes: maxClaimBytes / 2})
		sizes = append(sizes, len(cache.tokens))
	}
	if diff := cmp.Diff([]int{1, 2, 1, 2}, sizes); diff != "" {
		t.Errorf("numbers of cached tokens (-want +got):\n%s", diff)
	}
}

func TestReload_NeedsTheKeysOfANewIssuerOnly(t *testing.T) {
	issuer, next := oidctest.New(t), oidctest.New(t)
	text := jwtPreamble(issuer.URL, "audience: api") + documentRoutes
	f := newFixture(t, text)
	harness.NoError(t, f.activate(t.Context(), f.config.Load()))
	want := func(failed int, header string) {
		t.Helper()
		f.want(200, "user:ben", "/documents/plan", header)
		if got := f.admin("/metrics"); !strings.Contains(got, fmt.Sprintln("pemba_forward_auth_reload_failed", failed)) || !f.isReady.Load() {
			t.Errorf("got the metrics\n%s\nwant reload_failed %d, and readiness", got, failed)
		}
	}
	for _, wrong := range []string{jwtPreamble(issuer.URL+"/", "audience: api"), jwtPreamble(issuer.URL, "audience: api, jwks_url: '"+issuer.URL+"/kyes'")} {
		f.load(wrong + documentRoutes)
		want(1, bearer(issuer, nil))
		verifier := f.lastTried.verifier
		if f.reload(t.Context(), true); f.lastTried.verifier != verifier {
			t.Error("a retry has made a new verifier, which ignores the interval between fetches")
		}
	}
	if !f.logs.Contains("routes.yaml:2: keys of issuer " + issuer.URL + "/: its configuration names the issuer") {
		t.Errorf("got the log\n%s\nwant the line and the issuer's real name", f.logs.String())
	}

	issuer.ServeKeys(http.NotFound)
	f.load(strings.Replace(text, "audience: api", "audience: shop", 1))
	want(0, bearer(issuer, claims{"aud": "shop"}))
	f.want(401, "", "/documents/plan", bearer(issuer, nil))

	// Not even the loss of the keys, as after a day of outage, blocks a reload.
	jwt := f.config.Load().Subject.JWT
	jwt.verifier = jwt.issuer.NewVerifier(oidc.Config{})
	f.load(text + `  - {match: "GET /new", public: true}`)
	f.want(200, "", "/new")

	f.load(jwtPreamble(next.URL, "audience: api") + documentRoutes)
	want(0, bearer(next, nil))
	f.want(401, "", "/documents/plan", bearer(issuer, nil))
}

func TestServe_StartsUnreadyWithoutTheIssuersKeys(t *testing.T) {
	t.Parallel()
	issuer := oidctest.New(t)
	issuer.ServeKeys(http.NotFound)
	f := newFixture(t, jwtPreamble(issuer.URL, "audience: api")+documentRoutes)
	jwt := f.config.Load().Subject.JWT
	jwt.verifier = jwt.issuer.NewVerifier(oidc.Config{MinFetchInterval: time.Nanosecond})
	f.serve(nil)
	harness.Eventually(t, "the fetch fails", func() bool { return f.logs.Contains("404 Not Found") })
	if health, readiness := f.admin("/healthz"), f.admin("/readyz"); health != "ok\n" || readiness != "not ready\n" {
		t.Errorf("got %q and %q, want healthy but not ready", health, readiness)
	}
	issuer.ServeKeys(nil)
	harness.Eventually(t, "it is ready", func() bool { return f.admin("/readyz") == "ok\n" })
	f.want(200, "user:ben", "/documents/plan", bearer(issuer, nil))
}
