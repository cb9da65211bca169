package iamfile

import (
	"context"
	"slices"
	"strings"

	"github.com/pemba-authz/pemba/internal/iam"
)

// resolve finds the subject that a declaration of a node mentions.
func (p *planner) resolve(ctx context.Context, at *Node, m Reference) (Subject, bool) {
	typ, name, _ := strings.Cut(m.Text, ":")
	who := Subject{Type: typ}
	organization := at.above(Organization)
	before, after, two := strings.Cut(name, "/")
	switch typ {
	case "userAccount":
		who.Node = p.find(ctx, organization, User, name)
	case "federatedUser":
		if f := p.find(ctx, organization, Federation, before); f != nil {
			who.Node = p.find(ctx, f, FederatedUser, after)
		}
	case "group":
		who.Node = p.find(ctx, organization, Group, name)
	case "serviceAccount":
		cloud := at.above(Cloud)
		if two {
			cloud, name = p.find(ctx, organization, Cloud, before), after
		}
		if cloud != nil {
			who.Node = p.account(ctx, cloud, name)
		}
	case systemType:
		return p.resolveGroup(ctx, organization, m)
	default:
		p.errorAt(m.Position, "%q: expected userAccount:LOGIN, federatedUser:FEDERATION/NAME, serviceAccount:NAME, group:NAME or system:allUsers", m.Text)
		return who, false
	}
	if who.Node == nil {
		hint := ""
		if typ == "serviceAccount" && !two {
			hint = "; write serviceAccount:CLOUD/NAME if it is in another cloud"
		}
		p.errorAt(m.Position, "there is no %s in %s; correct the name or declare it%s", m.Text, organization, hint)
		return who, false
	}
	p.referenced[who.Node] = m.Position
	return who, true
}

// resolveGroup finds a system group.
func (p *planner) resolveGroup(ctx context.Context, organization *Node, m Reference) (Subject, bool) {
	who := Subject{Type: systemType}
	part := strings.Split(m.Text, ":") // system:group:KIND:NAME:users
	switch {
	case m.Text == "system:"+iam.AllUsers || m.Text == "system:"+iam.AllAuthenticatedUsers:
		who.Raw = part[1]
		return who, true
	case len(part) == 5 && part[1] == "group" && part[2] == "organization" && part[3] == organization.Name && part[4] == "users":
		who.Node = organization
	case len(part) == 5 && part[1] == "group" && part[2] == "federation" && part[4] == "users":
		who.Node = p.find(ctx, organization, Federation, part[3])
	}
	if who.Node == nil {
		p.errorAt(m.Position, "unknown system group %q; use system:allUsers, system:allAuthenticatedUsers, system:group:organization:%s:users or system:group:federation:NAME:users", m.Text, organization.Name)
	}
	return who, who.Node != nil
}

// role finds a role that a declaration of a node mentions.
func (p *planner) role(ctx context.Context, at *Node, m Reference) (GrantedRole, bool) {
	if r, ok := p.Catalogue.Role(m.Text); ok {
		if at.Kind.Resource != "" && r.Kinds != nil && !slices.Contains(r.Kinds, at.Kind.Resource) {
			p.errorAt(m.Position, "role %s cannot be granted on %s, only on %s", r.ID, at, strings.Join(r.Kinds, ", "))
		}
		return GrantedRole{ID: r.ID}, true
	}
	n := p.find(ctx, at.above(Organization), Role, m.Text)
	if n == nil {
		p.errorAt(m.Position, "unknown role %q; \"pemba iam role list\" shows the predefined roles", m.Text)
	}
	return GrantedRole{Node: n}, n != nil
}

// isOwner reports whether only owners may grant and revoke a role.
func (p *planner) isOwner(r GrantedRole) bool {
	known, ok := p.Catalogue.Role(r.ID)
	return ok && known.Owner
}

// changeBindings plans to change the access bindings of a node.
func (p *planner) changeBindings(ctx context.Context, n *Node) []*Step {
	d := n.Want
	if len(d.Bindings)+len(d.Authoritative) == 0 && !d.AllAuthoritative {
		return nil
	}
	is, want, all := map[string]bool{}, map[string]bool{}, map[string]bool{}
	now := p.bindingsOn(ctx, n)
	for _, g := range now {
		is[g.key()] = true
	}
	var grant, revoke []Grant
	for _, b := range d.Bindings {
		role, ok := p.role(ctx, n, b.Role)
		who, known := p.resolve(ctx, n, b.Subject)
		if !ok || !known {
			continue
		}
		if who.Type == systemType && p.isOwner(role) {
			p.errorAt(b.Subject.Position, "only users, service accounts and groups can be owners")
		}
		g := Grant{role, who}
		if !is[g.key()] && !want[g.key()] {
			grant = append(grant, g)
		}
		want[g.key()] = true
	}
	for _, m := range d.Authoritative {
		if role, ok := p.role(ctx, n, m); ok {
			all[role.RoleID()] = true
		}
	}
	p.grantOwners(ctx, n, grant)
	for _, g := range now {
		if want[g.key()] || !d.AllAuthoritative && !all[g.Role.RoleID()] {
			continue
		}
		if g.Subject = p.named(ctx, n, g.Subject); p.mayRevoke(ctx, n, g) {
			revoke = append(revoke, g)
		}
	}
	return chunks(n, Bind, grant, revoke, func(s *Step) (*[]Grant, *[]Grant) { return &s.Grant, &s.Revoke })
}
