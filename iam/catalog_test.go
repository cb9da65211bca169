package iam

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/iam/catalog"
	"github.com/pemba-authz/pemba/test/harness"
)

// without returns the shipped catalog without lines that have one of the prefixes.
func without(prefixes ...string) []byte {
	var out []string
	for line := range strings.SplitSeq(string(catalog.ShippedSource()), "\n") {
		keep := true
		for _, p := range prefixes {
			keep = keep && !strings.HasPrefix(line, p)
		}
		if keep {
			out = append(out, line)
		}
	}
	return []byte(strings.Join(out, "\n"))
}

// newMinimalIAM returns an IAM with the minimal catalog, which compiles much faster than the full one.
func newMinimalIAM(t *testing.T) *testIAM {
	t.Helper()
	s := newEmptyIAM(t)
	var err error
	s.Initialized, err = s.Initialize(t.Context(), authz.Caller{Name: "test"}, InitializeRequest{PublicPEM: rootKeys().public, Minimal: true})
	harness.NoError(t, err)
	s.renew()
	return s
}

// serviceNamed returns a service with the kinds NAME.book and NAME.page, and the role NAME.reader.
func serviceNamed(name string, version int64) catalog.Service {
	return catalog.Service{
		Name: name, Version: version,
		Kinds: map[string]catalog.ServiceKind{
			name + ".book": {},
			name + ".page": {Parents: []string{name + ".book"}, Actions: map[string]string{"read": "viewer", "publish": "none"}},
		},
		Roles: map[string]catalog.ServiceRole{name + ".reader": {Permissions: []string{name + ".pages.read"}}},
	}
}

func TestSetService_ProtectsItsResources(t *testing.T) {
	s := newMinimalIAM(t)
	s.done(s.SetService(t.Context(), s.owner, serviceNamed("billing", 0)))
	book := Resource{"billing.book", "b"}
	page := Resource{"billing.page", "p"}
	s.done(s.Register(t.Context(), s.owner, book, s.folder(), RunsAs{}))
	s.done(s.Register(t.Context(), s.owner, page, book, RunsAs{}))
	ann := s.newUser("ann")
	s.give("billing.reader", ann, book)
	admin := s.newAccount("admin", s.folder(), "admin")
	for _, c := range []struct {
		who    Subject
		action string
		want   bool
	}{{ann, "read", true}, {ann, "get", false}, {admin, "read", true}, {admin, "publish", false}, {s.root(), "publish", true}} {
		if got := s.can(c.who, "billing.pages."+c.action, page); got != c.want {
			t.Errorf("%s, %s: got %v, want %v", c.who, c.action, got, c.want)
		}
	}
}

// The permission is checked before the declaration, so that other callers cannot make a node parse a catalog.
func TestSetService_IsForOperatorsOnly(t *testing.T) {
	s := newMinimalIAM(t)
	admin := s.newAccount("admin", s.folder())
	s.give("admin", admin, s.organization())
	_, err := s.SetService(t.Context(), &Call{}, serviceNamed("iam", 0))
	s.rejects("MISSING_IAM_TOKEN", err)
	_, err = s.SetService(t.Context(), s.as(admin), serviceNamed("iam", 0))
	s.rejects("PERMISSION_DENIED", err)
	_, err = s.SetService(t.Context(), s.owner, serviceNamed("iam", 0))
	s.rejects("INVALID_FIELD", err)
	_, err = s.SetService(t.Context(), s.owner, catalog.Service{Name: "iam"})
	s.rejects("INVALID_FIELD", err)
}

func TestSetService_KeepsWhatIsInUse(t *testing.T) {
	s := newMinimalIAM(t)
	ctx := t.Context()
	s.done(s.SetService(ctx, s.owner, serviceNamed("notes", 0)))
	book := Resource{"notes.book", "b"}
	ann := s.newUser("ann")
	s.done(s.Register(ctx, s.owner, book, s.folder(), RunsAs{}))
	s.give("notes.reader", ann, s.folder())
	custom := s.done(s.CreateRole(ctx, s.owner, s.OrganizationID, "mine", "", []string{"notes.pages.publish"})).Role
	s.done(s.AddRegistrar(ctx, s.owner, Registrar{"notes", s.AccountID}))
	remove := func() (*Operation, error) {
		return s.SetService(ctx, s.owner, catalog.Service{Name: "notes", Version: 1})
	}

	_, err := remove()
	s.rejects("RESOURCE_IN_USE/kind", err)
	s.done(s.Unregister(ctx, s.owner, book))
	_, err = remove()
	s.rejects("RESOURCE_IN_USE/role", err)
	s.done(s.UpdateBindings(ctx, s.owner, s.folder(), []BindingDelta{minus("notes.reader", ann)}))
	_, err = remove()
	s.rejects("RESOURCE_IN_USE/permission", err)
	s.done(s.DeleteRole(ctx, s.owner, custom.ID))
	s.done(remove())

	_, err = s.Register(ctx, s.owner, book, s.folder(), RunsAs{})
	s.rejects("INVALID_FIELD", err)
	if got, err := s.Registrars(ctx, s.owner); err != nil || len(got) > 0 {
		t.Errorf("got the registrars %v and the error %v, want none", got, err)
	}
}

// A removal must not be committed if the service has come into use since the removal was evaluated.
func TestSetService_LosesARaceWithAUse(t *testing.T) {
	s := newMinimalIAM(t)
	ctx := t.Context()
	for name, use := range map[string]func(){
		"registered": func() { s.done(s.Register(ctx, s.owner, Resource{"registered.book", "b"}, s.folder(), RunsAs{})) },
		"granted":    func() { s.give("granted.reader", s.root(), s.folder()) },
		"combined": func() {
			s.done(s.CreateRole(ctx, s.owner, s.OrganizationID, "mine", "", []string{"combined.pages.read"}))
		},
	} {
		s.done(s.SetService(ctx, s.owner, serviceNamed(name, 0)))
		c := s.systemChange(ctx, s.now())
		current, err := s.catalogAt(c.view)
		harness.NoError(t, err)
		next, err := current.WithService(catalog.Service{Name: name})
		harness.NoError(t, err)
		harness.NoError(t, c.replaceCatalog(current, next))
		use()
		if _, err := c.commit(maintenanceCaller); err == nil {
			t.Errorf("%s: the removal was committed, want a refusal", name)
		}
	}
}

func TestSetService_LosesNoConcurrentChange(t *testing.T) {
	s := newMinimalIAM(t)
	names := []string{"a", "b", "d", "e"}
	var wg sync.WaitGroup
	for _, name := range names {
		call := *s.owner
		wg.Go(func() {
			if _, err := s.SetService(t.Context(), &call, serviceNamed(name, 0)); err != nil {
				t.Errorf("service %s: %v", name, err)
			}
		})
	}
	wg.Wait()
	c, err := s.catalogAt(s.now())
	harness.NoError(t, err)
	if !slices.EqualFunc(c.Services(), names, func(got catalog.Service, want string) bool { return got.Name == want }) {
		t.Errorf("got the services %v, want %q", c.Services(), names)
	}

	// A change that is based on an old version succeeds only if it changes nothing.
	stale := serviceNamed("a", 0)
	s.done(s.SetService(t.Context(), s.owner, stale))
	stale.Roles = nil
	_, err = s.SetService(t.Context(), s.owner, stale)
	s.rejects("VERSION_CONFLICT/service", err)
}

// storeOlderCatalog stores an earlier version of the full catalog. It has the service "old", which the
// current version lacks, and only the minimal set of other services.
func (ti *testIAM) storeOlderCatalog() {
	ti.t.Helper()
	older := strings.NewReplacer(
		fmt.Sprintf("\n%d\t%s", catalog.Number, catalog.Minimal), fmt.Sprintf("\n1\t%s", catalog.Full),
		"\n[kinds]\n", "\n[kinds]\nold.thing\told.things\tresource-manager.folder\nold.unused\told.things\tresource-manager.folder\n",
		"\n[verbs]\n", "\n[verbs]\nold\tthings\tedit\tget list listOperations listAccessBindings create update delete use updateAccessBindings wash dry\n",
		"\n[roles]\n", "\n[roles]\nold.used\t-\t*\t-\tgranted to somebody\nold.unused\t-\t*\t-\tgranted to no one\n",
		"\n[grants]\n", "\n[grants]\nold.used\told.things.wash *.*.listAccessBindings\nold.unused\told.things.get\n",
	).Replace(string(catalog.Minimal.Source()))
	c := ti.systemChange(ti.t.Context(), ti.now())
	c.putBytes(catalogKey, zip([]byte(older)))
	c.write.WriteSchema = true
	if _, err := c.commit(maintenanceCaller); err != nil {
		ti.t.Fatal(err)
	}
}

func TestUpdateCatalog_WaitsForAllNodesAndKeepsWhatIsUsed(t *testing.T) {
	s := newMinimalIAM(t)
	s.storeOlderCatalog()
	ann := s.newUser("ann")
	thing := Resource{"old.thing", "t"}
	s.done(s.Register(t.Context(), s.owner, thing, s.folder(), RunsAs{}))
	s.give("old.used", ann, s.folder())
	s.done(s.CreateRole(t.Context(), s.owner, s.OrganizationID, "mine", "", []string{"old.things.dry"}))
	// The current version has a service of this name.
	s.done(s.SetService(t.Context(), s.owner, serviceNamed("storage", 0)))
	s.give("storage.reader", ann, s.folder())

	oldest := catalog.Number - 1
	s.Service = s.open(Config{Master: s.config.Master, OldestCatalog: func(context.Context) int { return oldest }})
	s.pass(0)
	now, err := s.catalogAt(s.now())
	harness.NoError(t, err)
	if now.Number() != 1 {
		t.Fatalf("got catalog number %d while a node has the older one, want 1", now.Number())
	}
	oldest = catalog.Number
	s.pass(0)
	now, err = s.catalogAt(s.now())
	harness.NoError(t, err)
	if now.Number() != catalog.Number {
		t.Fatalf("got catalog number %d, want %d", now.Number(), catalog.Number)
	}
	for id, want := range map[string]bool{
		"old.used": true, "old.thing": true, "old.things.dry": true, "old.unused": false,
		"compute.editor": true, "storage.page": true, "storage.bucket": false, "storage.editor": false,
	} {
		_, isRole := now.Role(id)
		_, isKind := now.Kind(id)
		if got := isRole || isKind || now.HasPermission(id); got != want {
			t.Errorf("the catalog has %s: got %v, want %v", id, got, want)
		}
	}
	if !s.can(ann, "old.things.wash", thing) || s.can(ann, "old.things.dry", thing) || !s.can(ann, "storage.pages.read", s.folder()) {
		t.Error("a granted role has changed")
	}
	s.give("viewer", ann, thing)
}
