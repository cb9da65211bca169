package iamload

import (
	"math/rand/v2"

	"github.com/pemba-authz/pemba/tuple"
)

// A binding grants a role on a resource to a subject. It also names one resource and one user that
// it affects, from which Question builds a check that the binding allows.
type binding struct {
	on   tuple.Object
	role *role
	to   tuple.Subject

	organization int // index of the organization
	at           int // index of a resource that the binding affects
	user         int // index, within the organization, of a user whom the binding affects
}

// binding generates the n-th access binding.
func (l *Load) binding(n int) binding {
	random := l.plan.randomFor('b', n)
	b := binding{at: random.IntN(l.plan.Resources)}
	folder := l.folderOf(b.at)
	b.organization = l.organizationOf(folder)
	b.on = l.scopeOf(random, b.at)
	kind := l.kindOf(b.at).ID
	// Try a few times to draw a role that may be granted on this kind of resource.
	for range 8 {
		b.role = l.drawRole(random)
		if b.role.allowedOn(kind) {
			break
		}
	}
	b.user = random.IntN(l.usersEach())
	b.to = l.user(b.organization, b.user)
	switch {
	case random.IntN(groupEvery) == 0:
		g := random.IntN(l.groupsEach())
		members := l.members(b.organization, g)
		b.user = members[random.IntN(len(members))]
		b.to = tuple.Subject{Type: groupType, ID: l.group(b.organization, g).ID, Relation: "member"}
	case random.IntN(systemEvery) == 0 && b.on == l.resource(b.at):
		// Realistic policies grant roles to system groups only on single resources, not on folders.
		groups := systemGroups(l.organization(b.organization))
		b.to = groups[1+random.IntN(2)]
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
