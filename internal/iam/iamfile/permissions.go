package iamfile

import (
	"context"
	"slices"

	"github.com/pemba-authz/pemba/internal/iam/catalogue"
)

// need is a permission, or an owner's role, that a step takes.
type need struct {
	name string
	on   *Node
}

// missing returns the permissions that the caller lacks for the steps of the plan. The server has
// further rules for some changes, such as those of strict mode.
func (p *planner) missing(ctx context.Context) (MissingPermissions, error) {
	known, seen := map[need]bool{}, map[need]bool{}
	var missing MissingPermissions
	for _, s := range p.Steps {
		for _, n := range s.needs(p.Catalogue) {
			if n.on = existing(n.on); n.on == nil || seen[n] {
				continue
			}
			seen[n] = true
			ok, err := allows(ctx, p.server, known, n)
			if err != nil {
				return nil, err
			}
			if !ok {
				missing = append(missing, &Denied{n.name, n.on})
			}
		}
	}
	return missing, nil
}

// withoutCovered leaves out what a parent's permission would give.
func (m MissingPermissions) withoutCovered() MissingPermissions {
	return slices.DeleteFunc(slices.Clone(m), func(d *Denied) bool {
		return slices.ContainsFunc(m, func(other *Denied) bool {
			return other.Permission == d.Permission && other.On != d.On && d.On.isIn(other.On)
		})
	})
}

// allows asks about the parents first: a caller who has a permission there needs one question
// for everything below.
func allows(ctx context.Context, server Server, known map[need]bool, n need) (bool, error) {
	if n.on.Kind == nil {
		return false, nil
	}
	if ok, asked := known[n]; asked {
		return ok, nil
	}
	ok, err := allows(ctx, server, known, need{n.name, n.on.Parent})
	if err == nil && !ok && n.on.Kind.Resource != "" {
		ok, err = server.Allows(ctx, n.name, n.on)
	}
	known[n] = ok
	return ok, err
}

// existing returns the node or its nearest parent that exists. It returns nil below a cloud that the
// plan creates, because its creator owns it.
func existing(n *Node) *Node {
	for n.ID == "" {
		if n.Kind == Cloud {
			return nil
		}
		n = n.Parent
	}
	return n
}

func (s *Step) needs(c *catalogue.Catalogue) []need {
	n := s.Node
	at := n
	if n.Kind.OnParent {
		at = n.Parent
	}
	switch s.Action {
	case Create:
		all := []need{{n.Kind.Create, n.Parent}}
		if n.Kind == Federation && n.Text("issuer") != "" {
			all = append(all, need{n.Kind.Update, n})
		}
		if len(n.Map("quotas")) > 0 {
			all = append(all, need{Operator, n.Parent})
		}
		return append(all, s.roleNeeds()...)
	case Update:
		all := s.roleNeeds()
		if slices.Contains(s.Fields, "quotas") {
			all = append(all, need{Operator, n})
		}
		if !slices.Equal(s.Fields, []string{"quotas"}) {
			all = append(all, need{n.Kind.Update, at})
		}
		return all
	case Delete:
		return []need{{n.Kind.Delete, at}}
	case Link:
		return []need{{"iam.federatedCredentials.create", n}, {"iam.workloadIdentityFederations.use", s.Credential.Federation}}
	case Unlink:
		return []need{{"iam.federatedCredentials.delete", n}}
	case MapGroups:
		return s.Mapping.needs(n)
	case Members:
		return []need{{"organization-manager.groups.updateMembers", n}}
	}
	kind, _ := c.Kind(n.Kind.Resource)
	all := []need{{kind.Permissions + ".updateAccessBindings", n}}
	for _, g := range slices.Concat(s.Grant, s.Revoke) {
		if r, ok := c.Role(g.Role.ID); ok && r.Owner {
			all = append(all, need{r.ID, n})
		}
	}
	return all
}

// roleNeeds are the permissions that a custom role gets: its author must have them.
func (s *Step) roleNeeds() []need {
	if s.Node.Kind != Role {
		return nil
	}
	var all []need
	had, _ := s.Node.Now["permissions"].([]string)
	for _, permission := range s.Node.List("permissions") {
		if !slices.Contains(had, permission) {
			all = append(all, need{permission, s.Node.Parent})
		}
	}
	return all
}
