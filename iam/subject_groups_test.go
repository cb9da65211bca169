package iam

import (
	"fmt"
	"testing"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/test/harness"
)

func groupNames(groups []*Group, err error) string {
	if err != nil {
		return reason(err)
	}
	var names []string
	for _, g := range groups {
		names = append(names, g.Name)
	}
	return fmt.Sprint(names)
}

func TestTwoOrganizations_EachHasItsOwnGroupsOfAUser(t *testing.T) {
	w, ctx := newTwoCompanies(t), t.Context()
	ann := w.hire(w.a, "ann@employer.test")
	w.hire(w.b, "ann@evil.test")
	for name, c := range map[string]company{"staff": w.a, "admins": w.a, "evil": w.b} {
		g := w.done(w.CreateGroup(ctx, c.owner, c.OrganizationID, About{Name: name})).Group
		w.done(w.UpdateGroupMembers(ctx, c.owner, g.ID, []MemberDelta{{Member: ann}}))
	}
	self := &Call{Token: w.signIn("ann").Token}
	authenticate := func(organizationID, want string) {
		t.Helper()
		_, groups, err := w.AuthenticateIn(ctx, organizationID, self.Token, nil, authz.Consistency{})
		if got := groupNames(groups, err); got != want {
			t.Errorf("AuthenticateIn: got %s, want %s", got, want)
		}
	}
	list := func(call *Call, organizationID, want string) {
		t.Helper()
		groups, _, err := w.SubjectGroups(ctx, call, ann.ID, organizationID, GroupFilter{Matches: func(*Group) bool { return true }}, Page{})
		if got := groupNames(groups, err); got != want {
			t.Errorf("SubjectGroups: got %s, want %s", got, want)
		}
	}
	authenticate(w.a.OrganizationID, "[admins staff]")
	authenticate(w.b.OrganizationID, "[evil]")
	authenticate(w.organization().ID, "[]")
	authenticate("missing", "RESOURCE_NOT_FOUND")
	list(self, w.a.OrganizationID, "[admins staff]")
	list(self, "", "INVALID_FIELD")
	list(w.b.owner, "", "[evil]")
	list(w.b.owner, w.a.OrganizationID, "PERMISSION_DENIED")
	list(w.owner, "", "PERMISSION_DENIED")

	w.done(w.RevokeLogins(ctx, w.b.owner, LoginFilter{UserID: ann.ID}))
	authenticate(w.b.OrganizationID, "IAM_TOKEN_REVOKED/login")
	authenticate(w.a.OrganizationID, "[admins staff]")
	list(self, w.b.OrganizationID, "IAM_TOKEN_REVOKED/login")
	list(self, "", "[admins staff]")
}

func TestAuthenticateIn_ReturnsAllGroupsOrAnError(t *testing.T) {
	w := newSampleOrg(t, false)
	member := w.addAccount("member", w.folder)
	for i := range maxCallerGroups + 1 {
		w.addGroup(fmt.Sprint("g", i), w.org, member)
		if i%200 == 0 {
			w.commit(false)
		}
	}
	w.commit(false)
	_, _, err := w.AuthenticateIn(t.Context(), w.org.ID, w.as(member).Token, nil, authz.Consistency{})
	w.rejected(err, "LIMIT_EXCEEDED/groups")

	// This is the state of a group whose deletion has not finished.
	c := w.systemChange(t.Context(), harness.Must(w.view(t.Context(), authz.Consistency{})))
	c.drop(groupKey("g0"))
	harness.Must(w.tenant.Commit(t.Context(), maintenanceCaller, c.write))
	_, groups, err := w.AuthenticateIn(t.Context(), w.org.ID, w.as(member).Token, nil, authz.Consistency{})
	if len(groups) != maxCallerGroups || err != nil {
		t.Errorf("got %d groups and %v, want %d", len(groups), err, maxCallerGroups)
	}
}
