package iam

import (
	"testing"

	"github.com/pemba-authz/pemba/iam/oidc"
)

// forbidWaiting empties the cache of issuers' keys, and leaves no memory for calls that wait for them.
func (ti *testIAM) forbidWaiting() {
	issuers := oidc.New(oidc.Config{AllowHosts: []string{"localhost"}, MaxWaitingBytes: 1})
	ti.Service = ti.open(Config{Master: ti.config.Master, Issuers: issuers})
}

func TestSignIn_ThatCannotWaitForTheIssuerIsRetryable(t *testing.T) {
	users := newStaff(t, Federation{CreateUsers: true}, "")
	users.forbidWaiting()
	_, err := users.Exchange(t.Context(), &Call{}, users.ID, users.idToken(map[string]any{}))
	users.rejects("ISSUER_UNAVAILABLE", err)

	users.forbidWaiting()
	_, err = users.Redeem(t.Context(), &Call{}, users.ID, users.code(users.issuer, "pemba", users.ID, map[string]any{}))
	users.rejects("ISSUER_UNAVAILABLE", err)

	w := newWorkloads(t)
	w.forbidWaiting()
	_, err = w.Exchange(t.Context(), &Call{}, w.account.ID, w.issuer.Token(w.claims()))
	w.rejects("ISSUER_UNAVAILABLE", err)
}
