package server

import (
	"io"
	"net/http"
	"net/url"
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/iam/credential"
)

func TestTrustedProxies_OneClientCannotBlockSignIn(t *testing.T) {
	form := url.Values{
		"grant_type": {"authorization_code"}, "code": {"c"}, "code_verifier": {strings.Repeat("v", 43)},
		"redirect_uri": {"http://localhost/console/callback/users"},
	}.Encode()
	s := open(t, Config{TrustedProxies: []string{"127.0.0.1"}, AllowUnauthenticated: true, IAM: IAMConfig{MasterKey: credential.NewMasterKey().Text()}})
	isLimited := func(forwardedFor string) bool {
		r, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://"+s.Addr()+"/oauth/token", strings.NewReader(form))
		if err != nil {
			t.Fatal(err)
		}
		r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
		r.Header.Set("X-Forwarded-For", forwardedFor)
		response, err := http.DefaultClient.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		defer response.Body.Close()
		body, err := io.ReadAll(response.Body)
		if err != nil {
			t.Fatal(err)
		}
		return strings.Contains(string(body), "too many sign-ins")
	}
	// The attacker claims the address of each victim, and uses up its own limit. Addresses are hashed to
	// 1,024 limits, so a victim may share the attacker's by chance.
	blocked := 0
	for _, victim := range strings.Fields("192.0.2.1 192.0.2.2 192.0.2.3 192.0.2.4 192.0.2.5 2001:db8::1") {
		for sent := 0; !isLimited(victim + ", 198.51.100.6"); sent++ {
			if sent > 10_000 {
				t.Fatal("the attacker's sign-ins are not limited")
			}
		}
		if isLimited(victim) {
			blocked++
		}
	}
	if blocked > 2 {
		t.Errorf("the attacker has blocked %d of 6 other clients, want none", blocked)
	}
}
