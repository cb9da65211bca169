package oidc

import (
	"errors"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/iam/oidc/oidctest"
)

func TestAllowHosts_WithAPort(t *testing.T) {
	p := oidctest.New(t)
	u, _ := url.Parse(p.URL)
	token := p.Token(map[string]any{"aud": "pemba", "sub": "ann", "exp": time.Now().Add(time.Hour).Unix()})
	for host, allowed := range map[string]bool{u.Host: true, "localhost": true, "localhost:1": false} {
		if _, err := New(Config{AllowHosts: []string{host}}).Verify(t.Context(), p.URL, []string{"pemba"}, token); (err == nil) != allowed {
			t.Errorf("%s: %v", host, err)
		}
	}
}

// The owner of any organization can choose an issuer, and the issuer chooses the UserInfo endpoint.
// So the endpoint's address cannot be trusted.
func TestAddUserInfo_ReachesOnlyAllowedAddresses(t *testing.T) {
	v := New(Config{AllowHosts: []string{"localhost:1"}})
	for endpoint, want := range map[string]string{"https://localhost:2/me": "not a public address", "http://localhost:2/me": "only HTTPS"} {
		v.keys.issuer(v.owner, source{url: "issuer"}).config.UserInfoURL = endpoint
		err := v.AddUserInfo(t.Context(), "issuer", &Claims{}, "token")
		if e := (*Error)(nil); err == nil || errors.As(err, &e) || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v", endpoint, err)
		}
	}
}
