package iam

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/cluster"
	"github.com/pemba-authz/pemba/iam/oidc/oidctest"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/store"
)

func TestMaintenance_WritesNothingWhenIdle(t *testing.T) {
	s := newTestIAM(t)
	s.pass(20 * time.Hour)
	before := s.now().Revision()
	for range 3 {
		s.pass(time.Minute)
	}
	if after := s.now().Revision(); after != before {
		t.Errorf("idle maintenance committed %d commands, want none", after-before)
	}
}

func TestMaintenance_CatchesUpAfterALongTime(t *testing.T) {
	s := newTestIAM(t)
	op := s.done(s.CreateFolder(t.Context(), s.owner, s.CloudID, About{Name: "f"}))
	s.pass(300 * 24 * time.Hour)
	if _, ok := s.now().Record(operationKey(op.ID)); ok {
		t.Error("an operation of last year is there")
	}
	var at maintenanceRecord
	if _, err := load(s.now(), maintenanceKey, &at); err != nil || at.Hour < lastExpiredHour(s.clock.Load())-24 {
		t.Error(at, err)
	}
}

// Operations that are not done do not expire.
func TestMaintenance_KeepsPendingOperations(t *testing.T) {
	s := newTestIAM(t)
	f := s.newFolder("f")
	op, err := s.DeleteFolder(t.Context(), s.owner, f.ID, s.clock.Load()+int64(20*24*time.Hour))
	if err != nil {
		t.Fatal(err)
	}
	s.pass(16 * 24 * time.Hour)
	s.renew()
	if op, err := s.Operation(t.Context(), s.owner, op.ID); err != nil || op.Done {
		t.Fatal(op, err)
	}
	s.pass(4 * 24 * time.Hour)
	s.renew()
	if op, err := s.Operation(t.Context(), s.owner, op.ID); err != nil || !op.Done {
		t.Fatal(op, err)
	}
	s.pass(15 * 24 * time.Hour)
	s.renew()
	_, err = s.Operation(t.Context(), s.owner, op.ID)
	s.rejects("RESOURCE_NOT_FOUND/operation", err)
}

func TestMaintenance_DeletesMoreThanOneCommandHolds(t *testing.T) {
	if testing.Short() {
		t.Skip("commits hundreds of operations, one at a time")
	}
	s := newTestIAM(t)
	var ids []string
	for i := range 2*maxExpired + 10 {
		c := s.systemChange(t.Context(), s.now())
		c.op = &Operation{ID: fmt.Sprint("op", i), Done: true, Resource: s.folder()}
		c.saveOperation()
		if _, err := s.tenant.Commit(t.Context(), maintenanceCaller, c.write); err != nil {
			t.Fatal(err)
		}
		ids = append(ids, c.op.ID)
	}
	s.pass(15 * 24 * time.Hour)
	for _, id := range ids {
		if _, ok := s.now().Record(operationKey(id)); ok {
			t.Fatalf("the operation %s still exists, want it deleted", id)
		}
	}
	s.renew()
	if l, _, err := s.Operations(t.Context(), s.owner, s.folder(), Page{}); err != nil || len(l) > 0 {
		t.Error(len(l), err)
	}
}

func TestRunMaintenance_EndsWithItsContext(t *testing.T) {
	s := newTestIAM(t)
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan struct{})
	go func() {
		s.RunMaintenance(ctx)
		close(done)
	}()
	cancel()
	<-done
}

// Resources that are created in a folder during its deletion are either rejected or deleted.
func TestDeleteFolder_RacesWithCreations(t *testing.T) {
	s := newTestIAM(t)
	f := s.newFolder("f")
	a := s.newAccount("a", f)

	var wg sync.WaitGroup
	var mu sync.Mutex
	made := map[string]bool{} // record keys of the created resources
	note := func(key string, err error) {
		mu.Lock()
		defer mu.Unlock()
		if err == nil {
			made[key] = true
		}
	}

	for g := range 4 {
		call := *s.owner
		wg.Go(func() {
			for i := range 20 {
				op, err := s.CreateAccount(t.Context(), &call, f.ID, About{Name: fmt.Sprintf("r%d-%d", g, i)}, 0)
				if err == nil {
					note(accountKey(op.Account.ID), nil)
				}
				k, err := s.AddKey(t.Context(), &call, a.ID, "", otherKeys().public)
				if err == nil {
					note(keyKey(k.ID), nil)
				}
				if err != nil && i > 10 {
					return
				}
			}
		})
	}

	wg.Go(func() {
		call := *s.owner
		// Retry while the deletion conflicts with the creations. They end, so this loop does too.
		for {
			_, err := s.DeleteFolder(t.Context(), &call, f.ID, 1)
			if reason(err) != "WRITE_CONFLICT" {
				note("deleted", err)
				return
			}
		}
	})
	wg.Wait()

	s.pass(0)
	if !made["deleted"] {
		t.Fatal("not deleted")
	}

	delete(made, "deleted")
	for key := range made {
		if _, ok := s.now().Record(key); ok {
			t.Errorf("the record %s still exists, want all %d created records deleted", key, len(made))
		}
	}
	if left := s.traces(f.ID, a.ID); len(left) > 0 {
		t.Errorf("still stored: %v, want nothing", left)
	}
}

// A user without a role may create only the first cloud, even if two such calls race.
func TestCreateCloud_RacesForTheFirst(t *testing.T) {
	s := newTestIAM(t)
	ann := s.newUser("ann")
	s.give(OrganizationOwner, ann, s.organization())
	s.done(s.DeleteCloud(t.Context(), s.owner, s.CloudID, 1))
	s.owner = s.as(ann)
	var users []Subject
	for i := range 4 {
		users = append(users, s.newUser(fmt.Sprint("u", i)))
	}
	var wg sync.WaitGroup
	errs := make([]error, len(users))
	for i, u := range users {
		call := s.as(u)
		wg.Go(func() {
			errs[i] = second(s.CreateCloud(t.Context(), call, s.OrganizationID, About{Name: fmt.Sprint("c", i)}))
		})
	}
	wg.Wait()
	n := 0
	for _, err := range errs {
		if err == nil {
			n++
		} else if e, ok := errors.AsType[*Error](err); !ok || e.Code() != apierr.CodePermissionDenied {
			t.Error(err)
		}
	}
	if n != 1 {
		t.Errorf("%d calls created the first cloud, want 1", n)
	}
}

// timedStaff is a staff fixture whose node can distinguish a clock jump from time that really passes.
type timedStaff struct {
	*staff
	// mu guards mono, and lets both clocks advance at the same moment.
	mu   sync.Mutex
	mono int64
}

const testJump = 48 * time.Hour

func newTimedStaff(t *testing.T) *timedStaff {
	w := &timedStaff{}
	s := newEmptyIAMWith(t, cluster.Config{Mono: func() int64 {
		w.mu.Lock()
		defer w.mu.Unlock()
		return w.mono
	}})
	s.found()
	w.staff = &staff{s, s.newFederation(Federation{CreateUsers: true}), oidctest.New(t)}
	s.done(s.SetProvider(t.Context(), s.owner, w.ID, w.provider("")))
	return w
}

// jump moves the wall clock, but not the watermark.
func (s *timedStaff) jump(by time.Duration) {
	s.pass(by)
	s.renew()
}

// reset lets the watermark catch up with a clock jump of testJump, then undoes the jump and resets the
// cluster's time.
func (s *timedStaff) reset() {
	s.t.Helper()
	s.node.Clock().Raise(store.Watermark{Time: s.clock.Load()})
	s.pass(0)
	s.clock.Add(-int64(testJump))
	if err := s.engine.ResetTime(s.t.Context(), authz.Caller{}, testJump); err != nil {
		s.t.Fatal(err)
	}
	s.renew()
}

// run simulates the real passing of time, as opposed to a clock jump.
func (s *timedStaff) run(d time.Duration) {
	s.mu.Lock()
	s.clock.Add(int64(d))
	s.mono += int64(d)
	s.mu.Unlock()
	// A single node would take this step for a clock jump, and would not advance its watermark by itself.
	c := s.node.Clock()
	c.Raise(store.Watermark{Resets: c.Read().Watermark.Resets, Time: s.clock.Load()})
	s.pass(0)
}

func TestClockJump_RevivesOnlyWhatWasValid(t *testing.T) {
	w := newTimedStaff(t)
	kept, revokedBefore, revokedDuring, loggedOut := w.signIn("ann"), w.signIn("bob"), w.signIn("cy"), w.signIn("dee")
	dee, err := w.whoIs(loggedOut.Token)
	if err != nil {
		t.Fatal(err)
	}
	revoke := func(s *Session) {
		if _, err := w.RevokeToken(t.Context(), &Call{}, s.Token); err != nil {
			t.Fatal(err)
		}
	}
	revoke(revokedBefore)
	folder := w.newFolder("later")
	if _, err := w.DeleteFolder(t.Context(), w.owner, folder.ID, w.clock.Load()+int64(time.Hour)); err != nil {
		t.Fatal(err)
	}

	w.run(time.Minute)
	w.jump(testJump)
	revoke(revokedDuring)
	w.done(w.RevokeLogins(t.Context(), w.owner, LoginFilter{UserID: dee.ID}))

	w.jump(-testJump)
	if w.hasEnded(kept) || !w.hasEnded(loggedOut) {
		t.Error("want only the login that was not revoked to work again")
	}
	for _, s := range []*Session{revokedBefore, revokedDuring} {
		_, err := w.whoIs(s.Token)
		w.rejects("IAM_TOKEN_REVOKED/iam_token", err)
	}
	if f, err := w.Folder(t.Context(), w.owner, folder.ID); err != nil || f.Status != PendingDeletion {
		t.Errorf("got %+v and %v, want a folder whose deletion is still pending", f, err)
	}
}

func TestPlanTimeReset_CountsTheCredentials(t *testing.T) {
	w := newTimedStaff(t)
	w.signIn("ann")
	if _, _, err := w.CreateAPIKey(t.Context(), w.owner, APIKey{AccountID: w.AccountID, ExpiresAt: w.clock.Load() + int64(time.Hour)}); err != nil {
		t.Fatal(err)
	}
	w.node.Clock().Raise(store.Watermark{Time: w.clock.Load() + int64(13*time.Hour)})
	plan, err := w.engine.PlanTimeReset(t.Context())
	want := []authz.RevivedItems{{Tenant: Tenant, Description: "API keys", Count: 1}, {Tenant: Tenant, Description: "logins", Count: 1}}
	if diff := cmp.Diff(want, plan.Revived); err != nil || diff != "" {
		t.Errorf("got the error %v and this difference, want neither: %s", err, diff)
	}
}

func TestTimeReset_VoidsTheCredentialsOfTheJump(t *testing.T) {
	w := newTimedStaff(t)
	w.jump(testJump)
	session := w.signIn("ann")
	key := w.newEphemeralKey(w.owner, EphemeralKeyRequest{})
	// Changing the maximum age ends all logins that began before a cutoff. That cutoff is now in the future.
	update := FederationUpdate{Federation{ID: w.ID, SAML: SAMLSettings{CookieMaxAge: int64(time.Hour)}}, []string{FieldCookieMaxAge}}
	w.done(w.UpdateFederation(t.Context(), w.owner, update))
	if _, err := w.signer(w.sign(key.ID, key.Secret, key.SessionToken)); err != nil || w.hasEnded(session) {
		t.Fatalf("the credentials do not work during the jump: %v", err)
	}
	w.reset()
	if w.hasEnded(w.signIn("bob")) {
		t.Error("a login from after the reset has ended, want it to work")
	}
	for _, wait := range []time.Duration{0, testJump} {
		w.run(wait)
		_, err := w.signer(w.sign(key.ID, key.Secret, key.SessionToken))
		w.rejects("IAM_TOKEN_EXPIRED", err)
		if !w.hasEnded(session) {
			t.Errorf("a login from the jump works %v after the reset, want it to have ended", wait)
		}
	}
}

func TestTimeReset_VoidsAllTokens(t *testing.T) {
	w := newTimedStaff(t)
	token := w.owner.Token
	if _, err := w.RevokeToken(t.Context(), &Call{}, token); err != nil {
		t.Fatal(err)
	}
	w.jump(testJump)
	// Maintenance deletes the revocation.
	w.reset()
	_, err := w.whoIs(token)
	w.rejects("IAM_TOKEN_EXPIRED", err)

	w.pass(0)
	var progress maintenanceRecord
	if _, err := load(w.now(), maintenanceKey, &progress); err != nil || progress.Hour > lastExpiredHour(w.clock.Load()) {
		t.Errorf("maintenance is at hour %d (%v), want at most %d", progress.Hour, err, lastExpiredHour(w.clock.Load()))
	}
}

func TestDeleteFolder_WaitsIfItIsDueOnlyBecauseOfAJump(t *testing.T) {
	w := newTimedStaff(t)
	later, now := w.newFolder("later"), w.newFolder("now")
	inAnHour := w.clock.Load() + int64(time.Hour)
	w.jump(testJump)
	for id, deleteAfter := range map[string]int64{later.ID: inAnHour, now.ID: w.clock.Load()} {
		if _, err := w.DeleteFolder(t.Context(), w.owner, id, deleteAfter); err != nil {
			t.Fatal(err)
		}
	}
	w.pass(0)
	if f, err := w.Folder(t.Context(), w.owner, later.ID); err != nil || f.Status != PendingDeletion {
		t.Errorf("got %+v and %v, want a folder whose deletion is still pending", f, err)
	}
	if _, found := parentOf(w.now(), Resource{FolderKind, now.ID}); found {
		t.Error("the folder that was to be deleted now exists, want it to be gone")
	}
}

func TestClockJump_DoesNotRestoreRevokedBindings(t *testing.T) {
	w := newTimedStaff(t)
	kept, replaced, removed := w.newUser("kept"), w.newUser("replaced"), w.newUser("removed")
	for _, who := range []Subject{kept, replaced, removed} {
		w.giveFor(time.Hour, "viewer", who, w.folder())
	}
	w.jump(2 * time.Hour)
	w.done(w.UpdateBindings(t.Context(), w.owner, w.folder(), []BindingDelta{{Remove: true, Binding: Binding{RoleID: "viewer", Subject: removed}}}))
	w.done(w.SetBindings(t.Context(), w.owner, w.folder(), []Binding{{RoleID: "viewer", Subject: kept}}))
	w.jump(-2 * time.Hour)
	for who, want := range map[Subject]bool{kept: true, replaced: false, removed: false} {
		if got := w.can(who, getFolder, w.folder()); got != want {
			t.Errorf("%s has access after the jump: got %v, want %v", who, got, want)
		}
	}
}

func TestClockJump_CredentialsIssuedDuringItAreRejected(t *testing.T) {
	w := newTimedStaff(t)
	w.jump(time.Hour)
	session := w.signIn("ann")
	key := w.newEphemeralKey(w.owner, EphemeralKeyRequest{})
	w.jump(-time.Hour)
	_, err := w.whoIs(session.Token)
	w.rejects("IAM_TOKEN_EXPIRED", err)
	_, err = w.signer(w.sign(key.ID, key.Secret, key.SessionToken))
	w.rejects("IAM_TOKEN_EXPIRED", err)
	if !w.hasEnded(session) {
		t.Error("a login from the jump works, want it to be refused")
	}
}
