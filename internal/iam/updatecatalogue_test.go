package iam

import (
	"context"
	"crypto/sha256"
	"fmt"
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/internal/iam/catalogue"
)

// olderCatalogue returns a built-in catalogue of an earlier version, with rows that the current
// one does not have: two roles, and a permission that none of them grants.
func olderCatalogue(t *testing.T) string {
	t.Helper()
	_, rows, _ := strings.Cut(string(catalogue.ShippedSource()), "\n[")
	rows = "[" + rows
	for section, more := range map[string]string{
		"verbs":  "old\tthings\tread\tget\nold\tthings\tedit\tuse\n",
		"roles":  "old.used\t-\t*\t-\tgranted to somebody\nold.unused\t-\t*\t-\tgranted to no one\n",
		"grants": "old.used\told.things.get\nold.unused\told.things.get\n",
	} {
		rows = strings.Replace(rows, "["+section+"]\n", "["+section+"]\n"+more, 1)
	}
	first, _, _ := strings.Cut(string(catalogue.ShippedSource()), "\n")
	return fmt.Sprintf("%s\n# shipped 1 %x\n%s", first, sha256.Sum256([]byte(rows)), rows)
}

func TestUpdateCatalogue_WaitsForAllNodesAndKeepsWhatIsUsed(t *testing.T) {
	s := newTestIAM(t)
	older := olderCatalogue(t)
	s.done(s.SetCatalogue(t.Context(), s.owner, []byte(older)))
	ann := s.newUser("ann")
	s.give("old.used", ann, s.folder())
	s.done(s.CreateRole(t.Context(), s.owner, s.OrganizationID, "mine", "", []string{"old.things.use"}))

	oldest := catalogue.Number - 1
	s.Service = s.open(Config{Master: s.config.Master, OldestCatalogue: func(context.Context) int { return oldest }})
	s.pass(0)
	if source, err := s.Catalogue(t.Context(), s.owner); err != nil || string(source) != older {
		t.Fatalf("replaced while a node has the older catalogue (%v)", err)
	}
	oldest = catalogue.Number
	s.pass(0)
	source, err := s.Catalogue(t.Context(), s.owner)
	if err != nil {
		t.Fatal(err)
	}
	now, err := catalogue.Parse(source)
	if err != nil || now.Number() != catalogue.Number {
		t.Fatalf("number %d, %v", now.Number(), err)
	}
	_, used := now.Role("old.used")
	_, unused := now.Role("old.unused")
	if !used || unused || !now.HasPermission("old.things.use") {
		t.Errorf("the granted role is there: %v, the other one: %v", used, unused)
	}
	if !s.can(ann, "old.things.get", s.folder()) || s.can(ann, "old.things.use", s.folder()) {
		t.Error("the granted role has changed")
	}
}

func TestUpdateCatalogue_LeavesAnOperatorsAlone(t *testing.T) {
	s := newTestIAM(t)
	own := without("# Roles: ")
	s.done(s.SetCatalogue(t.Context(), s.owner, own))
	s.pass(0)
	if source, err := s.Catalogue(t.Context(), s.owner); err != nil || string(source) != string(own) {
		t.Errorf("replaced (%v)", err)
	}
}

// A later version may need permissions that an operator's catalogue does not have.
func TestUpdateCatalogue_AddsWhatTheIAMNeeds(t *testing.T) {
	s := newTestIAM(t)
	const needed = "organization-manager.users.delete"
	older := strings.NewReplacer("users\tadmin\tcreate delete", "users\tadmin\tcreate", " "+needed, "").Replace(string(without("# Roles: ")))
	c := s.systemChange(t.Context(), s.now())
	c.putBytes(catalogueKey, zip([]byte(older)))
	c.write.WriteSchema = true
	if _, err := s.tenant.Commit(t.Context(), maintenanceCaller, c.write); err != nil {
		t.Fatal(err)
	}
	if was, err := s.catalogueAt(s.now()); err != nil || was.HasPermission(needed) {
		t.Fatalf("the test removes nothing (%v)", err)
	}
	s.pass(0)
	if is, err := s.catalogueAt(s.now()); err != nil || !is.HasPermission(needed) || is.Number() != 0 {
		t.Errorf("not completed (%v)", err)
	}
}
