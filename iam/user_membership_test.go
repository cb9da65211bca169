package iam

import (
	"slices"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/authz"
)

func TestAddUser_JoinsTheUserAccountOfAnotherOrganization(t *testing.T) {
	s := newTestIAM(t)
	ann := s.done(s.AddUser(t.Context(), s.owner, s.OrganizationID, User{Type: UserAccount, Login: "ann", Email: "ann@example.com"})).User
	made, owner := s.newOrganization("globex")
	in := Resource{OrganizationKind, made.OrganizationID}
	u := User{Type: UserAccount, Login: "ann", Email: "eve@example.com"}
	joined := s.done(s.AddUser(t.Context(), owner, in.ID, u)).User
	if joined.ID != ann.ID || joined.Email != u.Email || !slices.Equal(joined.Organizations, []string{in.ID}) {
		t.Errorf("got user %+v, want the existing account with only this organization and its email address", joined)
	}
	_, err := s.AddUser(t.Context(), owner, in.ID, u)
	s.rejects("RESOURCE_ALREADY_EXISTS", err)
	// One organization must not learn which other organizations the user belongs to.
	for who, want := range map[*Call][]string{owner: {in.ID}, s.owner: {s.OrganizationID}, s.as(ann.Subject()): {s.OrganizationID, in.ID}} {
		if u, err := s.UserByLogin(t.Context(), who, "ann"); err != nil || !slices.Equal(u.Organizations, want) {
			t.Errorf("%v, want %v: %v", u, want, err)
		}
	}
	if all, _, err := s.Users(t.Context(), owner, in.ID, Page{}); err != nil || len(all) != 1 || !slices.Equal(all[0].Organizations, []string{in.ID}) {
		t.Error(all, err)
	}
	// Each organization can grant roles to ann, but only on its own resources.
	s.within(made, owner, func() { s.give("viewer", ann.Subject(), s.folder()) })
	if !s.can(ann.Subject(), "compute.instances.get", Resource{FolderKind, made.FolderID}) || s.can(ann.Subject(), "compute.instances.get", s.folder()) {
		t.Error("ann has other roles")
	}
}

func TestRemoveUser_FromOneOfSeveralOrganizations(t *testing.T) {
	s := newTestIAM(t)
	made, owner := s.newOrganization("globex")
	ann := s.newUser("ann")
	s.give("viewer", ann, s.folder())
	home := s.newGroup("crew", ann)
	var there *Group
	s.within(made, owner, func() {
		s.newUser("ann")
		s.give("viewer", ann, s.folder())
		s.give(CloudOwner, ann, s.cloud())
		there = s.newGroup("crew", ann)
	})
	call := s.as(ann)
	s.done(s.RemoveUser(t.Context(), owner, made.OrganizationID, ann.ID))
	for _, on := range []Resource{{OrganizationKind, made.OrganizationID}, {CloudKind, made.CloudID}, {FolderKind, made.FolderID}} {
		if left := bindingsOn(s.now(), on); slices.ContainsFunc(left, func(b Binding) bool { return b.Subject == ann }) {
			t.Errorf("bindings on %s: got %v, want none of ann", on, left)
		}
	}
	for g, want := range map[*Group]bool{home: true, there: false} {
		if got := s.now().Has(g.member(ann).Key()); got != want {
			t.Errorf("member of the group in %s = %v, want %v", g.OrganizationID, got, want)
		}
	}
	if u, err := s.User(t.Context(), call, ann.ID); err != nil || !slices.Equal(u.Organizations, []string{s.OrganizationID}) ||
		!s.can(ann, "compute.instances.get", s.folder()) {
		t.Error(u, err)
	}
	s.within(made, owner, func() { s.newUser("ann") }) // ann rejoins without her old roles
	if s.can(ann, "compute.instances.get", Resource{FolderKind, made.FolderID}) {
		t.Error("old access came back")
	}
}

// The rule that an owner must remain applies only to the organization that the user leaves.
func TestRemoveUser_KeepsTheOwnersOfTheOrganization(t *testing.T) {
	s := newTestIAM(t)
	made, owner := s.newOrganization("globex")
	in := Resource{OrganizationKind, made.OrganizationID}
	ann := s.newUser("ann")
	s.give(OrganizationOwner, ann, s.organization())
	var admin Subject
	s.within(made, owner, func() {
		s.newUser("ann")
		admin = s.newAccount("admin", s.folder())
		s.give("organization-manager.admin", admin, in)
	})
	s.done(s.RemoveUser(t.Context(), s.as(admin), in.ID, ann.ID)) // ann is an owner only of the other organization
	s.within(made, owner, func() {
		s.newUser("ann")
		s.give(OrganizationOwner, ann, in)
	})
	_, err := s.RemoveUser(t.Context(), s.as(admin), in.ID, ann.ID)
	s.rejects("PERMISSION_DENIED", err)
	s.done(s.UpdateBindings(t.Context(), s.as(ann), in, []BindingDelta{
		{Remove: true, Binding: Binding{RoleID: OrganizationOwner, Subject: Subject{ServiceAccount, made.AccountID}}},
	}))
	_, err = s.RemoveUser(t.Context(), s.as(ann), in.ID, ann.ID)
	s.rejects("LAST_OWNER", err)
}

// A grant that races with the removal must fail. The user still exists, so it would take effect.
func TestRemoveUser_StopsConcurrentGrants(t *testing.T) {
	s := newTestIAM(t)
	made, owner := s.newOrganization("globex")
	ann := s.newUser("ann")
	group := s.newGroup("crew")
	s.within(made, owner, func() { s.newUser("ann") })
	for what, decide := range map[string]func(c *change) error{
		"member": func(c *change) error {
			return c.updateMembers(group.ID, []MemberDelta{{Member: ann}}, map[Subject]int{ann: 0})
		},
		"binding": func(c *change) error {
			b, err := c.beginBindings(s.folder())
			if err != nil {
				return err
			}
			return b.update([]BindingDelta{{Binding: Binding{RoleID: "viewer", Subject: ann}}})
		},
	} {
		c, err := s.begin(t.Context(), s.owner)
		if err != nil {
			t.Fatal(err)
		}
		c.op = &Operation{ID: "op", Done: true}
		if err := decide(c); err != nil {
			t.Fatal(err)
		}
		s.done(s.RemoveUser(t.Context(), s.owner, s.OrganizationID, ann.ID))
		if _, err := s.tenant.Commit(t.Context(), c.auditCaller(), c.write); !isConflict(err) {
			t.Errorf("%s: %v, want a conflict", what, err)
		}
		s.newUser("ann")
	}
}

// If a grant commits after the removal has read its view, the removal's job still finds and
// deletes it.
func TestRemoveUser_FindsGrantsThatItHasNotSeen(t *testing.T) {
	s := newTestIAM(t)
	made, owner := s.newOrganization("globex")
	ann := s.newUser("ann")
	s.within(made, owner, func() { s.newUser("ann") })
	c, err := s.begin(t.Context(), s.owner)
	if err != nil {
		t.Fatal(err)
	}
	c.op = &Operation{ID: "op"}
	var u User
	if _, err := c.load(userKey(ann.ID), &u); err != nil {
		t.Fatal(err)
	}
	u.leave(s.OrganizationID)
	if err := c.leaveOrganization(&u, s.organization()); err != nil {
		t.Fatal(err)
	}
	s.give(OrganizationOwner, ann, s.organization())
	if _, err := s.tenant.Commit(t.Context(), authz.Caller{}, c.write); err != nil {
		t.Fatal(err)
	}
	_, err = s.AddUser(t.Context(), s.owner, s.OrganizationID, User{Type: UserAccount, Login: "ann"})
	s.rejects("RESOURCE_BEING_DELETED", err)
	// While her bindings are still being removed, ann does not count as an owner.
	_, err = s.UpdateBindings(t.Context(), s.owner, s.organization(), []BindingDelta{minus(OrganizationOwner, s.root())})
	s.rejects("LAST_OWNER", err)
	s.pass(time.Second)
	if s.can(ann, OrganizationOwner, s.organization()) {
		t.Error("ann still owns the organization")
	}
	s.newUser("ann")
}
