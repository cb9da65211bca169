package iam

import (
	"slices"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/test/harness"
)

func TestExplainAccess_SuggestsRolesToCallersWhoMayListBindings(t *testing.T) {
	s := newTestIAM(t)
	const start = "compute.instances.start"
	ann, auditor := s.newUser("ann"), s.newUser("auditor")
	s.give("resource-manager.auditor", auditor, s.folder())
	custom := s.done(s.CreateRole(t.Context(), s.owner, s.OrganizationID, "starter", "", []string{start, "kms.symmetricKeys.get"})).Role.ID
	for _, c := range []struct {
		call       *Call
		permission string
		want       []string
	}{
		{s.owner, start, []string{custom, "compute.operator"}},
		{s.as(auditor), start, []string{"compute.operator"}},
		{s.as(ann), start, nil},
		{s.owner, "resource-manager.clouds.delete", []string{CloudOwner + " on the cloud"}},
	} {
		var got []string
		for _, r := range harness.Must(s.ExplainAccess(t.Context(), c.call, ann, c.permission, s.folder())).SuggestedRoles {
			got = append(got, r.Role.ID+map[Resource]string{s.cloud(): " on the cloud", s.organization(): " on the organization"}[r.On])
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: got %v, want %v", c.permission, got, c.want)
		}
	}
}

func TestExplainPastDecision_UsesTheRevisionAndTimeOfTheDecision(t *testing.T) {
	s := newTestIAM(t)
	ann := s.newUser("ann")
	decide := func() PastDecision {
		path := []Resource{{"compute.disk", "unregistered"}, s.folder()}
		return PastDecision{Subject: ann, Action: Action{"compute.disks.get", path}, Token: s.now().Token, Time: s.now().Time}
	}
	before := decide()
	s.giveFor(time.Minute, "viewer", ann, s.folder())
	during := decide()
	s.pass(time.Minute)
	after := decide()
	s.give("editor", ann, s.folder())
	for i, d := range []PastDecision{before, during, after} {
		got, want := harness.Must(s.ExplainPastDecision(t.Context(), s.owner, d)), i == 1
		if got.Allowed != want || len(got.SuggestedRoles) == 0 != want || got.Path[0] != s.folder() {
			t.Errorf("decision %d: got %+v, want allowed: %v, and otherwise suggested roles", i, got, want)
		}
	}
}
