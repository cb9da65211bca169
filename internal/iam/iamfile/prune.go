package iamfile

import (
	"context"
	"slices"
)

// prune plans to delete what the sections of the files do not list. What contains something that a
// file declares by its path stays.
func (p *planner) prune(ctx context.Context) {
	holds := map[*Node]bool{}
	for _, n := range p.declared {
		for above := n.Parent; above != nil; above = above.Parent {
			holds[above] = true
		}
	}
	var unlisted []*Node
	for _, n := range p.declared {
		for _, k := range n.Kind.Below {
			if n.Want.Below[k] == nil {
				continue
			}
			for _, c := range sorted(p.below(ctx, n, k)) {
				if c.Want == nil && !c.Deleting && !holds[c] {
					unlisted = append(unlisted, c)
				}
			}
		}
	}
	if !p.Prune {
		p.Unlisted += len(unlisted)
		return
	}
	// Parents after what they contain, and roles last: they cannot go while they are granted.
	slices.SortStableFunc(unlisted, func(a, b *Node) int { return deletionRank(a) - deletionRank(b) })
	for _, n := range unlisted {
		if p.mayDelete(ctx, n) {
			p.Steps = append(p.Steps, &Step{Action: Delete, Node: n})
		}
	}
}

func deletionRank(n *Node) int {
	return slices.Index([]*Kind{Group, Account, WorkloadFederation, Folder, Cloud, FederatedUser, Federation, User, Role}, n.Kind)
}

// isDeleted reports whether the plan so far deletes a node or a parent of it.
func (p *planner) isDeleted(n *Node) bool {
	return slices.ContainsFunc(p.Steps, func(s *Step) bool { return s.Action == Delete && n.isIn(s.Node) })
}

// grantedRoles returns the custom roles that are granted below a node after the plan so far.
func (p *planner) grantedRoles(ctx context.Context, n *Node, found map[*Node]bool) map[*Node]bool {
	if p.isDeleted(n) {
		return found
	}
	if n.Kind.Binds {
		revoked := map[string]bool{}
		for _, s := range p.Steps {
			for _, g := range s.Revoke {
				revoked[s.Node.ID+" "+g.key()] = true
			}
		}
		for _, g := range p.bindings(ctx, n) {
			if g.Role.Node != nil && !revoked[n.ID+" "+g.key()] && (g.Subject.Node == nil || !p.isDeleted(g.Subject.Node)) {
				found[g.Role.Node] = true
			}
		}
	}
	for _, k := range n.Kind.Below {
		for _, c := range p.below(ctx, n, k) {
			p.grantedRoles(ctx, c, found)
		}
	}
	return found
}
