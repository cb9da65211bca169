package catalog

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// serviceNamed returns a service with the kind NAME.page and the role NAME.reader.
func serviceNamed(name string) Service {
	return Service{
		Name:  name,
		Kinds: map[string]ServiceKind{name + ".page": {Actions: map[string]string{"read": "viewer", "publish": "none", "delete": "admin"}}},
		Roles: map[string]ServiceRole{name + ".reader": {Permissions: []string{name + ".pages.read"}}},
	}
}

func parsed(t *testing.T, source []byte) *Catalog {
	t.Helper()
	c, err := Parse(source)
	if err != nil {
		t.Fatal(err)
	}
	return c
}

func withService(t *testing.T, c *Catalog, s Service) *Catalog {
	t.Helper()
	next, err := c.WithService(s)
	if err != nil {
		t.Fatal(err)
	}
	return next
}

// rolesWith returns the IDs of the roles that grant a permission, separated by spaces.
func rolesWith(c *Catalog, permission string) string {
	var ids []string
	for _, r := range c.Roles() {
		if r.Has(permission) {
			ids = append(ids, r.ID)
		}
	}
	return strings.Join(ids, " ")
}

func TestWithService_GrantsOnlyWhatIsDeclared(t *testing.T) {
	c := withService(t, Shipped(), serviceNamed("my-notes"))
	const owners = organizationOwner + " resource-manager.clouds.owner"
	for action, want := range map[string]string{
		"get":                  "admin auditor editor " + owners + " viewer",
		"read":                 "admin editor my-notes.reader " + owners + " viewer",
		"update":               "admin editor " + owners,
		"use":                  "admin editor " + owners,
		"delete":               "admin " + owners,
		"publish":              organizationOwner,
		"updateAccessBindings": "admin iam.admin organization-manager.admin " + organizationOwner + " resource-manager.admin resource-manager.clouds.owner",
	} {
		permission := "my-notes.pages." + action
		if got := rolesWith(c, permission); got != want {
			t.Errorf("%s: got the roles %q, want %q", permission, got, want)
		}
		if got := c.ScopesWith(permission); !slices.Equal(got, []string{servicesScope}) {
			t.Errorf("%s: got the scopes %q, want only %s", permission, got, servicesScope)
		}
	}
	for _, before := range Shipped().Roles() {
		after, _ := c.Role(before.ID)
		shipped := slices.DeleteFunc(slices.Clone(after.Permissions), c.isDeclared)
		if !slices.Equal(shipped, before.Permissions) || !slices.Equal(after.Kinds, before.Kinds) {
			t.Errorf("the shipped role %s has changed", before.ID)
		}
	}
	if got := withService(t, c, Service{Name: "my-notes"}); string(got.Source()) != string(ShippedSource()) {
		t.Error("removing the service does not restore the shipped catalog")
	}
}

func TestWithService_Rejects(t *testing.T) {
	c := withService(t, parsed(t, Minimal.Source()), serviceNamed("other"))

	kind := func(id string, k ServiceKind) Service {
		s := serviceNamed("notes")
		s.Kinds[id] = k
		return s
	}
	action := func(name, role string) Service {
		return kind("notes.book", ServiceKind{Actions: map[string]string{name: role}})
	}
	role := func(id string, r ServiceRole) Service {
		s := serviceNamed("notes")
		s.Roles[id] = r
		return s
	}

	manyActions := map[string]string{}
	for i := range maxServicePermissions {
		manyActions[fmt.Sprint("a", i)] = "none"
	}
	manyRoles := serviceNamed("notes")
	for i := range maxServiceRoles {
		manyRoles.Roles[fmt.Sprint("notes.r", i)] = ServiceRole{}
	}

	for _, test := range []struct {
		service Service
		want    string
	}{
		{serviceNamed("iam"), "iam: the shipped catalog has this name"},
		{serviceNamed("viewer"), "viewer: the shipped catalog has this name"},
		{serviceNamed(""), "cannot be the name of a service"},
		{serviceNamed("r"), "cannot be the name of a service"},
		{serviceNamed("iAM"), "cannot be the name of a service"},
		{serviceNamed("iam.x"), "cannot be the name of a service"},
		// The schema writes "-" as "_", so these names would collide there.
		{serviceNamed("resource_manager"), "cannot be the name of a service"},
		{action("a_b", "none"), "cannot be an action"},
		{role("notes.a_b", ServiceRole{}), "is not a role ID"},
		{kind("notes.book", ServiceKind{Plural: "a_b"}), "is not a permission"},

		{Service{Name: "notes", Roles: map[string]ServiceRole{"notes.reader": {}}}, "needs at least one kind"},
		{kind("iam.thing", ServiceKind{}), "iam.thing: write a kind of this service as notes.NAME"},
		{kind("notes.book", ServiceKind{Plural: "pages"}), "duplicate permission"},
		{kind("notes.book", ServiceKind{Parents: []string{"iam.serviceAccount"}}), "cannot be a parent"},
		{kind("notes.book", ServiceKind{Parents: []string{"other.page"}}), "cannot be a parent"},
		{action("updateAccessBindings", "editor"), "only admin grants roles"},
		{action("read write", "viewer"), "cannot be an action"},
		{action("read", "iam.viewer"), "use auditor, viewer, editor, admin or none"},
		{role("viewer", ServiceRole{}), "viewer: write a role of this service as notes.NAME"},
		{role("other.reader", ServiceRole{}), "write a role of this service"},
		{role("notes.pages.read", ServiceRole{}), "is a permission"},
		{role("notes.x", ServiceRole{Includes: []string{"admin"}}), "is not a role of this service"},
		{role("notes.x", ServiceRole{Includes: []string{"notes.x"}}), "includes it in turn"},
		{role("notes.x", ServiceRole{Permissions: []string{"iam.keys.create"}}), "is not a permission of this service"},
		{role("notes.x", ServiceRole{Permissions: []string{"notes.pages.read iam.keys.create"}}), "is not a permission of this service"},
		{role("notes.x", ServiceRole{Permissions: []string{"@admin"}}), "is not a permission of this service"},
		{role("notes.x", ServiceRole{Permissions: []string{"other.pages.read"}}), "is not a permission of this service"},
		{role("notes.x", ServiceRole{Description: "x\n[grants]"}), "on one line"},
		{kind("notes.book", ServiceKind{Actions: manyActions}), "at most 1000 permissions"},
		{manyRoles, "at most 100 roles"},
		{role("notes.x", ServiceRole{Description: strings.Repeat("x", maxDeclaredBytes)}), "bytes of declarations"},
	} {
		_, err := c.WithService(test.service)
		if !errors.As(err, new(*ServiceError)) || !strings.Contains(err.Error(), test.want) {
			t.Errorf("got the error %v, want a ServiceError with %q", err, test.want)
		}
	}
}

// The limits on all declared services together reserve capacity for updates of the built-in catalog.
func TestWithService_LimitsAllServicesTogether(t *testing.T) {
	for want, grow := range map[string]func(s Service, i int){
		"10000 permissions": func(s Service, i int) { s.Kinds[fmt.Sprint(s.Name, ".kind", i)] = ServiceKind{} },
		"2000 roles":        func(s Service, i int) { s.Roles[fmt.Sprint(s.Name, ".role", i)] = ServiceRole{} },
	} {
		services := map[string]Service{}
		for n := range 21 {
			s := serviceNamed(fmt.Sprint("s", n))
			for i := range 99 {
				grow(s, i)
			}
			services[s.Name] = s
		}
		// Parse accepts more than WithService does.
		c := parsed(t, slices.Concat(Minimal.Source(), sectionOf(services)))
		_, err := c.WithService(serviceNamed("last"))
		if err == nil || !strings.Contains(err.Error(), "all services together can have at most "+want) {
			t.Errorf("got the error %v, want the limit of %s", err, want)
		}
	}
}

func TestMinimal_HasTheIAMsOwnServicesUnchanged(t *testing.T) {
	c := parsed(t, Minimal.Source())
	isLeftOut := func(id string) bool { return !slices.Contains(minimalServices, serviceOf(id)) }
	if diff := cmp.Diff(slices.DeleteFunc(slices.Clone(Shipped().Permissions()), isLeftOut), c.Permissions()); diff != "" {
		t.Errorf("permissions (-want +got):\n%s", diff)
	}
	for _, full := range Shipped().Roles() {
		r, exists := c.Role(full.ID)
		if exists == isLeftOut(full.ID) || (exists && !slices.Equal(r.Permissions, slices.DeleteFunc(slices.Clone(full.Permissions), isLeftOut))) {
			t.Errorf("role %s: got %+v, want the shipped role without the other services, or none if it belongs to one", full.ID, r)
		}
	}
	next, err := withService(t, c, serviceNamed("billing")).Update(InUse{})
	if err != nil {
		t.Fatal(err)
	}
	if !next.HasPermission("billing.pages.read") || next.HasPermission("compute.instances.get") {
		t.Error("the update has lost the declared service, or has added the other shipped services")
	}
}

// An update may add built-in services whose names are already taken by declared services. The declared
// services must keep their meaning, even though other built-in roles and scopes refer to the same names.
func TestUpdate_NeverChangesADeclaredName(t *testing.T) {
	names := []string{"compute", "load-balancer", "monitoring", "support", "vpc"}
	taken := map[string]Service{}
	for _, name := range names {
		taken[name] = Service{}
	}
	old := parsed(t, Full.sourceWithout(taken))
	for _, name := range names {
		old = withService(t, old, Service{
			Name:  name,
			Kinds: map[string]ServiceKind{name + ".instance": {}, name + ".network": {}, name + ".ticket": {}},
			Roles: map[string]ServiceRole{name + ".user": {Permissions: []string{name + ".tickets.delete"}}},
		})
	}
	next, err := old.Update(InUse{Kinds: []string{"vpc.network"}, Roles: []string{"vpc.user"}, Permissions: []string{"vpc.networks.use"}})
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(old.Services(), next.Services()); diff != "" {
		t.Errorf("services (-want +got):\n%s", diff)
	}
	if _, exists := next.Role("compute.editor"); exists || next.HasPermission("compute.disks.get") {
		t.Error("the update has added shipped names to the declared service compute")
	}
	const editors = "admin editor " + organizationOwner + " resource-manager.clouds.owner"
	for _, permission := range []string{"vpc.networks.use", "compute.instances.update", "support.tickets.create", "monitoring.tickets.use"} {
		if got := rolesWith(next, permission); got != editors {
			t.Errorf("%s: got the roles %q, want %q", permission, got, editors)
		}
		if got := next.ScopesWith(permission); !slices.Equal(got, []string{servicesScope}) {
			t.Errorf("%s: got the scopes %q, want only %s", permission, got, servicesScope)
		}
	}
}

// A cluster may have declared a service under the name of any built-in service. The update must succeed
// without that built-in service.
func TestUpdate_CanLeaveOutEachShippedService(t *testing.T) {
	if testing.Short() {
		t.Skip("parses the catalog once for each service")
	}
	names := map[string]bool{}
	for _, role := range Shipped().Roles() {
		names[serviceOf(role.ID)] = true
	}
	for _, permission := range Shipped().Permissions() {
		names[serviceOf(permission)] = true
	}
	for name := range names {
		if slices.Contains(minimalServices, name) {
			continue
		}
		declared := map[string]Service{name: {Name: name, Kinds: map[string]ServiceKind{name + ".thing": {}}}}
		if _, err := Parse(slices.Concat(Full.sourceWithout(declared), sectionOf(declared))); err != nil {
			t.Errorf("with the declared service %s: %v", name, err)
		}
	}
}

// A built-in selector that spans all services also selects permissions of declared services. It must select
// at least one permission in every edition, or else an update fails.
func TestShipped_HasNoOtherSelectorsOverAllServices(t *testing.T) {
	rows, err := splitSections(ShippedSource())
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, section := range []string{"grants", scopesSection} {
		for _, r := range rows[section] {
			for _, word := range r.list(len(r.fields) - 1) {
				if (word[0] == '*' || word[0] == '@') && !strings.HasSuffix(word, "AccessBindings") {
					got = append(got, r.fields[0]+" "+word)
				}
			}
		}
	}
	want := []string{"auditor @audit", "viewer @read", "editor @edit", "admin @admin", organizationOwner + " @admin", servicesScope + " *.*.*"}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("selectors (-want +got):\n%s", diff)
	}
}
