package iam

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/audit"
	"github.com/pemba-authz/pemba/iam/credential"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/test/harness"
)

// events returns all events that a caller may see on a resource, or on any resource if on is
// zero.
func (ti *testIAM) events(call *Call, on Resource) []*RecordedEvent {
	ti.t.Helper()
	var all []*RecordedEvent
	for token := ""; ; {
		page, err := ti.Events(ti.t.Context(), call, EventQuery{On: on, Page: Page{Token: token}})
		if err != nil {
			ti.t.Fatal(err)
		}
		all = append(all, page.Events...)
		token = page.Next
		if token == "" {
			return all
		}
	}
}

// typesOf returns each event's type without the common prefix, followed by its status.
func typesOf(events []*RecordedEvent) []string {
	var names []string
	for _, e := range events {
		names = append(names, strings.TrimSpace(strings.TrimPrefix(e.Type(), eventPrefix)+" "+string(e.Status)))
	}
	return names
}

// Changes produce audit events with the same names as in Yandex Cloud's audit logs.
func TestFacts_AuditEvents(t *testing.T) {
	w := newStaff(t, Federation{About: About{Name: "staff"}}, "")
	s, ctx := w.testIAM, t.Context()
	f := s.newFolder("f")
	robot := s.newAccount("robot", f)
	account := Resource{ServiceAccountKind, robot.ID}
	named := func(name string) About { return About{Name: name, Description: "changed"} }
	description := []string{FieldDescription}
	viewer := []BindingDelta{{Binding: Binding{RoleID: "viewer", Subject: robot}}}

	// last is the resource that an earlier row has created.
	var last Resource
	create := func(op *Operation, err error) error {
		if err == nil {
			last = op.Resource
		}
		return err
	}
	only := func(_ *Operation, err error) error { return err }

	for _, row := range []struct {
		name string
		do   func() error
	}{
		{"iam.CreateServiceAccount", func() error { return create(s.CreateAccount(ctx, s.owner, f.ID, named("a"), 0)) }},
		{"iam.UpdateServiceAccount", func() error {
			return only(s.UpdateAccount(ctx, s.owner, AccountUpdate{ID: last.ID, About: named("a"), Fields: description}))
		}},
		{"iam.SuspendServiceAccount", func() error { return only(s.SuspendAccount(ctx, s.owner, last.ID)) }},
		{"iam.ReactivateServiceAccount", func() error { return only(s.ReactivateAccount(ctx, s.owner, last.ID)) }},
		{"iam.DeleteServiceAccount", func() error { return only(s.DeleteAccount(ctx, s.owner, last.ID)) }},
		{"iam.SetServiceAccountAccessBindings", func() error { return only(s.SetBindings(ctx, s.owner, account, nil)) }},
		{"iam.UpdateServiceAccountAccessBindings", func() error { return only(s.UpdateBindings(ctx, s.owner, account, viewer)) }},
		{"iam.CreateKey", func() error {
			k, err := s.AddKey(ctx, s.owner, robot.ID, "", otherKeys().public)
			last = k.resource()
			return err
		}},
		{"iam.UpdateKey", func() error { return only(s.UpdateKey(ctx, s.owner, last.ID, "x", description)) }},
		{"iam.DeleteKey", func() error { return only(s.DeleteKey(ctx, s.owner, last.ID)) }},
		{"iam.CreateApiKey", func() error { k, _ := s.newAPIKey(robot); last = k.resource(); return nil }},
		{"iam.UpdateApiKey", func() error {
			return only(s.UpdateAPIKey(ctx, s.owner, APIKeyUpdate{ID: last.ID, Description: "x", Fields: description}))
		}},
		{"iam.DeleteApiKey", func() error { return only(s.DeleteAPIKey(ctx, s.owner, last.ID)) }},
		{"iam.CreateAccessKey", func() error { k, _ := s.newAccessKey(robot); last = k.resource(); return nil }},
		{"iam.UpdateAccessKey", func() error { return only(s.UpdateAccessKey(ctx, s.owner, last.ID, "x", description)) }},
		{"iam.DeleteAccessKey", func() error { return only(s.DeleteAccessKey(ctx, s.owner, last.ID)) }},
		{"iam.workload.oidc.CreateFederation", func() error {
			return create(s.CreateWorkloadFederation(ctx, s.owner, WorkloadFederation{
				FolderID: f.ID, About: named("ci"), Issuer: "https://example.com", KeySetURL: "https://example.com/keys", Audiences: []string{"a"}}))
		}},
		{"iam.workload.oidc.UpdateFederation", func() error {
			return only(s.UpdateWorkloadFederation(ctx, s.owner, WorkloadFederationUpdate{WorkloadFederation: WorkloadFederation{ID: last.ID}, Fields: description}))
		}},
		{"iam.workload.oidc.SetFederationAccessBindings", func() error { return only(s.SetBindings(ctx, s.owner, last, nil)) }},
		{"iam.workload.oidc.UpdateFederationAccessBindings", func() error { return only(s.UpdateBindings(ctx, s.owner, last, viewer)) }},
		{"iam.workload.CreateFederatedCredential", func() error {
			op, err := s.CreateFederatedCredential(ctx, s.owner, robot.ID, last.ID, "job")
			if err == nil {
				// This produces the event that the next row expects.
				_, err = s.DeleteFederatedCredential(ctx, s.owner, op.Resource.ID)
			}
			return err
		}},
		{"iam.workload.DeleteFederatedCredential", nil},
		{"iam.workload.oidc.DeleteFederation", func() error { return only(s.DeleteWorkloadFederation(ctx, s.owner, last.ID)) }},
		{"iam.CreateFederation", func() error {
			return create(s.CreateFederation(ctx, s.owner, Federation{OrganizationID: s.OrganizationID, About: named("other")}))
		}},
		{"iam.UpdateFederation", func() error {
			return only(s.UpdateFederation(ctx, s.owner, FederationUpdate{Federation: Federation{ID: last.ID}, Fields: description}))
		}},
		{"iam.AddFederatedUserAccounts", func() error { return only(s.AddFederationUsers(ctx, s.owner, w.ID, []string{"ann"})) }},
		{"iam.credential.CreateRefreshTokenForSubject", func() error { w.signIn("ann"); return nil }},
		{"iam.RevokeIamToken", func() error {
			_, err := s.RevokeToken(ctx, &Call{}, s.as(robot).Token)
			return err
		}},
		{"resourcemanager.CreateCloud", func() error { return create(s.CreateCloud(ctx, s.owner, s.OrganizationID, named("c"))) }},
		{"resourcemanager.UpdateCloud", func() error {
			return only(s.UpdateCloud(ctx, s.owner, AboutUpdate{ID: last.ID, About: named("c"), Fields: description}))
		}},
		{"resourcemanager.UpdateCloudAccessBindings", func() error { return only(s.UpdateBindings(ctx, s.owner, last, viewer)) }},
		{"resourcemanager.SetCloudAccessBindings", func() error {
			return only(s.SetBindings(ctx, s.owner, last, []Binding{{RoleID: CloudOwner, Subject: s.root()}}))
		}},
		{"resourcemanager.DeleteCloud STARTED", func() error { return only(s.DeleteCloud(ctx, s.owner, last.ID, 0)) }},
		{"resourcemanager.CreateFolder", func() error { last = s.newFolder("g"); return nil }},
		{"resourcemanager.UpdateFolder", func() error {
			return only(s.UpdateFolder(ctx, s.owner, AboutUpdate{ID: last.ID, About: named("g"), Fields: description}))
		}},
		{"resourcemanager.SetFolderAccessBindings", func() error { return only(s.SetBindings(ctx, s.owner, last, nil)) }},
		{"resourcemanager.UpdateFolderAccessBindings", func() error { return only(s.UpdateBindings(ctx, s.owner, last, viewer)) }},
		{"resourcemanager.DeleteFolder STARTED", func() error { return only(s.DeleteFolder(ctx, s.owner, last.ID, 0)) }},
	} {
		t.Run(row.name, func(t *testing.T) {
			before := len(s.events(s.owner, Resource{}))
			if row.do == nil {
				before-- // the previous row has already produced this event
			} else if err := row.do(); err != nil {
				t.Fatal(err)
			}

			all := s.events(s.owner, Resource{})
			if got := typesOf(all[before:]); len(got) == 0 || got[0] != row.name {
				t.Fatalf("got events %q, want %q first", got, row.name)
			}
			e := all[before]
			if e.Subject == (Subject{}) || e.Path[len(e.Path)-1] != s.organization() {
				t.Errorf("got an event by %v on %v, want a caller and a path up to the organization", e.Subject, e.Path)
			}
		})
	}
}

// Changes without an operation, including those that the server makes itself, also have events.
func TestEvents_WithoutOperations(t *testing.T) {
	w := newStaff(t, Federation{CreateUsers: true}, "")
	s := w.testIAM
	w.signIn("ann")
	s.done(s.RotateSigningKey(t.Context(), s.owner))
	s.pass(13 * time.Hour)
	next := Config{Master: credential.NewMasterKey(), Old: s.config.Master}
	if err := s.open(next).Reseal(t.Context(), s.config.Master); err != nil {
		t.Fatal(err)
	}
	third := s.open(Config{Master: credential.NewMasterKey()})
	if err := third.AbandonMaster(t.Context(), next.Master.Fingerprint()); err != nil {
		t.Fatal(err)
	}
	s.Service = third
	s.renew()
	want := []string{
		"iam.CreateSigningKey", "iam.Initialize", "iam.CreateFederation", "iam.SetIdentityProvider",
		"iam.credential.CreateRefreshTokenForSubject",
		"iam.RotateSigningKey", "iam.DeleteSigningKeys", "iam.ReplaceMasterKey", "iam.AbandonMasterKey",
	}
	if got := typesOf(s.events(s.owner, Resource{})); !slices.Equal(got, want) {
		t.Errorf("got %q\nwant %q", got, want)
	}
}

func TestEvents_OfCredentialsForAnotherAccount(t *testing.T) {
	s := newTestIAM(t)
	robot := s.newAccount("robot", s.folder())
	if _, _, err := s.CreateTokenFor(t.Context(), s.owner, robot.ID); err != nil {
		t.Fatal(err)
	}
	// Only the key for another account produces an event. The caller's own key does not.
	for _, id := range []string{robot.ID, ""} {
		harness.Must(s.CreateEphemeralKey(t.Context(), s.owner, EphemeralKeyRequest{AccountID: id, SessionName: "x"}))
	}
	var got []string
	for _, e := range s.events(s.owner, Resource{}) {
		if e.Record.Kind == audit.Credential {
			got = append(got, strings.TrimPrefix(e.Type(), eventPrefix)+" "+e.SubjectNames.Name+" "+e.Name)
		}
	}
	if want := []string{"iam.CreateIamToken default robot", "iam.CreateEphemeralAccessKey default robot"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestEvents_OfADeletion(t *testing.T) {
	s := newTestIAM(t)
	f := s.newFolder("f")
	robot := s.newAccount("robot", f, "viewer")
	account := Resource{ServiceAccountKind, robot.ID}
	s.done(s.CancelOperation(t.Context(), s.owner, harness.Must(s.DeleteFolder(t.Context(), s.owner, f.ID, 0)).ID))
	s.done(s.DeleteFolder(t.Context(), s.owner, f.ID, 1))
	all := s.events(s.owner, f)
	const name = "resourcemanager.DeleteFolder"
	if got := typesOf(all); !slices.Equal(got[len(got)-5:], []string{name + " STARTED", name + " CANCELLED", name + " STARTED", name + " RUNNING", name}) {
		t.Errorf("got events %q, want them to end with STARTED, CANCELLED, STARTED, RUNNING and done", got)
	}
	running, done := all[len(all)-2], all[len(all)-1]
	if len(running.Bindings) != 1 || !running.Bindings[0].Remove || running.Bindings[0].Binding != (Binding{RoleID: "viewer", Subject: robot}) {
		t.Errorf("got binding changes %v, want only the removal of viewer", running.Bindings)
	}
	if !slices.Equal(done.Deleted, []Resource{account}) || done.Name != "f" || done.Subject != (Subject{}) || done.Operation != all[len(all)-3].Operation {
		t.Errorf("got final event %+v, want one without a caller that names the folder and the deleted account", done)
	}
	// The deletion of the folder is an event of the account, too.
	if got := typesOf(s.events(s.owner, account)); got[0] != "iam.CreateServiceAccount" || got[len(got)-1] != name {
		t.Errorf("got events %q for the account, want its creation first and the folder's deletion last", got)
	}
}

// Who may see an event depends on the nearest ancestor that still exists.
func TestEvents_NeedARole(t *testing.T) {
	s := newTestIAM(t)
	f, vm := s.newFolder("f"), Resource{"compute.instance", "vm"}
	onFolder, onCloud, nobody := s.newAccount("on-folder", s.folder()), s.newAccount("on-cloud", s.folder()), s.newAccount("nobody", s.folder())
	s.give("auditor", onFolder, f)
	s.give("iam.auditor", onCloud, s.cloud())
	s.done(s.Register(t.Context(), s.owner, vm, f, RunsAs{}))
	sees := func(who Subject) string {
		return fmt.Sprint(typesOf(s.events(s.as(who), Resource{})))
	}
	const onF = "resourcemanager.CreateFolder resourcemanager.UpdateFolderAccessBindings iam.RegisterResource"
	if got := sees(onFolder); got != "["+onF+"]" {
		t.Error("on the folder:", got)
	}
	if got := sees(nobody); got != "[]" {
		t.Error("without a role:", got)
	}
	_, err := s.Events(t.Context(), s.as(nobody), EventQuery{On: f})
	s.rejects("PERMISSION_DENIED", err)
	_, err = s.Events(t.Context(), &Call{}, EventQuery{})
	s.rejects("MISSING_IAM_TOKEN", err)

	// Services may reuse resource IDs. The owner of a new resource must not see the events of an
	// earlier resource with the same ID.
	s.done(s.Unregister(t.Context(), s.owner, vm))
	s.done(s.Register(t.Context(), s.owner, vm, s.folder(), RunsAs{}))
	next := s.newAccount("next", s.folder())
	s.give("auditor", next, vm)
	if got := sees(next); got != "[iam.RegisterResource compute.UpdateInstanceAccessBindings]" {
		t.Error("on the next resource:", got)
	}
	s.done(s.DeleteFolder(t.Context(), s.owner, f.ID, 1))
	if got := sees(onFolder); got != "[]" {
		t.Error("on a deleted folder:", got)
	}
	if got := sees(onCloud); !strings.Contains(got, "iam.RegisterResource iam.UnregisterResource iam.RegisterResource") {
		t.Error("on the cloud:", got)
	}
}

func TestEvents_OfAnotherOrganizationAreHidden(t *testing.T) {
	s := newTestIAM(t)
	made := s.done(s.CreateOrganization(t.Context(), s.owner, InitializeRequest{OrganizationName: "two", PublicPEM: otherKeys().public})).Initialized
	there, in := s.withKey(made.KeyID, made.AccountID, otherKeys()), Resource{OrganizationKind, made.OrganizationID}
	s.done(s.CreateFolder(t.Context(), there, made.CloudID, About{Name: "secret"}))
	ann := s.newUser("ann")
	s.done(s.AddUser(t.Context(), there, made.OrganizationID, User{Type: UserAccount, Login: "ann"}))
	if _, err := s.RevokeToken(t.Context(), &Call{}, s.as(ann).Token); err != nil {
		t.Fatal(err)
	}
	if got := typesOf(s.events(there, Resource{})); !slices.Equal(got, []string{
		"resourcemanager.CreateFolder", "organizationmanager.CreateMembership",
	}) {
		t.Errorf("the other organization sees %q, want only its own two events", got)
	}
	check := func(when string) {
		t.Helper()
		for _, e := range s.events(s.owner, Resource{}) {
			if (slices.Contains(e.Path, in) && e.Kind != "DeleteOrganization") || len(e.Deleted) > 0 || e.Name == "secret" {
				t.Errorf("%s, the operator sees %+v, want nothing from inside the organization", when, e)
			}
		}
	}
	check("before the deletion")
	_, err := s.Events(t.Context(), s.owner, EventQuery{On: in})
	s.rejects("PERMISSION_DENIED", err)
	s.done(s.DeleteOrganization(t.Context(), s.owner, made.OrganizationID, 1))
	check("after the deletion")
	if got := typesOf(s.events(s.owner, Resource{})); got[len(got)-1] != "organizationmanager.DeleteOrganization" {
		t.Errorf("the operator sees %q, want DeleteOrganization last", got)
	}
}

// Another organization's events must not appear in a list, and must not even be decoded for it.
func TestEvents_IgnoreOtherOrganizations(t *testing.T) {
	w := newTwoCompanies(t)
	ctx, other := t.Context(), Resource{OrganizationKind, w.b.OrganizationID}
	list := func() (events int, allocations float64) {
		allocations = testing.AllocsPerRun(3, func() { events = len(w.events(w.a.owner, Resource{})) })
		return events, allocations
	}
	eventsBefore, allocationsBefore := list()
	auditor := Binding{RoleID: "auditor", Subject: Subject{System, AllAuthenticatedUsers}}
	w.done(w.UpdateBindings(ctx, w.b.owner, other, []BindingDelta{{Binding: auditor}}))
	const foreign = 50
	for i := range foreign {
		w.done(w.CreateFolder(ctx, w.b.owner, w.b.CloudID, About{Name: fmt.Sprint("f", i)}))
	}
	// Decoding one event takes more than 30 allocations.
	if events, allocations := list(); events != eventsBefore || allocations > allocationsBefore+15*foreign {
		t.Errorf("got %d events with %v allocations, want %d with about %v", events, allocations, eventsBefore, allocationsBefore)
	}
	if got := len(w.events(w.a.owner, other)); got < foreign {
		t.Errorf("a list that names the other organization has %d events, want at least %d", got, foreign)
	}
}

func TestEvents_ArePaginated(t *testing.T) {
	s := newTestIAM(t)
	for i := range 5 {
		s.newFolder(fmt.Sprint("f", i))
	}
	all := typesOf(s.events(s.owner, Resource{}))
	var got []string
	q := EventQuery{Page: Page{Size: 2}}
	for more := true; more; more = q.Page.Token != "" {
		page, err := s.Events(t.Context(), s.owner, q)
		if err != nil || len(page.Events) > 2 {
			t.Fatal(len(page.Events), err)
		}
		got, q.Page.Token = append(got, typesOf(page.Events)...), page.Next
	}
	if !slices.Equal(got, all) {
		t.Errorf("got %q, want %q", got, all)
	}
	for _, p := range []Page{{Size: -1}, {Size: MaxPage + 1}, {Token: "x"}} {
		if _, err := s.Events(t.Context(), s.owner, EventQuery{Page: p}); err == nil || harness.ErrorAs[*Error](t, err).Code() != apierr.CodeInvalidArgument {
			t.Errorf("page %+v: got %v, want InvalidArgument", p, err)
		}
	}
}

// Times far in the future must be rejected, because a page token could not encode them.
func TestEvents_RejectsTimesOutOfRange(t *testing.T) {
	s := newTestIAM(t)
	for _, far := range []time.Time{time.Unix(1<<50, 0), time.Unix(-1<<50, 0)} {
		for _, q := range []EventQuery{{Since: far}, {Until: far}} {
			_, err := s.Events(t.Context(), s.owner, q)
			s.rejects("INVALID_FIELD", err)
		}
	}
}

func TestEvents_CostDoesNotGrowWithOtherOrganizations(t *testing.T) {
	w := newTwoCompanies(t)
	searched := func() int {
		page := harness.Must(w.tenant.Audit(t.Context(), audit.Query{Organizations: []string{w.a.OrganizationID}}))
		if len(page.Records) == 0 || !page.End {
			t.Fatalf("got %+v, want all events of the organization", page)
		}
		return page.Searched
	}
	w.done(w.CreateFolder(t.Context(), w.a.owner, w.a.CloudID, About{Name: "own"}))
	before := searched()
	call := *w.b.owner
	call.Parameters = func() []byte { return make([]byte, 8<<10) }
	for i := range 50 {
		w.done(w.CreateFolder(t.Context(), &call, w.b.CloudID, About{Name: fmt.Sprint("f", i)}))
	}
	// The last of the organization's own events may share a block of 64 KiB with the others.
	if got := searched(); got > before+64<<10 {
		t.Errorf("the list has searched %d bytes beside 700 KB of foreign events, and %d alone", got, before)
	}
}
