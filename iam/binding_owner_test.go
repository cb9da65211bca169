package iam

import (
	"fmt"
	"sync"
	"testing"
	"time"
)

// Only owners can add and remove owners.
func TestOwner_IsGrantedByOwnersAlone(t *testing.T) {
	w := newSampleOrg(t, false)
	admin := w.addAccount("cloud-admin", w.folder)
	w.grant("admin", admin, w.cloud)
	w.grant("organization-manager.admin", admin, w.org)
	w.commit(false)
	w.rejected(w.update(admin, w.cloud, plus(CloudOwner, admin)), "PERMISSION_DENIED")
	w.rejected(w.update(admin, w.cloud, minus(CloudOwner, w.cloudOwner)), "PERMISSION_DENIED")
	w.rejected(w.update(admin, w.org, plus(OrganizationOwner, admin)), "PERMISSION_DENIED")
	w.rejected(w.update(admin, w.org, minus(OrganizationOwner, w.orgOwner)), "PERMISSION_DENIED")
	_, err := w.SetBindings(t.Context(), w.as(admin), w.cloud, []Binding{{RoleID: "admin", Subject: admin}})
	w.rejected(err, "PERMISSION_DENIED")
	_, err = w.SetBindings(t.Context(), w.as(admin), w.cloud, []Binding{
		{RoleID: "admin", Subject: admin}, {RoleID: CloudOwner, Subject: w.cloudOwner}, {RoleID: "viewer", Subject: w.ann},
	})
	w.rejected(err, "")
	w.rejected(w.update(w.cloudOwner, w.cloud, plus(CloudOwner, w.ann)), "")
	w.rejected(w.update(w.cloudOwner, w.org, plus(OrganizationOwner, w.cloudOwner)), "PERMISSION_DENIED")
	w.rejected(w.update(w.orgOwner, w.org, plus(OrganizationOwner, w.ann)), "")
}

func TestOwner_IsNoSystemGroup(t *testing.T) {
	w := newSampleOrg(t, false)
	w.rejected(w.update(w.cloudOwner, w.cloud, plus(CloudOwner, Subject{System, AllUsers})), "INVALID_FIELD")
	w.rejected(w.update(w.cloudOwner, w.cloud, plus(CloudOwner, Subject{System, "group:organization:org:users"})), "INVALID_FIELD")
}

// Owners can be removed, except for the last one.
func TestOwner_TheLastOneCannotBeRemoved(t *testing.T) {
	w := newSampleOrg(t, false)
	w.rejected(w.update(w.cloudOwner, w.cloud, minus(CloudOwner, w.cloudOwner)), "LAST_OWNER")
	w.rejected(w.update(w.orgOwner, w.org, minus(OrganizationOwner, w.orgOwner)), "LAST_OWNER")
	_, err := w.SetBindings(t.Context(), w.as(w.cloudOwner), w.cloud, nil)
	w.rejected(err, "LAST_OWNER")

	// Groups and accounts that cannot authenticate do not count as owners.
	off := w.addAccount("suspended", w.folder)
	w.put(disabledKey("suspended"), map[string]bool{"suspended": true})
	w.commit(false)
	w.rejected(w.update(w.cloudOwner, w.cloud, plus(CloudOwner, w.group), plus(CloudOwner, off)), "")
	w.rejected(w.update(w.cloudOwner, w.cloud, minus(CloudOwner, w.cloudOwner)), "LAST_OWNER")

	w.rejected(w.update(w.cloudOwner, w.cloud, plus(CloudOwner, w.ann), minus(CloudOwner, w.cloudOwner)), "")
	if w.can(w.cloudOwner, CloudOwner, w.cloud) || !w.can(w.ann, CloudOwner, w.cloud) {
		t.Error("the cloud has not changed hands")
	}
	w.rejected(w.update(w.ann, w.cloud, minus(CloudOwner, w.group), minus(CloudOwner, off)), "")
	w.rejected(w.update(w.ann, w.cloud, minus(CloudOwner, w.ann)), "LAST_OWNER")
}

// Concurrent revocations cannot remove the last two owners.
func TestOwner_RacingRevocationsLeaveOne(t *testing.T) {
	w := newSampleOrg(t, false)
	for round := range 20 {
		other := w.addAccount(fmt.Sprintf("lord%d", round), w.folder)
		w.commit(false)
		w.rejected(w.update(w.cloudOwner, w.cloud, plus(CloudOwner, other)), "")
		var wg sync.WaitGroup
		errs := make([]error, 2)
		for i, who := range []Subject{w.cloudOwner, other} {
			call := w.as(who)
			wg.Go(func() {
				_, errs[i] = w.UpdateBindings(t.Context(), call, w.cloud, []BindingDelta{minus(CloudOwner, who)})
			})
		}
		wg.Wait()
		if a, b := reason(errs[0]), reason(errs[1]); !((a == "" && b == "LAST_OWNER") || (b == "" && a == "LAST_OWNER")) {
			t.Fatalf("the two revocations returned %q and %q, want one success and one LAST_OWNER", a, b)
		}
		if errs[0] == nil {
			w.cloudOwner = other
		}
	}
}

// An account with an expiry time does not count as a remaining owner.
func TestOwner_ExpiringOnesDoNotCount(t *testing.T) {
	s := newTestIAM(t)
	passing := s.newAccount("passing", s.folder())
	s.give(CloudOwner, passing, s.cloud())
	op := s.done(s.UpdateAccount(t.Context(), s.owner, AccountUpdate{
		ID: passing.ID, ExpiresAt: s.clock.Load() + int64(time.Hour), Fields: []string{FieldExpiresAt},
	}))
	if op.Account.ExpiresAt == 0 {
		t.Fatal(op.Account)
	}
	drop := []BindingDelta{{Remove: true, Binding: Binding{RoleID: CloudOwner, Subject: s.root()}}}
	_, err := s.UpdateBindings(t.Context(), s.owner, s.cloud(), drop)
	s.rejects("LAST_OWNER", err)
	s.done(s.UpdateAccount(t.Context(), s.owner, AccountUpdate{ID: passing.ID, Fields: []string{FieldExpiresAt}}))
	s.done(s.UpdateBindings(t.Context(), s.owner, s.cloud(), drop))
}

// Admins of a folder must not gain an owner's access by creating credentials for an
// owner's account there.
func TestOwner_CredentialsRequireAnOwner(t *testing.T) {
	s := newTestIAM(t)
	admin := s.newAccount("admin", s.folder(), "admin")
	lord := s.newAccount("lord", s.folder()) // an owner through a group
	g := s.newGroup("lords", lord)
	s.give(CloudOwner, g.subject(), s.cloud())
	robot := s.newAccount("robot", s.folder())
	s.done(s.AddRegistrar(t.Context(), s.owner, Registrar{"compute", admin.ID}))
	k, err := s.AddKey(t.Context(), s.owner, lord.ID, "", otherKeys().public)
	if err != nil {
		t.Fatal(err)
	}
	try := func(by Subject, as string) map[string]error {
		call := s.as(by)
		_, made := s.AddKey(t.Context(), call, as, "", otherKeys().public)
		_, _, token := s.CreateTokenFor(t.Context(), call, as)
		_, runs := s.Register(t.Context(), call, Resource{"compute.instanceGroup", by.ID + as}, s.folder(), RunsAs{AccountID: as})
		return map[string]error{"generate a key": made, "make a token": token, "run as it": runs}
	}
	for what, err := range try(admin, robot.ID) {
		if err != nil {
			t.Errorf("%s for an account that owns nothing: got %v, want success", what, err)
		}
	}
	for _, as := range []string{s.AccountID, lord.ID} {
		for what, err := range try(admin, as) {
			if e := s.rejection("PERMISSION_DENIED", err); e.Metadata["permission"] != CloudOwner && e.Metadata["permission"] != OrganizationOwner {
				t.Errorf("%s: got %v, want an error that names an owner role", what, e)
			}
		}
	}
	_, err = s.DeleteKey(t.Context(), s.as(admin), k.ID)
	s.rejects("PERMISSION_DENIED", err)
	for what, err := range try(s.root(), lord.ID) {
		if err != nil {
			t.Errorf("%s as an owner: got %v, want success", what, err)
		}
	}
	if _, err := s.AddKey(t.Context(), s.as(s.root()), "", "", otherKeys().public); err != nil {
		t.Error("for oneself:", err)
	}
	s.done(s.DeleteKey(t.Context(), s.owner, k.ID))
}

// Only owners can reactivate a suspended or expired owner.
func TestOwner_ReactivationRequiresAnOwner(t *testing.T) {
	s := newTestIAM(t)
	admin := s.as(s.newAccount("admin", s.folder(), "admin"))
	lord, robot := s.newAccount("lord", s.folder()), s.newAccount("robot", s.folder())
	s.give(CloudOwner, lord, s.cloud())
	end := s.clock.Load() + int64(time.Hour)
	for _, who := range []Subject{lord, robot} {
		s.done(s.UpdateAccount(t.Context(), s.owner, AccountUpdate{ID: who.ID, ExpiresAt: end, Fields: []string{FieldExpiresAt}}))
		s.done(s.SuspendAccount(t.Context(), s.owner, who.ID))
	}
	forEver := AccountUpdate{ID: robot.ID, Fields: []string{FieldExpiresAt}}
	s.done(s.ReactivateAccount(t.Context(), admin, robot.ID))
	s.done(s.UpdateAccount(t.Context(), admin, forEver))
	forEver.ID = lord.ID
	_, err := s.ReactivateAccount(t.Context(), admin, lord.ID)
	s.rejects("PERMISSION_DENIED", err)
	_, err = s.UpdateAccount(t.Context(), admin, forEver)
	s.rejects("PERMISSION_DENIED", err)
	s.done(s.UpdateAccount(t.Context(), admin, AccountUpdate{ID: lord.ID, About: About{Description: "x"}, Fields: []string{FieldDescription}}))
	s.done(s.ReactivateAccount(t.Context(), s.owner, lord.ID))
	s.done(s.UpdateAccount(t.Context(), s.owner, forEver))
}
