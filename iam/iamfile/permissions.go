package iamfile

import (
	"context"
	"slices"

	"github.com/pemba-authz/pemba/iam/catalog"
)

// A requirement is a permission or an owner's role that the caller must have on a node.
type requirement struct {
	name string
	node *Node
}

// missing returns the permissions that the caller lacks for the steps of the plan. The server may still
// reject a step for other reasons, such as the rules of strict mode.
func (p *planner) missing(ctx context.Context) (MissingPermissions, error) {
	known := map[requirement]bool{}
	seen := map[requirement]bool{}
	var missing MissingPermissions
	for _, s := range p.Steps {
		if s.Action == SetService {
			isOperator, err := p.server.Allows(ctx, Operator, s.Node)
			if err != nil {
				return nil, err
			}
			if !isOperator && !seen[requirement{Operator, s.Node}] {
				missing = append(missing, &Denied{Operator, s.Node})
			}
			seen[requirement{Operator, s.Node}] = true
			continue
		}

		for _, needed := range s.requirements(p.Catalog) {
			if p.Catalog.HasPermission(needed.name) && !p.serverCatalog.HasPermission(needed.name) {
				// This plan adds the permission to the catalog, so the server cannot check it yet.
				continue
			}
			needed.node = nearestExisting(needed.node)
			if needed.node == nil || seen[needed] {
				continue
			}
			seen[needed] = true

			ok, err := allows(ctx, p.server, known, needed)
			if err != nil {
				return nil, err
			}
			if !ok {
				missing = append(missing, &Denied{needed.name, needed.node})
			}
		}
	}
	return missing, nil
}

// withoutCovered returns m without redundant entries. An entry is redundant if the same permission is also
// missing on an ancestor, because granting it there is enough.
func (m MissingPermissions) withoutCovered() MissingPermissions {
	return slices.DeleteFunc(slices.Clone(m), func(d *Denied) bool {
		return slices.ContainsFunc(m, func(other *Denied) bool {
			return other.Permission == d.Permission && other.On != d.On && d.On.isIn(other.On)
		})
	})
}

// allows reports whether the caller meets a requirement. Results are cached in the known map. It checks the
// ancestors first, so that one successful check covers a whole subtree.
func allows(ctx context.Context, server Server, known map[requirement]bool, needed requirement) (bool, error) {
	// The recursion ends at the root, on which nothing can be granted.
	if needed.node.Kind == nil {
		return false, nil
	}
	if ok, cached := known[needed]; cached {
		return ok, nil
	}
	ok, err := allows(ctx, server, known, requirement{needed.name, needed.node.Parent})
	if err == nil && !ok && needed.node.Kind.Resource != "" {
		ok, err = server.Allows(ctx, needed.name, needed.node)
	}
	known[needed] = ok
	return ok, err
}

// nearestExisting returns n if it exists on the server, and otherwise its nearest ancestor that does. It
// returns nil if n is or is inside a cloud that the plan creates. The caller will own that cloud, so no
// permission check is needed.
func nearestExisting(n *Node) *Node {
	for n.ID == "" {
		if n.Kind == Cloud {
			return nil
		}
		n = n.Parent
	}
	return n
}

// requirements returns the permissions and roles that the caller needs for the step.
func (s *Step) requirements(c *catalog.Catalog) []requirement {
	node := s.Node
	checkedNode := node
	if node.Kind.OnParent {
		checkedNode = node.Parent
	}

	switch s.Action {
	case Create:
		all := []requirement{{node.Kind.Create, node.Parent}}
		if node.Kind == Federation && node.Text("issuer") != "" {
			all = append(all, requirement{node.Kind.Update, node})
		}
		if len(node.Map("quotas")) > 0 {
			all = append(all, requirement{Operator, node.Parent})
		}
		return append(all, s.roleRequirements()...)
	case Update:
		all := s.roleRequirements()
		if slices.Contains(s.Fields, "quotas") {
			all = append(all, requirement{Operator, node})
		}
		if !slices.Equal(s.Fields, []string{"quotas"}) {
			all = append(all, requirement{node.Kind.Update, checkedNode})
		}
		return all
	case Delete:
		return []requirement{{node.Kind.Delete, checkedNode}}
	case Link:
		return []requirement{{"iam.federatedCredentials.create", node}, {"iam.workloadIdentityFederations.use", s.Credential.Federation}}
	case Unlink:
		return []requirement{{"iam.federatedCredentials.delete", node}}
	case MapGroups:
		return s.Mapping.requirements(node)
	case Members:
		return []requirement{{"organization-manager.groups.updateMembers", node}}
	}

	// The remaining action is Bind.
	kind, _ := c.Kind(node.Kind.Resource)
	all := []requirement{{kind.Permissions + ".updateAccessBindings", node}}
	for _, g := range slices.Concat(s.Grant, s.Revoke) {
		if r, ok := c.Role(g.Role.ID); ok && r.Owner {
			all = append(all, requirement{r.ID, node})
		}
	}
	return all
}

// roleRequirements returns a requirement for each permission that the step adds to a custom role. Callers may
// add a permission to a role only if they have it themselves.
func (s *Step) roleRequirements() []requirement {
	if s.Node.Kind != Role {
		return nil
	}
	var all []requirement
	current, _ := s.Node.Current["permissions"].([]string)
	for _, permission := range s.Node.List("permissions") {
		if !slices.Contains(current, permission) {
			all = append(all, requirement{permission, s.Node.Parent})
		}
	}
	return all
}
