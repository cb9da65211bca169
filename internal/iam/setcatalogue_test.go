package iam

import (
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/internal/iam/catalogue"
)

// without returns the shipped catalogue without lines that have one of the prefixes.
func without(prefixes ...string) []byte {
	var out []string
	for line := range strings.SplitSeq(string(catalogue.ShippedSource()), "\n") {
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

func TestSetCatalogue_ReplacesIt(t *testing.T) {
	s := newTestIAM(t)
	source, err := s.Catalogue(t.Context(), s.owner)
	if err != nil || string(source) != string(catalogue.ShippedSource()) {
		t.Fatal(len(source), err)
	}
	next := without("# Roles: ")
	s.done(s.SetCatalogue(t.Context(), s.owner, next))
	if source, err = s.Catalogue(t.Context(), s.owner); err != nil || string(source) != string(next) {
		t.Error(len(source), err)
	}
	s.newFolder("f")
}

func TestSetCatalogue_Refuses(t *testing.T) {
	s := newTestIAM(t)
	admin := s.newAccount("admin", s.folder())
	s.give("admin", admin, s.organization())
	_, err := s.SetCatalogue(t.Context(), s.as(admin), catalogue.ShippedSource())
	s.refuses("PERMISSION_DENIED", err)
	_, err = s.SetCatalogue(t.Context(), s.owner, []byte("nonsense"))
	s.refuses("INVALID_FIELD", err)
	_, err = s.SetCatalogue(t.Context(), s.owner, make([]byte, maxCatalogue+1))
	s.refuses("INVALID_FIELD", err)
}

func TestSetCatalogue_KeepsWhatIsGranted(t *testing.T) {
	s := newTestIAM(t)
	const role = "access-transparency.billingProvider"
	ann := s.newUser("ann")
	s.give(role, ann, s.organization())
	next := without(role + "\t")
	_, err := s.SetCatalogue(t.Context(), s.owner, next)
	s.refuses("SCHEMA_ORPHANS_TUPLES", err)
	s.done(s.UpdateBindings(t.Context(), s.owner, s.organization(), []BindingDelta{{Remove: true, Binding: Binding{RoleID: role, Subject: ann}}}))
	s.done(s.SetCatalogue(t.Context(), s.owner, next))
	_, err = s.UpdateBindings(t.Context(), s.owner, s.organization(), []BindingDelta{{Binding: Binding{RoleID: role, Subject: ann}}})
	s.refuses("ROLE_NOT_FOUND", err)
}

func TestSetCatalogue_KeepsPermissionsOfCustomRoles(t *testing.T) {
	s := newTestIAM(t)
	s.done(s.CreateRole(t.Context(), s.owner, s.OrganizationID, "mine", "", []string{"access-transparency.subscriptions.get"}))
	_, err := s.SetCatalogue(t.Context(), s.owner, without("access-transparency"))
	s.refuses("PERMISSION_IN_USE", err)
}

// Kinds, permissions and roles that package iam itself uses cannot be removed.
func TestSetCatalogue_KeepsWhatTheIAMNeeds(t *testing.T) {
	s := newTestIAM(t)
	for _, line := range []string{CloudOwner + "\t", "organization-manager.group\t", RoleKind + "\t"} {
		_, err := s.SetCatalogue(t.Context(), s.owner, without(line))
		s.refuses("INVALID_FIELD", err)
	}
}

// The permission is checked before the catalogue is parsed, so that unauthorized callers cannot
// make a node parse megabytes.
func TestSetCatalogue_IsReadForItsOperatorOnly(t *testing.T) {
	s := newTestIAM(t)
	_, err := s.SetCatalogue(t.Context(), &Call{}, []byte("nonsense"))
	s.refuses("NO_TOKEN", err)
	_, err = s.SetCatalogue(t.Context(), s.as(s.newAccount("editor", s.folder(), "editor")), []byte("nonsense"))
	s.refuses("PERMISSION_DENIED", err)
}
