package iam

import (
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/test/harness"
)

// exhaust lowers an organization's memory quota so that it is out of capacity.
func (ti *testIAM) exhaust(organization Resource) { ti.limit(organization, memoryQuota.id, 1) }

func TestEffect_OnlyRemovalsSucceedWhenFull(t *testing.T) {
	w := newStaff(t, Federation{}, "")
	ctx := t.Context()
	ann, bob := w.newFederatedUser(w.Federation, "ann"), w.newFederatedUser(w.Federation, "bob")
	robot := w.newAccount("robot", w.folder(), "viewer")
	role := w.done(w.CreateRole(ctx, w.owner, w.OrganizationID, "reader", "", []string{"compute.instances.get", "compute.instances.list"})).Resource.ID
	w.exhaust(w.organization())
	w.done(w.SuspendFederationUsers(ctx, w.owner, w.ID, []string{ann.ID}, ""))
	w.done(w.SuspendAccount(ctx, w.owner, robot.ID))

	// These changes must be rejected. Each either adds something along with a removal, or would allow a
	// removal to be repeated.
	errorOf := func(_ *Operation, err error) error { return err }
	for name, err := range map[string]error{
		"reactivate a user":     errorOf(w.ReactivateFederationUsers(ctx, w.owner, w.ID, []string{ann.ID})),
		"reactivate an account": errorOf(w.ReactivateAccount(ctx, w.owner, robot.ID)),
		"replace a binding": errorOf(w.UpdateBindings(ctx, w.owner, w.folder(), []BindingDelta{
			{Remove: true, Binding: Binding{RoleID: "viewer", Subject: robot}}, {Binding: Binding{RoleID: "viewer", Subject: bob}},
		})),
		"replace permissions": errorOf(w.UpdateRole(ctx, w.owner,
			RoleUpdate{ID: role, Permissions: []string{"compute.disks.get"}, Fields: []string{FieldPermissions}})),
		"narrow and describe a role": errorOf(w.UpdateRole(ctx, w.owner,
			RoleUpdate{ID: role, Description: "x", Permissions: []string{"compute.instances.get"}, Fields: []string{FieldPermissions, FieldDescription}})),
		"replace a client": errorOf(w.SetProvider(ctx, w.owner, w.ID, Provider{Issuer: w.issuer.URL, ClientIDs: []string{"third"}})),
	} {
		if !isOutOfCapacity(err) {
			t.Errorf("%s: got %v, want QUOTA_EXCEEDED", name, err)
		}
	}
}

func TestEffect_ARepeatedRemovalSucceedsWithoutACommand(t *testing.T) {
	s := newTestIAM(t)
	robot := s.newAccount("robot", s.folder(), "viewer")
	asRobot := s.as(robot)
	s.exhaust(s.organization())
	operations := make([]*Operation, 8)
	var callers sync.WaitGroup
	for i := range operations {
		callers.Go(func() {
			remove := []BindingDelta{{Remove: true, Binding: Binding{RoleID: "viewer", Subject: robot}}}
			operations[i] = harness.Must(s.UpdateBindings(t.Context(), &Call{Token: s.owner.Token}, s.folder(), remove))
		})
	}
	callers.Wait()
	operations = append(operations, s.done(s.RevokeLogins(t.Context(), asRobot, LoginFilter{})))
	stored := slices.DeleteFunc(operations, func(op *Operation) bool {
		_, isStored := s.now().Record(operationKey(op.ID))
		return !isStored
	})
	if len(stored) != 1 || s.can(robot, "resource-manager.folders.get", s.folder()) {
		t.Errorf("got %d stored operations, want one that has removed the binding", len(stored))
	}
}

func TestEffect_AFullOrganizationCanRevokeTheAccessOfASharedUser(t *testing.T) {
	w := newTwoCompanies(t)
	w.hire(w.b, "")
	ann := w.hire(w.a, "")
	w.exhaust(Resource{OrganizationKind, w.a.OrganizationID})
	for _, filter := range []func(*Session) LoginFilter{
		func(*Session) LoginFilter { return LoginFilter{UserID: ann.ID} },
		func(s *Session) LoginFilter { return LoginFilter{ID: loginOf(s.RefreshToken)} },
	} {
		session := w.signIn("ann")
		w.done(w.RevokeLogins(t.Context(), w.a.owner, filter(session)))
		if w.works(session.Token, w.a) || !w.works(session.Token, w.b) {
			t.Error("the login must work only in the other company")
		}
	}
	w.done(w.RemoveUser(t.Context(), w.a.owner, w.a.OrganizationID, ann.ID))
}

func TestEffect_PaddingHasAnAllowance(t *testing.T) {
	s := newTestIAM(t)
	robot := s.newAccount("robot", s.folder(), "viewer", "editor", "auditor")
	admin := s.newAccount("admin", s.folder(), "admin")
	remove := func(by *Call, role string, padding int) error {
		deltas := []BindingDelta{{Remove: true, Binding: Binding{RoleID: role, Subject: robot}}}
		for i := range padding {
			deltas = append(deltas, BindingDelta{Remove: true, Binding: Binding{RoleID: role, Subject: Subject{ServiceAccount, fmt.Sprint("absent", i)}}})
		}
		_, err := s.UpdateBindings(t.Context(), by, s.folder(), deltas)
		return err
	}
	s.beginHour()
	asAdmin := s.as(admin)
	s.padding.limit = 1
	s.exhaust(s.organization())
	harness.NoError(t, remove(asAdmin, "viewer", 999))
	s.rejects("QUOTA_EXCEEDED", remove(asAdmin, "editor", 999))
	// The members cannot use up the allowance of the owners.
	harness.NoError(t, remove(s.owner, "auditor", 999))
	s.rejects("QUOTA_EXCEEDED", remove(s.owner, "editor", 999))
	harness.NoError(t, remove(asAdmin, "editor", 0))
}

// beginHour moves to the start of an hour, so that no allowance is renewed during the test.
func (ti *testIAM) beginHour() { ti.pass(time.Hour - time.Duration(ti.now().Time)%time.Hour) }

func TestSignIn_HasAnAllowanceThatOthersCannotUseUp(t *testing.T) {
	w := newStaff(t, Federation{CreateUsers: true}, "")
	w.beginHour()
	w.signIn("ann")
	w.signIn("bob")
	w.exhaust(w.organization())
	signIn := func(name string) error {
		_, err := w.Exchange(t.Context(), &Call{}, w.ID, w.idToken(map[string]any{"sub": name}))
		return err
	}
	var err error
	count := 0
	for ; err == nil && count < 200; count++ {
		err = signIn("ann")
	}
	w.rejects("THROTTLED/sign_ins", err)
	if count < 40 {
		t.Errorf("got %d sign-ins, want at least 40", count)
	}
	harness.NoError(t, signIn("bob"))
	// Creating a user needs capacity, because each new user would get a new sign-in allowance.
	w.rejects("QUOTA_EXCEEDED", signIn("cat"))
	w.pass(time.Hour)
	harness.NoError(t, signIn("ann"))
}

func TestSignIn_OfManyUsersCannotFillTheStore(t *testing.T) {
	w := newStaff(t, Federation{CreateUsers: true}, "email")
	// The record of used ID tokens belongs to the subject, and stays until they expire.
	signIn := func(user, subject int) error {
		claims := map[string]any{"sub": fmt.Sprint(subject), "email": fmt.Sprint(user, "@example.com"), "email_verified": true}
		_, err := w.Exchange(t.Context(), &Call{}, w.ID, w.idToken(claims))
		return err
	}
	const users = 10
	for i := range users {
		harness.NoError(t, signIn(i, i))
	}
	w.exhaust(w.organization())
	w.maxSignInExcess = w.tenant.OrganizationSize(w.OrganizationID) + 32<<10
	var err error
	count := 0
	for ; err == nil && count < 30*users; count++ {
		err = signIn(count%users, users+count)
	}
	w.rejects("QUOTA_EXCEEDED", err)
	if count < 3 {
		t.Errorf("got a refusal after %d sign-ins, want some beyond the limit", count)
	}
	// A user who is never created takes no memory either.
	w.rejects("QUOTA_EXCEEDED", signIn(users, -1))
	if got := len(w.signIns.used); got > users {
		t.Errorf("got %d allowances, want at most %d", got, users)
	}
}

func TestRevokeToken_LeavesTheReserveAlone(t *testing.T) {
	s := newTestIAM(t)
	s.beginHour()
	flooder, other := s.newAccount("flooder", s.folder()), s.newAccount("other", s.folder())
	s.limit(s.organization(), memoryQuota.id, 64<<10)
	var err error
	for i := 0; err == nil && i < 1000; i++ {
		_, err = s.RevokeToken(t.Context(), &Call{}, s.as(flooder).Token)
	}
	s.rejects("THROTTLED/token_revocations", err)
	harness.Must(s.RevokeToken(t.Context(), &Call{}, s.as(other).Token))
	s.done(s.UpdateAccount(t.Context(), s.owner, AccountUpdate{ID: flooder.ID, ExpiresAt: s.clock.Load() + 1e9, Fields: []string{FieldExpiresAt}}))
}

func TestRevokeLogins_OfAServiceAccountAppearsInItsOrganization(t *testing.T) {
	s := newTestIAM(t)
	made, owner := s.newOrganization("other")
	s.within(made, owner, func() {
		robot := s.newAccount("robot", s.folder())
		op := s.done(s.RevokeLogins(t.Context(), s.as(robot), LoginFilter{}))
		if !slices.ContainsFunc(s.events(owner, Resource{}), func(e *RecordedEvent) bool { return e.Operation == op.ID }) {
			t.Error("the owner of the organization does not see the event")
		}
	})
}
