package iam

import (
	"context"
	"crypto/sha256"
	"fmt"
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/internal/iam/catalogue"
)

// olderCatalogue returns an earlier version of the built-in catalogue. It has two roles and one
// permission that the current version lacks.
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
		t.Fatalf("the catalogue was replaced while a node still has the older one (error: %v)", err)
	}
	oldest = catalogue.Number
	s.pass(0)
	source, err := s.Catalogue(t.Context(), s.owner)
	if err != nil {
		t.Fatal(err)
	}
	now, err := catalogue.Parse(source)
	if err != nil || now.Number() != catalogue.Number {
		t.Fatalf("got catalogue number %d, %v; want the current number", now.Number(), err)
	}
	_, used := now.Role("old.used")
	_, unused := now.Role("old.unused")
	if !used || unused || !now.HasPermission("old.things.use") {
		t.Errorf("granted role kept = %v, unused role kept = %v; want true and false, and the old permission kept", used, unused)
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
		t.Errorf("the operator's catalogue was replaced, want it unchanged (error: %v)", err)
	}
}

// A new version of the IAM may need permissions that an operator's own catalogue lacks.
// Maintenance adds them.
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
		t.Fatalf("the catalogue still has the permission that the test removed (error: %v)", err)
	}
	s.pass(0)
	if is, err := s.catalogueAt(s.now()); err != nil || !is.HasPermission(needed) || is.Number() != 0 {
		t.Errorf("want the operator's catalogue with the needed permission added (error: %v)", err)
	}
}
