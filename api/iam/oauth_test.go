package iam

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"io"
	"log/slog"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
	"time"

	iamv1 "github.com/yandex-cloud/go-genproto/yandex/cloud/iam/v1"
	samlv1 "github.com/yandex-cloud/go-genproto/yandex/cloud/organizationmanager/v1/saml"

	"github.com/pemba-authz/pemba/authz"
	core "github.com/pemba-authz/pemba/iam"
	"github.com/pemba-authz/pemba/iam/oidc/oidctest"
	"github.com/pemba-authz/pemba/test/harness"
)

// A tokenSite is a test server with a federation whose OpenID Connect issuer runs in the test process.
type tokenSite struct {
	*site
	issuer     *oidctest.Provider
	federation string
	url        string
}

func openTokens(t *testing.T) *tokenSite {
	t.Helper()
	w := &tokenSite{site: open(t), issuer: oidctest.New(t)}
	w.federation = w.site.federation(t, "staff").GetId()
	harness.Must(w.federations().AddUserAccounts(w.ctx, &samlv1.AddFederatedUserAccountsRequest{FederationId: w.federation, NameIds: []string{"ann"}}))
	w.provide(t, w.issuer.URL)
	w.url = "http://" + w.conn.Target() + "/oauth/token"
	return w
}

func (s *tokenSite) provide(t *testing.T, issuer string) {
	t.Helper()
	call := &core.Call{Token: s.token(t, s.key)}
	if _, err := s.iam.SetProvider(deadline(t), call, s.federation, core.Provider{Issuer: issuer, ClientIDs: []string{"pemba"}}); err != nil {
		t.Fatal(err)
	}
}

func (s *tokenSite) idToken(change map[string]any) string {
	claims := map[string]any{"aud": "pemba", "sub": "ann", "exp": time.Now().Add(time.Hour).Unix()}
	maps.Copy(claims, change)
	return s.issuer.Token(claims)
}

// exchange returns the parameters of a token exchange for the user ann, with change applied.
func (s *tokenSite) exchange(change url.Values) url.Values {
	form := url.Values{"grant_type": {grantExchange}, "subject_token": {s.idToken(nil)}, "subject_token_type": {typeIDToken}, "audience": {s.federation}}
	maps.Copy(form, change)
	return form
}

// post sends a request and decodes the reply.
func (s *tokenSite) post(t *testing.T, body string) (status int, reply map[string]any) {
	t.Helper()
	return s.postBody(t, strings.NewReader(body))
}

func (s *tokenSite) postBody(t *testing.T, body io.Reader) (status int, reply map[string]any) {
	t.Helper()
	r, err := http.Post(s.url, "application/x-www-form-urlencoded", body)
	if err != nil {
		t.Fatal(err)
	}
	defer r.Body.Close()
	data, err := io.ReadAll(r.Body)
	if err != nil {
		t.Fatal(err)
	}
	if err := json.Unmarshal(data, &reply); err != nil {
		t.Fatalf("%s: %v", data, err)
	}
	if r.Header.Get("Cache-Control") != "no-store" || r.Header.Get("Content-Type") != "application/json" {
		t.Errorf("headers %v, want no-store and application/json", r.Header)
	}
	return r.StatusCode, reply
}

func TestToken_ExchangesAndRefreshes(t *testing.T) {
	w := openTokens(t)
	status, reply := w.post(t, w.exchange(nil).Encode())
	// The token lives for at most an hour, which is the federation's cookie_max_age.
	if status != http.StatusOK || reply["token_type"] != "Bearer" || reply["issued_token_type"] != typeAccess || reply["expires_in"].(float64) > 3600 ||
		reply["expires_in"].(float64) < 1800 {
		t.Fatal(status, reply)
	}
	ctx := w.as(t, reply["access_token"].(string))
	own := harness.Must(iamv1.NewRefreshTokenServiceClient(w.conn).List(ctx, &iamv1.ListRefreshTokensRequest{})).GetRefreshTokens()
	if len(own) != 1 || own[0].GetClientId() != "pemba" {
		t.Error(own)
	}
	refreshToken := reply["refresh_token"].(string)
	status, reply = w.post(t, url.Values{"grant_type": {grantRefresh}, "refresh_token": {refreshToken}, "unknown": {"ignored"}}.Encode())
	if status != http.StatusOK || reply["access_token"] == "" || reply["refresh_token"] != nil || reply["issued_token_type"] != nil {
		t.Error(status, reply)
	}

	// The SDKs send the refresh token in the field that Yandex Cloud uses for its OAuth tokens.
	made := harness.Must(w.tokens.Create(deadline(t),
		&iamv1.CreateIamTokenRequest{Identity: &iamv1.CreateIamTokenRequest_YandexPassportOauthToken{YandexPassportOauthToken: refreshToken}}))
	ctx = w.as(t, made.GetIamToken())
	op := harness.Must(iamv1.NewRefreshTokenServiceClient(w.conn).Revoke(ctx,
		&iamv1.RevokeRefreshTokenRequest{Filter: &iamv1.RevokeRefreshTokenRequest_RefreshToken{RefreshToken: refreshToken}}))
	if gone := response[*iamv1.RevokeRefreshTokenResponse](t, op); len(gone.GetRefreshTokenIds()) != 1 || gone.GetRefreshTokenIds()[0] != own[0].GetId() {
		t.Error(gone)
	}
	_, err := w.tokens.Create(deadline(t),
		&iamv1.CreateIamTokenRequest{Identity: &iamv1.CreateIamTokenRequest_YandexPassportOauthToken{YandexPassportOauthToken: refreshToken}})
	rejected(t, err, "Unauthenticated INVALID_CREDENTIALS/invalid_refresh_token")
	_, err = iamv1.NewRefreshTokenServiceClient(w.conn).Revoke(w.ctx, &iamv1.RevokeRefreshTokenRequest{Filter: &iamv1.RevokeRefreshTokenRequest_RefreshToken{}})
	rejected(t, err, "InvalidArgument INVALID_FIELD")
	_, err = iamv1.NewRefreshTokenServiceClient(w.conn).Revoke(w.ctx,
		&iamv1.RevokeRefreshTokenRequest{Filter: &iamv1.RevokeRefreshTokenRequest_RevokeFilter{RevokeFilter: &iamv1.RevokeFilter{}}})
	rejected(t, err, "InvalidArgument INVALID_FIELD")
}

func TestToken_AcceptsTheTypeJWT(t *testing.T) {
	w := openTokens(t)
	if status, reply := w.post(t, w.exchange(url.Values{"subject_token_type": {typeJWT}}).Encode()); status != http.StatusOK {
		t.Error(status, reply)
	}
}

func TestToken_RejectsBadInput(t *testing.T) {
	w := openTokens(t)
	stranger := oidctest.New(t)
	exp := time.Now().Add(time.Hour).Unix()
	for what, c := range map[string]struct {
		// description is a substring of the expected error description.
		body, code, description string
	}{
		"nothing":                  {"", invalidRequest, "grant_type"},
		"not a form":               {"%zz", invalidRequest, "urlencoded"},
		"another grant":            {"grant_type=password", "unsupported_grant_type", "token-exchange"},
		"a repeated parameter":     {w.exchange(nil).Encode() + "&audience=" + w.federation, invalidRequest, "repeated: audience"},
		"a repeated, unknown one":  {w.exchange(nil).Encode() + "&x=1&x=2", invalidRequest, "repeated: x"},
		"no token":                 {w.exchange(url.Values{"subject_token": {""}}).Encode(), invalidRequest, "subject_token is missing"},
		"another type":             {w.exchange(url.Values{"subject_token_type": {typeAccess}}).Encode(), invalidRequest, "subject_token_type"},
		"a request for an ID":      {w.exchange(url.Values{"requested_token_type": {typeIDToken}}).Encode(), invalidRequest, "requested_token_type"},
		"a body above 272 KiB":     {w.exchange(url.Values{"x": {strings.Repeat("x", maxTokenRequest)}}).Encode(), invalidRequest, "the limit is 278528"},
		"an unknown audience":      {w.exchange(url.Values{"audience": {"none"}}).Encode(), invalidTarget, "federation"},
		"user accounts, no issuer": {w.exchange(url.Values{"audience": {""}}).Encode(), invalidTarget, "federation"},
		"another issuer": {
			w.exchange(url.Values{"subject_token": {stranger.Token(map[string]any{"aud": "pemba", "sub": "ann", "exp": exp})}}).Encode(), invalidRequest, unsignedText,
		},
		"no JWT": {w.exchange(url.Values{"subject_token": {"x"}}).Encode(), invalidRequest, unsignedText},
		"another client": {
			w.exchange(url.Values{"subject_token": {w.idToken(map[string]any{"aud": "shop"})}}).Encode(), invalidRequest, "audience is ['shop']",
		},
		"an unknown user":       {w.exchange(url.Values{"subject_token": {w.idToken(map[string]any{"sub": "böb\""})}}).Encode(), invalidRequest, "no user 'b?b?'"},
		"no refresh token":      {"grant_type=refresh_token", invalidRequest, "refresh_token is missing"},
		"a wrong refresh token": {"grant_type=refresh_token&refresh_token=x", invalidGrant, "invalid"},
	} {
		status, reply := w.post(t, c.body)
		description, _ := reply["error_description"].(string)
		if status != http.StatusBadRequest || reply["error"] != c.code || !strings.Contains(description, c.description) {
			t.Errorf("%s: got %d %v, want 400, %s and %q", what, status, reply, c.code, c.description)
		}
	}
	// This body is sent without a Content-Length.
	status, reply := w.postBody(t, io.MultiReader(strings.NewReader("x="), strings.NewReader(strings.Repeat("x", maxTokenRequest))))
	if status != http.StatusBadRequest || reply["error"] != invalidRequest || !strings.Contains(reply["error_description"].(string), "limit is 278528 bytes") {
		t.Error(status, reply)
	}
}

// Unauthenticated clients must not be able to fill the disk with log output.
func TestToken_LogsLittle(t *testing.T) {
	w := openTokens(t)
	var log bytes.Buffer
	h := TokenHandler(Config{Service: w.iam, Log: slog.New(slog.NewTextHandler(&log, nil))}).Handler
	encode := base64.RawURLEncoding.EncodeToString
	token := encode([]byte(`{"alg":"ES256","kid":"`+strings.Repeat("x", 8000)+`"}`)) + "." + encode([]byte("{}")) + "." + encode(make([]byte, 64))
	r := httptest.NewRequestWithContext(t.Context(), "POST", "/oauth/token", strings.NewReader(w.exchange(url.Values{"subject_token": {token}}).Encode()))
	h.ServeHTTP(httptest.NewRecorder(), r)
	if !strings.Contains(log.String(), "has no key") || log.Len() > 4<<10 {
		t.Errorf("%d bytes: got %.200s, want the reason in at most 4 KiB", log.Len(), &log)
	}
}

// However an issuer misbehaves, the response must arrive in time and reveal nothing about the issuer.
func TestToken_MisbehavingIssuers(t *testing.T) {
	for what, keys := range map[string]http.HandlerFunc{
		"hangs": func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() },
		"is down": func(w http.ResponseWriter, _ *http.Request) {
			http.Error(w, "internal secret", http.StatusInternalServerError)
		},
		"sends an endless body": endless,
		"redirects to this machine": func(w http.ResponseWriter, r *http.Request) {
			http.Redirect(w, r, "http://127.0.0.1:1/keys", http.StatusFound)
		},
		"redirects to the metadata": func(w http.ResponseWriter, r *http.Request) {
			http.Redirect(w, r, "https://169.254.169.254/", http.StatusFound)
		},
		"has no keys, or other ones ": func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, `{"keys":[]}`) },
	} {
		t.Run(what, func(t *testing.T) {
			t.Parallel()
			w := openTokens(t)
			w.issuer.ServeKeys(keys)
			status, reply := w.post(t, w.exchange(nil).Encode())
			if status != http.StatusBadRequest || reply["error"] != invalidRequest || reply["error_description"] != unsignedText {
				t.Error(status, reply)
			}
		})
	}
}

func endless(w http.ResponseWriter, _ *http.Request) {
	for {
		if _, err := w.Write(make([]byte, 1<<16)); err != nil {
			return
		}
	}
}

func TestToken_FollowsTheIssuersKeys(t *testing.T) {
	w := openTokens(t)
	old := w.exchange(nil)
	w.issuer.Rotate()
	if status, reply := w.post(t, w.exchange(nil).Encode()); status != http.StatusOK {
		t.Error("with the new key:", reply)
	}
	if status, reply := w.post(t, old.Encode()); status != http.StatusBadRequest || reply["error_description"] != unsignedText {
		t.Error("with the old key:", reply)
	}
}

func TestRejectToken_WritesOAuthErrors(t *testing.T) {
	for _, c := range []struct {
		err    *authz.Error
		status int
		code   string
	}{
		{&authz.Error{Reason: "REQUEST_TOO_LARGE", Message: "too long"}, http.StatusBadRequest, invalidRequest},
		{&authz.Error{Reason: "THROTTLED", Message: "busy"}, http.StatusServiceUnavailable, "temporarily_unavailable"},
		{&authz.Error{Reason: "INTERNAL", Message: "secret"}, http.StatusInternalServerError, "server_error"},
	} {
		w := httptest.NewRecorder()
		rejectToken(w, c.err)
		var got oauthError
		if err := json.Unmarshal(w.Body.Bytes(), &got); err != nil || w.Code != c.status || got.Code != c.code || strings.Contains(got.Description, "secret") {
			t.Errorf("%v: got %d %+v, %v, want %d %s without the cause", c.err, w.Code, got, err, c.status, c.code)
		}
	}
}
