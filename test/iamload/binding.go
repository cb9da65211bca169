package iamload

import (
	"math/rand/v2"

	"github.com/pemba-authz/pemba/tuple"
)

// A binding grants a role on a resource to a subject. It also names one resource and one user that
// it affects, from which Question builds a check that the binding allows.
type binding struct {
	scope   tuple.Object
	role    *role
	subject tuple.Subject

	organization int // index of the organization
	resource     int // index of a resource that the binding affects
	user         int // index, within the organization, of a user whom the binding affects
}

// binding generates the n-th access binding.
func (l *Load) binding(n int) binding {
	random := l.plan.randomFor('b', n)
	b := binding{resource: random.IntN(l.plan.Resources)}
	folder := l.folderOf(b.resource)
	b.organization = l.organizationOf(folder)
	b.scope = l.scopeOf(random, b.resource)
	kind := l.kindOf(b.resource).ID
	// Try a few times to draw a role that may be granted on this kind of resource.
	for range 8 {
		b.role = l.drawRole(random)
		if b.role.allowedOn(kind) {
			break
		}
	}
	b.user = random.IntN(l.usersPerOrganization())
	b.subject = l.user(b.organization, b.user)
	switch {
	case random.IntN(groupEvery) == 0:
		g := random.IntN(l.groupsPerOrganization())
		members := l.members(b.organization, g)
		b.user = members[random.IntN(len(members))]
		b.subject = tuple.Subject{Type: groupType, ID: l.group(b.organization, g).ID, Relation: "member"}
	case random.IntN(systemEvery) == 0 && b.scope == l.resource(b.resource):
		// Realistic policies grant roles to system groups only on single resources, not on folders.
		groups := systemGroups(l.organization(b.organization))
		b.subject = groups[1+random.IntN(2)]
	}
	return b
}

// scopeOf chooses where to put a binding that affects resource. That is usually the resource
// itself, sometimes its folder, and rarely its cloud or organization.
func (l *Load) scopeOf(random *rand.Rand, resource int) tuple.Object {
	folder := l.folderOf(resource)
	if random.IntN(aboveEvery) > 0 {
		return l.resource(resource)
	}
	switch n := random.IntN(100); {
	case n < 2:
		return l.organization(l.organizationOf(folder))
	case n < 15:
		return l.cloud(l.cloudOf(folder))
	}
	return l.folder(folder)
}
