package oidc

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/pemba-authz/pemba/iam/oidc/oidctest"
)

func TestRedeem_SendsCodesOnlyWhereItMay(t *testing.T) {
	var reached atomic.Bool
	inside := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { reached.Store(true) }))
	defer inside.Close()
	keys := oidctest.New(t)
	for _, c := range []struct{ config, want string }{
		{`"token_endpoint":"` + inside.URL + `"`, "only HTTPS"},
		{`"token_endpoint":"` + strings.Replace(inside.URL, "http:", "https:", 1) + `"`, "not a public address"},
		{`"token_endpoint":"SELF/redirect"`, "307"},
		{`"token_endpoint":"SELF/echo","token_endpoint_auth_methods_supported":["client_secret_post"]`, "400"},
		{`"token_endpoint":"SELF/echo","authorization_response_iss_parameter_supported":true`, `the code is from issuer ""`},
		{`"token_endpoint":"SELF/echo","authorization_endpoint":"javascript://a/%0aalert(1)"`, "only HTTPS"},
	} {
		issuer := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			switch self := "http://" + r.Host; r.URL.Path {
			case "/redirect":
				http.Redirect(w, r, "/echo", http.StatusTemporaryRedirect)
			case "/echo":
				http.Error(w, r.FormValue("client_secret"), http.StatusBadRequest)
			default:
				fmt.Fprintf(w, `{"issuer":%q,"authorization_endpoint":%[1]q,"jwks_uri":%q,%s}`, self, keys.KeySetURL(), strings.ReplaceAll(c.config, "SELF", self))
			}
		}))
		v := New(Config{AllowHosts: []string{issuer.Listener.Addr().String(), "localhost"}})
		_, _, err := v.Redeem(t.Context(), issuer.URL, Client{ID: "web", Secret: "open-sesame"}, Code{Value: "code"})
		if text := fmt.Sprint(err); !strings.Contains(text, c.want) || strings.Contains(text, "open-sesame") || reached.Load() {
			t.Errorf("%s: %v, want %q", c.config, err, c.want)
		}
		issuer.Close()
	}
}
