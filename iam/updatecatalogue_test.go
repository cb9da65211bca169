package iam

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/iam/catalogue"
	"github.com/pemba-authz/pemba/test/harness"
)

// storeOlderCatalogue stores an earlier version of the full catalogue. It has the service "old", which the
// current version lacks, and only the minimal set of other services.
func (s *testIAM) storeOlderCatalogue() {
	s.t.Helper()
	older := strings.NewReplacer(
		fmt.Sprintf("\n%d\t%s", catalogue.Number, catalogue.Minimal), fmt.Sprintf("\n1\t%s", catalogue.Full),
		"\n[kinds]\n", "\n[kinds]\nold.thing\told.things\tresource-manager.folder\nold.unused\told.things\tresource-manager.folder\n",
		"\n[verbs]\n", "\n[verbs]\nold\tthings\tedit\tget list listOperations listAccessBindings create update delete use updateAccessBindings wash dry\n",
		"\n[roles]\n", "\n[roles]\nold.used\t-\t*\t-\tgranted to somebody\nold.unused\t-\t*\t-\tgranted to no one\n",
		"\n[grants]\n", "\n[grants]\nold.used\told.things.wash *.*.listAccessBindings\nold.unused\told.things.get\n",
	).Replace(string(catalogue.Minimal.Source()))
	c := s.systemChange(s.t.Context(), s.now())
	c.putBytes(catalogueKey, zip([]byte(older)))
	c.write.WriteSchema = true
	if _, err := c.commit(maintenanceCaller); err != nil {
		s.t.Fatal(err)
	}
}

func TestUpdateCatalogue_WaitsForAllNodesAndKeepsWhatIsUsed(t *testing.T) {
	s := newMinimalIAM(t)
	s.storeOlderCatalogue()
	ann := s.newUser("ann")
	thing := Resource{"old.thing", "t"}
	s.done(s.Register(t.Context(), s.owner, thing, s.folder(), RunsAs{}))
	s.give("old.used", ann, s.folder())
	s.done(s.CreateRole(t.Context(), s.owner, s.OrganizationID, "mine", "", []string{"old.things.dry"}))
	// The current version has a service of this name.
	s.done(s.SetService(t.Context(), s.owner, serviceNamed("storage", 0)))
	s.give("storage.reader", ann, s.folder())

	oldest := catalogue.Number - 1
	s.Service = s.open(Config{Master: s.config.Master, OldestCatalogue: func(context.Context) int { return oldest }})
	s.pass(0)
	now, err := s.catalogueAt(s.now())
	harness.NoError(t, err)
	if now.Number() != 1 {
		t.Fatalf("got catalogue number %d while a node has the older one, want 1", now.Number())
	}
	oldest = catalogue.Number
	s.pass(0)
	now, err = s.catalogueAt(s.now())
	harness.NoError(t, err)
	if now.Number() != catalogue.Number {
		t.Fatalf("got catalogue number %d, want %d", now.Number(), catalogue.Number)
	}
	for id, want := range map[string]bool{
		"old.used": true, "old.thing": true, "old.things.dry": true, "old.unused": false,
		"compute.editor": true, "storage.page": true, "storage.bucket": false, "storage.editor": false,
	} {
		_, isRole := now.Role(id)
		_, isKind := now.Kind(id)
		if got := isRole || isKind || now.HasPermission(id); got != want {
			t.Errorf("the catalogue has %s: got %v, want %v", id, got, want)
		}
	}
	if !s.can(ann, "old.things.wash", thing) || s.can(ann, "old.things.dry", thing) || !s.can(ann, "storage.pages.read", s.folder()) {
		t.Error("a granted role has changed")
	}
	s.give("viewer", ann, thing)
}
