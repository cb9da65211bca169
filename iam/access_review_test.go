package iam

import (
	"strings"
	"testing"
)

// exposures returns the descriptions of the exposed accounts, one on each line after the account's name.
func (ti *testIAM) exposures() string {
	ti.t.Helper()
	findings, _, err := ti.Review(ti.t.Context(), ti.owner, ReviewQuery{OrganizationID: ti.OrganizationID})
	if err != nil {
		ti.t.Fatal(err)
	}
	var lines []string
	for _, f := range findings {
		if f.Kind == CrossFolderAccount {
			lines = append(lines, f.Path[0].Name+": "+f.Description)
		}
	}
	return strings.Join(lines, "\n")
}

func TestReview_FollowsChainsOfAccounts(t *testing.T) {
	s := newTestIAM(t)
	home := s.newFolder("home")
	target, helper := s.newAccount("target", home), s.newAccount("helper", home, "editor")
	s.give("admin", target, s.organization())
	s.give("iam.serviceAccounts.keyAdmin", s.newUser("ann"), accountResource(helper))
	s.give("viewer", s.newUser("ben"), accountResource(helper))
	got := s.exposures()
	if !strings.HasPrefix(got, "target: ") || !strings.Contains(got, "userAccount:ann") || strings.Contains(got, "userAccount:ben") {
		t.Errorf("got %q, want ann but not ben among those who can act as target", got)
	}
}

// An editor cannot create a key for an owner, but can change an instance that runs as one.
func TestReview_ReportsAnOwnerAccountUsedByAResource(t *testing.T) {
	s := newTestIAM(t)
	if got := s.exposures(); got != "" {
		t.Errorf("got %q, want nothing", got)
	}
	s.done(s.Register(t.Context(), s.owner, Resource{"compute.instance", "vm"}, s.folder(), RunsAs{AccountID: s.AccountID}))
	if got := s.exposures(); !strings.Contains(got, OrganizationOwner) || !strings.Contains(got, "a resource that runs as it") {
		t.Errorf("got %q, want the owner's role and the resource", got)
	}
}
