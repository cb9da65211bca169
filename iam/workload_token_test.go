package iam

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/iam/oidc"
	"github.com/pemba-authz/pemba/iam/oidc/oidctest"
)

// workloads is a fixture with an issuer, a workload federation that trusts it, and a service
// account that is linked to one of its workloads.
type workloads struct {
	*testIAM
	issuer     *oidctest.Provider
	federation *WorkloadFederation
	account    Subject
	credential *FederatedCredential
}

const (
	workload = "repo:acme/shop:ref:refs/heads/main"
	audience = "https://pemba.example.com"
)

func newWorkloads(t *testing.T) *workloads {
	t.Helper()
	s := newTestIAM(t)
	now := func() time.Time { return time.Unix(0, s.clock.Load()) }
	s.Service = s.open(Config{Master: s.config.Master, Issuers: oidc.New(oidc.Config{AllowHosts: []string{"localhost"}, Now: now})})
	w := &workloads{testIAM: s, issuer: oidctest.New(t)}
	w.federation = w.federate("github", w.folder(), w.issuer)
	w.account = w.newAccount("deployer", w.folder())
	w.credential = w.link(w.account, w.federation, workload)
	return w
}

func (w *workloads) federate(name string, in Resource, i *oidctest.Provider) *WorkloadFederation {
	w.t.Helper()
	return w.done(w.CreateWorkloadFederation(w.t.Context(), w.owner, WorkloadFederation{
		FolderID: in.ID, About: About{Name: name}, Issuer: i.URL, KeySetURL: i.KeySetURL(), Audiences: []string{audience, "second"},
	})).WorkloadFederation
}

func (w *workloads) link(account Subject, f *WorkloadFederation, workload string) *FederatedCredential {
	w.t.Helper()
	return w.done(w.CreateFederatedCredential(w.t.Context(), w.owner, account.ID, f.ID, workload)).FederatedCredential
}

// claims returns the claims of a valid ID token. The arguments are pairs of a claim and a value
// that replaces its default.
func (w *workloads) claims(changes ...string) map[string]any {
	c := map[string]any{"aud": audience, "sub": workload, "exp": w.clock.Load()/1e9 + 300}
	for i := 0; i < len(changes); i += 2 {
		c[changes[i]] = changes[i+1]
	}
	return c
}

// exchange returns an IAM token for the linked account.
func (w *workloads) exchange() string {
	w.t.Helper()
	token, _, err := w.workloadToken(w.t.Context(), &Call{}, w.account.ID, w.issuer.Token(w.claims()))
	if err != nil {
		w.t.Fatal(err)
	}
	return token
}

func (w *workloads) whoIs(token string) (*Principal, error) {
	return w.Authenticate(w.t.Context(), token, authz.Consistency{Mode: authz.Latest})
}

func TestWorkloadToken_IsForTheLinkedAccount(t *testing.T) {
	w := newWorkloads(t)
	token, expires, err := w.workloadToken(t.Context(), &Call{}, w.account.ID, w.issuer.Token(w.claims()))
	if err != nil || expires != w.clock.Load()/1e9+12*3600 {
		t.Fatal(expires, err)
	}
	if c, err := w.whoIs(token); err != nil || c.Subject != w.account || c.KeyID != w.credential.ID {
		t.Errorf("got caller %+v, %v; want the linked account and its credential", c, err)
	}
	session, err := w.Exchange(t.Context(), &Call{}, w.account.ID, w.issuer.Token(w.claims()))
	if err != nil || session.RefreshToken != "" || session.ExpiresAt != expires {
		t.Errorf("got session %+v, %v; want the expected expiry and no refresh token", session, err)
	}
	for _, aud := range []any{"second", []string{"other", audience}} {
		c := w.claims()
		c["aud"] = aud
		if _, _, err := w.workloadToken(t.Context(), &Call{}, w.account.ID, w.issuer.Token(c)); err != nil {
			t.Errorf("audience %v: %v", aud, err)
		}
	}
}

func TestWorkloadToken_RejectsOtherIDTokens(t *testing.T) {
	w := newWorkloads(t)
	attacker := oidctest.New(t)
	strange := w.federate("attacker", w.folder(), attacker)
	victim, own := w.account, w.newAccount("own", w.folder())
	w.link(own, strange, workload)
	w.link(own, w.federation, "repo:acme/other:ref:refs/heads/main")

	// These tokens stay invalid even if another federation has the same issuer but the attacker's
	// keys.
	imitation := w.done(w.CreateWorkloadFederation(t.Context(), w.owner, WorkloadFederation{
		FolderID: w.FolderID, About: About{Name: "imitation"}, Issuer: w.issuer.URL, KeySetURL: attacker.KeySetURL(), Audiences: []string{audience},
	})).WorkloadFederation
	w.link(victim, imitation, "somebody")

	for name, test := range map[string]struct {
		account  Subject
		token    string
		isSigned bool
	}{
		"of another federation": {victim, attacker.Token(w.claims()), false},
		// The imitation verifies this signature, but has no credential for the subject.
		"signed by another issuer":           {victim, attacker.Token(w.claims("iss", w.issuer.URL)), true},
		"another case of the subject":        {victim, w.issuer.Token(w.claims("sub", strings.ToUpper(workload))), true},
		"a longer subject":                   {victim, w.issuer.Token(w.claims("sub", workload+"2")), true},
		"a shorter subject":                  {victim, w.issuer.Token(w.claims("sub", workload[:len(workload)-1])), true},
		"a subject with a blank":             {victim, w.issuer.Token(w.claims("sub", workload+" ")), true},
		"a subject of another account":       {victim, w.issuer.Token(w.claims("sub", "repo:acme/other:ref:refs/heads/main")), true},
		"no subject":                         {victim, w.issuer.Token(w.claims("sub", "")), true},
		"another case of the audience":       {victim, w.issuer.Token(w.claims("aud", "HTTPS://pemba.example.com")), true},
		"a longer audience":                  {victim, w.issuer.Token(w.claims("aud", audience+"/")), true},
		"a shorter audience":                 {victim, w.issuer.Token(w.claims("aud", audience[:len(audience)-1])), true},
		"another spelling of the issuer":     {victim, w.issuer.Token(w.claims("iss", w.issuer.URL+"/")), false},
		"an account that is not linked":      {w.root(), w.issuer.Token(w.claims()), false},
		"an account linked to other subject": {own, w.issuer.Token(w.claims()), true},
		"an account that does not exist":     {Subject{ServiceAccount, "nobody"}, w.issuer.Token(w.claims()), false},
		"an IAM token":                       {victim, w.owner.Token, false},
		"nothing":                            {victim, "", false},
	} {
		token, _, err := w.workloadToken(t.Context(), &Call{}, test.account.ID, test.token)
		var rejected *oidc.Error
		if token != "" || !errors.As(err, &rejected) || rejected.IsSigned != test.isSigned {
			t.Errorf("%s: got %v, want no token and an error with IsSigned = %v", name, err, test.isSigned)
		}
	}

	late := w.issuer.Token(w.claims())
	w.clock.Add(int64(time.Hour))
	if _, _, err := w.workloadToken(t.Context(), &Call{}, victim.ID, late); err == nil {
		t.Error("an expired ID token is accepted")
	}
}

func TestWorkloadToken_EndsWithItsCredentialFederationOrAccount(t *testing.T) {
	for name, test := range map[string]struct {
		end  func(w *workloads) (*Operation, error)
		want string
	}{
		"credential deleted": {func(w *workloads) (*Operation, error) {
			return w.DeleteFederatedCredential(w.t.Context(), w.owner, w.credential.ID)
		}, "IAM_TOKEN_REVOKED/key"},
		"federation disabled": {func(w *workloads) (*Operation, error) { return w.disable(w.owner, true) }, "IAM_TOKEN_REVOKED/federation"},
		"federation deleted": {func(w *workloads) (*Operation, error) {
			return w.DeleteWorkloadFederation(w.t.Context(), w.owner, w.federation.ID)
		}, "IAM_TOKEN_REVOKED/key"},
		"account suspended": {func(w *workloads) (*Operation, error) { return w.SuspendAccount(w.t.Context(), w.owner, w.account.ID) },
			"ACCOUNT_NOT_ACTIVE/account_suspended"},
		"account deleted": {func(w *workloads) (*Operation, error) { return w.DeleteAccount(w.t.Context(), w.owner, w.account.ID) },
			"ACCOUNT_NOT_ACTIVE/account_deleted"},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorkloads(t)
			w.give("iam.serviceAccounts.tokenCreator", w.account, w.folder())
			token := w.exchange()
			other := w.newAccount("other", w.folder())
			made, _, err := w.CreateTokenFor(t.Context(), &Call{Token: token}, other.ID)
			if err != nil {
				t.Fatal(err)
			}
			for _, token := range []string{token, made} {
				if _, err := w.whoIs(token); err != nil { // the caller is cached
					t.Fatal(err)
				}
			}
			w.done(test.end(w))
			for _, token := range []string{token, made} {
				_, err := w.whoIs(token)
				w.rejects(test.want, err)
			}
			if _, _, err := w.workloadToken(t.Context(), &Call{}, w.account.ID, w.issuer.Token(w.claims())); err == nil {
				t.Error("there are new tokens")
			}
		})
	}
}

func (w *workloads) disable(call *Call, disabled bool) (*Operation, error) {
	return w.UpdateWorkloadFederation(w.t.Context(), call, WorkloadFederationUpdate{
		WorkloadFederation: WorkloadFederation{ID: w.federation.ID, Disabled: disabled}, Fields: []string{FieldDisabled},
	})
}

// A federation is disabled because its issuer was compromised, and is enabled again after the
// repair. The tokens that the attacker obtained must stay invalid.
func TestWorkloadToken_StaysInvalidAfterEnabling(t *testing.T) {
	w := newWorkloads(t)
	old := w.exchange()
	// The order of the times must not matter.
	w.clock.Add(-int64(time.Second))
	w.done(w.disable(w.owner, true))
	w.done(w.disable(w.owner, true)) // has no effect
	w.done(w.disable(w.owner, false))
	_, err := w.whoIs(old)
	w.rejects("IAM_TOKEN_REVOKED/federation", err)
	if _, err := w.whoIs(w.exchange()); err != nil {
		t.Error(err)
	}
}
