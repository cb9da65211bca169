package iam

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/pemba-authz/pemba/cluster"
	"github.com/pemba-authz/pemba/iam/catalog"
)

const getFolder = "resource-manager.folders.get"

// giveFor grants a role that expires after d, and returns the operation.
func (ti *testIAM) giveFor(d time.Duration, role string, who Subject, on Resource) *Operation {
	ti.t.Helper()
	b := Binding{RoleID: role, Subject: who, ExpiresAt: ti.now().Time + int64(d)}
	return ti.done(ti.UpdateBindings(ti.t.Context(), ti.owner, on, []BindingDelta{{Binding: b}}))
}

// wantWarning fails the test unless op has exactly one warning, which contains part. If part is empty, op
// must have none.
func wantWarning(t *testing.T, op *Operation, part string) {
	t.Helper()
	if (part == "" && len(op.Warnings) > 0) || (part != "" && (len(op.Warnings) != 1 || !strings.Contains(op.Warnings[0], part))) {
		t.Errorf("got the warnings %q, want %q", op.Warnings, part)
	}
}

func TestTemporary_EndsAtItsExpiry(t *testing.T) {
	s := newTestIAM(t)
	ann, bob := s.newUser("ann"), s.newUser("bob")
	custom := s.done(s.CreateRole(t.Context(), s.owner, s.OrganizationID, "peek", "", []string{getFolder})).Role.ID
	wantWarning(t, s.giveFor(time.Hour, "viewer", ann, s.cloud()), "")
	s.giveFor(time.Hour, custom, Subject{GroupSubject, s.newGroup("oncall", bob).ID}, s.folder())
	for _, step := range []struct {
		by   time.Duration
		want bool
	}{{0, true}, {time.Hour - 1, true}, {1, false}} {
		s.pass(step.by)
		for _, who := range []Subject{ann, bob} {
			// Check twice, so that the second decision can come from the cache.
			for range 2 {
				if got := s.can(who, getFolder, s.folder()); got != step.want {
					t.Errorf("%s after another %v: got %v, want %v", who, step.by, got, step.want)
				}
			}
		}
	}
	if listed, _, err := s.Bindings(t.Context(), s.owner, s.folder(), Page{}); err != nil || len(listed) > 0 {
		t.Errorf("got the bindings %v and the error %v, want neither", listed, err)
	}
	if listed, _, err := s.StoredBindings(t.Context(), s.owner, s.folder(), Page{}); err != nil || len(listed) != 1 {
		t.Errorf("got the stored bindings %v and the error %v, want the expired one", listed, err)
	}
}

func TestTemporary_IsKeptByCallsWithoutAnExpiry(t *testing.T) {
	if revivalGuard > cluster.ReservedExpiredRetention {
		t.Errorf("the cluster keeps expired bindings for %v, want at least %v", cluster.ReservedExpiredRetention, revivalGuard)
	}
	s := newTestIAM(t)
	ann := s.newUser("ann")
	plain := Binding{RoleID: "viewer", Subject: ann}
	set := func(b ...Binding) *Operation { return s.done(s.SetBindings(t.Context(), s.owner, s.folder(), b)) }
	update := func(d BindingDelta) *Operation {
		return s.done(s.UpdateBindings(t.Context(), s.owner, s.folder(), []BindingDelta{d}))
	}
	wantBindings := func(when string, want ...Binding) {
		t.Helper()
		if diff := cmp.Diff(want, bindingsOn(s.now(), s.folder())); diff != "" {
			t.Fatalf("%s (-want +got):\n%s", when, diff)
		}
	}
	temporary := s.giveFor(time.Hour, "viewer", ann, s.folder()).Deltas[0].Binding
	set(plain)
	wantWarning(t, update(BindingDelta{Binding: plain}), "still expires")
	wantBindings("after repeating it", temporary)

	s.pass(time.Hour)
	wantWarning(t, set(plain), "not granted again")
	wantWarning(t, set(temporary), "not granted again")
	s.pass(24*time.Hour - 1)
	s.renew()
	set(plain)
	wantBindings("just under a day after the expiry")
	s.pass(1)
	set(plain)
	wantBindings("a day after the expiry", plain)

	wantWarning(t, s.giveFor(time.Minute, "viewer", ann, s.folder()), "was permanent")
	s.pass(time.Minute)
	update(BindingDelta{Binding: plain})
	wantBindings("after adding the expired binding", plain)

	s.giveFor(time.Minute, "viewer", ann, s.folder())
	update(BindingDelta{Remove: true, Binding: temporary})
	wantBindings("after removing it")
	set(plain)
	wantBindings("after setting the removed binding", plain)
}

func TestTemporary_RejectsInvalidExpiries(t *testing.T) {
	s := newTestIAM(t)
	ann := s.newUser("ann")
	soon := s.now().Time + int64(time.Hour)
	for _, b := range []BindingAt{
		{s.cloud(), Binding{RoleID: CloudOwner, Subject: ann, ExpiresAt: soon}},
		{s.organization(), Binding{RoleID: OrganizationOwner, Subject: s.root(), ExpiresAt: soon}},
		{s.folder(), Binding{RoleID: "viewer", Subject: ann, ExpiresAt: s.now().Time}},
		{s.folder(), Binding{RoleID: "viewer", Subject: ann, ExpiresAt: time.Date(LastExpiryYear+1, 1, 1, 0, 0, 0, 0, time.UTC).UnixNano()}},
	} {
		_, err := s.UpdateBindings(t.Context(), s.owner, b.Resource, []BindingDelta{{Binding: b.Binding}})
		s.rejects("INVALID_FIELD", err)
	}
	_, err := s.SetBindings(t.Context(), s.owner, s.organization(), []Binding{{RoleID: OrganizationOwner, Subject: s.root(), ExpiresAt: soon}})
	s.rejects("INVALID_FIELD", err)
	_, err = s.SetBindings(t.Context(), s.owner, s.organization(), []Binding{{RoleID: OrganizationOwner, Subject: s.root(), ExpiresAt: 1}})
	s.rejects("LAST_OWNER", err)
	_, err = s.SetBindings(t.Context(), s.owner, s.folder(), []Binding{{RoleID: "viewer", Subject: ann}, {RoleID: "viewer", Subject: ann, ExpiresAt: soon}})
	s.rejects("INVALID_FIELD", err)
}

func TestTemporary_WarnsOfRolesWhoseEffectsLast(t *testing.T) {
	s := newTestIAM(t)
	ann := s.newUser("ann")
	for _, role := range []string{"admin", "editor", "compute.admin", "iam.serviceAccounts.apiKeyAdmin", "iam.serviceAccounts.tokenCreator"} {
		wantWarning(t, s.giveFor(time.Hour, role, ann, s.folder()), "grant roles or create keys")
	}
	wantWarning(t, s.giveFor(time.Hour, "compute.editor", ann, s.folder()), "")
	for _, p := range lastingPermissions {
		if !catalog.Shipped().HasPermission(p) {
			t.Errorf("got no permission %s in the catalog, want all lasting permissions", p)
		}
	}
}

// prepare evaluates a change at the newest view, and returns a function that commits it.
func (ti *testIAM) prepare(call *Call, decide func(c *change) error) (commit func() error) {
	ti.t.Helper()
	c, err := ti.begin(ti.t.Context(), call)
	if err != nil {
		ti.t.Fatal(err)
	}
	c.op = &Operation{ID: "op", Done: true}
	if err := decide(c); err != nil {
		ti.t.Fatal(err)
	}
	return func() error {
		_, err := c.commit(c.auditCaller())
		return err
	}
}

func TestTemporary_StopsChangesInProgress(t *testing.T) {
	s := newTestIAM(t)
	ann, bob := s.newUser("ann"), s.newUser("bob")
	addViewer := func(c *change) error {
		b, err := c.beginBindings(s.folder())
		if err != nil {
			return err
		}
		return b.update([]BindingDelta{{Binding: Binding{RoleID: "viewer", Subject: bob}}})
	}
	s.giveFor(time.Minute, "admin", ann, s.folder())
	commit := s.prepare(s.as(ann), addViewer)
	s.pass(time.Minute)
	if err := commit(); !isConflict(err) {
		t.Errorf("after the granter's role has expired: got %v, want a conflict", err)
	}
	commit = s.prepare(s.owner, addViewer)
	s.giveFor(time.Minute, "viewer", bob, s.folder())
	if err := commit(); !isConflict(err) {
		t.Errorf("after the same binding was added with an expiry: got %v, want a conflict", err)
	}
}

// An expired binding would be valid again if the cluster's time were set back, so it must not outlast its
// resource or its subject's membership in the organization.
func TestTemporary_ExpiredBindingsAreDeletedWithTheirResourceAndSubject(t *testing.T) {
	s := newTestIAM(t)
	ann, bob := s.newUser("ann"), s.newUser("bob")
	other := s.done(s.CreateOrganization(t.Context(), s.owner, InitializeRequest{OrganizationName: "two", PublicPEM: otherKeys().public})).Initialized
	s.done(s.AddUser(t.Context(), s.as(Subject{ServiceAccount, other.AccountID}), other.OrganizationID, User{Type: UserAccount, Login: "bob"}))
	vm := Resource{"compute.instance", "vm"}
	s.done(s.Register(t.Context(), s.owner, vm, s.folder(), RunsAs{}))
	s.giveFor(time.Minute, "viewer", ann, vm)
	s.giveFor(time.Minute, "viewer", bob, s.folder())
	s.pass(time.Minute)
	s.done(s.Unregister(t.Context(), s.owner, vm))
	s.done(s.RemoveUser(t.Context(), s.owner, s.OrganizationID, bob.ID))
	for _, r := range []Resource{vm, s.folder()} {
		if left := bindingsOn(withExpired(s.now()), r); len(left) > 0 {
			t.Errorf("got the stored bindings %v on %s, want none", left, r)
		}
	}
}

func TestTemporary_ExpiryDoesNotShiftPages(t *testing.T) {
	s := newTestIAM(t)
	ann := s.newUser("ann")
	s.giveFor(time.Minute, "auditor", ann, s.folder())
	s.give("viewer", ann, s.folder())
	_, next, err := s.Bindings(t.Context(), s.owner, s.folder(), Page{Size: 1})
	if err != nil {
		t.Fatal(err)
	}
	s.pass(time.Minute)
	got, _, err := s.Bindings(t.Context(), s.owner, s.folder(), Page{Size: 1, Token: next})
	if want := []Binding{{RoleID: "viewer", Subject: ann}}; err != nil || !slices.Equal(got, want) {
		t.Errorf("got the second page %v and the error %v, want %v", got, err, want)
	}
}

func TestTemporary_ExpiredBindingsAreLimited(t *testing.T) {
	s := newTestIAM(t)
	var subjects []Subject
	for i := range 15 {
		subjects = append(subjects, s.newUser(fmt.Sprint("user", i)))
	}
	var all []BindingDelta
	for _, r := range catalog.Shipped().Roles() {
		for _, who := range subjects {
			if !r.Owner && shippedRole(r).isGrantableOn(FolderKind) {
				all = append(all, BindingDelta{Binding: Binding{RoleID: r.ID, Subject: who}})
			}
		}
	}
	var err error
	for deltas := range slices.Chunk(all[:maxStoredBindings+1], MaxBindings) {
		if err != nil {
			t.Fatal(err)
		}
		s.pass(time.Second)
		for i := range deltas {
			deltas[i].Binding.ExpiresAt = s.now().Time + int64(time.Second)
		}
		_, err = s.UpdateBindings(t.Context(), s.owner, s.folder(), deltas)
	}
	s.rejects("QUOTA_EXCEEDED/access_bindings", err)
	s.give("viewer", s.newUser("permanent"), s.folder())
}

func TestTemporary_EventsShowTheExpiry(t *testing.T) {
	s := newTestIAM(t)
	ann, folder := s.newUser("ann"), s.newFolder("f")
	s.give("viewer", ann, folder)
	op := s.giveFor(time.Hour, "viewer", ann, folder)
	events := s.events(s.owner, folder)
	i := slices.IndexFunc(events, func(e *RecordedEvent) bool { return e.Operation == op.ID })
	want := []BindingAtDelta{{BindingAt: BindingAt{folder, op.Deltas[0].Binding}}}
	if i < 0 || !slices.Equal(events[i].Bindings, want) {
		t.Errorf("got the events %v, want one with the changes %v", typesOf(events), want)
	}
}
