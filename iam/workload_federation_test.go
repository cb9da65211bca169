package iam

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/pemba-authz/pemba/tuple"
)

func (w *workloads) update(call *Call, f WorkloadFederation, fields ...string) error {
	f.ID = w.federation.ID
	_, err := w.UpdateWorkloadFederation(w.t.Context(), call, WorkloadFederationUpdate{f, fields})
	return err
}

func TestWorkloadFederations_Lifecycle(t *testing.T) {
	w := newWorkloads(t)
	if err := w.update(w.owner, WorkloadFederation{
		About: About{Name: "ci", Description: "x"}, Audiences: []string{"new"},
	}, FieldName, FieldAudiences, FieldKeySetURL); err != nil {
		t.Fatal(err)
	}
	want := *w.federation
	want.Name, want.Audiences = "ci", []string{"new"}
	got, err := w.WorkloadFederation(t.Context(), w.owner, want.ID)
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(&want, got); diff != "" {
		t.Errorf("updated (-want +got):\n%s", diff)
	}
	w.federate("another", w.folder(), w.issuer)
	all, _, err := w.WorkloadFederations(t.Context(), w.owner, w.FolderID, Page{})
	if err != nil || len(all) != 2 || all[1].Name != "ci" {
		t.Errorf("listed %v, %v; want two federations, with ci second", all, err)
	}
	_, err = w.CreateWorkloadFederation(t.Context(), w.owner, WorkloadFederation{
		FolderID: w.FolderID, About: About{Name: "ci"}, Issuer: w.issuer.URL, KeySetURL: w.issuer.KeySetURL(), Audiences: []string{"a"},
	})
	w.rejects("RESOURCE_ALREADY_EXISTS", err)
	w.done(w.DeleteWorkloadFederation(t.Context(), w.owner, want.ID))
	_, err = w.WorkloadFederation(t.Context(), w.owner, want.ID)
	w.rejects("RESOURCE_NOT_FOUND", err)
	w.federate("ci", w.folder(), w.issuer) // the name can be used again
}

func TestWorkloadFederations_RejectInvalidFields(t *testing.T) {
	w := newWorkloads(t)
	good := WorkloadFederation{
		FolderID: w.FolderID, About: About{Name: "good"},
		Issuer: "https://issuer.example.com", KeySetURL: "https://issuer.example.com/keys", Audiences: []string{"a"},
	}
	for field, change := range map[string]func(f *WorkloadFederation){
		"name":      func(f *WorkloadFederation) { f.Name = "Bad" },
		"issuer":    func(f *WorkloadFederation) { f.Issuer = "http://issuer.example.com" },
		"jwks_url":  func(f *WorkloadFederation) { f.KeySetURL = "" },
		"audiences": func(f *WorkloadFederation) { f.Audiences = nil },
		"folder_id": func(f *WorkloadFederation) { f.FolderID = "" },
	} {
		f := good
		change(&f)
		_, err := w.CreateWorkloadFederation(t.Context(), w.owner, f)
		if e := w.rejection("INVALID_FIELD", err); e.Field != field {
			t.Errorf("want an error about %s, got %v about %s", field, err, e.Field)
		}
	}
	for name, audiences := range map[string][]string{
		"empty": {""}, "twice": {"a", "a"}, "too long": {strings.Repeat("é", maxAudience+1)},
		"too many": slices.Repeat([]string{"a"}, maxAudiences+1), "a line": {"a\n"},
	} {
		if err := checkAudiences(audiences); err == nil {
			t.Errorf("audiences %s: accepted, want an error", name)
		}
	}
	if err := checkAudiences([]string{strings.Repeat("é", maxAudience)}); err != nil {
		t.Error(err)
	}
	w.rejects("INVALID_FIELD", w.update(w.owner, WorkloadFederation{KeySetURL: "http://keys.example.com"}, FieldKeySetURL))
	w.rejects("INVALID_FIELD", w.update(w.owner, WorkloadFederation{}, FieldAudiences))
	for _, workload := range []string{"", strings.Repeat("x", maxWorkload+1), "a\x00"} {
		_, err := w.CreateFederatedCredential(t.Context(), w.owner, w.account.ID, w.federation.ID, workload)
		w.rejects("INVALID_FIELD", err)
	}
}

// Whoever controls a federation's keys can act as every linked account, so changing the federation requires
// privileges on those accounts.
func TestWorkloadFederations_ChangesRequireTheLinkedAccounts(t *testing.T) {
	w := newWorkloads(t)
	admin := w.as(w.newAccount("admin", w.folder(), "admin"))
	f := *w.federation
	changes := map[string]func() error{
		"other keys": func() error {
			return w.update(admin, WorkloadFederation{KeySetURL: "https://evil.example.com"}, FieldKeySetURL)
		},
		"another audience": func() error {
			return w.update(admin, WorkloadFederation{Audiences: append(f.Audiences, "evil")}, FieldAudiences)
		},
		"fewer audiences": func() error { return w.update(admin, WorkloadFederation{Audiences: f.Audiences[:1]}, FieldAudiences) },
		"disabling":       func() error { _, err := w.disable(admin, true); return err },
		"enabling":        func() error { _, err := w.disable(admin, false); return err },
		"deletion":        func() error { _, err := w.DeleteWorkloadFederation(t.Context(), admin, f.ID); return err },
	}
	order := []string{"other keys", "another audience", "fewer audiences", "disabling", "enabling", "deletion"}

	lord := w.newAccount("lord", w.newFolder("above"))
	w.give(CloudOwner, lord, w.cloud())
	k := w.link(lord, w.federation, "repo:acme/infrastructure")
	for _, name := range order {
		if name == "enabling" {
			w.done(w.disable(w.owner, true))
		}
		if err := changes[name](); reason(err) != "PERMISSION_DENIED" {
			t.Errorf("%s of a federation that is linked to an owner: got %v, want PERMISSION_DENIED", name, err)
		}
	}
	w.done(w.disable(w.owner, false))
	if err := w.update(admin, WorkloadFederation{About: About{Description: "ours"}}, FieldDescription); err != nil {
		t.Errorf("changing only the description: got %v, want success", err)
	}
	_, err := w.DeleteFederatedCredential(t.Context(), admin, k.ID)
	w.rejects("PERMISSION_DENIED", err)
	w.done(w.DeleteFederatedCredential(t.Context(), w.owner, k.ID))
	for _, name := range order {
		if err := changes[name](); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestFederatedCredentials_NeedBothPermissions(t *testing.T) {
	w := newWorkloads(t)
	second := w.newFolder("second")
	robot := w.newAccount("robot", second)
	link := func(call *Call, account Subject) error {
		_, err := w.CreateFederatedCredential(t.Context(), call, account.ID, w.federation.ID, "by "+call.Token[len(call.Token)-20:])
		return err
	}
	who := w.newAccount("who", w.folder())
	call := w.as(who)
	w.rejects("PERMISSION_DENIED", link(call, robot))
	w.give("iam.serviceAccounts.federatedCredentialEditor", who, second)
	w.rejects("PERMISSION_DENIED", link(call, robot))
	w.give("iam.workloadIdentityFederations.user", who, Resource{WorkloadFederationKind, w.federation.ID})
	if err := link(call, robot); err != nil {
		t.Errorf("with both permissions, in two folders: %v", err)
	}
	other := w.as(w.newAccount("other", w.folder(), "iam.workloadIdentityFederations.admin"))
	w.rejects("PERMISSION_DENIED", link(other, robot))

	w.give("iam.serviceAccounts.federatedCredentialEditor", who, w.folder())
	w.rejects("PERMISSION_DENIED", link(call, w.root())) // the account is an owner
	token, _, err := w.CreateTokenFor(t.Context(), w.owner, who.ID)
	if err != nil {
		t.Fatal(err)
	}
	w.rejects("DELEGATION_NOT_ALLOWED/impersonation_chain", link(&Call{Token: token}, robot))
	_, err = w.CreateFederatedCredential(t.Context(), w.owner, w.account.ID, w.federation.ID, workload)
	w.rejects("RESOURCE_ALREADY_EXISTS", err)
}

func TestFederatedCredentials_StayInTheirOrganization(t *testing.T) {
	w := newSampleOrg(t, false)
	far := w.addFolder("far-folder", w.addCloud("far-cloud", w.addOrganization("far")))
	w.put(workloadFederationKey("fed"), WorkloadFederation{ID: "fed", FolderID: far.ID})
	w.below(Resource{WorkloadFederationKind, "fed"}, far)
	w.grant("iam.workloadIdentityFederations.user", w.cloudOwner, far)
	account := w.addAccount("robot", w.folder)
	w.commit(false)
	_, err := w.CreateFederatedCredential(t.Context(), w.as(w.cloudOwner), account.ID, "fed", "x")
	w.rejected(err, "INVALID_STATE/organization_mismatch")
}

func TestFederatedCredentials_AreLimited(t *testing.T) {
	w := newWorkloads(t)
	robot := w.newAccount("robot", w.folder())
	for i := 1; i < maxFederatedCredentials; i++ {
		w.link(w.account, w.federation, fmt.Sprint("workload ", i))
	}
	_, err := w.CreateFederatedCredential(t.Context(), w.owner, robot.ID, w.federation.ID, "x")
	w.rejects("LIMIT_EXCEEDED/federated_credentials", err)
	second := w.federate("second", w.folder(), w.issuer)
	_, err = w.CreateFederatedCredential(t.Context(), w.owner, w.account.ID, second.ID, "x")
	w.rejects("LIMIT_EXCEEDED/federated_credentials", err)
	w.link(robot, second, "x")
	w.exchange()                     // even the oldest credential is found
	w.done(w.disable(w.owner, true)) // one command can check all accounts
	w.done(w.disable(w.owner, false))
}

// Nothing is left of a credential whose account, federation or folder has been deleted.
func TestFederatedCredentials_AreDeletedWithWhatTheyLink(t *testing.T) {
	for name, end := range map[string]func(w *workloads, in Resource) (*Operation, error){
		"account": func(w *workloads, _ Resource) (*Operation, error) {
			return w.DeleteAccount(w.t.Context(), w.owner, w.account.ID)
		},
		"federation": func(w *workloads, _ Resource) (*Operation, error) {
			return w.DeleteWorkloadFederation(w.t.Context(), w.owner, w.federation.ID)
		},
		"folder of the federation": func(w *workloads, in Resource) (*Operation, error) {
			return w.DeleteFolder(w.t.Context(), w.owner, in.ID, 1)
		},
		"folder of both": func(w *workloads, in Resource) (*Operation, error) {
			w.account = w.newAccount("near", in)
			w.done(w.DeleteFederatedCredential(w.t.Context(), w.owner, w.credential.ID))
			w.credential = w.link(w.account, w.federation, workload)
			return w.DeleteFolder(w.t.Context(), w.owner, in.ID, 1)
		},
	} {
		// Run the deletion once in a single command and once in several.
		for _, size := range []int{cascadeTuples, 3} {
			t.Run(fmt.Sprint(name, " ", size), func(t *testing.T) {
				w := newWorkloads(t)
				in := w.newFolder("second")
				w.done(w.DeleteWorkloadFederation(t.Context(), w.owner, w.federation.ID))
				w.federation = w.federate("github", in, w.issuer)
				for i := range 5 {
					w.credential = w.link(w.account, w.federation, fmt.Sprint("workload ", i))
				}
				defer func(old int) { cascadeTuples = old }(cascadeTuples)
				cascadeTuples = size
				w.done(end(w, in))
				v := w.now()
				if _, there := v.Record(federatedCredentialKey(w.credential.ID)); there {
					t.Error("the record is there")
				}
				for range v.Tuples(tuple.Filter{Type: expiryType, ID: credentialsOf(w.federation.ID).ID}) {
					t.Error("the federation lists a credential")
				}
				for range v.Tuples(tuple.Filter{Type: resourceType, ID: w.credential.resource().String()}) {
					t.Error("the credential has a tuple")
				}
			})
		}
	}
}
