package iam

import (
	"testing"

	"github.com/google/go-cmp/cmp"
)

// An instance group runs as a service account of its folder. The caller must be allowed to use
// that account, and the account cannot be deleted while the group exists.
func TestRegister_RunsAsAnAccount(t *testing.T) {
	s := newTestIAM(t)
	a := s.newAccount("a", s.folder())
	g := Resource{"compute.instanceGroup", "group1"}
	compute := s.newRegistrar("compute")
	_, err := s.Register(t.Context(), s.as(compute), g, s.folder(), RunsAs{AccountID: a.ID})
	if e := s.rejection("PERMISSION_DENIED", err); e.Metadata["permission"] != "iam.serviceAccounts.use" {
		t.Error(e)
	}
	s.give("iam.serviceAccounts.user", compute, Resource{ServiceAccountKind, a.ID})
	s.done(s.Register(t.Context(), s.as(compute), g, s.folder(), RunsAs{AccountID: a.ID}))
	got, err := s.Resource(t.Context(), s.owner, g)
	if diff := cmp.Diff(&Registered{g, s.folder(), RunsAs{AccountID: a.ID}}, got); diff != "" || err != nil {
		t.Error(diff, err)
	}
	_, err = s.DeleteAccount(t.Context(), s.owner, a.ID)
	if e := s.rejection("RESOURCE_IN_USE/service_account", err); e.Metadata["resource"] != g.String() {
		t.Error(e)
	}
	b := s.newAccount("b", s.folder())
	_, err = s.UpdateResource(t.Context(), s.as(compute), g, RunsAs{AccountID: b.ID}, []string{FieldAccount})
	s.rejects("PERMISSION_DENIED", err)
	s.done(s.UpdateResource(t.Context(), s.owner, g, RunsAs{AccountID: b.ID}, []string{FieldAccount}))
	s.done(s.DeleteAccount(t.Context(), s.owner, a.ID))
	s.done(s.Unregister(t.Context(), s.as(compute), g))
	s.done(s.DeleteAccount(t.Context(), s.owner, b.ID))
}

// An instance group and its service account must be in the same folder.
func TestRegister_RejectsAnAccountOfAnotherFolder(t *testing.T) {
	s := newTestIAM(t)
	a := s.newAccount("a", s.newFolder("f"))
	g := Resource{"compute.instanceGroup", "group1"}
	_, err := s.Register(t.Context(), s.owner, g, s.folder(), RunsAs{AccountID: a.ID})
	s.rejects("INVALID_STATE/folder_mismatch", err)
	_, err = s.Register(t.Context(), s.owner, g, s.folder(), RunsAs{AccountID: "none"})
	s.rejects("RESOURCE_NOT_FOUND", err)
}

func TestRegister_RolesOfTheFolderReachTheResource(t *testing.T) {
	s := newTestIAM(t)
	vm := Resource{"compute.instance", "vm1"}
	viewer, other := s.newAccount("viewer", s.folder(), "compute.viewer"), s.newAccount("other", s.folder(), "kms.admin")
	s.done(s.Register(t.Context(), s.owner, vm, s.folder(), RunsAs{}))
	_, err := s.Register(t.Context(), s.owner, vm, s.newFolder("f"), RunsAs{})
	s.rejects("RESOURCE_ALREADY_EXISTS", err)
	_, err = s.Resource(t.Context(), s.as(other), vm)
	s.rejects("PERMISSION_DENIED", err)
	if l, _, err := s.Resources(t.Context(), s.as(viewer), s.folder(), "compute.instance", Page{}); err != nil || len(l) != 1 || l[0].Resource != vm {
		t.Error(l, err)
	}
	_, _, err = s.Resources(t.Context(), s.as(other), s.folder(), "compute.instance", Page{})
	s.rejects("PERMISSION_DENIED", err)
	if !s.can(viewer, "compute.instances.get", vm) {
		t.Error("a role of the folder does not reach it")
	}
}

func TestRegister_RejectsInvalidResourcesAndParents(t *testing.T) {
	s := newTestIAM(t)
	for r, parent := range map[Resource]Resource{
		{FolderKind, "x"}: s.cloud(), {ServiceAccountKind, "x"}: s.folder(), {KeyKind, "x"}: {ServiceAccountKind, s.AccountID}, {GroupKind, "x"}: s.organization(),
		{"none.such", "x"}: s.folder(), {"compute.instance", ""}: s.folder(), {"compute.instance", "a/b"}: s.folder(), {"compute.instance", "x"}: s.cloud(),
	} {
		_, err := s.Register(t.Context(), s.owner, r, parent, RunsAs{})
		s.rejects("INVALID_FIELD", err)
	}
	_, err := s.Register(t.Context(), s.owner, Resource{"compute.instance", "x"}, Resource{FolderKind, "none"}, RunsAs{})
	s.rejects("RESOURCE_NOT_FOUND", err)
}

// A resource that reuses an ID starts without bindings.
func TestUnregister_DeletesItsBindings(t *testing.T) {
	s := newTestIAM(t)
	vm, ann := Resource{"compute.instance", "vm1"}, s.newUser("ann")
	s.done(s.Register(t.Context(), s.owner, vm, s.folder(), RunsAs{}))
	s.give("compute.viewer", ann, vm)
	s.done(s.Unregister(t.Context(), s.owner, vm))
	// Simulate a binding that was added concurrently with the deletion.
	c := s.systemChange(t.Context(), s.now())
	c.add(roleTuple("compute.viewer", vm, ann))
	if _, err := s.tenant.Commit(t.Context(), maintenanceCaller, c.write); err != nil {
		t.Fatal(err)
	}
	s.done(s.Register(t.Context(), s.owner, vm, s.folder(), RunsAs{}))
	if s.can(ann, "compute.instances.get", vm) {
		t.Error("allowed by a binding on the resource before")
	}
}

// registerUnchecked registers a resource without the checks of Register.
func (ti *testIAM) registerUnchecked(r, parent Resource) {
	ti.t.Helper()
	c := ti.systemChange(ti.t.Context(), ti.now())
	c.add(r.parentTuple(parent))
	if _, err := ti.tenant.Commit(ti.t.Context(), maintenanceCaller, c.write); err != nil {
		ti.t.Fatal(err)
	}
}

func TestRegister_RejectsCredentials(t *testing.T) {
	s := newTestIAM(t)
	registrar := s.newRegistrar("iam")
	account := Resource{ServiceAccountKind, registrar.ID}
	for kind, parent := range map[string]Resource{
		"iam.apiKey": account, "iam.accessKey": account, "iam.federatedCredential": account,
		"iam.workloadIdentityFederation": s.folder(), "organization-manager.federation": s.organization(),
	} {
		r := Resource{kind, "x"}
		_, err := s.Register(t.Context(), s.owner, r, parent, RunsAs{})
		if e := s.rejection("INVALID_FIELD", err); e.Field != "resource.kind" {
			t.Error(kind, e)
		}
		s.registerUnchecked(r, parent)
		_, err = s.UpdateResource(t.Context(), s.owner, r, RunsAs{AccountID: registrar.ID}, []string{FieldAccount})
		s.rejects("INVALID_FIELD", err)
		_, err = s.Unregister(t.Context(), s.owner, r)
		s.rejects("INVALID_FIELD", err)
	}
}
