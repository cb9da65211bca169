package iam

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/iam/credential"
	"github.com/pemba-authz/pemba/iam/oidc/oidctest"
	"github.com/pemba-authz/pemba/tuple"
)

// staff is a fixture with a federation whose users sign in at an in-process identity provider.
type staff struct {
	*testIAM
	*Federation
	issuer *oidctest.Provider
}

func newStaff(t testing.TB, f Federation, nameClaim string) *staff {
	t.Helper()
	s := newTestIAM(t)
	w := &staff{s, s.newFederation(f), oidctest.New(t)}
	s.done(s.SetProvider(t.Context(), s.owner, w.ID, w.provider(nameClaim)))
	return w
}

func (st *staff) provider(nameClaim string) Provider {
	return Provider{Issuer: st.issuer.URL, ClientIDs: []string{"pemba", "other"}, NameClaim: nameClaim}
}

// idToken returns an ID token for the user ann, with the claims in change replacing the defaults.
func (st *staff) idToken(change map[string]any) string {
	claims := map[string]any{"aud": "pemba", "sub": "ann", "exp": st.clock.Load()/1e9 + 300}
	for k, v := range change {
		claims[k] = v
	}
	return st.issuer.Token(claims)
}

// signIn signs a user in.
func (st *staff) signIn(name string) *Session {
	st.t.Helper()
	session, err := st.Exchange(st.t.Context(), &Call{UserAgent: "test"}, st.ID, st.idToken(map[string]any{"sub": name}))
	if err != nil {
		st.t.Fatal(err)
	}
	return session
}

// whoIs returns the subject of an IAM token.
func (st *staff) whoIs(token string) (Subject, error) {
	c, err := st.Authenticate(st.t.Context(), token, authz.Consistency{Mode: authz.Latest})
	if err != nil {
		return Subject{}, err
	}
	return c.Subject, nil
}

func (st *staff) refresh(token string) (*Session, error) {
	return st.Refresh(st.t.Context(), &Call{}, token)
}

func TestExchange_SignsUsersIn(t *testing.T) {
	w := newStaff(t, Federation{}, "")
	ann := w.newFederatedUser(w.Federation, "ann")
	session := w.signIn("ann")
	if who, err := w.whoIs(session.Token); err != nil || who != ann {
		t.Fatal(who, err)
	}
	if session.ExpiresAt != w.clock.Load()/1e9+12*3600 {
		t.Error("the token expires at", session.ExpiresAt)
	}
	again, err := w.refresh(session.RefreshToken)
	if err != nil || again.RefreshToken != "" {
		t.Fatal(again, err)
	}
	if who, err := w.whoIs(again.Token); err != nil || who != ann {
		t.Error(who, err)
	}

	bob := w.newUser("bob@example.com")
	w.done(w.SetProvider(t.Context(), w.owner, "", w.provider("email")))
	session, err = w.Exchange(t.Context(), &Call{}, "", w.idToken(map[string]any{"email": "bob@example.com", "email_verified": true}))
	if err != nil {
		t.Fatal(err)
	}
	if who, err := w.whoIs(session.Token); err != nil || who != bob {
		t.Error(who, err)
	}
}

func TestExchange_CreatesUsersWhereTheFederationSaysSo(t *testing.T) {
	w := newStaff(t, Federation{CreateUsers: true, IgnoreCase: true}, "email")
	var first Subject
	for range 2 {
		token := w.idToken(map[string]any{"email": "Ann@Example.com", "email_verified": true})
		session, err := w.Exchange(t.Context(), &Call{}, w.ID, token)
		if err != nil {
			t.Fatal(err)
		}
		who, err := w.whoIs(session.Token)
		if err != nil || (first != (Subject{}) && who != first) {
			t.Fatal(who, err)
		}
		first = who
	}
	u, err := w.User(t.Context(), w.owner, first.ID)
	if err != nil || u.Name() != "Ann@Example.com" || u.Email != "Ann@Example.com" || u.FederationID != w.ID {
		t.Error(u, err)
	}
}

// None of these forged or misdirected ID tokens may sign in as ann, who is an owner.
func TestExchange_RejectsImpostors(t *testing.T) {
	w := newStaff(t, Federation{}, "")
	ann := w.newFederatedUser(w.Federation, "ann")
	w.give(OrganizationOwner, ann, w.organization())
	gone, off := w.newFederatedUser(w.Federation, "gone"), w.newFederatedUser(w.Federation, "off")
	w.done(w.DeleteFederationUsers(t.Context(), w.owner, w.ID, []string{gone.ID}))
	w.done(w.SuspendFederationUsers(t.Context(), w.owner, w.ID, []string{off.ID}, ""))
	now, stranger := w.clock.Load()/1e9, oidctest.New(t)
	none := "eyJhbGciOiJub25lIn0." + strings.Split(w.idToken(nil), ".")[1] + "."
	for what, c := range map[string]struct {
		token  string
		signed bool
	}{
		"another issuer":              {stranger.Token(map[string]any{"aud": "pemba", "sub": "ann", "exp": now + 300}), false},
		"another key":                 {stranger.Token(map[string]any{"iss": w.issuer.URL, "aud": "pemba", "sub": "ann", "exp": now + 300}), false},
		"no signature":                {none, false},
		"no token":                    {"ann", false},
		"another client":              {w.idToken(map[string]any{"aud": "shop"}), true},
		"issued to another client":    {w.idToken(map[string]any{"azp": "shop"}), true},
		"of another client_id":        {w.idToken(map[string]any{"client_id": "shop"}), true},
		"issued to no client":         {w.idToken(map[string]any{"azp": 1}), true},
		"another issuer, same key":    {w.idToken(map[string]any{"iss": stranger.URL}), true},
		"expired":                     {w.idToken(map[string]any{"exp": now - 300}), true},
		"without expiry":              {w.idToken(map[string]any{"exp": nil}), true},
		"another case":                {w.idToken(map[string]any{"sub": "Ann"}), true},
		"longer":                      {w.idToken(map[string]any{"sub": "ann "}), true},
		"longer by what is not shown": {w.idToken(map[string]any{"sub": "ann\x00"}), true},
		"shorter":                     {w.idToken(map[string]any{"sub": "an"}), true},
		"a path":                      {w.idToken(map[string]any{"sub": "../user/ann"}), true},
		"a list":                      {w.idToken(map[string]any{"sub": []string{"ann"}}), false},
		"a deleted user":              {w.idToken(map[string]any{"sub": "gone"}), true},
		"a suspended user":            {w.idToken(map[string]any{"sub": "off"}), true},
	} {
		_, err := w.Exchange(t.Context(), &Call{}, w.ID, c.token)
		var e *IDTokenError
		if !errors.As(err, &e) || e.IsSigned != c.signed {
			t.Errorf("%s: got %v, want an IDTokenError with IsSigned = %v", what, err, c.signed)
		}
	}
	for _, token := range []string{w.idToken(nil), w.idToken(map[string]any{"azp": "other"})} {
		if _, err := w.Exchange(t.Context(), &Call{}, w.ID, token); err != nil {
			t.Errorf("ann is refused: %v", err)
		}
	}
}

func TestExchange_AnotherFederationsTokens(t *testing.T) {
	w := newStaff(t, Federation{}, "")
	guests := w.newFederation(Federation{About: About{Name: "guests"}, CreateUsers: true})
	p := w.provider("")
	p.ClientIDs = []string{"guests"}
	w.done(w.SetProvider(t.Context(), w.owner, guests.ID, p))
	w.newFederatedUser(w.Federation, "ann")
	guest := w.idToken(map[string]any{"aud": "guests"})
	if _, err := w.Exchange(t.Context(), &Call{}, guests.ID, guest); err != nil {
		t.Fatal(err)
	}
	_, err := w.Exchange(t.Context(), &Call{}, w.ID, guest)
	if e := (*IDTokenError)(nil); !errors.As(err, &e) {
		t.Errorf("signing in as ann of another federation: got %v, want an IDTokenError", err)
	}
	without := w.newFederation(Federation{About: About{Name: "without"}})
	for _, audience := range []string{"", without.ID, "none", "a/b", w.FolderID} {
		_, err := w.Exchange(t.Context(), &Call{}, audience, guest)
		w.rejects("RESOURCE_NOT_FOUND/audience", err)
	}
}

func TestExchange_EmailsMustBeVerified(t *testing.T) {
	w := newStaff(t, Federation{}, "email")
	w.newFederatedUser(w.Federation, "ann@example.com")
	for _, verified := range []any{nil, false, "true", 1} {
		_, err := w.Exchange(t.Context(), &Call{}, w.ID, w.idToken(map[string]any{"email": "ann@example.com", "email_verified": verified}))
		if e := (*IDTokenError)(nil); !errors.As(err, &e) || !e.IsSigned {
			t.Errorf("email_verified = %v: got %v, want an IDTokenError with IsSigned", verified, err)
		}
	}
}

// A person's IAM token and refresh token stop working when anything that the login depends on
// ends.
func TestLogin_Ends(t *testing.T) {
	w := newStaff(t, Federation{}, "")
	for i, end := range []func(who Subject, session *Session){
		func(who Subject, _ *Session) {
			w.done(w.SuspendFederationUsers(t.Context(), w.owner, w.ID, []string{who.ID}, ""))
		},
		func(who Subject, _ *Session) {
			w.done(w.DeleteFederationUsers(t.Context(), w.owner, w.ID, []string{who.ID}))
		},
		func(_ Subject, session *Session) {
			w.done(w.RevokeLogins(t.Context(), &Call{Token: session.Token}, LoginFilter{RefreshToken: session.RefreshToken}))
		},
		func(Subject, *Session) {
			other := w.provider("")
			other.Issuer = "https://sso.example.com"
			w.done(w.SetProvider(t.Context(), w.owner, w.ID, other))
		},
	} {
		name := fmt.Sprint("user", i)
		who := w.newFederatedUser(w.Federation, name)
		session := w.signIn(name)
		end(who, session)
		if _, err := w.whoIs(session.Token); err == nil {
			t.Errorf("%d: the IAM token still works", i)
		}
		if _, err := w.refresh(session.RefreshToken); err == nil {
			t.Errorf("%d: the refresh token still works", i)
		}
	}
}

// An administrator who suspects a compromise may change the issuer, a client or the name claim
// temporarily. Logins from before that change must stay invalid when the old settings are
// restored.
func TestLogin_DoesNotReturnWithTheOldProvider(t *testing.T) {
	w := newStaff(t, Federation{}, "")
	w.newFederatedUser(w.Federation, "ann")
	w.newUser("ann")
	old := w.provider("")
	for _, federation := range []string{w.ID, ""} {
		for what, change := range map[string]func(*Provider){
			"issuer":    func(p *Provider) { p.Issuer = "https://sso.example.com" },
			"none":      func(p *Provider) { *p = Provider{} },
			"a client":  func(p *Provider) { p.ClientIDs = []string{"other"} },
			"the claim": func(p *Provider) { p.NameClaim = "email" },
		} {
			w.done(w.SetProvider(t.Context(), w.owner, federation, old))
			session, err := w.Exchange(t.Context(), &Call{}, federation, w.idToken(nil))
			if err != nil {
				t.Fatal(err)
			}
			more := old
			more.ClientIDs = append([]string{"new"}, old.ClientIDs...)
			w.done(w.SetProvider(t.Context(), w.owner, federation, more))
			if _, err := w.refresh(session.RefreshToken); err != nil {
				t.Errorf("%q: another client ends a login: %v", federation, err)
			}
			other := more
			change(&other)
			w.done(w.SetProvider(t.Context(), w.owner, federation, other))
			w.done(w.SetProvider(t.Context(), w.owner, federation, more))
			if _, err := w.whoIs(session.Token); reason(err) != "IAM_TOKEN_REVOKED/login" {
				t.Errorf("%q, %s: the IAM token works again: %v", federation, what, err)
			}
			if _, err := w.refresh(session.RefreshToken); reason(err) != "IAM_TOKEN_REVOKED/login" {
				t.Errorf("%q, %s: the refresh token works again: %v", federation, what, err)
			}
		}
	}
}

func TestRefresh_EndsAfter12Hours(t *testing.T) {
	w := newStaff(t, Federation{}, "")
	ann := w.newFederatedUser(w.Federation, "ann")
	token := w.signIn("ann").RefreshToken
	w.writeLastUses(t.Context())
	if all, _, err := w.Logins(t.Context(), w.owner, ann.ID, Page{}); err != nil || all[0].LastUsedAt != w.clock.Load() {
		t.Error(all[0].LastUsedAt, err)
	}
	w.pass(DefaultLoginAge - time.Hour)
	session, err := w.refresh(token)
	if err != nil || session.ExpiresAt != w.clock.Load()/1e9+3600 {
		t.Fatal("the IAM token lives longer than the login:", session, err)
	}
	w.pass(time.Hour)
	_, err = w.refresh(token)
	w.rejects("INVALID_CREDENTIALS/invalid_refresh_token", err)
	w.pass(3 * time.Hour)
	if _, there := w.now().Record(lastUseKey(loginOf(token))); there {
		t.Error("its last use is still stored")
	}
	o := loginsOf(ann.ID)
	for key := range w.now().TuplesOf(o, func(string) bool { return true }) {
		t.Errorf("still stored: %v, want nothing", key)
	}
}

// A forged refresh token must not end the login that it names, because login IDs are not secret.
func TestRefresh_RejectsForgedTokens(t *testing.T) {
	w := newStaff(t, Federation{}, "")
	w.newFederatedUser(w.Federation, "ann")
	good := w.signIn("ann").RefreshToken
	other := w.signIn("ann").RefreshToken
	at := strings.LastIndex(good, ".")
	for _, forged := range []string{"", "rt1.", "x" + good, good + "x", good[:at], good[:at] + other[strings.LastIndex(other, "."):], strings.Repeat("a", 1<<16)} {
		_, err := w.refresh(forged)
		w.rejects("INVALID_CREDENTIALS/invalid_refresh_token", err)
	}
	if _, err := w.refresh(good); err != nil {
		t.Error(err)
	}
	for _, l := range loginsOfAnn(t, w) {
		if data, _ := w.now().Record(loginKey(l.ID)); strings.Contains(string(data), good[at+1:]) {
			t.Error("the token itself is stored")
		}
	}
}

func loginOf(token string) string {
	id, _ := credential.LoginOf(token)
	return id
}

func loginsOfAnn(t *testing.T, w *staff) []*Login {
	t.Helper()
	who, err := w.whoIs(w.signIn("ann").Token)
	if err != nil {
		t.Fatal(err)
	}
	all, _, err := w.Logins(t.Context(), w.owner, who.ID, Page{})
	if err != nil {
		t.Fatal(err)
	}
	return all
}

func TestLogins_TheOldestOf20Ends(t *testing.T) {
	w := newStaff(t, Federation{}, "")
	w.newFederatedUser(w.Federation, "ann")
	var tokens []string
	for range maxLogins + 1 {
		w.clock.Add(int64(time.Second))
		tokens = append(tokens, w.signIn("ann").RefreshToken)
	}
	_, err := w.refresh(tokens[0])
	w.rejects("INVALID_CREDENTIALS/invalid_refresh_token", err)
	if _, err := w.refresh(tokens[1]); err != nil {
		t.Error(err)
	}
	if all := loginsOfAnn(t, w); len(all) != maxLogins || all[0].UserAgent != "test" || all[0].ClientID != "pemba" {
		t.Error(len(all), all[0])
	}
}

// Users can sign in as often as they like, so the data stored for their logins must be bounded.
func TestLogins_LeaveNothingBehind(t *testing.T) {
	w := newStaff(t, Federation{}, "")
	w.newFederatedUser(w.Federation, "ann")
	for range maxLogins + 10 {
		w.signIn("ann")
	}
	n := 0
	for t := range w.now().Tuples(tuple.Filter{Type: expiryType, SubjectType: recordType}) {
		if strings.HasPrefix(t.Subject.ID, loginRecords) {
			n++
		}
	}
	// Each login has one tuple in the user's list and one in the list of expiring records.
	if n != 2*maxLogins {
		t.Errorf("got %d tuples for %d logins, want two for each", n, maxLogins)
	}
}

func TestLogins_OfOthersNeedARole(t *testing.T) {
	w := newStaff(t, Federation{}, "")
	ann := w.newFederatedUser(w.Federation, "ann")
	w.newFederatedUser(w.Federation, "eve")
	session := w.signIn("ann")
	annsCall, eve := &Call{Token: session.Token}, &Call{Token: w.signIn("eve").Token}
	own, _, err := w.Logins(t.Context(), annsCall, "", Page{})
	if err != nil || len(own) != 1 || own[0].UserID != ann.ID {
		t.Fatal(own, err)
	}
	viewer, revoker := w.newAccount("viewer", w.folder()), w.newAccount("revoker", w.folder())
	w.give("iam.userAccounts.refreshTokenViewer", viewer, w.organization())
	w.give("iam.userAccounts.refreshTokenRevoker", revoker, w.organization())
	for _, call := range []*Call{eve, w.as(revoker)} {
		_, _, err := w.Logins(t.Context(), call, ann.ID, Page{})
		w.rejects("PERMISSION_DENIED", err)
	}
	if _, _, err := w.Logins(t.Context(), w.as(viewer), ann.ID, Page{}); err != nil {
		t.Error(err)
	}
	for _, f := range []LoginFilter{{ID: own[0].ID}, {UserID: ann.ID}} {
		for _, call := range []*Call{eve, w.as(viewer)} {
			_, err := w.RevokeLogins(t.Context(), call, f)
			w.rejects("PERMISSION_DENIED", err)
		}
	}
	op := w.done(w.RevokeLogins(t.Context(), w.as(revoker), LoginFilter{ID: own[0].ID}))
	if len(op.LoginIDs) != 1 || op.LoginIDs[0] != own[0].ID {
		t.Error(op)
	}
	_, err = w.refresh(session.RefreshToken)
	w.rejects("INVALID_CREDENTIALS/invalid_refresh_token", err)

	one, two := w.signIn("ann"), w.signIn("ann")
	if op := w.done(w.RevokeLogins(t.Context(), &Call{Token: one.Token}, LoginFilter{UserAgent: "other"})); len(op.LoginIDs) != 0 {
		t.Error(op)
	}
	if op := w.done(w.RevokeLogins(t.Context(), &Call{Token: one.Token}, LoginFilter{})); len(op.LoginIDs) != 2 {
		t.Error(op)
	}
	_, err = w.whoIs(two.Token)
	w.rejects("IAM_TOKEN_REVOKED/login", err)
}

// A token that a person obtains by impersonating a service account ends with the person's login.
func TestLogin_ImpersonationEndsWithIt(t *testing.T) {
	w := newStaff(t, Federation{}, "")
	ann := w.newFederatedUser(w.Federation, "ann")
	robot := w.newAccount("robot", w.folder())
	w.give("iam.serviceAccounts.tokenCreator", ann, Resource{ServiceAccountKind, robot.ID})
	call := &Call{Token: w.signIn("ann").Token}
	token, _, err := w.CreateTokenFor(t.Context(), call, robot.ID)
	if err != nil {
		t.Fatal(err)
	}
	if who, err := w.whoIs(token); err != nil || who != robot {
		t.Fatal(who, err)
	}
	w.done(w.RevokeLogins(t.Context(), call, LoginFilter{}))
	_, err = w.whoIs(token)
	w.rejects("IAM_TOKEN_REVOKED/login", err)
}
