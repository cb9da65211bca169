package iamfile

import (
	"context"
	"slices"
)

// prune adds steps that delete the nodes that exist on the server but are missing from their section in a
// file. It keeps a node if one of its descendants is declared. If Options.Prune is not set, it only counts
// the nodes.
func (p *planner) prune(ctx context.Context) {
	hasDeclaredDescendant := map[*Node]bool{}
	for _, n := range p.declared {
		for above := n.Parent; above != nil; above = above.Parent {
			hasDeclaredDescendant[above] = true
		}
	}

	var unlisted []*Node
	for _, n := range p.declared {
		for _, k := range n.Kind.Children {
			if n.Declared.Children[k] == nil {
				continue
			}
			for _, c := range sortedByName(p.children(ctx, n, k)) {
				if c.Declared == nil && !c.Deleting && !hasDeclaredDescendant[c] {
					unlisted = append(unlisted, c)
				}
			}
		}
	}

	if !p.Prune {
		p.Unlisted += len(unlisted)
		return
	}

	// Delete children before their parents. Delete roles last, because a role cannot be deleted while
	// it is granted.
	slices.SortStableFunc(unlisted, func(a, b *Node) int { return deletionRank(a) - deletionRank(b) })
	for _, n := range unlisted {
		if p.allowDeletion(ctx, n) {
			p.Steps = append(p.Steps, &Step{Action: Delete, Node: n})
		}
	}
}

// deletionRank returns the position of n's kind in the order in which a plan deletes nodes.
func deletionRank(n *Node) int {
	return slices.Index([]*Kind{Group, Account, WorkloadFederation, Folder, Cloud, FederatedUser, Federation, User, Role}, n.Kind)
}

// isDeleted reports whether a step planned so far deletes n or one of its ancestors.
func (p *planner) isDeleted(n *Node) bool {
	return slices.ContainsFunc(p.Steps, func(s *Step) bool { return s.Action == Delete && n.isIn(s.Node) })
}

// grantedRoles collects the custom roles that will still be granted in n's subtree after the steps planned so
// far. It adds them to the given set and returns the set.
func (p *planner) grantedRoles(ctx context.Context, n *Node, found map[*Node]bool) map[*Node]bool {
	if p.isDeleted(n) {
		return found
	}
	if n.Kind.HasBindings {
		revoked := map[string]bool{}
		for _, s := range p.Steps {
			for _, g := range s.Revoke {
				revoked[s.Node.ID+" "+g.key()] = true
			}
		}
		for _, g := range p.bindings(ctx, n) {
			subjectRemains := g.Subject.Node == nil || !p.isDeleted(g.Subject.Node)
			if g.Role.Node != nil && !revoked[n.ID+" "+g.key()] && subjectRemains {
				found[g.Role.Node] = true
			}
		}
	}
	for _, k := range n.Kind.Children {
		for _, c := range p.children(ctx, n, k) {
			p.grantedRoles(ctx, c, found)
		}
	}
	return found
}
