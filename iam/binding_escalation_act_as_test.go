package iam

import (
	"testing"
	"time"

	"github.com/pemba-authz/pemba/authz"
)

// takeovers tries every way to gain the access of a service account, and returns the error of
// each attempt by name. The account must be suspended and about to expire, as target creates it.
func (o *sampleOrg) takeovers(call *Call, account Subject) map[string]error {
	ctx := o.t.Context()
	errs := map[string]error{}
	_, errs["let it authenticate again"] = o.ReactivateAccount(ctx, call, account.ID)
	// Make the account active, whether or not the reactivation was allowed.
	o.put(disabledKey(account.ID), map[string]bool{})
	o.commit(false)
	_, errs["let it live longer"] = o.UpdateAccount(ctx, call, AccountUpdate{ID: account.ID, Fields: []string{FieldExpiresAt}})
	_, errs["add a key"] = o.AddKey(ctx, call, account.ID, "", otherKeys().public)
	_, _, errs["create a key"] = o.CreateKey(ctx, call, account.ID, "", 2048)
	_, _, errs["create an access key"] = o.CreateAccessKey(ctx, call, account.ID, "")
	_, errs["create an ephemeral key"] = o.CreateEphemeralKey(ctx, call, EphemeralKeyRequest{AccountID: account.ID, SessionName: "x"})
	_, _, errs["create a token"] = o.CreateTokenFor(ctx, call, account.ID)
	_, errs["run as it"] = o.Register(ctx, call, Resource{"compute.instance", "vm" + account.ID}, o.folder, RunsAs{AccountID: account.ID})
	return errs
}

// target creates a service account in the state that takeovers expects.
func (o *sampleOrg) target(name string) Subject {
	a := &Account{ID: name, FolderID: o.folder.ID, CloudID: o.cloud.ID, Suspended: true, ExpiresAt: time.Now().UnixNano() + int64(time.Hour)}
	o.put(accountKey(name), a)
	o.put(disabledKey(name), disabledRecord{a.Suspended, a.ExpiresAt})
	o.below(a.resource(), o.folder)
	return a.subject()
}

// With Config.Strict, an editor cannot grant admin. Creating a key for an account
// with that role must not be a way around it.
func TestActAs_StrictRequiresAllRolesOfTheAccount(t *testing.T) {
	w := newSampleOrg(t, true)
	keeper := w.addAccount("keeper", w.folder)
	w.grant("iam.admin", keeper, w.folder)
	w.put(registrarsKey, map[string][]string{"compute": {"keeper"}})
	deployer, member, plain := w.target("deployer"), w.target("member"), w.target("plain")
	w.grant("compute.admin", deployer, w.folder)
	w.grant("compute.viewer", w.addGroup("computing", w.org, member), w.folder)
	w.grant("iam.viewer", plain, w.folder)
	w.commit(false)

	for _, account := range []Subject{deployer, member} {
		for what, err := range w.takeovers(w.as(keeper), account) {
			if reason(err) != "PERMISSION_DENIED" {
				t.Errorf("%s of %s, which has more roles than the caller: got %v, want PERMISSION_DENIED", what, account, err)
			}
		}
	}
	for what, err := range w.takeovers(w.as(keeper), plain) {
		if err != nil {
			t.Errorf("%s of an account with fewer roles than the caller: got %v, want success", what, err)
		}
	}

	// Revoking access, which is needed to stop an attack, requires only the ordinary permission.
	k, err := w.AddKey(t.Context(), w.as(w.cloudOwner), deployer.ID, "", otherKeys().public)
	if err != nil {
		t.Fatal(err)
	}
	_, err = w.DeleteKey(t.Context(), w.as(keeper), k.ID)
	w.rejected(err, "")
	_, err = w.UpdateAccount(t.Context(), w.as(keeper), AccountUpdate{
		ID: deployer.ID, ExpiresAt: time.Now().UnixNano() + int64(30*time.Minute), Fields: []string{FieldExpiresAt},
	})
	w.rejected(err, "")
	w.put(accountKey(deployer.ID), &Account{ID: deployer.ID, FolderID: w.folder.ID, CloudID: w.cloud.ID})
	w.commit(false)
	_, err = w.SuspendAccount(t.Context(), w.as(keeper), deployer.ID)
	w.rejected(err, "")
}

// Only owners can delete a cloud or grant a custom role that permits it. A folder's
// admin must not gain that permission by creating a key for an account that has the
// role, or by joining a group.
func TestActAs_OwnersPermissionsRequireThem(t *testing.T) {
	w := newSampleOrg(t, false)
	op, err := w.CreateRole(t.Context(), w.as(w.orgOwner), w.org.ID, "deleter", "", []string{"resource-manager.clouds.delete"})
	if err != nil {
		t.Fatal(err)
	}
	direct, member := w.target("direct"), w.target("member")
	deleters := w.addGroup("deleters", w.org, member)
	w.grant("organization-manager.groups.admin", w.admin, w.org)
	w.commit(false)
	if err := w.update(w.orgOwner, w.cloud, plus(op.Role.ID, direct), plus(op.Role.ID, deleters)); err != nil {
		t.Fatal(err)
	}
	for _, account := range []Subject{direct, member} {
		for what, err := range w.takeovers(w.as(w.admin), account) {
			if r := reason(err); r != "PERMISSION_DENIED" && r != "CALLER_NOT_REGISTRAR" {
				t.Errorf("%s of %s: got %v, want PERMISSION_DENIED or CALLER_NOT_REGISTRAR", what, account, err)
			}
		}
	}
	join := []MemberDelta{{Member: w.admin}}
	_, err = w.UpdateGroupMembers(t.Context(), w.as(w.admin), deleters.ID, join)
	w.rejected(err, "PERMISSION_DENIED")
	_, err = w.UpdateGroupMembers(t.Context(), w.as(w.cloudOwner), deleters.ID, join)
	// The caller has the owners' permission, but may not change the group's members.
	w.rejected(err, "PERMISSION_DENIED")
	_, err = w.UpdateGroupMembers(t.Context(), w.as(w.orgOwner), deleters.ID, join)
	w.rejected(err, "")
	_, err = w.AddKey(t.Context(), w.as(w.cloudOwner), direct.ID, "", otherKeys().public)
	w.rejected(err, "")
}

// Registrars can register resources in all organizations. An admin of a registrar's
// folder must not gain that by creating a key for it.
func TestActAs_RegistrarsRequireARegistrar(t *testing.T) {
	w := newSampleOrg(t, false)
	compute := w.target("compute-service")
	w.put(registrarsKey, map[string][]string{"compute": {compute.ID}})
	w.grant("iam.serviceAccounts.keyAdmin", compute, w.folder)
	w.commit(false)
	for what, err := range w.takeovers(w.as(w.admin), compute) {
		if reason(err) != "CALLER_NOT_REGISTRAR" {
			t.Errorf("%s: got %v, want CALLER_NOT_REGISTRAR", what, err)
		}
	}
	_, err := w.AddKey(t.Context(), w.as(w.orgOwner), compute.ID, "", otherKeys().public) // orgOwner is an operator
	w.rejected(err, "")
	_, err = w.AddKey(t.Context(), w.as(compute), "", "", otherKeys().public)
	w.rejected(err, "")
}

// A token obtained by impersonation must not create credentials, because they would stay valid
// after the token is revoked.
func TestActAs_RejectsImpersonationTokens(t *testing.T) {
	w := newSampleOrg(t, false)
	third := w.target("third")
	w.put(registrarsKey, map[string][]string{"compute": {w.admin.ID}})
	w.commit(false)
	token, _, err := w.CreateTokenFor(t.Context(), w.as(w.orgOwner), w.admin.ID)
	if err != nil {
		t.Fatal(err)
	}
	for _, account := range []Subject{third, w.admin} {
		for what, err := range w.takeovers(&Call{Token: token}, account) {
			if account == w.admin && (what == "let it authenticate again" || what == "let it live longer") {
				continue // the account is neither suspended nor expiring
			}
			if reason(err) != "DELEGATION_NOT_ALLOWED/impersonation_chain" {
				t.Errorf("%s of %s: got %v, want DELEGATION_NOT_ALLOWED", what, account, err)
			}
		}
	}
	if _, err := w.Authenticate(t.Context(), token, authz.Consistency{Mode: authz.Latest}); err != nil {
		t.Error("the token is good for nothing else, either:", err)
	}
}
