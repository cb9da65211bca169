package iam

import (
	"testing"

	"github.com/pemba-authz/pemba/authz"
)

// allows calls Authorize like a service that has already authenticated the subject.
func (ti *testIAM) allows(who Subject, permission string, path ...Resource) bool {
	ti.t.Helper()
	a, err := ti.Authorize(ti.t.Context(), &AuthorizeRequest{Subject: who, Permission: permission, Path: path, Consistency: authz.Consistency{Mode: authz.Latest}})
	if err != nil {
		ti.t.Fatal(err)
	}
	return a.Allowed
}

// A role can be granted to each type of subject that the API defines, and it applies to no other
// subject.
func TestFacts_SubjectsOfBindings(t *testing.T) {
	s := newTestIAM(t)
	ann, bob := s.newUser("ann"), s.newUser("bob")
	robot, other := s.newAccount("robot", s.folder()), s.newAccount("other", s.folder())
	staff := s.newFederation(Federation{})
	fed := s.newFederatedUser(staff, "fred")
	crew := s.newGroup("crew", ann, robot)
	anonymous := Subject{}
	for _, row := range []struct {
		name, typ string
		id        string
		has, not  []Subject
	}{
		{"user account", "userAccount", ann.ID, []Subject{ann}, []Subject{bob, robot, fed, anonymous}},
		{"service account", "serviceAccount", robot.ID, []Subject{robot}, []Subject{ann, other, fed, anonymous}},
		{"federated user", "federatedUser", fed.ID, []Subject{fed}, []Subject{ann, robot, anonymous}},
		{"local user, as a user account", "userAccount", bob.ID, []Subject{bob}, []Subject{ann, anonymous}},
		{"user group: users and service accounts", "group", crew.ID, []Subject{ann, robot}, []Subject{bob, other, fed, anonymous}},
		{"system group: users of the organization, no service accounts", "system",
			"group:organization:" + s.OrganizationID + ":users", []Subject{ann, bob, fed}, []Subject{robot, anonymous}},
		{"system group: users of a federation", "system", "group:federation:" + staff.ID + ":users", []Subject{fed}, []Subject{ann, robot, anonymous}},
		{"public group: whoever has authenticated", "system", "allAuthenticatedUsers", []Subject{ann, robot, fed}, []Subject{anonymous}},
		{"public group: everybody", "system", "allUsers", []Subject{ann, robot, fed, anonymous}, nil},
	} {
		b := Binding{RoleID: "compute.images.user", Subject: Subject{SubjectType(row.typ), row.id}}
		s.done(s.SetBindings(t.Context(), s.owner, s.folder(), []Binding{b}))
		for _, who := range row.has {
			if !s.allows(who, "compute.images.use", s.folder()) {
				t.Errorf("%s: %s is denied, want allowed", row.name, who)
			}
		}
		for _, who := range row.not {
			if s.allows(who, "compute.images.use", s.folder()) {
				t.Errorf("%s: %s is allowed, want denied", row.name, who)
			}
		}
	}
	_, err := s.SetBindings(t.Context(), s.owner, s.folder(), []Binding{{RoleID: "viewer", Subject: Subject{"invitee", ann.ID}}})
	s.rejects("INVALID_FIELD", err) // invitees are not supported
}

// Bindings on an organization, cloud or folder apply to every kind of resource below it. Bindings
// on such a resource do not apply to its parent.
func TestFacts_ResourceKinds(t *testing.T) {
	s := newTestIAM(t)
	robot := s.newAccount("robot", s.folder())
	viewer, onCloud, onOrganization := s.newAccount("v", s.folder(), "viewer"), s.newAccount("c", s.folder()), s.newAccount("o", s.folder())
	s.give("viewer", onCloud, s.cloud())
	s.give("viewer", onOrganization, s.organization())

	account := Resource{ServiceAccountKind, robot.ID}
	key, err := s.AddKey(t.Context(), s.owner, robot.ID, "", otherKeys().public)
	if err != nil {
		t.Fatal(err)
	}
	federation := s.done(s.CreateWorkloadFederation(t.Context(), s.owner, WorkloadFederation{
		FolderID: s.FolderID, About: About{Name: "ci"}, Issuer: "https://example.com", KeySetURL: "https://example.com/keys", Audiences: []string{"a"},
	})).Resource
	federated := s.done(s.CreateFederatedCredential(t.Context(), s.owner, robot.ID, federation.ID, "job")).Resource
	lone := s.newAccount("lone", s.folder())

	for _, row := range []struct {
		kind, permission string
		below            Resource
	}{
		{ServiceAccountKind, "iam.serviceAccounts.get", s.folder()},
		{KeyKind, "iam.keys.get", account},
		{"iam.accessKey", "iam.accessKeys.get", account},
		{APIKeyKind, "iam.apiKeys.get", account},
		{FederatedCredentialKind, "iam.federatedCredentials.get", account},
		{WorkloadFederationKind, "iam.workloadIdentityFederations.get", s.folder()},
		{"compute.instance", "compute.instances.get", s.folder()},
		{"compute.instanceGroup", "compute.instanceGroups.get", s.folder()},
		{"load-balancer.networkLoadBalancer", "load-balancer.networkLoadBalancers.get", s.folder()},
		{"alb.loadBalancer", "alb.loadBalancers.get", s.folder()},
		{"k8s.cluster", "k8s.clusters.get", s.folder()},
		{"kms.symmetricKey", "kms.symmetricKeys.get", s.folder()},
	} {
		r := Resource{row.kind, "r1"}
		switch row.kind {
		case ServiceAccountKind:
			r = account
		case KeyKind:
			r.ID = key.ID
		case APIKeyKind:
			apiKey, _ := s.newAPIKey(robot)
			r.ID = apiKey.ID
		case AccessKeyKind:
			accessKey, _ := s.newAccessKey(robot)
			r.ID = accessKey.ID
		case FederatedCredentialKind:
			r = federated
		case WorkloadFederationKind:
			r = federation
		case FederationKind:
			r.ID = s.newFederation(Federation{}).ID
		default:
			as := map[string]RunsAs{"compute.instanceGroup": {AccountID: robot.ID}, "k8s.cluster": {AccountID: robot.ID, NodeAccountID: robot.ID}}
			s.done(s.Register(t.Context(), s.owner, r, row.below, as[row.kind]))
		}

		for _, who := range []Subject{viewer, onCloud, onOrganization} {
			if !s.allows(who, row.permission, r) {
				t.Errorf("%s: %s, viewer above it, lacks %s", row.kind, who, row.permission)
			}
		}
		if s.allows(lone, row.permission, r) {
			t.Errorf("%s: a subject without a role has %s, want denied", row.kind, row.permission)
		}

		if row.kind == KeyKind || row.below == account {
			continue // the parent of these kinds is a service account
		}
		s.done(s.SetBindings(t.Context(), s.owner, r, []Binding{{RoleID: "viewer", Subject: lone}}))
		if !s.allows(lone, row.permission, r) || s.allows(lone, row.permission, row.below) {
			t.Errorf("%s: a role on the resource gives allowed = %v on it and %v on its parent; want true and false",
				row.kind, s.allows(lone, row.permission, r), s.allows(lone, row.permission, row.below))
		}
		s.done(s.SetBindings(t.Context(), s.owner, r, nil))
	}

	for _, kind := range []string{
		OrganizationKind, CloudKind, FolderKind, GroupKind, "organization-manager.federation", "billing.account", "quota-manager.quotaRequest",
	} {
		c, err := s.catalogAt(s.now())
		if err != nil {
			t.Fatal(err)
		}
		if _, ok := c.Kind(kind); !ok {
			t.Errorf("the catalog lacks the kind %s", kind)
		}
	}
}

// The roles editor and admin lack the permissions that are documented as exceptions. The role
// iam.auditor can see the folder and the cloud.
func TestFacts_ExclusionsAreAbsentPermissions(t *testing.T) {
	s := newTestIAM(t)
	who := map[string]Subject{}
	for _, role := range []string{"editor", "admin", "iam.auditor"} {
		a := s.newAccount("who-"+role[:3], s.folder())
		s.give(role, a, s.organization())
		who[role] = a
	}
	for _, row := range []struct {
		role, permission string
		on               Resource
		want             bool
	}{
		{"editor", "resource-manager.folders.update", s.folder(), true},
		{"editor", "resource-manager.folders.updateAccessBindings", s.folder(), false},
		{"editor", "organization-manager.organizations.delete", s.organization(), false},
		{"editor", "organization-manager.organizations.transfer", s.organization(), false},
		{"editor", "kms.symmetricKeys.create", s.folder(), true},
		{"editor", "kms.symmetricKeys.delete", s.folder(), false},
		{"admin", "kms.symmetricKeys.delete", s.folder(), true},
		{"admin", "resource-manager.folders.updateAccessBindings", s.folder(), true},
		{"admin", "organization-manager.organizations.delete", s.organization(), false},
		{"admin", "organization-manager.organizations.transfer", s.organization(), false},
		{"admin", OrganizationOwner, s.organization(), false},
		{"iam.auditor", "resource-manager.folders.get", s.folder(), true},
		{"iam.auditor", "resource-manager.clouds.get", s.cloud(), true},
		{"iam.auditor", "resource-manager.folders.update", s.folder(), false},
	} {
		if got := s.allows(who[row.role], row.permission, row.on); got != row.want {
			t.Errorf("%s has %s = %v, want %v", row.role, row.permission, got, row.want)
		}
	}
}

// A request with the consistency token of a change sees that change.
func TestFacts_ChangesTakeEffectWithTheirToken(t *testing.T) {
	s := newTestIAM(t)
	robot := s.newAccount("robot", s.folder())
	for _, remove := range []bool{false, true} {
		op := s.done(s.UpdateBindings(t.Context(), s.owner, s.folder(), []BindingDelta{{Remove: remove, Binding: Binding{RoleID: "viewer", Subject: robot}}}))
		a, err := s.Authorize(t.Context(), &AuthorizeRequest{
			Subject: robot, Permission: "resource-manager.folders.get", Path: []Resource{s.folder()},
			Consistency: authz.Consistency{Mode: authz.AtLeast, Token: op.Token},
		})
		if err != nil || a.Allowed == remove {
			t.Errorf("after remove=%v: got allowed = %v, %v; want %v", remove, a.Allowed, err, !remove)
		}
	}
}
