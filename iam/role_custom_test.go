package iam

import (
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func (o *sampleOrg) role(by Subject, name string, permissions ...string) (*Role, error) {
	o.t.Helper()
	op, err := o.CreateRole(o.t.Context(), o.as(by), o.org.ID, name, "", permissions)
	if err != nil {
		return nil, err
	}
	return op.Role, nil
}

func TestCreateRole_GrantsItsPermissionsAndNoMore(t *testing.T) {
	w := newSampleOrg(t, false)
	r, err := w.role(w.orgOwner, "starter", "compute.instances.start", "compute.instances.stop", "compute.instances.start")
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff([]string{"compute.instances.start", "compute.instances.stop"}, r.Permissions); diff != "" {
		t.Error(diff)
	}
	w.rejected(w.update(w.admin, w.folder, plus(r.ID, w.nobody)), "")
	for permission, want := range map[string]bool{"compute.instances.start": true, "compute.instances.get": false, r.ID: true, "viewer": false} {
		if got := w.can(w.nobody, permission, w.folder); got != want {
			t.Errorf("has %s = %v, want %v", permission, got, want)
		}
	}
}

// The author of a custom role can include only permissions that they hold themselves.
func TestCreateRole_AllowsOnlyPermissionsThatTheCallerHolds(t *testing.T) {
	w := newSampleOrg(t, false)
	author := w.addAccount("author", w.folder)
	w.commit(false)
	maker, err := w.role(w.orgOwner, "role-maker", "iam.roles.create", "iam.roles.update", "compute.instances.start")
	if err != nil {
		t.Fatal(err)
	}
	_, err = w.role(author, "mine", "compute.instances.start")
	w.rejected(err, "PERMISSION_DENIED")
	w.rejected(w.update(w.orgOwner, w.org, plus(maker.ID, author)), "")
	mine, err := w.role(author, "mine", "compute.instances.start")
	if err != nil {
		t.Fatal(err)
	}
	_, err = w.role(author, "more", "compute.instances.start", "compute.instances.delete")
	w.rejected(err, "PERMISSION_DENIED")
	u := RoleUpdate{ID: mine.ID, Permissions: []string{"compute.instances.start", "compute.instances.delete"}, Fields: []string{FieldPermissions}}
	_, err = w.UpdateRole(t.Context(), w.as(author), u)
	w.rejected(err, "PERMISSION_DENIED")
	_, err = w.UpdateRole(t.Context(), w.as(w.orgOwner), u)
	w.rejected(err, "")
	// Existing permissions may stay, even if the author does not hold them.
	u.Description, u.Fields = "starts", append(u.Fields, FieldDescription)
	_, err = w.UpdateRole(t.Context(), w.as(author), u)
	w.rejected(err, "")
	_, err = w.DeleteRole(t.Context(), w.as(author), mine.ID)
	w.rejected(err, "PERMISSION_DENIED")

	// Holding a permission on a folder is not enough.
	w.rejected(w.update(w.cloudOwner, w.folder, plus("admin", author)), "")
	_, err = w.role(author, "more", "compute.instances.delete")
	w.rejected(err, "PERMISSION_DENIED")
}

func TestCreateRole_RejectsAnInvalidRole(t *testing.T) {
	w := newSampleOrg(t, false)
	for _, permissions := range [][]string{nil, {"compute.instances.fly"}, {"viewer"}, {"parent"}, {"r.admin"}, make([]string, MaxRolePermissions+1)} {
		_, err := w.role(w.orgOwner, "bad", permissions...)
		w.rejected(err, "INVALID_FIELD")
	}
	_, err := w.role(w.orgOwner, "Bad", "compute.instances.start")
	w.rejected(err, "INVALID_FIELD")
	_, err = w.role(w.orgOwner, "twice", "compute.instances.start")
	w.rejected(err, "")
	_, err = w.role(w.orgOwner, "twice", "compute.instances.start")
	w.rejected(err, "RESOURCE_ALREADY_EXISTS")
}

func TestCreateRole_LimitPerOrganization(t *testing.T) {
	w := newSampleOrg(t, false)
	w.put(roleTotalsKey("org"), roleTotals{Roles: MaxCustomRoles - 1})
	w.commit(false)
	r, err := w.role(w.orgOwner, "last", "compute.instances.start")
	if err != nil {
		t.Fatal(err)
	}
	_, err = w.role(w.orgOwner, "more", "compute.instances.start")
	w.rejected(err, "QUOTA_EXCEEDED/custom_roles")
	if _, err := w.DeleteRole(t.Context(), w.as(w.orgOwner), r.ID); err != nil {
		t.Fatal(err)
	}
	_, err = w.role(w.orgOwner, "more", "compute.instances.start")
	w.rejected(err, "")
}

func TestCreateRole_LimitsAreNotSharedWithOtherOrganizations(t *testing.T) {
	w := newSampleOrg(t, false)
	w.put(roleTotalsKey("other"), roleTotals{Roles: MaxCustomRoles, Permissions: maxOrganizationGrants})
	w.commit(false)
	_, err := w.role(w.orgOwner, "more", "compute.instances.start")
	w.rejected(err, "")
}

func TestUpdateRole_AppliesToAllHolders(t *testing.T) {
	w := newSampleOrg(t, false)
	r, err := w.role(w.orgOwner, "starter", "compute.instances.start")
	if err != nil {
		t.Fatal(err)
	}
	w.rejected(w.update(w.admin, w.folder, plus(r.ID, w.nobody)), "")
	_, err = w.UpdateRole(t.Context(), w.as(w.orgOwner), RoleUpdate{
		ID: r.ID, Name: "stopper", Permissions: []string{"compute.instances.stop"}, Fields: []string{FieldPermissions, FieldName},
	})
	w.rejected(err, "")
	if w.can(w.nobody, "compute.instances.start", w.folder) || !w.can(w.nobody, "compute.instances.stop", w.folder) {
		t.Error("the change does not count")
	}
	if _, err = w.role(w.orgOwner, "starter", "compute.instances.start"); err != nil {
		t.Error("the old name is taken:", err)
	}
}

func TestDeleteRole_RejectsGrantedRoles(t *testing.T) {
	w := newSampleOrg(t, false)
	r, err := w.role(w.orgOwner, "starter", "compute.instances.start")
	if err != nil {
		t.Fatal(err)
	}
	w.rejected(w.update(w.admin, w.folder, plus(r.ID, w.nobody)), "")
	_, err = w.DeleteRole(t.Context(), w.as(w.orgOwner), r.ID)
	w.rejected(err, "RESOURCE_IN_USE/role")
	w.rejected(w.update(w.admin, w.folder, minus(r.ID, w.nobody)), "")
	_, err = w.DeleteRole(t.Context(), w.as(w.orgOwner), r.ID)
	w.rejected(err, "")
	_, err = w.Role(t.Context(), w.as(w.orgOwner), r.ID)
	w.rejected(err, "RESOURCE_NOT_FOUND")
	w.rejected(w.update(w.admin, w.folder, plus(r.ID, w.nobody)), "REFERENCE_NOT_FOUND/role")
}

func TestCustomRole_IsOfOneOrganization(t *testing.T) {
	w := newSampleOrg(t, false)
	other := w.addOrganization("other")
	theirBoss := w.addUser(User{ID: "their-boss", Type: UserAccount, Organizations: []string{"other"}})
	w.grant(OrganizationOwner, theirBoss, other)
	w.commit(false)
	r, err := w.role(w.orgOwner, "starter", "compute.instances.start")
	if err != nil {
		t.Fatal(err)
	}
	w.rejected(w.update(theirBoss, other, plus(r.ID, theirBoss)), "REFERENCE_NOT_FOUND/role")
	_, err = w.Role(t.Context(), w.as(theirBoss), r.ID)
	w.rejected(err, "RESOURCE_NOT_FOUND")
	_, err = w.UpdateRole(t.Context(), w.as(theirBoss), RoleUpdate{ID: r.ID, Description: "x", Fields: []string{FieldDescription}})
	w.rejected(err, "PERMISSION_DENIED")
}

func TestRoles_ListsPredefinedAndOwnCustomRoles(t *testing.T) {
	w := newSampleOrg(t, false)
	r, err := w.role(w.orgOwner, "starter", "compute.instances.start")
	if err != nil {
		t.Fatal(err)
	}
	all := func(by Subject, f RoleFilter) []string {
		t.Helper()
		var ids []string
		for p := (Page{Size: 200}); ; {
			part, next, err := w.Roles(t.Context(), w.as(by), f, p)
			if err != nil {
				t.Fatal(err)
			}
			for _, role := range part {
				ids = append(ids, role.ID)
			}
			p.Token = next
			if next == "" {
				return ids
			}
		}
	}
	if ids := all(w.orgOwner, RoleFilter{}); !slices.Contains(ids, r.ID) || !slices.Contains(ids, "viewer") || len(ids) < 600 {
		t.Error("the owner sees", len(ids))
	}
	if ids := all(w.nobody, RoleFilter{}); slices.Contains(ids, r.ID) || !slices.Contains(ids, "viewer") {
		t.Error("a stranger sees", len(ids))
	}
	if diff := cmp.Diff([]string{r.ID}, all(w.orgOwner, RoleFilter{OrganizationID: "org"})); diff != "" {
		t.Error(diff)
	}
	if diff := cmp.Diff([]string{"compute.admin"}, all(w.orgOwner, RoleFilter{Name: "compute.admin"})); diff != "" {
		t.Error(diff)
	}
	_, _, err = w.Roles(t.Context(), w.as(w.nobody), RoleFilter{OrganizationID: "org"}, Page{})
	w.rejected(err, "PERMISSION_DENIED")
}

func TestCreateRole_LimitOfAllPermissions(t *testing.T) {
	w := newSampleOrg(t, false)
	w.put(roleTotalsKey("org"), roleTotals{Permissions: maxOrganizationGrants - 2})
	w.commit(false)
	r, err := w.role(w.orgOwner, "last", "compute.instances.start")
	if err != nil {
		t.Fatal(err)
	}
	_, err = w.role(w.orgOwner, "more", "compute.instances.start", "compute.instances.stop")
	w.rejected(err, "QUOTA_EXCEEDED/custom_role_permissions")
	u := RoleUpdate{
		ID: r.ID, Permissions: []string{"compute.instances.start", "compute.instances.stop", "compute.instances.get"}, Fields: []string{FieldPermissions},
	}
	_, err = w.UpdateRole(t.Context(), w.as(w.orgOwner), u)
	w.rejected(err, "QUOTA_EXCEEDED/custom_role_permissions")
	u.Permissions = u.Permissions[:2]
	_, err = w.UpdateRole(t.Context(), w.as(w.orgOwner), u)
	w.rejected(err, "")
	_, err = w.role(w.orgOwner, "more", "compute.instances.start")
	w.rejected(err, "QUOTA_EXCEEDED/custom_role_permissions")
	if _, err := w.DeleteRole(t.Context(), w.as(w.orgOwner), r.ID); err != nil {
		t.Fatal(err)
	}
	_, err = w.role(w.orgOwner, "more", "compute.instances.start")
	w.rejected(err, "")
}

// An admin must not gain an owner's permissions through a custom role.
func TestCustomRole_WithOwnerPermissionsIsGrantedOnlyByOwners(t *testing.T) {
	w := newSampleOrg(t, false)
	r, err := w.role(w.orgOwner, "wrecker", "resource-manager.clouds.delete", "resource-manager.clouds.get")
	if err != nil {
		t.Fatal(err)
	}
	w.grant("admin", w.editor, w.cloud)
	w.commit(false)
	e := w.update(w.editor, w.cloud, plus(r.ID, w.editor))
	w.rejected(e, "PERMISSION_DENIED")
	w.rejected(w.update(w.editor, w.cloud, plus("viewer", w.editor)), "") // other roles can be granted
	w.rejected(w.update(w.cloudOwner, w.cloud, plus(r.ID, w.nobody)), "")
	w.rejected(w.update(w.editor, w.cloud, minus(r.ID, w.nobody)), "") // revoking is always allowed
}
