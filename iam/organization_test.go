package iam

import (
	"testing"

	"github.com/google/go-cmp/cmp"
)

// newOrganization creates another organization, and returns it with a Call authenticated as its
// owner.
func (ti *testIAM) newOrganization(name string) (*Initialized, *Call) {
	ti.t.Helper()
	f := ti.done(ti.CreateOrganization(ti.t.Context(), ti.owner, InitializeRequest{OrganizationName: name, PublicPEM: otherKeys().public})).Initialized
	return f, ti.withKey(f.KeyID, f.AccountID, otherKeys())
}

func TestCreateOrganization_HasAnOwnerOfItsOwn(t *testing.T) {
	s := newTestIAM(t)
	made, owner := s.newOrganization("globex")
	o, err := s.Organization(t.Context(), owner, made.OrganizationID)
	if err != nil || o.Name != "globex" {
		t.Fatal(o, err)
	}
	for _, role := range []string{OrganizationOwner, CloudOwner} {
		on := map[string]Resource{OrganizationOwner: o.resource(), CloudOwner: {CloudKind, made.CloudID}}[role]
		if who := (Subject{ServiceAccount, made.AccountID}); !s.can(who, role, on) || s.can(s.root(), role, on) {
			t.Errorf("has %s: new owner = %v, operator = %v; want true and false", role, s.can(who, role, on), s.can(s.root(), role, on))
		}
	}
	s.done(s.CreateFolder(t.Context(), owner, made.CloudID, About{Name: "shop"}))
	_, err = s.CreateOrganization(t.Context(), owner, InitializeRequest{PublicPEM: otherKeys().public})
	s.rejects("PERMISSION_DENIED", err)
	if first, err := firstOrganization(s.now()); err != nil || first != s.organization() {
		t.Errorf("firstOrganization = %v, %v; want the organization that Initialize created", first, err)
	}
}

func TestCreateOrganization_IsSafeToRetry(t *testing.T) {
	s := newTestIAM(t)
	call := &Call{Token: s.owner.Token, Idempotency: "once"}
	r := InitializeRequest{OrganizationName: "globex", PublicPEM: otherKeys().public}
	first := s.done(s.CreateOrganization(t.Context(), call, r))
	again := s.done(s.CreateOrganization(t.Context(), call, r))
	if diff := cmp.Diff(first.Initialized, again.Initialized); diff != "" {
		t.Error(diff)
	}
	if count, _ := numberAt(s.now(), organizationCountKey); count != 2 {
		t.Errorf("got %d organizations, want 2", count)
	}
}

func TestUpdateOrganization_NeedsItsEditor(t *testing.T) {
	s := newTestIAM(t)
	viewer := s.newAccount("viewer", s.folder())
	s.give("organization-manager.viewer", viewer, s.organization())
	u := OrganizationUpdate{ID: s.OrganizationID, About: About{Description: "no"}, Title: "All of us", Fields: []string{FieldTitle}}
	_, err := s.UpdateOrganization(t.Context(), s.as(viewer), u)
	s.rejects("PERMISSION_DENIED", err)
	s.done(s.UpdateOrganization(t.Context(), s.owner, u))
	o, err := s.Organization(t.Context(), s.as(viewer), s.OrganizationID)
	if err != nil || o.Title != "All of us" || o.Description != "" || o.Name != "default" {
		t.Error(o, err)
	}
	_, err = s.UpdateOrganization(t.Context(), s.owner, OrganizationUpdate{ID: "none"})
	s.rejects("RESOURCE_NOT_FOUND", err)
}

func TestOrganizations_ShowsThoseThatTheCallerMayGet(t *testing.T) {
	s := newTestIAM(t)
	nobody := s.newAccount("nobody", s.folder())
	if l, _, err := s.Organizations(t.Context(), s.owner, "", Page{}); err != nil || len(l) != 1 || l[0].ID != s.OrganizationID {
		t.Error(l, err)
	}
	if l, _, err := s.Organizations(t.Context(), s.as(nobody), "", Page{}); err != nil || len(l) != 0 {
		t.Error(l, err)
	}
}

// This test checks which roles allow getting a service account, a folder and a cloud.
func TestGet_NeedReadersOfTheResource(t *testing.T) {
	s := newTestIAM(t)
	a := s.newAccount("a", s.folder())
	on := Resource{ServiceAccountKind, a.ID}
	for i, x := range []struct {
		role                   string
		where                  Resource
		account, folder, cloud bool
	}{
		{"iam.serviceAccounts.user", on, true, false, false},
		{"viewer", on, true, false, false},
		{"iam.auditor", s.folder(), true, true, false},
		{"iam.auditor", s.cloud(), true, true, true},
		{"kms.viewer", s.cloud(), false, false, false},
	} {
		who := s.newAccount("w"+string(rune('a'+i)), s.folder())
		s.give(x.role, who, x.where)
		call := s.as(who)
		for what, got := range map[string][2]any{
			"account": {second(s.Account(t.Context(), call, a.ID)), x.account},
			"folder":  {second(s.Folder(t.Context(), call, s.FolderID)), x.folder},
			"cloud":   {second(s.Cloud(t.Context(), call, s.CloudID)), x.cloud},
		} {
			if (got[0] == nil) != got[1].(bool) {
				t.Errorf("%s on %s: %s: %v", x.role, x.where, what, got[0])
			}
		}
	}
}
