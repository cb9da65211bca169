package iam

import (
	"crypto/elliptic"
	"encoding/base64"
	"errors"
	"math"
	"math/big"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/pemba-authz/pemba/tuple"
)

var sso = Provider{Issuer: "https://sso.example.com", ClientIDs: []string{"pemba"}, NameClaim: "email"}

func TestProvider_IsPublic(t *testing.T) {
	s := newTestIAM(t)
	f := s.newFederation(Federation{})
	s.done(s.SetProvider(t.Context(), s.owner, f.ID, sso))
	s.done(s.SetProvider(t.Context(), s.owner, "", sso))
	for id, organization := range map[string]string{f.ID: f.OrganizationID, "": ""} {
		want := sso
		want.OrganizationID = organization
		p, err := s.Provider(t.Context(), &Call{}, id)
		if diff := cmp.Diff(&want, p); diff != "" || err != nil {
			t.Error(diff, err)
		}
	}
	s.done(s.SetProvider(t.Context(), s.owner, f.ID, Provider{}))
	_, err := s.Provider(t.Context(), &Call{}, f.ID)
	s.rejects("RESOURCE_NOT_FOUND/identity_provider", err)
	_, err = s.Provider(t.Context(), &Call{}, "no-such")
	s.rejects("RESOURCE_NOT_FOUND/identity_provider", err)
}

func TestSetProvider_ValidatesItsInput(t *testing.T) {
	s := newTestIAM(t)
	for _, p := range []Provider{
		{Issuer: "sso.example.com", ClientIDs: []string{"a"}}, {Issuer: "ftp://sso", ClientIDs: []string{"a"}}, {Issuer: "https://a:b@sso", ClientIDs: []string{"a"}},
		{Issuer: "https://sso?x=1", ClientIDs: []string{"a"}}, {Issuer: "https://sso/" + strings.Repeat("a", maxIssuer), ClientIDs: []string{"a"}},
		{Issuer: "https://sso"}, {Issuer: "https://sso", ClientIDs: []string{""}}, {Issuer: "https://sso", ClientIDs: make([]string, maxClientIDs+1)},
		{Issuer: "https://sso", ClientIDs: []string{"a"}, NameClaim: "a\nb"}, {ClientIDs: []string{"a"}},
	} {
		_, err := s.SetProvider(t.Context(), s.owner, "", p)
		s.rejects("INVALID_FIELD", err)
	}
}

// Whoever controls the issuer can sign in as every user of the federation. Changing the issuer
// must not give the caller access that they could not get otherwise.
func TestSetProvider_RequiresThePrivilegesToActAsAllUsers(t *testing.T) {
	s := newTestIAM(t)
	f := s.newFederation(Federation{})
	editor := s.newAccount("editor", s.folder())
	s.give("organization-manager.federations.editor", editor, s.organization())
	ann, bob := s.newFederatedUser(f, "ann"), s.newFederatedUser(f, "bob")
	s.give("viewer", ann, s.folder())
	set := func(call *Call) error {
		_, err := s.SetProvider(t.Context(), call, f.ID, sso)
		return err
	}
	if err := set(s.as(editor)); err != nil {
		t.Fatal("without an owner among the users:", err)
	}

	s.give(CloudOwner, bob, s.cloud())
	s.rejects("PERMISSION_DENIED", set(s.as(editor)))
	s.done(s.UpdateBindings(t.Context(), s.owner, s.cloud(), []BindingDelta{{Remove: true, Binding: Binding{RoleID: CloudOwner, Subject: bob}}}))

	owners := s.newGroup("owners", bob)
	s.give(OrganizationOwner, owners.subject(), s.organization())
	s.rejects("PERMISSION_DENIED", set(s.as(editor)))
	if err := set(s.owner); err != nil {
		t.Error(err)
	}

	// Impersonating an owner's account is not enough either.
	s.give(CloudOwner, bob, s.cloud())
	token, _, err := s.CreateTokenFor(t.Context(), s.as(bob), s.AccountID)
	if err != nil {
		t.Fatal(err)
	}
	s.rejects("DELEGATION_NOT_ALLOWED/impersonation_chain", set(&Call{Token: token}))
	_, err = s.SetProvider(t.Context(), &Call{Token: token}, "", sso)
	s.rejects("DELEGATION_NOT_ALLOWED/impersonation_chain", err)
}

// With Config.Strict, the caller needs every permission that the users have. That includes roles
// granted to all users of the federation or organization, even if there are no users yet.
func TestSetProvider_StrictRequiresAllRoles(t *testing.T) {
	w := newSampleOrg(t, true)
	w.grant("organization-manager.federations.editor", w.editor, w.org)
	w.commit(false)
	op, err := w.CreateFederation(t.Context(), w.as(w.orgOwner), Federation{OrganizationID: "org", About: About{Name: "staff"}})
	if err != nil {
		t.Fatal(err)
	}
	f := op.Federation
	set := func() error {
		_, err := w.SetProvider(t.Context(), w.as(w.editor), f.ID, sso)
		return err
	}
	w.rejected(set(), "")
	for _, group := range []Subject{f.users(), {System, "group:organization:org:users"}} {
		if err := w.update(w.orgOwner, w.org, plus("compute.admin", group)); err != nil {
			t.Fatal(err)
		}
		w.rejected(set(), "PERMISSION_DENIED")
		if err := w.update(w.orgOwner, w.org, minus("compute.admin", group)); err != nil {
			t.Fatal(err)
		}
	}
	w.rejected(set(), "")
}

// hasEnded reports whether both tokens of a session are rejected. It fails the test if only one of them is.
func (st *staff) hasEnded(s *Session) bool {
	st.t.Helper()
	_, token := st.whoIs(s.Token)
	_, refresh := st.refresh(s.RefreshToken)
	if (token == nil) != (refresh == nil) {
		st.t.Fatalf("got %v for the IAM token and %v for the refresh token, want both to work or both to fail", token, refresh)
	}
	return token != nil
}

func TestLogin_EndsAtTheMaximumAge(t *testing.T) {
	w := newStaff(t, Federation{CreateUsers: true}, "")
	w.newUser("ann")
	for federation, set := range map[string]func(time.Duration){
		w.ID: func(age time.Duration) {
			u := FederationUpdate{Federation{ID: w.ID, SAML: SAMLSettings{CookieMaxAge: int64(age)}}, []string{FieldCookieMaxAge}}
			w.done(w.UpdateFederation(t.Context(), w.owner, u))
		},
		"": func(age time.Duration) {
			p := w.provider("")
			p.MaxLoginAge = age
			w.done(w.SetProvider(t.Context(), w.owner, "", p))
		},
	} {
		signIn := func() *Session {
			session, err := w.Exchange(t.Context(), &Call{}, federation, w.idToken(nil))
			if err != nil {
				t.Fatal(err)
			}
			return session
		}
		set(0)
		long := signIn()
		set(time.Hour)
		short := signIn()
		if short.ExpiresAt != w.clock.Load()/1e9+3600 {
			t.Errorf("%q: the token expires at %d, want in one hour", federation, short.ExpiresAt)
		}
		w.pass(time.Hour - time.Second)
		if w.hasEnded(long) || w.hasEnded(short) {
			t.Errorf("%q: a login ends early", federation)
		}
		w.pass(time.Second)
		if !w.hasEnded(long) || !w.hasEnded(short) {
			t.Errorf("%q: a login outlives the maximum age", federation)
		}
		set(0)
		if !w.hasEnded(long) {
			t.Errorf("%q: a login returns with a higher maximum age", federation)
		}
	}
	for federation, age := range map[string]time.Duration{w.ID: time.Hour, "": -time.Hour} {
		p := w.provider("")
		p.MaxLoginAge = age
		_, err := w.SetProvider(t.Context(), w.owner, federation, p)
		w.rejects("INVALID_FIELD", err)
	}
}

func isUsedIDToken(err error) bool {
	var e *IDTokenError
	return errors.As(err, &e) && e.IsSigned && strings.Contains(err.Error(), "already started a login")
}

func TestExchange_AnIDTokenStartsOneLogin(t *testing.T) {
	w := newStaff(t, Federation{CreateUsers: true}, "")
	w.newUser("ann")
	w.done(w.SetProvider(t.Context(), w.owner, "", w.provider("")))
	token := w.idToken(map[string]any{"exp": w.clock.Load()/1e9 + 24*3600})
	var all sync.WaitGroup
	var logins atomic.Int32
	for range 4 {
		all.Go(func() {
			if _, err := w.Exchange(t.Context(), &Call{}, w.ID, token); err == nil {
				logins.Add(1)
			} else if !isUsedIDToken(err) {
				t.Error(err)
			}
		})
	}
	all.Wait()
	if logins.Load() != 1 {
		t.Errorf("one ID token started %d logins, want 1", logins.Load())
	}
	// This sign-in uses an ID token that expires earlier than the first.
	w.signIn("ann")
	w.pass(23 * time.Hour)

	// If (r, s) is a valid ECDSA signature, so is (r, -s). The altered token must count as used too.
	at := strings.LastIndex(token, ".") + 1
	signature, _ := base64.RawURLEncoding.DecodeString(token[at:])
	new(big.Int).Sub(elliptic.P256().Params().N, new(big.Int).SetBytes(signature[32:])).FillBytes(signature[32:])
	for _, again := range []string{token, token[:at] + base64.RawURLEncoding.EncodeToString(signature)} {
		for _, audience := range []string{w.ID, ""} {
			if _, err := w.Exchange(t.Context(), &Call{}, audience, again); !isUsedIDToken(err) {
				t.Errorf("audience %q: got %v, want the error for a used ID token", audience, err)
			}
		}
	}
	w.pass(5 * time.Hour)
	for left := range w.now().Tuples(tuple.Filter{Type: expiryType}) {
		if strings.HasPrefix(left.Subject.ID, usedIDTokenRecords) {
			t.Errorf("still stored: %v, want nothing", left)
		}
	}
}

func TestExchange_RejectsUsedIDTokensThatAreNoLongerListed(t *testing.T) {
	w := newStaff(t, Federation{CreateUsers: true}, "")
	first := w.idToken(nil)
	if _, err := w.Exchange(t.Context(), &Call{}, w.ID, first); err != nil {
		t.Fatal(err)
	}
	w.clock.Add(int64(time.Second))
	w.signIns.limit = math.MaxInt
	for range maxUsedIDTokens {
		w.signIn("ann")
	}
	if _, err := w.Exchange(t.Context(), &Call{}, w.ID, first); !isUsedIDToken(err) {
		t.Error(err)
	}
}
