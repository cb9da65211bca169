package iam

import (
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestExplainAccess_NamesEveryBinding(t *testing.T) {
	w := newSampleOrg(t, false)
	crew := w.addGroup("viewers", w.org, w.nobody)
	w.grant("compute.viewer", crew, w.cloud)
	w.grant("editor", w.nobody, w.folder)
	// This role does not include the permission that the test asks about.
	w.grant("iam.viewer", w.nobody, w.folder)
	w.grant("auditor", Subject{System, AllAuthenticatedUsers}, w.org)
	w.commit(false)
	why, err := w.ExplainAccess(t.Context(), w.as(w.admin), w.nobody, "compute.instances.get", w.folder)
	if err != nil {
		t.Fatal(err)
	}
	want := &Reasons{Allowed: true, Path: []Resource{w.folder, w.cloud, w.org}, Token: why.Token, Bindings: []BindingAt{
		{w.folder, Binding{RoleID: "editor", Subject: w.nobody}}, {w.cloud, Binding{RoleID: "compute.viewer", Subject: crew}},
		{w.org, Binding{RoleID: "auditor", Subject: Subject{System, AllAuthenticatedUsers}}},
	}}
	want.Names = why.Names
	if diff := cmp.Diff(want, why); diff != "" {
		t.Error(diff)
	}
	if why.Names[crew.String()] == "" || why.Names[w.org.String()] == "" {
		t.Errorf("got the names %v, want those of the group and the organization among them", why.Names)
	}
	own, err := w.ExplainAccess(t.Context(), w.as(w.nobody), w.nobody, "compute.instances.get", w.folder)
	if err != nil || own.Names[crew.String()] == "" {
		t.Errorf("ExplainAccess about oneself = %v, %v; want the name of one's group", own, err)
	}
	if why, err := w.ExplainAccess(t.Context(), w.as(w.nobody), w.nobody, "admin", w.folder); err != nil || why.Allowed || why.Bindings != nil {
		t.Error(why, err)
	}
}

func TestExplainAccess_NeedsAPermissionForOtherSubjects(t *testing.T) {
	w := newSampleOrg(t, false)
	_, err := w.ExplainAccess(t.Context(), w.as(w.nobody), w.editor, "viewer", w.folder)
	w.rejected(err, "PERMISSION_DENIED")
	_, _, err = w.SubjectGrants(t.Context(), w.as(w.nobody), w.editor, w.folder, Page{})
	w.rejected(err, "PERMISSION_DENIED")
	_, _, err = w.AllowedSubjects(t.Context(), w.as(w.nobody), "viewer", w.folder, Page{})
	w.rejected(err, "PERMISSION_DENIED")
	_, _, err = w.SubjectBindings(t.Context(), w.as(w.cloudOwner), "editor", "org", Page{})
	w.rejected(err, "PERMISSION_DENIED")
	if why, err := w.ExplainAccess(t.Context(), w.as(w.nobody), w.nobody, "viewer", w.folder); err != nil || len(why.Path) != 1 {
		t.Errorf("ExplainAccess for a caller without a role = %v, %v; want a path without ancestors", why, err)
	}
	all, _, err := w.SubjectGrants(t.Context(), w.as(w.nobody), w.editor, Resource{}, Page{})
	if err != nil || len(all) != 0 {
		t.Error(all, err)
	}
}

func TestAllowedSubjects_ListsSubjectsWithThePermission(t *testing.T) {
	w := newSampleOrg(t, false)
	crew := w.addGroup("viewers", w.org, w.nobody)
	w.grant("compute.viewer", crew, w.cloud)
	w.commit(false)
	named, _, err := w.AllowedSubjects(t.Context(), w.as(w.admin), "compute.instances.get", w.folder, Page{})
	if err != nil {
		t.Fatal(err)
	}
	var who []Subject
	for _, n := range named {
		who = append(who, n.Subject)
	}
	want := []Subject{w.admin, w.orgOwner, w.editor, w.cloudOwner, w.nobody, crew}
	slices.SortFunc(want[:5], func(a, b Subject) int {
		return compareBindings(Binding{RoleID: "", Subject: a}, Binding{RoleID: "", Subject: b})
	})
	if diff := cmp.Diff(want, who); diff != "" {
		t.Error(diff)
	}
}

func TestSubjectBindings_OfOneOrganization(t *testing.T) {
	w := newSampleOrg(t, false)
	other := w.addOrganization("other")
	crew := w.addGroup("viewers", w.org, w.ann)
	w.addUser(User{ID: "ann", Type: UserAccount, Organizations: []string{"org", "other"}})
	w.grant("viewer", crew, w.cloud)
	w.grant("editor", w.ann, w.folder)
	w.grant("admin", w.ann, other)
	w.grant("compute.images.user", Subject{System, AllUsers}, other)
	w.commit(false)
	got, _, err := w.SubjectBindings(t.Context(), w.as(w.orgOwner), "ann", "org", Page{})
	if err != nil {
		t.Fatal(err)
	}
	want := []BindingAt{{w.cloud, Binding{RoleID: "viewer", Subject: crew}}, {w.folder, Binding{RoleID: "editor", Subject: w.ann}}}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Error(diff)
	}
	own, _, err := w.SubjectGrants(t.Context(), w.as(w.ann), w.ann, Resource{}, Page{})
	if err != nil || len(own) != 3 {
		t.Error(own, err)
	}
	seen, _, err := w.SubjectGrants(t.Context(), w.as(w.orgOwner), w.ann, Resource{}, Page{})
	if err != nil || len(seen) != 2 {
		t.Error(seen, err)
	}
	_, _, err = w.SubjectBindings(t.Context(), w.as(w.orgOwner), "unknown", "org", Page{})
	w.rejected(err, "RESOURCE_NOT_FOUND/subject")
}

func TestExplainAccess_DeniesAccountsThatAuthorizeRejects(t *testing.T) {
	w := newSampleOrg(t, false)
	w.grant("viewer", Subject{System, AllAuthenticatedUsers}, w.folder)
	w.commit(false)
	for _, who := range []Subject{{ServiceAccount, "deleted"}, {UserAccount, "deleted"}, {FederatedUser, w.ann.ID}} {
		_, err := w.Authorize(t.Context(), &AuthorizeRequest{Subject: who, Permission: "viewer", Path: []Resource{w.folder}})
		w.rejected(err, "ACCOUNT_NOT_ACTIVE/account_deleted")
		why, err := w.ExplainAccess(t.Context(), w.as(w.admin), who, "viewer", w.folder)
		if err != nil || why.Allowed || why.Disabled == nil {
			t.Errorf("ExplainAccess about %s = %+v, %v; want a denial with its reason", who, why, err)
		}
	}
}

func TestExplainAccess_ReportsAnExpiredAccount(t *testing.T) {
	s := newTestIAM(t)
	who := s.newAccount("robot", s.folder())
	s.done(s.UpdateBindings(t.Context(), s.owner, s.folder(), []BindingDelta{{Binding: Binding{RoleID: "viewer", Subject: who}}}))
	s.done(s.UpdateAccount(t.Context(), s.owner, AccountUpdate{ID: who.ID, ExpiresAt: s.clock.Load() + 1e9, Fields: []string{FieldExpiresAt}}))
	s.clock.Add(2e9)
	why, err := s.ExplainAccess(t.Context(), s.owner, who, "viewer", s.folder())
	if err != nil || why.Allowed || why.Disabled == nil || !why.Disabled.Expired || why.Disabled.Suspended {
		t.Errorf("got %+v, %v; want a denial because the account has expired", why, err)
	}
}

// A public binding applies to callers from any organization. They must not learn names from it.
func TestExplainAccess_HidesNamesInPublicBindingsFromOutsiders(t *testing.T) {
	w := newSampleOrg(t, false)
	w.grant("compute.images.user", Subject{System, AllAuthenticatedUsers}, w.folder)
	w.commit(false)
	why, err := w.ExplainAccess(t.Context(), w.as(w.nobody), w.nobody, "compute.images.user", w.folder)
	if err != nil || !why.Allowed || len(why.Names) > 0 {
		t.Errorf("ExplainAccess = %v, %v; want allowed without names", why, err)
	}
}
