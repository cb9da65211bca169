package iam

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/iam/catalog"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/test/allocations"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/tuple"
)

const startInstances = "compute.instances.start"

// newRole creates a custom role as the organization's owner, and returns its ID.
func (o *sampleOrg) newRole(name string, permissions ...string) string {
	o.t.Helper()
	r, err := o.role(o.orgOwner, name, permissions...)
	if err != nil {
		o.t.Fatal(err)
	}
	return r.ID
}

// setRole replaces the permissions of a custom role as the organization's owner.
func (o *sampleOrg) setRole(id string, permissions ...string) {
	o.t.Helper()
	_, err := o.UpdateRole(o.t.Context(), o.as(o.orgOwner), RoleUpdate{ID: id, Permissions: permissions, Fields: []string{FieldPermissions}})
	o.rejected(err, "")
}

func (f *fixture) latestView() *authz.ReservedView {
	f.t.Helper()
	v, err := f.view(f.t.Context(), latest)
	if err != nil {
		f.t.Fatal(err)
	}
	return v
}

func TestCustomBinding_EachTupleNamesTheWholeBinding(t *testing.T) {
	for _, who := range []Subject{{UserAccount, "ann"}, {GroupSubject, "crew"}, {System, "group:organization:org:users"}} {
		want := BindingAt{Resource{"compute.instance", "a/b:c"}, Binding{RoleID: "cr0abc", Subject: who, ExpiresAt: 1}}
		for _, stored := range storedWith(want.tuple()) {
			if got := bindingOf(stored); got != want {
				t.Errorf("bindingOf(%s) = %v, want %v", stored, got, want)
			}
		}
	}
	if err := (Subject{UserAccount, "ann/compute.instance/a"}).check("subject"); err == nil {
		t.Error("a subject's ID may contain '/', so two bindings can have the same tuple")
	}
}

func TestCustomRole_NeverChangesTheSchema(t *testing.T) {
	w := newSampleOrg(t, false)
	before, _ := w.latestView().Record(store.SchemaRecord)
	id := w.newRole("starter", startInstances)
	w.setRole(id, "compute.instances.stop")
	_, err := w.DeleteRole(t.Context(), w.as(w.orgOwner), id)
	w.rejected(err, "")
	if after, _ := w.latestView().Record(store.SchemaRecord); string(after) != string(before) {
		t.Errorf("the schema is %q, want %q", after, before)
	}
	for stored := range w.latestView().Tuples(tuple.Filter{Type: roleType}) {
		t.Errorf("%s is still stored", stored)
	}
}

// The commit fails if a custom role that the change relied on was edited in the meantime.
func TestCustomRole_ChangesInProgressSeeItsEdits(t *testing.T) {
	const manage = "resource-manager.folders.updateAccessBindings"
	w := newSampleOrg(t, false)
	granter := w.newRole("granter", manage)
	w.rejected(w.update(w.orgOwner, w.folder, plus(granter, w.nobody)), "")
	grantViewer := w.adds(w.folder, Binding{RoleID: "viewer", Subject: w.ann})
	w.wantConflict("the caller's role loses the permission", w.attempt(w.nobody, grantViewer, func() { w.setRole(granter, startInstances) }))

	id := w.newRole("starter", startInstances)
	grant := w.adds(w.folder, Binding{RoleID: id, Subject: w.ann})
	w.wantConflict("the role gains an owner's permission", w.attempt(w.admin, grant, func() { w.setRole(id, "resource-manager.clouds.delete") }))
	w.setRole(id, startInstances)

	drop := func(c *change) error {
		r, err := c.roleAt(id)
		if err == nil {
			c.dropRole(r)
		}
		return err
	}
	w.wantConflict("the role is granted", w.attempt(w.orgOwner, drop, func() { w.rejected(w.update(w.admin, w.folder, plus(id, w.ann)), "") }))
	w.rejected(w.update(w.admin, w.folder, minus(id, w.ann)), "")
	w.wantConflict("the role is deleted", w.attempt(w.admin, grant, func() {
		_, err := w.DeleteRole(t.Context(), w.as(w.orgOwner), id)
		w.rejected(err, "")
	}))

	w.rejected(w.update(w.orgOwner, w.org, plus(granter, w.nobody)), "")
	compare := func(c *change) error { return c.requireAllPermissions([]string{startInstances}, w.org) }
	w.wantConflict("the author's role loses the permission", w.attempt(w.nobody, compare, func() { w.setRole(granter, manage) }))
}

func TestCustomRole_EditsDoNotDisturbOtherOrganizations(t *testing.T) {
	w := newSampleOrg(t, false)
	other := w.addOrganization("other")
	boss := w.addUser(User{ID: "their-boss", Type: UserAccount, Organizations: []string{"other"}})
	w.grant(OrganizationOwner, boss, other)
	w.commit(false)
	theirs, err := w.CreateRole(t.Context(), w.as(boss), other.ID, "starter", "", []string{startInstances})
	if err != nil {
		t.Fatal(err)
	}
	grant := w.adds(other, Binding{RoleID: theirs.Role.ID, Subject: boss})
	w.rejected(w.attempt(boss, grant, func() { w.newRole("starter", startInstances) }), "")
}

// A catalog update must not remove a permission that a custom role gained after the update was evaluated.
func TestCustomRole_KeepsItsPermissionsInTheCatalog(t *testing.T) {
	w := newSampleOrg(t, false)
	shipped := catalog.Shipped()
	// This catalog removes more permissions than one command can hold requirements for.
	empty := new(catalog.Catalog)
	remove := func(c *change) error {
		c.put("any", 1)
		return c.requireRemovedPermissionsUnused(shipped, empty)
	}
	w.wantConflict("a role is created", w.attempt(w.orgOwner, remove, func() { w.newRole("starter", startInstances) }))
	w.rejected(remove(w.systemChange(t.Context(), w.latestView())), "RESOURCE_IN_USE/permission")
	if diff := cmp.Diff([]string{startInstances}, usedPermissions(w.latestView(), shipped)); diff != "" {
		t.Error(diff)
	}
}

func TestCustomBinding_IsDeletedWithItsSubjectOrResource(t *testing.T) {
	s := newTestIAM(t)
	role := s.done(s.CreateRole(t.Context(), s.owner, s.OrganizationID, "starter", "", []string{startInstances})).Role.ID
	folder := s.newFolder("doomed")
	inside := s.newAccount("inside", folder)
	robot := s.newAccount("robot", s.folder())
	ann := s.newUser("ann")
	crew := s.newGroup("crew")
	for _, who := range []Subject{robot, ann, crew.subject()} {
		s.give(role, who, s.folder())
		s.give(role, who, folder)
	}
	// The deletion of this account finds the binding both by its subject and by its resource.
	s.give(role, inside, Resource{ServiceAccountKind, inside.ID})
	s.done(s.DeleteFolder(t.Context(), s.owner, folder.ID, 1))
	s.done(s.DeleteAccount(t.Context(), s.owner, robot.ID))
	s.done(s.DeleteGroup(t.Context(), s.owner, crew.ID))
	_, err := s.DeleteRole(t.Context(), s.owner, role)
	s.rejects("RESOURCE_IN_USE/role", err)
	s.done(s.RemoveUser(t.Context(), s.owner, s.OrganizationID, ann.ID))
	s.done(s.DeleteRole(t.Context(), s.owner, role))
	if left := s.traces(role); len(left) > 0 {
		t.Errorf("still stored: %v, want nothing", left)
	}
}

func TestCustomBinding_Expires(t *testing.T) {
	s := newTestIAM(t)
	role := s.done(s.CreateRole(t.Context(), s.owner, s.OrganizationID, "starter", "", []string{startInstances})).Role.ID
	ann := s.newUser("ann")
	temporary := Binding{RoleID: role, Subject: ann, ExpiresAt: s.now().Time + int64(time.Hour)}
	s.done(s.UpdateBindings(t.Context(), s.owner, s.cloud(), []BindingDelta{{Binding: temporary}}))
	if !s.can(ann, startInstances, s.folder()) {
		t.Error("the binding grants nothing before its expiry")
	}
	events := s.events(s.owner, s.cloud())
	if diff := cmp.Diff([]BindingAtDelta{{BindingAt: BindingAt{s.cloud(), temporary}}}, events[len(events)-1].Bindings); diff != "" {
		t.Error(diff)
	}
	s.pass(time.Hour)
	if s.can(ann, startInstances, s.folder()) {
		t.Error("the binding grants access after its expiry")
	}
	s.done(s.DeleteRole(t.Context(), s.owner, role))
}

func TestCustomBinding_AppliesToAUserInManyGroups(t *testing.T) {
	w := newSampleOrg(t, false)
	var last Subject
	for i := range maxListedGroups + 1 {
		last = w.addGroup(fmt.Sprint("group", i), w.org, w.ann)
	}
	w.commit(false)
	w.rejected(w.update(w.orgOwner, w.cloud, plus(w.newRole("starter", startInstances), last)), "")
	w.rejected(w.update(w.orgOwner, w.cloud, plus(w.newRole("stopper", "compute.instances.stop"), w.group)), "")
	for permission, want := range map[string]bool{startInstances: true, "compute.instances.stop": false} {
		if got := w.can(w.ann, permission, w.folder); got != want {
			t.Errorf("has %s = %v, want %v", permission, got, want)
		}
	}
}

func TestCustomBinding_OneCallGrantsManyRoles(t *testing.T) {
	w := newSampleOrg(t, false)
	var bindings []Binding
	for i := range MaxBindings {
		id := fmt.Sprint(catalog.CustomRolePrefix, i)
		w.put(roleKey(id), Role{ID: id, OrganizationID: w.org.ID, Permissions: []string{startInstances}})
		bindings = append(bindings, Binding{RoleID: id, Subject: w.group})
	}
	w.commit(false)
	_, err := w.SetBindings(t.Context(), w.as(w.orgOwner), w.folder, bindings)
	w.rejected(err, "")
	slices.SortFunc(bindings, compareBindings)
	if diff := cmp.Diff(bindings, bindingsOn(w.latestView(), w.folder)); diff != "" {
		t.Error(diff)
	}
}

func TestAuthorize_AllocatesLittleWithCustomRoles(t *testing.T) {
	if harness.UnderRace {
		t.Skip("pools lose items")
	}
	w := newSampleOrg(t, false)
	crew := w.addGroup("starters", w.org, w.ann)
	w.commit(false)
	w.rejected(w.update(w.orgOwner, w.cloud, plus(w.newRole("starter", startInstances), crew)), "")
	r := AuthorizeRequest{Token: w.as(w.ann).Token, Permission: startInstances, Path: []Resource{w.folder}}
	ctx := t.Context()
	n := allocations.PerRun(200, 1, func() {
		if a, err := w.Authorize(ctx, &r); err != nil || !a.Allowed {
			t.Fatal(a, err)
		}
	})
	if n > 1 {
		t.Errorf("Authorize made %v allocations, want at most 1", n)
	}
}

// An organization cannot appear in the lists of callers who do not belong to it, so a list need not read all organizations.
func TestLists_ReadOnlyTheCallersOrganizations(t *testing.T) {
	w := newSampleOrg(t, false)
	other := w.addOrganization("other")
	w.addCloud("theirs", other)
	w.grant("viewer", Subject{System, AllAuthenticatedUsers}, other)
	w.grant("viewer", Subject{System, AllAuthenticatedUsers}, w.org)
	w.commit(false)
	for _, who := range []Subject{w.ann, w.nobody} {
		organizations, _, err := w.Organizations(t.Context(), w.as(who), "", Page{})
		if err != nil || len(organizations) != 1 || organizations[0].ID != w.org.ID {
			t.Errorf("%s: got the organizations %v, %v; want only %s", who, organizations, err, w.org.ID)
		}
		clouds, _, err := w.Clouds(t.Context(), w.as(who), "", "", Page{})
		if err != nil || len(clouds) != 1 || clouds[0].ID != w.cloud.ID {
			t.Errorf("%s: got the clouds %v, %v; want only %s", who, clouds, err, w.cloud.ID)
		}
	}
}

func TestCreateOrganization_Limit(t *testing.T) {
	s := newTestIAM(t)
	s.storeMany(1, func(c *change, _ string) { c.countOrganizations(maxOrganizations - 2) })
	s.newOrganization("last")
	_, err := s.CreateOrganization(t.Context(), s.owner, InitializeRequest{PublicPEM: otherKeys().public})
	s.rejects("QUOTA_EXCEEDED/organizations", err)
}
