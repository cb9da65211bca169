package iam

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/test/harness"
)

// sampleOrg is a fixture with one organization, cloud and folder, and subjects with typical
// roles.
type sampleOrg struct {
	*fixture
	org, cloud, folder Resource
	sa                 Resource // the service account nobody, as a resource

	orgOwner   Subject // owner of the organization
	cloudOwner Subject // owner of the cloud
	admin      Subject // admin of the folder
	editor     Subject // editor of the folder
	nobody     Subject // has no role
	ann        Subject // a user of the organization
	group      Subject
}

func newSampleOrg(t testing.TB, strict bool) *sampleOrg {
	t.Helper()
	p := newFixture(t, strict)
	w := &sampleOrg{fixture: p}
	w.org = p.addOrganization("org")
	p.put(initializedKey, Initialized{OrganizationID: "org"})
	p.records = append(p.records, authz.RecordUpdate{Key: masterKey, Value: []byte(p.config.Master.Fingerprint())})
	w.cloud = p.addCloud("cloud", w.org)
	w.folder = p.addFolder("folder", w.cloud)
	for name, to := range map[string]*Subject{"boss": &w.orgOwner, "lord": &w.cloudOwner, "admin": &w.admin, "editor": &w.editor, "nobody": &w.nobody} {
		*to = p.addAccount(name, w.folder)
	}
	w.sa = Resource{ServiceAccountKind, "nobody"}
	w.ann = p.addUser(User{ID: "ann", Type: UserAccount, Organizations: []string{"org"}})
	w.group = p.addGroup("crew", w.org)
	p.grant(OrganizationOwner, w.orgOwner, w.org)
	p.grant(CloudOwner, w.cloudOwner, w.cloud)
	p.grant("admin", w.admin, w.folder)
	p.grant("editor", w.editor, w.folder)
	p.commit(false)
	return w
}

// update applies deltas to the bindings of a resource, with by as the caller.
func (o *sampleOrg) update(by Subject, on Resource, deltas ...BindingDelta) error {
	o.t.Helper()
	_, err := o.UpdateBindings(o.t.Context(), o.as(by), on, deltas)
	return err
}

func plus(role string, who Subject) BindingDelta {
	return BindingDelta{Binding: Binding{RoleID: role, Subject: who}}
}
func minus(role string, who Subject) BindingDelta {
	return BindingDelta{true, Binding{RoleID: role, Subject: who}}
}

// can asks whether a subject has a permission or role on a resource.
func (o *sampleOrg) can(who Subject, name string, on Resource) bool {
	o.t.Helper()
	a, err := o.Authorize(o.t.Context(), &AuthorizeRequest{
		Subject: who, Permission: name, Path: []Resource{on}, Consistency: authz.Consistency{Mode: authz.Latest},
	})
	if err != nil {
		o.t.Fatal(err)
	}
	return a.Allowed
}

// reason returns the reason of an error, or "" if err is nil.
func reason(err error) string {
	var e *Error
	if errors.As(err, &e) {
		return harness.DetailedReason(e.Reason, e.ClientMetadata())
	}
	if err != nil {
		return err.Error()
	}
	return ""
}

func (o *sampleOrg) rejected(err error, want string) {
	o.t.Helper()
	if got := reason(err); got != want {
		o.t.Errorf("%v: reason %q, want %q", err, got, want)
	}
}

func TestUpdateBindings_GrantsAndRevokes(t *testing.T) {
	w := newSampleOrg(t, false)
	if w.can(w.nobody, "compute.instances.get", w.folder) {
		t.Error("allowed before")
	}
	op, err := w.UpdateBindings(t.Context(), w.as(w.admin), w.folder, []BindingDelta{
		plus("viewer", w.nobody), plus("viewer", w.nobody), minus("editor", w.nobody),
	})
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff([]BindingDelta{plus("viewer", w.nobody)}, op.Deltas); diff != "" || !op.Done || op.Resource != w.folder {
		t.Errorf("got operation %+v, want a finished one on the folder; deltas differ: %s", op, diff)
	}
	if !w.can(w.nobody, "compute.instances.get", w.folder) || w.can(w.nobody, "compute.instances.get", w.cloud) {
		t.Error("the binding does not count as it should")
	}
	w.rejected(w.update(w.admin, w.folder, minus("viewer", w.nobody)), "")
	if w.can(w.nobody, "compute.instances.get", w.folder) {
		t.Error("allowed after it was revoked")
	}
}

// This test checks which roles allow a caller to grant roles, and on which resources.
func TestUpdateBindings_WhoMayAssignRoles(t *testing.T) {
	w := newSampleOrg(t, false)
	for _, role := range []string{"admin", "iam.admin", "resource-manager.admin", "organization-manager.admin"} {
		who := w.addAccount("may-"+role, w.folder)
		w.grant(role, who, w.cloud)
		w.commit(false)
		for _, on := range []Resource{w.cloud, w.folder, w.sa} {
			w.rejected(w.update(who, on, plus("viewer", w.ann)), "")
		}
		w.rejected(w.update(who, w.org, plus("viewer", w.ann)), "PERMISSION_DENIED")
	}
	w.rejected(w.update(w.cloudOwner, w.cloud, plus("viewer", w.ann)), "")
	w.rejected(w.update(w.orgOwner, w.org, plus("viewer", w.ann)), "")
	for _, role := range []string{
		"editor", "viewer", "auditor", "iam.editor", "iam.viewer", "compute.admin", "iam.serviceAccounts.tokenCreator", "resource-manager.editor",
	} {
		who := w.addAccount("mayNot-"+role, w.folder)
		w.grant(role, who, w.org)
		w.commit(false)
		for _, on := range []Resource{w.org, w.cloud, w.folder, w.sa} {
			w.rejected(w.update(who, on, plus("viewer", w.ann)), "PERMISSION_DENIED")
		}
	}
}

// The admin role of a service allows granting roles on that service's resources.
func TestUpdateBindings_ServiceAdminsForTheirKinds(t *testing.T) {
	w := newSampleOrg(t, false)
	vm := Resource{"compute.instance", "vm"}
	w.below(vm, w.folder)
	computer, accounter, grouper := w.addAccount("computer", w.folder), w.addAccount("accounter", w.folder), w.addAccount("grouper", w.folder)
	w.grant("compute.admin", computer, w.folder)
	w.grant("iam.serviceAccounts.admin", accounter, w.folder)
	w.grant("organization-manager.groups.admin", grouper, w.org)
	w.commit(false)
	crew := Resource{GroupKind, "crew"}
	w.rejected(w.update(computer, vm, plus("viewer", w.ann)), "")
	w.rejected(w.update(computer, w.sa, plus("viewer", w.ann)), "PERMISSION_DENIED")
	w.rejected(w.update(accounter, w.sa, plus("viewer", w.ann)), "")
	w.rejected(w.update(accounter, vm, plus("viewer", w.ann)), "PERMISSION_DENIED")
	w.rejected(w.update(grouper, crew, plus("viewer", w.ann)), "")
	w.rejected(w.update(grouper, w.folder, plus("viewer", w.ann)), "PERMISSION_DENIED")
}

// Read-only roles such as auditor allow listing bindings.
func TestBindings_AreReadByAuditors(t *testing.T) {
	w := newSampleOrg(t, false)
	got, next, err := w.Bindings(t.Context(), w.as(w.editor), w.folder, Page{})
	want := []Binding{{RoleID: "admin", Subject: w.admin}, {RoleID: "editor", Subject: w.editor}}
	if err != nil || next != "" {
		t.Fatal(next, err)
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Error(diff)
	}
	_, _, err = w.Bindings(t.Context(), w.as(w.nobody), w.folder, Page{})
	w.rejected(err, "PERMISSION_DENIED")
	_, _, err = w.Bindings(t.Context(), &Call{}, w.folder, Page{})
	w.rejected(err, "MISSING_IAM_TOKEN")
	_, _, err = w.Bindings(t.Context(), w.as(w.editor), Resource{FolderKind, "other"}, Page{})
	w.rejected(err, "RESOURCE_NOT_FOUND")
}

func TestBindings_ArePaginated(t *testing.T) {
	w := newSampleOrg(t, false)
	for i := range 5 {
		w.grant("viewer", w.addAccount(fmt.Sprintf("more%d", i), w.folder), w.folder)
	}
	w.commit(false)
	var all []Binding
	for p := (Page{Size: 3}); ; {
		part, next, err := w.Bindings(t.Context(), w.as(w.editor), w.folder, p)
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, part...)
		if next == "" {
			break
		}
		p.Token = next
	}
	if len(all) != 7 || !slices.IsSortedFunc(all, compareBindings) {
		t.Errorf("got %d bindings, want 7 in sorted order: %v", len(all), all)
	}
}

func TestBindings_RejectForgedPageTokens(t *testing.T) {
	w := newSampleOrg(t, false)
	call := w.as(w.orgOwner)
	_, next, err := w.Bindings(t.Context(), call, w.folder, Page{Size: 1})
	if err != nil || next == "" {
		t.Fatal(next, err)
	}
	w.grant("viewer", w.ann, w.cloud)
	w.commit(false)
	// A page token is not valid for another list.
	_, _, err = w.Bindings(t.Context(), call, w.cloud, Page{Size: 1, Token: next})
	w.rejected(err, "INVALID_FIELD")
	for i := range next {
		forged := []byte(next)
		forged[i] ^= 1
		_, _, err = w.Bindings(t.Context(), call, w.folder, Page{Size: 1, Token: string(forged)})
		w.rejected(err, "INVALID_FIELD")
	}
	// A page token does not give another caller access to the list.
	_, _, err = w.Bindings(t.Context(), w.as(w.nobody), w.folder, Page{Size: 1, Token: next})
	w.rejected(err, "PERMISSION_DENIED")
}

func TestUpdateBindings_FederationsBelongToOneOrganization(t *testing.T) {
	w := newSampleOrg(t, false)
	fed := Subject{System, "group:federation:fed:users"}
	w.rejected(w.update(w.admin, w.folder, plus("viewer", fed)), "REFERENCE_NOT_FOUND/subject")
	w.records = append(w.records, authz.RecordUpdate{Key: federationKey("fed"), Value: encode(Federation{ID: "fed", OrganizationID: "other"})})
	w.commit(false)
	w.rejected(w.update(w.admin, w.folder, plus("viewer", fed)), "REFERENCE_NOT_FOUND/subject")
	w.records = append(w.records, authz.RecordUpdate{Key: federationKey("fed"), Value: encode(Federation{ID: "fed", OrganizationID: "org"})})
	joe := w.addUser(User{ID: "joe", Type: FederatedUser, FederationID: "fed", Organizations: []string{"org"}})
	w.commit(false)
	w.rejected(w.update(w.admin, w.folder, plus("viewer", fed)), "")
	if !w.can(joe, "compute.instances.get", w.folder) || w.can(w.ann, "compute.instances.get", w.folder) {
		t.Error("the federation's users do not have what it has")
	}
}

func TestSetBindings_LeavesNoOthers(t *testing.T) {
	w := newSampleOrg(t, false)
	want := []Binding{{RoleID: "admin", Subject: w.admin}, {RoleID: "viewer", Subject: w.ann}}
	op, err := w.SetBindings(t.Context(), w.as(w.admin), w.folder, []Binding{want[1], want[0], want[1]})
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff([]BindingDelta{plus("viewer", w.ann), minus("editor", w.editor)}, op.Deltas); diff != "" {
		t.Error(diff)
	}
	got, _, err := w.Bindings(t.Context(), w.as(w.admin), w.folder, Page{})
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Error(diff)
	}
}

func TestSetBindings_ThousandOnAResource(t *testing.T) {
	w := newSampleOrg(t, false)
	var all []Binding
	for i := range MaxBindings + 1 {
		all = append(all, Binding{RoleID: "viewer", Subject: w.addAccount(fmt.Sprintf("many%d", i), w.folder)})
		if i%500 == 0 {
			w.commit(false)
		}
	}
	w.commit(false)
	_, err := w.SetBindings(t.Context(), w.as(w.cloudOwner), w.folder, all)
	w.rejected(err, "QUOTA_EXCEEDED/access_bindings")
	if _, err := w.SetBindings(t.Context(), w.as(w.cloudOwner), w.folder, all[:MaxBindings]); err != nil {
		t.Fatal(err)
	}
	w.rejected(w.update(w.cloudOwner, w.folder, plus("viewer", all[MaxBindings].Subject)), "QUOTA_EXCEEDED/access_bindings")
	w.rejected(w.update(w.cloudOwner, w.folder, plus("viewer", all[MaxBindings].Subject), minus("viewer", all[0].Subject)), "")
	for i := range MaxBindings {
		all[i].RoleID = "auditor"
	}
	op, err := w.SetBindings(t.Context(), w.as(w.cloudOwner), w.folder, all[:MaxBindings])
	if err != nil || len(op.Deltas) != 2*MaxBindings {
		t.Fatal(err)
	}
}

// A role can be granted only on the kinds of resources that it is meant for.
func TestUpdateBindings_RolesAreForKinds(t *testing.T) {
	w := newSampleOrg(t, false)
	w.rejected(w.update(w.cloudOwner, w.folder, plus(CloudOwner, w.ann)), "INVALID_FIELD/role_not_grantable")
	w.rejected(w.update(w.cloudOwner, w.folder, plus("resource-manager.clouds.member", w.ann)), "INVALID_FIELD/role_not_grantable")
	w.rejected(w.update(w.cloudOwner, w.cloud, plus("resource-manager.clouds.member", w.ann)), "")
	w.rejected(w.update(w.cloudOwner, w.cloud, plus("iam.userAccounts.refreshTokenViewer", w.ann)), "INVALID_FIELD/role_not_grantable")
	w.rejected(w.update(w.orgOwner, w.org, plus("iam.userAccounts.refreshTokenViewer", w.ann)), "")
}

func TestUpdateBindings_RolesAndSubjectsMustExist(t *testing.T) {
	w := newSampleOrg(t, false)
	other := w.addOrganization("other")
	theirs := w.addFolder("theirs", w.addCloud("their-cloud", other))
	strangers := []Subject{
		w.addAccount("stranger", theirs), w.addUser(User{ID: "bob", Type: UserAccount, Organizations: []string{"other"}}), w.addGroup("gang", other),
		{System, "group:organization:other:users"}, {ServiceAccount, "missing"}, {UserAccount, "admin"}, {FederatedUser, "ann"}, {GroupSubject, "nope"},
	}
	w.commit(false)
	for _, s := range strangers {
		w.rejected(w.update(w.admin, w.folder, plus("viewer", s)), "REFERENCE_NOT_FOUND/subject")
		_, err := w.SetBindings(t.Context(), w.as(w.admin), w.folder, []Binding{{RoleID: "viewer", Subject: s}})
		w.rejected(err, "REFERENCE_NOT_FOUND/subject")
	}
	for _, s := range []Subject{w.ann, w.nobody, w.group, {System, AllUsers}, {System, AllAuthenticatedUsers}, {System, "group:organization:org:users"}} {
		w.rejected(w.update(w.admin, w.folder, plus("viewer", s)), "")
	}
	w.rejected(w.update(w.admin, w.folder, plus("viewers", w.ann)), "REFERENCE_NOT_FOUND/role")
	w.rejected(w.update(w.admin, w.folder, plus("", w.ann)), "INVALID_FIELD")
	w.rejected(w.update(w.admin, w.folder, plus("viewer", Subject{"person", "ann"})), "INVALID_FIELD")
	w.rejected(w.update(w.admin, w.folder, plus("viewer", Subject{System, "everybody"})), "INVALID_FIELD")
	w.rejected(w.update(w.admin, w.folder), "INVALID_FIELD")
	w.rejected(w.update(w.admin, Resource{"compute.instance", "gone"}, plus("viewer", w.ann)), "RESOURCE_NOT_FOUND")
	w.rejected(w.update(w.admin, Resource{"no.kind", "gone"}, plus("viewer", w.ann)), "INVALID_FIELD")
}

// Bindings of a role that no longer exists can be removed.
func TestUpdateBindings_RemoveBindingsOfUnknownRoles(t *testing.T) {
	w := newSampleOrg(t, false)
	const role = "access-transparency.billingProvider"
	w.grant(role, w.nobody, w.folder)
	w.commit(false)
	w.records = append(w.records, authz.RecordUpdate{Key: catalogKey, Value: zip(without(role + "\t"))})
	w.commit(true)
	w.rejected(w.update(w.admin, w.folder, plus(role, w.ann)), "REFERENCE_NOT_FOUND/role")
	w.rejected(w.update(w.admin, w.folder, minus(role, w.ann)), "REFERENCE_NOT_FOUND/role")
	w.rejected(w.update(w.editor, w.folder, minus(role, w.nobody)), "PERMISSION_DENIED")
	w.rejected(w.update(w.admin, w.folder, minus(role, w.nobody)), "")
	bindings, _, err := w.Bindings(t.Context(), w.as(w.admin), w.folder, Page{})
	if err != nil || slices.Contains(bindings, Binding{RoleID: role, Subject: w.nobody}) {
		t.Error(bindings, err)
	}
}

// Concurrent updates can take a resource over the limit of bindings. Removing bindings must still
// work then.
func TestUpdateBindings_CanShrinkAnOverfullSet(t *testing.T) {
	w := newSampleOrg(t, false)
	for i := range MaxBindings + 1 {
		w.grant("viewer", w.addUser(User{ID: fmt.Sprint("user", i), Type: UserAccount, Organizations: []string{"org"}}), w.folder)
		if i == MaxBindings/2 {
			w.commit(false)
		}
	}
	w.commit(false)
	w.rejected(w.update(w.admin, w.folder, plus("viewer", w.ann)), "QUOTA_EXCEEDED/access_bindings")
	w.rejected(w.update(w.admin, w.folder, minus("viewer", Subject{UserAccount, "user0"})), "")
}
