package iamfile

import (
	"context"
	"slices"

	"github.com/pemba-authz/pemba/iam"
)

// ownersOf returns the subjects that will own an organization or cloud after the steps planned so far. Like
// the server, it counts users and service accounts but not groups. The map is indexed by Subject.key. It is
// cached, and callers update it as they plan more steps.
func (p *planner) ownersOf(ctx context.Context, n *Node) map[string]bool {
	if known, ok := p.owners[n]; ok {
		return known
	}
	owners := map[string]bool{}
	p.owners[n] = owners
	for _, g := range p.bindingsOn(ctx, n) {
		if p.isOwnerRole(g.Role) && g.Subject.Type != "group" {
			owners[g.Subject.key()] = true
		}
	}
	return owners
}

// recordOwners updates the recorded owners of n with the owner roles in the given grants. Only users and
// service accounts are recorded.
func (p *planner) recordOwners(ctx context.Context, n *Node, grants []Grant) {
	for _, g := range grants {
		if p.isOwnerRole(g.Role) && g.Subject.Type != "group" {
			p.ownersOf(ctx, n)[g.Subject.key()] = true
		}
	}
}

// bindingsOn returns the access bindings of n. For a cloud that the plan creates, it returns the caller's
// owner binding, which the server will add automatically.
func (p *planner) bindingsOn(ctx context.Context, n *Node) []Grant {
	if n.Kind == Cloud && n.ID == "" {
		return []Grant{{Role: GrantedRole{ID: iam.CloudOwner}, Subject: p.subject(p.Caller)}}
	}
	return p.bindings(ctx, n)
}

// allowRevocation reports whether the plan may revoke the access binding g on n. If so, it updates the
// recorded owners of n. The plan must keep the bindings of the caller and of the last owner. As an exception,
// a caller who owns the organization may give up ownership of a cloud.
func (p *planner) allowRevocation(ctx context.Context, n *Node, g Grant) bool {
	ownsThroughOrganization := n.Kind == Cloud && g.Role.ID == iam.CloudOwner && p.ownersOf(ctx, n.Parent)[p.Caller.String()]
	if p.isCaller(g.Subject) && !ownsThroughOrganization {
		p.keep("%s on %s for %s: it runs this command", g.Role, n, g.Subject.textIn(n))
		return false
	}
	if !p.isOwnerRole(g.Role) || g.Subject.Type == "group" {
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

// subjectsIn returns the keys of the users, service accounts and groups that deleting n would delete.
func (p *planner) subjectsIn(ctx context.Context, n *Node) map[string]bool {
	all := map[string]bool{}
	if typ, ok := subjectTypes[n.Kind]; ok {
		all[Subject{Type: typ, Node: n}.key()] = true
	}
	for _, k := range n.Kind.Children {
		for _, c := range p.children(ctx, n, k) {
			for key := range p.subjectsIn(ctx, c) {
				all[key] = true
			}
		}
	}
	return all
}

// allowDeletion reports whether the plan may delete n. If not, it records the reason. The plan never deletes:
//   - a node that a file refers to
//   - the caller, a node that contains the caller, or the caller's groups
//   - a workload identity federation through which the caller can sign in
//   - a role that is still granted
//   - the last owner of an organization or a cloud
func (p *planner) allowDeletion(ctx context.Context, n *Node) bool {
	var needed []Position
	for node, position := range p.referenced {
		if node.isIn(n) {
			needed = append(needed, position)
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
		if p.granted[n.Parent] == nil {
			p.granted[n.Parent] = p.grantedRoles(ctx, n.Parent, map[*Node]bool{})
		}
		if p.granted[n.Parent][n] {
			p.keep("%s: it is granted", n)
		}
		return !p.granted[n.Parent][n]
	}
	return p.allowOwnerLoss(ctx, n, gone)
}

func (p *planner) isCaller(who Subject) bool { return who.key() == p.Caller.String() }

// allowOwnerLoss reports whether the organization and each of its clouds will still have an owner after n is
// deleted. The gone set holds the subjects that are deleted with n. If the result is true, those subjects are
// removed from the recorded owners.
func (p *planner) allowOwnerLoss(ctx context.Context, n *Node, gone map[string]bool) bool {
	if len(gone) == 0 || n.Kind == Group {
		return true
	}
	organization := n.enclosing(Organization)
	owned := append([]*Node{organization}, p.children(ctx, organization, Cloud)...)
	for _, r := range owned {
		if !r.isIn(n) && !r.Deleting && !p.keepsAnOwner(ctx, r, gone) {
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

// keepsAnOwner reports whether an organization or cloud will still have an owner after the given subjects are
// deleted. It also returns true if there are no owners to begin with.
func (p *planner) keepsAnOwner(ctx context.Context, r *Node, gone map[string]bool) bool {
	lost := false
	for key := range p.ownersOf(ctx, r) {
		if !gone[key] {
			return true
		}
		lost = true
	}
	return !lost
}
