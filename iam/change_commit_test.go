package iam

import (
	"fmt"
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/iam/credential"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/test/harness"
)

// addFolders creates folders with long descriptions in the current organization until that fails, or
// until it has created n. It returns the error.
func (ti *testIAM) addFolders(n int) error {
	for i := range n {
		about := About{Name: fmt.Sprint("filler-", i), Description: strings.Repeat("x", 250)}
		if _, err := ti.CreateFolder(ti.t.Context(), ti.owner, ti.CloudID, about); err != nil {
			return err
		}
	}
	return nil
}

func TestMemoryQuota_LimitsOneOrganizationButNotItsRevocations(t *testing.T) {
	s := newTestIAM(t)
	made, owner := s.newOrganization("other")
	other := Resource{OrganizationKind, made.OrganizationID}
	const limit = 30_000
	s.limit(other, memoryQuota.id, limit)
	first := s.usage(s.organization(), memoryQuota.id)
	s.within(made, owner, func() {
		robot := s.newAccount("robot", s.folder(), "viewer")
		e := s.rejection("QUOTA_EXCEEDED", s.addFolders(100))
		if !strings.Contains(e.Message, other.String()) || !strings.Contains(e.Message, "30000") {
			t.Errorf("got %q, want the organization and its limit", e.Message)
		}
		if got := s.usage(other, memoryQuota.id); got < limit*8/10 || got > limit {
			t.Errorf("got a usage of %d bytes, want a little less than %d", got, limit)
		}
		s.done(s.SuspendAccount(t.Context(), s.owner, robot.ID))
		s.done(s.DeleteAccount(t.Context(), s.owner, robot.ID))
	})
	if got := s.usage(s.organization(), memoryQuota.id); got != first {
		t.Errorf("the first organization has %d bytes, want %d as before", got, first)
	}
	if err := s.addFolders(20); err != nil {
		t.Errorf("the first organization: got %v, want success", err)
	}
}

func TestMemoryQuota_DefaultsToTheServersLimitExceptForOperators(t *testing.T) {
	s := newEmptyIAM(t)
	engine := authz.New(s.node, s.check, authz.Options{DefaultQuota: 64 << 10})
	s.Service = New(Config{Master: credential.NewMasterKey(), Log: harness.Discard, Service: engine})
	s.found()
	made, owner := s.newOrganization("other")
	s.within(made, owner, func() { s.rejects("QUOTA_EXCEEDED", s.addFolders(100)) })
	if err := s.addFolders(100); err != nil {
		t.Errorf("the first organization: got %v, want success", err)
	}
}

func TestDeleteOrganization_FreesItsMemory(t *testing.T) {
	s := newTestIAM(t)
	made, owner := s.newOrganization("other")
	s.within(made, owner, func() {
		if err := s.addFolders(30); err != nil {
			t.Fatal(err)
		}
	})
	before := s.tenant.OrganizationSize(made.OrganizationID)
	s.done(s.DeleteOrganization(t.Context(), s.owner, made.OrganizationID, s.clock.Load()))
	s.cleanOperations()
	if _, err := s.node.Propose(t.Context(), store.Command{Kind: store.KindHorizon, Horizon: s.node.Store().Revision()}); err != nil {
		t.Fatal(err)
	}
	// A small record remains, which makes maintenance look for late references to the deleted account.
	if after := s.tenant.OrganizationSize(made.OrganizationID); before < 30_000 || after > 1000 {
		t.Errorf("the size fell from %d to %d bytes, want from at least 30,000 to at most 1,000", before, after)
	}
}

// Any organization can add any user account without its consent.
func TestMemoryQuota_AFullOrganizationCannotBlockAUserAccount(t *testing.T) {
	w := newStaff(t, Federation{}, "")
	w.newUser("bob@example.com")
	w.done(w.SetProvider(t.Context(), w.owner, "", w.provider("email")))
	if err := w.addFolders(20); err != nil {
		t.Fatal(err)
	}
	made, owner := w.newOrganization("small")
	w.done(w.AddUser(t.Context(), owner, made.OrganizationID, User{Type: UserAccount, Login: "bob@example.com"}))
	signIn := func() error {
		_, err := w.Exchange(t.Context(), &Call{}, "", w.idToken(map[string]any{"email": "bob@example.com", "email_verified": true}))
		return err
	}
	w.limit(Resource{OrganizationKind, made.OrganizationID}, memoryQuota.id, 1000)
	if err := signIn(); err != nil {
		t.Errorf("with one full organization: got %v, want success", err)
	}
	w.limit(w.organization(), memoryQuota.id, 1000)
	if err := signIn(); err != nil {
		t.Errorf("with two full organizations: got %v, want success", err)
	}
}
