package iamfile

import (
	"context"
	"slices"

	"github.com/pemba-authz/pemba/internal/iam"
)

// ownersOf returns the keys of the users and accounts that are owners of an organization or a
// cloud according to the plan so far. Groups do not count, as on the server.
func (p *planner) ownersOf(ctx context.Context, n *Node) map[string]bool {
	if known, ok := p.owners[n]; ok {
		return known
	}
	owners := map[string]bool{}
	p.owners[n] = owners
	for _, g := range p.bindingsOn(ctx, n) {
		if p.isOwner(g.Role) && g.Subject.Type != "group" {
			owners[g.Subject.key()] = true
		}
	}
	return owners
}

// grantOwners notes the owners that the plan adds.
func (p *planner) grantOwners(ctx context.Context, n *Node, grant []Grant) {
	for _, g := range grant {
		if p.isOwner(g.Role) && g.Subject.Type != "group" {
			p.ownersOf(ctx, n)[g.Subject.key()] = true
		}
	}
}

// bindingsOn returns the access bindings of a node. The server will make the caller an owner of a cloud
// that the plan creates.
func (p *planner) bindingsOn(ctx context.Context, n *Node) []Grant {
	if n.Kind == Cloud && n.ID == "" {
		return []Grant{{GrantedRole{ID: iam.CloudOwner}, p.subject(p.Caller)}}
	}
	return p.bindings(ctx, n)
}

// mayRevoke reports whether an access binding may go. It keeps those of the caller and of the last
// owner. Owners of the organization can do without owning its clouds.
func (p *planner) mayRevoke(ctx context.Context, n *Node, g Grant) bool {
	hasOtherOwner := n.Kind == Cloud && g.Role.ID == iam.CloudOwner && p.ownersOf(ctx, n.Parent)[p.Caller.String()]
	if p.isCaller(g.Subject) && !hasOtherOwner {
		p.keep("%s on %s for %s: it runs this command", g.Role, n, g.Subject.textIn(n))
		return false
	}
	if !p.isOwner(g.Role) || g.Subject.Type == "group" {
		return true
	}
	owners := p.ownersOf(ctx, n)
	if len(owners) == 1 && owners[g.Subject.key()] {
		p.keep("%s on %s for %s: it is the last owner", g.Role, n, g.Subject.textIn(n))
		return false
	}
	delete(owners, g.Subject.key())
	return true
}

// subjectsIn returns the keys of the users, accounts and groups that go with a node.
func (p *planner) subjectsIn(ctx context.Context, n *Node) map[string]bool {
	all := map[string]bool{}
	if typ, ok := subjectTypes[n.Kind]; ok {
		all[Subject{Type: typ, Node: n}.key()] = true
	}
	for _, k := range n.Kind.Below {
		for _, c := range p.below(ctx, n, k) {
			for key := range p.subjectsIn(ctx, c) {
				all[key] = true
			}
		}
	}
	return all
}

// mayDelete reports whether a node may go. It keeps roles that are granted, what contains the caller,
// the caller's groups, and the last owner of an organization or a cloud.
func (p *planner) mayDelete(ctx context.Context, n *Node) bool {
	var needed []Position
	for who, at := range p.referenced {
		if who.isIn(n) {
			needed = append(needed, at)
		}
	}
	if len(needed) > 0 {
		first := slices.MinFunc(needed, Position.compare)
		p.errorAt(first, "--prune would delete %s, which this line needs; declare it", n)
		return false
	}
	gone := p.subjectsIn(ctx, n)
	switch {
	case gone[p.Caller.String()], n.Kind == Group && slices.ContainsFunc(p.members(ctx, n), p.isCaller):
		p.keep("%s: it is or contains the account that runs this command", n)
		return false
	case n.Kind == WorkloadFederation && p.signsInCaller(ctx, n):
		p.keep("%s: the account that runs this command can sign in with it", n)
		return false
	case n.Kind == Role:
		if p.granted == nil {
			p.granted = p.grantedRoles(ctx, n.Parent, map[*Node]bool{})
		}
		if p.granted[n] {
			p.keep("%s: it is granted", n)
		}
		return !p.granted[n]
	}
	return p.mayLose(ctx, n, gone)
}

func (p *planner) isCaller(who Subject) bool { return who.key() == p.Caller.String() }

// mayLose reports whether all organizations and clouds keep an owner when these subjects go with a
// node.
func (p *planner) mayLose(ctx context.Context, n *Node, gone map[string]bool) bool {
	if len(gone) == 0 || n.Kind == Group {
		return true
	}
	organization := n.above(Organization)
	owned := append([]*Node{organization}, p.below(ctx, organization, Cloud)...)
	for _, r := range owned {
		if !r.isIn(n) && !r.Deleting && !p.hasOwnerOutside(ctx, r, gone) {
			p.keep("%s: it is or contains the last owner of %s", n, r)
			return false
		}
	}
	for _, r := range owned {
		for key := range gone {
			delete(p.ownersOf(ctx, r), key)
		}
	}
	return true
}

// hasOwnerOutside reports whether an organization or a cloud has an owner who is not gone, or had none
// among these.
func (p *planner) hasOwnerOutside(ctx context.Context, r *Node, gone map[string]bool) bool {
	lost := false
	for key := range p.ownersOf(ctx, r) {
		if !gone[key] {
			return true
		}
		lost = true
	}
	return !lost
}
