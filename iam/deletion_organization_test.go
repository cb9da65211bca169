package iam

import (
	"fmt"
	"slices"
	"testing"
	"time"
)

// within runs do with the helpers of ti switched to the given organization, and with owner as the caller.
func (ti *testIAM) within(made *Initialized, owner *Call, do func()) {
	first, operator := ti.Initialized, ti.owner
	ti.Initialized, ti.owner = made, owner
	defer func() { ti.Initialized, ti.owner = first, operator }()
	do()
}

func TestDeleteOrganization_DeletesEverythingInIt(t *testing.T) {
	old := cascadeTuples
	defer func() { cascadeTuples = old }()
	for _, cascadeTuples = range []int{7, old} {
		t.Run(fmt.Sprint(cascadeTuples, " tuples in a command"), deleteFullOrganization)
	}
}

func deleteFullOrganization(t *testing.T) {
	s := newTestIAM(t)
	ann := s.newUser("ann")
	s.give("viewer", ann, s.folder())

	made, owner := s.newOrganization("globex")
	gone := []string{made.OrganizationID, made.CloudID, made.FolderID, made.AccountID, made.KeyID}
	records := []string{organizationKey(made.OrganizationID), cloudsKey(made.OrganizationID), roleTotalsKey(made.OrganizationID)}
	s.within(made, owner, func() {
		bob := s.newUser("bob")
		s.newUser("ann") // her existing account joins this organization
		account := s.newAccount("a", s.folder(), "viewer")
		group := s.newGroup("crew", ann, bob, account)
		staff := s.newFederation(Federation{})
		eve := s.newFederatedUser(staff, "eve")
		role := s.done(s.CreateRole(t.Context(), s.owner, s.OrganizationID, "mine", "", []string{"compute.instances.get"})).Role
		cloud := s.done(s.CreateCloud(t.Context(), s.owner, s.OrganizationID, About{Name: "second"})).Resource

		s.give(role.ID, eve, cloud)
		s.give(CloudOwner, bob, cloud)
		s.give(OrganizationOwner, ann, s.organization())
		s.give("viewer", group.subject(), s.folder())
		s.give("viewer", staff.users(), s.cloud())

		// This is what remains if a role is granted on a resource while that is being deleted.
		s.storeMany(1, func(c *change, id string) {
			c.add(BindingAt{Resource{"compute.disk", id}, Binding{RoleID: role.ID, Subject: Subject{System, AllUsers}}}.tuple())
		})

		gone = append(gone, role.ID, bob.ID, account.ID, group.ID, staff.ID, eve.ID, cloud.ID)
		records = append(records, userKey(bob.ID), accountKey(account.ID), groupKey(group.ID), federationKey(staff.ID),
			userKey(eve.ID), roleKey(role.ID), cloudKey(cloud.ID),
			nameKey(s.organization(), GroupKind, "crew"), nameKey(s.organization(), RoleKind, "mine"), nameKey(s.organization(), CloudKind, "second"))
	})
	s.done(s.Register(t.Context(), s.owner, Resource{"compute.instance", "vm"}, Resource{FolderKind, made.FolderID}, RunsAs{}))

	op := s.done(s.DeleteOrganization(t.Context(), s.owner, made.OrganizationID, 1))
	if left := s.traces(append(gone, "vm")...); len(left) > 0 {
		t.Errorf("still stored: %v, want nothing", left)
	}

	v := s.now()
	for _, key := range records {
		if _, found := v.Record(key); found {
			t.Errorf("the record %s still exists, want it deleted", key)
		}
	}
	if count, _ := numberAt(v, organizationCountKey); count != 1 {
		t.Errorf("got %d organizations, want 1", count)
	}

	if !slices.ContainsFunc(s.operationsOn(s.organization()), func(o *Operation) bool { return o.ID == op.ID }) {
		t.Error("operators do not see the deletion")
	}
	if u, err := s.User(t.Context(), s.as(ann), ann.ID); err != nil || !slices.Equal(u.Organizations, []string{s.OrganizationID}) ||
		!s.can(ann, "compute.instances.get", s.folder()) {
		t.Error(u, err)
	}
	s.newUser("bob") // the name can be used again
}

func TestDeleteOrganization_WaitsAndCanBeCanceled(t *testing.T) {
	s := newTestIAM(t)
	made, owner := s.newOrganization("globex")
	staff := s.newAccount("second-operator", s.folder())
	s.give(OrganizationOwner, staff, s.organization())

	id, in := made.OrganizationID, Resource{OrganizationKind, made.OrganizationID}
	op, err := s.DeleteOrganization(t.Context(), s.owner, id, 0)
	if err != nil || op.Done || op.DeleteAfter != s.clock.Load()+int64(24*time.Hour) {
		t.Fatal(op, err)
	}
	if o, err := s.Organization(t.Context(), owner, id); err != nil || o.Status != PendingDeletion || o.DeleteAfter != op.DeleteAfter {
		t.Error(o, err)
	}

	ctx := t.Context()
	for what, create := range map[string]func() (*Operation, error){
		"cloud":   func() (*Operation, error) { return s.CreateCloud(ctx, owner, id, About{Name: "x"}) },
		"folder":  func() (*Operation, error) { return s.CreateFolder(ctx, owner, made.CloudID, About{Name: "x"}) },
		"account": func() (*Operation, error) { return s.CreateAccount(ctx, owner, made.FolderID, About{Name: "x"}, 0) },
		"group":   func() (*Operation, error) { return s.CreateGroup(ctx, owner, id, About{Name: "x"}) },
		"user":    func() (*Operation, error) { return s.AddUser(ctx, owner, id, User{Type: UserAccount, Login: "x"}) },
		"federation": func() (*Operation, error) {
			return s.CreateFederation(ctx, owner, Federation{OrganizationID: id, About: About{Name: "x"}})
		},
		"role": func() (*Operation, error) {
			return s.CreateRole(ctx, owner, id, "x", "", []string{"compute.instances.get"})
		},
		"resource": func() (*Operation, error) {
			return s.Register(ctx, s.owner, Resource{"compute.instance", "x"}, Resource{FolderKind, made.FolderID}, RunsAs{})
		},
		"key": func() (*Operation, error) { return nil, second(s.AddKey(ctx, owner, "", "", otherKeys().public)) },
	} {
		if _, err := create(); reason(err) != "RESOURCE_BEING_DELETED" {
			t.Errorf("%s: got %v, want RESOURCE_BEING_DELETED", what, err)
		}
	}

	_, err = s.CancelOperation(ctx, owner, op.ID)
	s.rejects("PERMISSION_DENIED", err)
	if op, err = s.CancelOperation(ctx, s.as(staff), op.ID); err != nil || !op.Canceled {
		t.Fatal(op, err)
	}
	s.done(s.CreateGroup(ctx, owner, id, About{Name: "x"}))
	s.pass(25 * time.Hour)
	if !resourceExists(s.now(), in) {
		t.Error("the organization is gone")
	}

	s.renew()
	if _, err = s.DeleteOrganization(ctx, s.owner, id, 0); err != nil {
		t.Fatal(err)
	}
	s.pass(25 * time.Hour)
	if resourceExists(s.now(), in) {
		t.Error("the organization is still there")
	}
}

func TestDeleteOrganization_IsForOperatorsAndNotForTheFirst(t *testing.T) {
	s := newTestIAM(t)
	made, owner := s.newOrganization("globex")
	for id, want := range map[string]string{s.OrganizationID: "INVALID_STATE/first_organization", "none": "RESOURCE_NOT_FOUND"} {
		_, err := s.DeleteOrganization(t.Context(), s.owner, id, 1)
		s.rejects(want, err)
	}
	for _, id := range []string{s.OrganizationID, made.OrganizationID} {
		_, err := s.DeleteOrganization(t.Context(), owner, id, 1)
		s.rejects("PERMISSION_DENIED", err)
	}
}
