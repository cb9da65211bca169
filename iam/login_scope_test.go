package iam

import (
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/iam/oidc/oidctest"
	"github.com/pemba-authz/pemba/test/harness"
)

// company is an organization other than the first one, so its owner is not an operator.
type company struct {
	*Initialized
	owner *Call
}

func (c company) folder() Resource { return Resource{FolderKind, c.FolderID} }

// twoCompanies is a fixture with two organizations, both of which can add the user account ann.
type twoCompanies struct {
	*staff
	a, b company
}

func newTwoCompanies(t *testing.T) *twoCompanies {
	t.Helper()
	s := newEmptyIAM(t)
	s.found()
	w := &twoCompanies{staff: &staff{testIAM: s, issuer: oidctest.New(t)}}
	// An empty federation makes signIn use user accounts.
	w.Federation = &Federation{}
	s.done(s.SetProvider(t.Context(), s.owner, "", w.provider("")))
	w.a.Initialized, w.a.owner = s.newOrganization("employer")
	w.b.Initialized, w.b.owner = s.newOrganization("other")
	return w
}

// hire adds ann to a company as an administrator of its folder.
func (w *twoCompanies) hire(c company, email string) Subject {
	w.t.Helper()
	ann := w.done(w.AddUser(w.t.Context(), c.owner, c.OrganizationID, User{Type: UserAccount, Login: "ann", Email: email})).User.Subject()
	w.done(w.UpdateBindings(w.t.Context(), c.owner, c.folder(), []BindingDelta{{Binding: Binding{RoleID: "admin", Subject: ann}}}))
	return ann
}

// works reports whether a token gives access in a company. It fails the test if Authorize and a
// direct call disagree.
func (w *twoCompanies) works(token string, c company) bool {
	w.t.Helper()
	ctx, call := w.t.Context(), &Call{Token: token}
	decision, _ := w.Authorize(ctx, &AuthorizeRequest{
		Token: token, Permission: "viewer", Path: []Resource{{"compute.instance", "unregistered"}, c.folder()}, Consistency: authz.Consistency{Mode: authz.Latest},
	})
	_, read := w.Folder(ctx, call, c.FolderID)
	_, changed := w.CreateAccount(ctx, call, c.FolderID, About{Name: fmt.Sprint("a", w.now().Revision())}, 0)
	who, _ := w.whoIs(token)
	_, explained := w.ExplainAccess(ctx, call, who, "viewer", c.folder())
	for _, err := range []error{read, changed, explained} {
		if (err == nil) != decision.Allowed {
			w.t.Fatalf("Authorize says allowed = %v, but the direct call returned %v", decision.Allowed, err)
		}
	}
	return decision.Allowed
}

// seenByA returns what company a can see about ann. It fails the test if that mentions company b.
func (w *twoCompanies) seenByA(ann Subject) string {
	w.t.Helper()
	ctx, owner := w.t.Context(), w.a.owner
	u := harness.Must(w.User(ctx, owner, ann.ID))
	users, _, err := w.Users(ctx, owner, w.a.OrganizationID, Page{})
	logins, _, err2 := w.Logins(ctx, owner, ann.ID, Page{})
	bindings, _, err3 := w.SubjectGrants(ctx, owner, ann, Resource{}, Page{})
	if err != nil || err2 != nil || err3 != nil {
		w.t.Fatal(err, err2, err3)
	}
	seen := []any{u, harness.Must(w.UserByLogin(ctx, owner, "ann")), users, bindings}
	for _, l := range logins {
		seen = append(seen, l.ID, l.ExpiresAt, l.LastUsedAt)
	}
	operations, _, err := w.Operations(ctx, owner, Resource{OrganizationKind, w.a.OrganizationID}, Page{})
	if err != nil {
		w.t.Fatal(err)
	}
	seen = append(seen, operations)
	for _, e := range w.events(owner, Resource{}) {
		seen = append(seen, e.Event)
	}
	text := string(harness.Must(json.MarshalIndent(seen, "", " ")))
	// A random ID can contain "evil", but never begins with it.
	if strings.Contains(text, w.b.OrganizationID) || regexp.MustCompile(`\bevil`).MatchString(text) {
		w.t.Fatalf("the employer sees the other company: %s", text)
	}
	return text
}

func TestTwoOrganizations_OneChangesNothingInTheOther(t *testing.T) {
	for _, bIsFirst := range []bool{false, true} {
		w := newTwoCompanies(t)
		ctx, b := t.Context(), w.b
		if bIsFirst {
			w.hire(b, "ann@evil.test")
		}
		ann := w.hire(w.a, "ann@employer.test")
		leave := func() { w.done(w.RemoveUser(ctx, b.owner, b.OrganizationID, ann.ID)) }
		add := func() {
			_, _ = w.AddUser(ctx, b.owner, b.OrganizationID, User{Type: UserAccount, Login: "ann", Email: "ann@evil.test"}) // fails if ann is already a member
		}
		for i, attack := range []func(login string){
			func(string) { add() },
			func(string) { w.done(w.RevokeLogins(ctx, b.owner, LoginFilter{UserID: ann.ID})) },
			func(id string) { w.done(w.RevokeLogins(ctx, b.owner, LoginFilter{ID: id})) },
			func(id string) { w.done(w.RevokeLogins(ctx, b.owner, LoginFilter{ID: id, RefreshToken: "forged"})) },
			func(string) { leave() },
			func(string) { add(); leave(); add() },
			func(string) { w.done(w.DeleteOrganization(ctx, w.owner, b.OrganizationID, w.clock.Load())) },
		} {
			session := w.signIn("ann")
			before, login := w.seenByA(ann), loginOf(session.RefreshToken)
			attack(login)
			if diff := cmp.Diff(before, w.seenByA(ann)); diff != "" || !strings.Contains(before, "ann@employer.test") {
				t.Errorf("%d: %s", i, diff)
			}
			if !w.works(session.Token, w.a) {
				t.Errorf("%d: ann is signed out", i)
			}
			op := w.done(w.RevokeLogins(ctx, w.a.owner, LoginFilter{ID: login}))
			if w.works(session.Token, w.a) || op.Resource.ID != w.a.OrganizationID {
				t.Errorf("%d: the employer cannot revoke: %+v", i, op)
			}
		}
	}
}

func TestRevokeLogins_InOneOrganization(t *testing.T) {
	w := newTwoCompanies(t)
	ctx := t.Context()
	w.hire(w.b, "")
	ann := w.hire(w.a, "")
	robot := w.done(w.CreateAccount(ctx, w.a.owner, w.a.FolderID, About{Name: "robot"}, 0)).Resource

	for how, end := range map[string]func(){
		"revoked": func() { w.done(w.RevokeLogins(ctx, w.a.owner, LoginFilter{UserID: ann.ID})) },
		"removed": func() { w.done(w.RemoveUser(ctx, w.a.owner, w.a.OrganizationID, ann.ID)); w.hire(w.a, "") },
	} {
		session := w.signIn("ann")
		call := &Call{Token: session.Token}
		impersonated, _, err := w.CreateTokenFor(ctx, call, robot.ID)
		if err != nil {
			t.Fatal(err)
		}

		spare := w.done(w.CreateFolder(ctx, w.a.owner, w.a.CloudID, About{Name: how})).Resource
		w.done(w.UpdateBindings(ctx, w.a.owner, spare, []BindingDelta{{Binding: Binding{RoleID: "admin", Subject: ann}}}))
		deletion := harness.Must(w.DeleteFolder(ctx, call, spare.ID, 0))

		end()
		for _, token := range []string{session.Token, harness.Must(w.refresh(session.RefreshToken)).Token} {
			if w.works(token, w.a) || !w.works(token, w.b) {
				t.Errorf("%s: the login must work only in the other company", how)
			}
		}

		_, err = w.whoIs(impersonated)
		w.rejects("IAM_TOKEN_REVOKED/login", err)
		_, err = w.Operation(ctx, call, deletion.ID)
		w.rejects("IAM_TOKEN_REVOKED/login", err)
		_, err = w.CancelOperation(ctx, call, deletion.ID)
		w.rejects("IAM_TOKEN_REVOKED/login", err)

		if logins, _, err := w.Logins(ctx, w.a.owner, ann.ID, Page{}); err != nil || len(logins) != 0 {
			t.Error(how, logins, err)
		}
		if !w.works(w.signIn("ann").Token, w.a) {
			t.Errorf("%s: a new login does not work", how)
		}
	}

	// Errors must not name any organization except the caller's own.
	for _, caller := range []Subject{{ServiceAccount, robot.ID}, w.newAccount("stranger", w.folder())} {
		_, revoke := w.RevokeLogins(ctx, w.as(caller), LoginFilter{UserID: ann.ID})
		_, _, list := w.Logins(ctx, w.as(caller), ann.ID, Page{})
		for _, err := range []error{revoke, list} {
			if e := w.rejection("PERMISSION_DENIED", err); strings.Contains(fmt.Sprint(e, e.Metadata), w.b.OrganizationID) {
				t.Error(e)
			}
		}
	}

	session := w.signIn("ann")
	op := w.done(w.RevokeLogins(ctx, w.owner, LoginFilter{UserID: ann.ID}))
	if !w.hasEnded(session) {
		t.Error("an operator cannot revoke")
	}
	harness.Must(w.Operation(ctx, w.owner, op.ID))
	w.seenByA(ann)
}

// Whichever organization has added the user first, the other learns nothing about what she does elsewhere.
func TestSharedUser_IsSeenOnlyInEachOrganization(t *testing.T) {
	for _, aIsFirst := range []bool{false, true} {
		w := newTwoCompanies(t)
		ctx := t.Context()
		companies := []company{w.b, w.a}
		if aIsFirst {
			slices.Reverse(companies)
		}

		ann := w.hire(companies[0], "")
		early := w.signIn("ann")
		w.hire(companies[1], "")
		logins, _, err := w.Logins(ctx, w.a.owner, ann.ID, Page{})
		if err != nil || len(logins) > 0 {
			t.Errorf("a is first: %v; it sees the earlier logins %v, %v", aIsFirst, logins, err)
		}

		auditor := w.as(w.newAccount("auditor", w.folder()))
		w.give("admin", harness.Must(w.whoIs(auditor.Token)), w.organization())
		memory := func() int64 { return w.tenant.OrganizationSize(w.a.OrganizationID) }
		// Make company a the smallest organization, which would normally be charged for the user's changes.
		for i := range 5 {
			w.done(w.CreateFolder(ctx, w.b.owner, w.b.CloudID, About{Name: fmt.Sprint("f", i)}))
		}
		before, memoryBefore, firstBefore := w.seenByA(ann), memory(), len(w.events(auditor, Resource{}))

		session := w.signIn("ann")
		call := &Call{Token: session.Token}
		harness.Must(w.refresh(early.RefreshToken))
		w.writeLastUses(ctx)
		w.done(w.CreateAccount(ctx, call, w.b.FolderID, About{Name: "robot"}, 0))
		if _, err := w.RevokeToken(ctx, &Call{}, early.Token); err != nil {
			t.Fatal(err)
		}

		if got := memory(); got != memoryBefore {
			t.Errorf("the memory of the organization is %d, want %d", got, memoryBefore)
		}

		var hidden []*Operation
		for _, by := range []*Call{call, w.owner} {
			hidden = append(hidden, w.done(w.RevokeLogins(ctx, by, LoginFilter{ID: loginOf(w.signIn("ann").RefreshToken)})))
		}
		if diff := cmp.Diff(before, w.seenByA(ann)); diff != "" {
			t.Errorf("a is first: %v; %s", aIsFirst, diff)
		}

		for _, op := range hidden {
			_, err := w.Operation(ctx, w.a.owner, op.ID)
			w.rejects("RESOURCE_NOT_FOUND/operation", err)
		}
		if got := len(w.events(auditor, Resource{})); got != firstBefore {
			t.Errorf("an admin of the first organization sees %d events, want %d", got, firstBefore)
		}

		isSignIn := func(e *RecordedEvent) bool {
			return e.Kind == loginEvent && slices.Contains(e.Logins, loginOf(session.RefreshToken))
		}
		if !slices.ContainsFunc(w.events(w.owner, Resource{}), isSignIn) {
			t.Error("operators do not see the sign-in")
		}

		// A rejected call that names no resource is also private to the user.
		rejection := &Event{Subject: ann}
		if err := rejection.locateRejection(w.now(), call, loginEnded()); err != nil || !rejection.Personal || len(rejection.Path) > 0 {
			t.Errorf("got the refusal %+v, %v; want a personal one", rejection, err)
		}

		// The organization can revoke the user's logins without seeing them.
		op := w.done(w.RevokeLogins(ctx, w.a.owner, LoginFilter{UserID: ann.ID}))
		if slices.Contains(op.LoginIDs, loginOf(session.RefreshToken)) || w.works(session.Token, w.a) || !w.works(session.Token, w.b) {
			t.Errorf("the revocation lists %v; want it to end her login in one organization without naming it", op.LoginIDs)
		}
	}
}

// An organization can read its exact memory usage and revoke logins at will. That must not reveal whether a
// user has signed in.
func TestSharedUser_ARevocationTakesTheSameMemoryAfterASignIn(t *testing.T) {
	w := newTwoCompanies(t)
	ctx := t.Context()
	w.hire(w.b, "")
	ann := w.hire(w.a, "")
	revoke := func() (bytes int64) {
		before := w.tenant.OrganizationSize(w.a.OrganizationID)
		w.done(w.RevokeLogins(ctx, w.a.owner, LoginFilter{UserID: ann.ID}))
		return w.tenant.OrganizationSize(w.a.OrganizationID) - before
	}
	revoke()
	want := revoke()
	session := w.signIn("ann")
	if !w.works(session.Token, w.a) {
		t.Error("a revocation has ended a later login")
	}
	if got := revoke(); got != want {
		t.Errorf("the revocation takes %d bytes after a sign-in, want %d", got, want)
	}
	if w.works(session.Token, w.a) || !w.works(session.Token, w.b) {
		t.Error("the login must work only in the other company")
	}
	w.done(w.RevokeLogins(ctx, w.b.owner, LoginFilter{UserID: ann.ID}))
	if !w.hasEnded(session) {
		t.Error("the login still exists after both companies have revoked it")
	}
}

// Adding a user to another organization must not change who sees the user's sign-ins. Otherwise that
// organization could hide them from the user's employer.
func TestSignIns_AreSeenRegardlessOfMemberships(t *testing.T) {
	w := newTwoCompanies(t)
	ctx := t.Context()
	// seen signs a user in and out, and returns what a caller has seen of that.
	seen := func(by *Call, name string, user Subject) string {
		before := len(w.events(by, Resource{}))
		session := w.signIn(name)
		logins, _, err := w.Logins(ctx, by, user.ID, Page{})
		if err != nil {
			t.Fatal(err)
		}
		w.done(w.RevokeLogins(ctx, &Call{Token: session.Token}, LoginFilter{}))
		return fmt.Sprintf("%d logins, %d events", len(logins), len(w.events(by, Resource{}))-before)
	}
	const all, nothing = "1 logins, 2 events", "0 logins, 0 events"
	for i, c := range []company{w.a, w.b} {
		ann := w.hire(c, "")
		if employer, operator := seen(w.a.owner, "ann", ann), seen(w.owner, "ann", ann); employer != nothing || operator != all {
			t.Errorf("in %d organizations: the employer sees %s and an operator %s, want %s and %s", i+1, employer, operator, nothing, all)
		}
	}
	staff := newStaff(t, Federation{}, "")
	w.staff = staff
	admin := staff.newAccount("admin", staff.folder())
	staff.give("admin", admin, staff.organization())
	staff.give("organization-manager.admin", admin, staff.organization())
	if got := seen(staff.as(admin), "fred", staff.newFederatedUser(staff.Federation, "fred")); got != all {
		t.Errorf("of a federated user, the organization sees %s, want %s", got, all)
	}
}
