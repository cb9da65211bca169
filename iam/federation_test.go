package iam

import (
	"fmt"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// newFederation creates a federation of the first organization.
func (ti *testIAM) newFederation(f Federation) *Federation {
	ti.t.Helper()
	f.OrganizationID = ti.OrganizationID
	if f.Name == "" {
		f.Name = "staff"
	}
	return ti.done(ti.CreateFederation(ti.t.Context(), ti.owner, f)).Federation
}

func (ti *testIAM) newFederatedUser(f *Federation, name string) Subject {
	ti.t.Helper()
	return ti.done(ti.AddFederationUsers(ti.t.Context(), ti.owner, f.ID, []string{name})).Users[0].Subject()
}

// A corrupt record must not be mistaken for a deleted federation.
func TestFederation_WithACorruptRecordIsAnError(t *testing.T) {
	s := newTestIAM(t)
	id := s.newFederation(Federation{}).ID
	c := s.systemChange(t.Context(), s.now())
	c.putBytes(federationKey(id), []byte("not JSON"))
	if _, err := s.tenant.Commit(t.Context(), maintenanceCaller, c.write); err != nil {
		t.Fatal(err)
	}
	if f, err := federationAt(s.now(), id); err == nil {
		t.Errorf("got %v and no error, want an error", f)
	}
}

func TestFederation_IsDeletedWithItsUsers(t *testing.T) {
	s := newTestIAM(t)
	f := s.newFederation(Federation{SAML: SAMLSettings{Issuer: "i", URL: "u", Binding: 1}})
	s.done(s.UpdateFederation(t.Context(), s.owner, FederationUpdate{
		Federation: Federation{ID: f.ID, CreateUsers: true, About: About{Description: "all"}}, Fields: []string{FieldDescription, FieldCreateUsers},
	}))
	f.CreateUsers, f.Description = true, "all"
	got, err := s.Federation(t.Context(), s.owner, f.ID)
	if diff := cmp.Diff(f, got); diff != "" || err != nil {
		t.Fatal(diff, err)
	}
	if all, _, err := s.Federations(t.Context(), s.owner, s.OrganizationID, "staff", Page{}); err != nil || len(all) != 1 {
		t.Error(all, err)
	}
	ann := s.newFederatedUser(f, "ann")
	s.newGroup("crew", ann)
	s.give("viewer", ann, s.folder())
	s.give("viewer", f.users(), s.cloud())
	call := s.as(ann)
	s.done(s.DeleteFederation(t.Context(), s.owner, f.ID))
	_, err = s.Cloud(t.Context(), call, s.CloudID)
	s.rejects("ACCOUNT_NOT_ACTIVE/account_deleted", err)
	_, err = s.Federation(t.Context(), s.owner, f.ID)
	s.rejects("RESOURCE_NOT_FOUND", err)
	for _, id := range []string{ann.ID, f.ID} {
		if left := s.traces(id); len(left) > 0 {
			t.Errorf("still stored: %v, want nothing", left)
		}
	}
	s.newFederation(Federation{}) // the name can be used again
}

// Deleting a federation with many users takes several commands. The users must be unable to
// authenticate as soon as the first command has committed.
func TestDeleteFederation_InSeveralCommands(t *testing.T) {
	s := newTestIAM(t)
	defer func(n int) { cascadeRecords = n }(cascadeRecords)
	cascadeRecords = 5
	f := s.newFederation(Federation{})
	var names []string
	for i := range 2*changeUsersBatch + 1 {
		names = append(names, fmt.Sprint("user", i))
	}
	op := s.done(s.AddFederationUsers(t.Context(), s.owner, f.ID, names))
	if len(op.Users) != len(names) {
		t.Fatal(len(op.Users))
	}
	s.done(s.DeleteFederation(t.Context(), s.owner, f.ID))
	if left, _, err := s.Users(t.Context(), s.owner, s.OrganizationID, Page{}); err != nil || len(left) > 0 {
		t.Error(len(left), err)
	}
	s.pass(0)
	for _, u := range op.Users {
		if left := s.traces(u.ID); len(left) > 0 {
			t.Fatalf("still stored: %v, want nothing", left)
		}
	}
}

func TestFederationUsers_AreAddedAndRemoved(t *testing.T) {
	s := newTestIAM(t)
	f, other := s.newFederation(Federation{}), s.newFederation(Federation{About: About{Name: "other"}})
	op := s.done(s.AddFederationUsers(t.Context(), s.owner, f.ID, []string{"ann", "bob", "ann"}))
	again := s.done(s.AddFederationUsers(t.Context(), s.owner, f.ID, []string{"bob"}))
	ann, bob := op.Users[0].ID, op.Users[1].ID
	if len(op.Users) != 2 || again.Users[0].ID != bob {
		t.Fatal(op.Users, again.Users)
	}
	stranger := s.newFederatedUser(other, "ann").ID
	if found, _, err := s.FederationUsers(t.Context(), s.owner, f.ID, "ann", Page{}); err != nil || len(found) != 1 || found[0].ID != ann {
		t.Error(found, err)
	}
	call := s.as(Subject{FederatedUser, ann})
	suspended := s.done(s.SuspendFederationUsers(t.Context(), s.owner, f.ID, []string{ann, stranger}, "on leave"))
	if !slices.Equal(suspended.SubjectIDs, []string{ann}) || !slices.Equal(suspended.MissingIDs, []string{stranger}) || suspended.Reason != "on leave" {
		t.Error(suspended)
	}
	_, err := s.User(t.Context(), call, bob)
	s.rejects("ACCOUNT_NOT_ACTIVE/account_suspended", err)
	s.done(s.ReactivateFederationUsers(t.Context(), s.owner, f.ID, []string{ann}))
	if _, err := s.User(t.Context(), call, bob); err != nil {
		t.Error(err)
	}
	gone := s.done(s.DeleteFederationUsers(t.Context(), s.owner, f.ID, []string{ann, stranger, "none"}))
	if !slices.Equal(gone.SubjectIDs, []string{ann}) || !slices.Equal(gone.MissingIDs, []string{stranger, "none"}) {
		t.Error(gone)
	}
	if left, _, err := s.FederationUsers(t.Context(), s.owner, f.ID, "", Page{}); err != nil || len(left) != 1 || left[0].ID != bob {
		t.Error(left, err)
	}
	if left := s.traces(ann); len(left) > 0 {
		t.Errorf("still stored: %v, want nothing", left)
	}
}

// A call that adds many users takes several commands. Retrying it with the same idempotency key must not add
// any user twice.
func TestFederationUsers_ManyAtOnceAndAgain(t *testing.T) {
	s := newTestIAM(t)
	f := s.newFederation(Federation{})
	names := make([]string, MaxFederationUsers)
	for i := range names {
		names[i] = fmt.Sprint("user", i)
	}
	call := *s.owner
	call.Idempotency = "k"
	first := s.done(s.AddFederationUsers(t.Context(), &call, f.ID, names))
	second := s.done(s.AddFederationUsers(t.Context(), &call, f.ID, names))
	if len(first.Users) != len(names) || first.ID != second.ID {
		t.Error(len(first.Users), first.ID, second.ID)
	}
	s.done(s.AddFederationUsers(t.Context(), s.owner, f.ID, []string{"one more"}))
	// SetProvider checks the caller against every one of these users.
	s.done(s.SetProvider(t.Context(), s.owner, f.ID, sso))
	var ids []string
	for _, u := range first.Users {
		ids = append(ids, u.ID)
	}
	if op := s.done(s.DeleteFederationUsers(t.Context(), s.owner, f.ID, ids)); len(op.SubjectIDs) != len(ids) {
		t.Error(len(op.SubjectIDs))
	}
	_, err := s.AddFederationUsers(t.Context(), s.owner, f.ID, append(names, "one more"))
	s.rejects("INVALID_FIELD", err)
}

func TestFederation_IgnoresCaseButKeepsIt(t *testing.T) {
	s := newTestIAM(t)
	f, exact := s.newFederation(Federation{IgnoreCase: true}), s.newFederation(Federation{About: About{Name: "exact"}})
	ann := s.newFederatedUser(f, "Ann.Ë@Example.com")
	if u, err := s.User(t.Context(), s.owner, ann.ID); err != nil || u.Login != "ann.ë@example.com" || u.Name() != "Ann.Ë@Example.com" {
		t.Error(u, err)
	}
	if same := s.newFederatedUser(f, "ANN.ë@example.COM"); same != ann {
		t.Error(same)
	}
	// The lower-case forms of the Kelvin sign and of the dotted capital I are ASCII letters.
	kim := s.newFederatedUser(f, "kim")
	for _, name := range []string{"\u212aim", "k\u0130m"} {
		if other := s.newFederatedUser(f, name); other == kim {
			t.Errorf("the name %q was mapped to the user kim, want a separate user", name)
		}
	}
	if s.newFederatedUser(exact, "ann") == s.newFederatedUser(exact, "Ann") {
		t.Error("case is ignored")
	}
	_, err := s.UpdateFederation(t.Context(), s.owner, FederationUpdate{Federation: Federation{ID: exact.ID, IgnoreCase: true}, Fields: []string{FieldIgnoreCase}})
	s.rejects("RESOURCE_IN_USE/federation", err)
}

// Deleting a federation, or deleting or suspending its users, must not leave an organization or a
// cloud without an owner. Only an owner may remove another owner in these ways.
func TestFederation_KeepsOwners(t *testing.T) {
	s := newTestIAM(t)
	f := s.newFederation(Federation{})
	ann, bob := s.newFederatedUser(f, "ann"), s.newFederatedUser(f, "bob")
	s.give(OrganizationOwner, ann, s.organization())
	s.give(OrganizationOwner, bob, s.organization())
	admin := s.newAccount("admin", s.folder())
	s.give("organization-manager.admin", admin, s.organization())
	removals := func(call *Call) map[string]error {
		errs := map[string]error{}
		_, errs["delete the federation"] = s.DeleteFederation(t.Context(), call, f.ID)
		_, errs["delete users"] = s.DeleteFederationUsers(t.Context(), call, f.ID, []string{ann.ID, bob.ID})
		_, errs["suspend users"] = s.SuspendFederationUsers(t.Context(), call, f.ID, []string{ann.ID, bob.ID}, "")
		return errs
	}
	for what, err := range removals(s.as(admin)) {
		if reason(err) != "PERMISSION_DENIED" {
			t.Errorf("%s as an admin: got %v, want PERMISSION_DENIED", what, err)
		}
	}
	s.done(s.UpdateBindings(t.Context(), s.owner, s.organization(), []BindingDelta{minus(OrganizationOwner, s.root())}))
	for what, err := range removals(s.as(ann)) {
		if reason(err) != "LAST_OWNER" {
			t.Errorf("%s as an owner: got %v, want LAST_OWNER", what, err)
		}
	}
	s.done(s.SuspendFederationUsers(t.Context(), s.as(ann), f.ID, []string{bob.ID}, ""))
	_, err := s.ReactivateFederationUsers(t.Context(), s.as(admin), f.ID, []string{bob.ID})
	s.rejects("PERMISSION_DENIED", err)
	s.done(s.ReactivateFederationUsers(t.Context(), s.as(ann), f.ID, []string{bob.ID}))
}

func TestFederation_NeedsPermissions(t *testing.T) {
	s := newTestIAM(t)
	f := s.newFederation(Federation{})
	nobody := s.as(s.newAccount("nobody", s.folder()))
	errs := map[string]error{}
	_, errs["create"] = s.CreateFederation(t.Context(), nobody, Federation{OrganizationID: s.OrganizationID, About: About{Name: "x"}})
	_, errs["get"] = s.Federation(t.Context(), nobody, f.ID)
	_, _, errs["list"] = s.Federations(t.Context(), nobody, s.OrganizationID, "", Page{})
	_, errs["update"] = s.UpdateFederation(t.Context(), nobody, FederationUpdate{Federation: *f})
	_, errs["delete"] = s.DeleteFederation(t.Context(), nobody, f.ID)
	_, errs["add users"] = s.AddFederationUsers(t.Context(), nobody, f.ID, []string{"ann"})
	_, _, errs["list users"] = s.FederationUsers(t.Context(), nobody, f.ID, "", Page{})
	_, errs["set the provider"] = s.SetProvider(t.Context(), nobody, f.ID, Provider{})
	_, errs["set the provider of user accounts"] = s.SetProvider(t.Context(), nobody, "", Provider{})
	for what, err := range errs {
		if reason(err) != "PERMISSION_DENIED" {
			t.Errorf("%s: got %v, want PERMISSION_DENIED", what, err)
		}
	}
}

func TestStrict_AddingUsersGrantsTheRolesOfAllUsers(t *testing.T) {
	s := newTestIAM(t)
	s.config.Strict = true
	f := s.newFederation(Federation{})
	eve := s.newFederatedUser(s.newFederation(Federation{About: About{Name: "admins"}}), "eve")
	s.give("organization-manager.admin", eve, s.organization())
	s.give("compute.admin", f.users(), s.cloud())
	_, err := s.AddFederationUsers(t.Context(), s.as(eve), f.ID, []string{"eve"})
	s.rejects("PERMISSION_DENIED", err)
	_, err = s.AddUser(t.Context(), s.as(eve), s.OrganizationID, User{Type: FederatedUser, FederationID: f.ID, Login: "eve"})
	s.rejects("PERMISSION_DENIED", err)
	_, err = s.UpdateFederation(t.Context(), s.as(eve), FederationUpdate{Federation: Federation{ID: f.ID, CreateUsers: true}, Fields: []string{FieldCreateUsers}})
	s.rejects("PERMISSION_DENIED", err)
	s.done(s.AddUser(t.Context(), s.as(eve), s.OrganizationID, User{Type: UserAccount, Login: "eve"}))
	s.newFederatedUser(f, "ann")

	// A service account is not a user of the organization, so it does not have the role of all users.
	robot := s.newAccount("robot", s.folder())
	s.give("organization-manager.admin", robot, s.organization())
	s.give("compute.admin", Subject{System, "group:organization:" + s.OrganizationID + ":users"}, s.cloud())
	_, err = s.AddUser(t.Context(), s.as(robot), s.OrganizationID, User{Type: UserAccount, Login: "mallory"})
	s.rejects("PERMISSION_DENIED", err)
}

func TestTokenSubject_NamesWhoCanCreateMore(t *testing.T) {
	s := newTestIAM(t)
	user := s.newUser("ann")
	for who, want := range map[Subject]string{
		s.newAccount("robot", s.folder()): s.OrganizationID, s.newFederatedUser(s.newFederation(Federation{}), "bob"): s.OrganizationID, user: "",
	} {
		if subject, organization := s.TokenSubject(t.Context(), s.as(who).Token); subject != who.String() || organization != want {
			t.Errorf("TokenSubject = %q, %q; want %q, %q", subject, organization, who, want)
		}
	}
}
