package iamfile

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/pemba-authz/pemba/iam"
)

// untilWord separates the subject of an access binding from its expiry.
const untilWord = " until "

// CutExpiry splits "TEXT until TIME" into the text and the time, in Unix nanoseconds. The time is 0 if
// there is no "until".
func CutExpiry(text string) (rest string, expiresAt int64, err error) {
	rest, timeText, found := strings.Cut(text, untilWord)
	if !found {
		return text, 0, nil
	}
	at, err := time.Parse(time.RFC3339, strings.TrimSpace(timeText))
	if err != nil || at.Unix() <= 0 || at.Year() > iam.LastExpiryYear {
		return rest, 0, fmt.Errorf(`%q: expected a time from 1970 to %d after "until", such as 2030-01-02T15:04:05Z`, text, iam.LastExpiryYear)
	}
	return rest, at.UnixNano(), nil
}

// WithExpiry is the inverse of CutExpiry.
func WithExpiry(text string, expiresAt int64) string {
	if expiresAt == 0 {
		return text
	}
	return text + untilWord + time.Unix(0, expiresAt).UTC().Format(time.RFC3339Nano)
}

// resolveSubject looks up a subject reference that appears in the given node's declaration. If there is no
// such subject, it records an error and returns false.
func (p *planner) resolveSubject(ctx context.Context, node *Node, ref Reference) (Subject, bool) {
	typ, name, _ := strings.Cut(ref.Text, ":")
	who := Subject{Type: typ}
	organization := node.enclosing(Organization)
	qualifier, localName, qualified := strings.Cut(name, "/")

	switch typ {
	case "userAccount":
		who.Node = p.find(ctx, organization, User, name)
	case "federatedUser":
		if f := p.find(ctx, organization, Federation, qualifier); f != nil {
			who.Node = p.find(ctx, f, FederatedUser, localName)
		}
	case "group":
		who.Node = p.find(ctx, organization, Group, name)
	case "serviceAccount":
		cloud := node.enclosing(Cloud)
		if qualified {
			cloud = p.find(ctx, organization, Cloud, qualifier)
			name = localName
		}
		if cloud != nil {
			who.Node = p.account(ctx, cloud, name)
		}
	case systemType:
		return p.resolveSystemGroup(ctx, organization, ref)
	default:
		p.errorAt(ref.Position, "%q: expected userAccount:LOGIN, federatedUser:FEDERATION/NAME, serviceAccount:NAME, group:NAME or system:allUsers", ref.Text)
		return who, false
	}

	if who.Node == nil {
		hint := ""
		if typ == "serviceAccount" && !qualified {
			hint = "; write serviceAccount:CLOUD/NAME if it is in another cloud"
		}
		p.errorAt(ref.Position, "there is no %s in %s; correct the name or declare it%s", ref.Text, organization, hint)
		return who, false
	}
	p.referenced[who.Node] = ref.Position
	return who, true
}

// resolveSystemGroup finds the system group that ref names, such as system:allUsers. If there is no
// such group, it records an error and returns false.
func (p *planner) resolveSystemGroup(ctx context.Context, organization *Node, ref Reference) (Subject, bool) {
	who := Subject{Type: systemType}
	// The group of all users in an organization or federation is named system:group:KIND:NAME:users.
	part := strings.Split(ref.Text, ":")
	isUsersGroup := len(part) == 5 && part[1] == "group" && part[4] == "users"
	switch {
	case ref.Text == "system:"+iam.AllUsers || ref.Text == "system:"+iam.AllAuthenticatedUsers:
		who.Raw = part[1]
		return who, true
	case isUsersGroup && part[2] == "organization" && part[3] == organization.Name:
		who.Node = organization
	case isUsersGroup && part[2] == "federation":
		who.Node = p.find(ctx, organization, Federation, part[3])
	}
	if who.Node == nil {
		p.errorAt(ref.Position, "unknown system group %q; use system:allUsers, system:allAuthenticatedUsers, "+
			"system:group:organization:%s:users or system:group:federation:NAME:users", ref.Text, organization.Name)
	}
	return who, who.Node != nil
}

// resolveRole looks up the predefined or custom role that ref names, and reports whether it exists. It
// records an error if the role is unknown or cannot be granted on node.
func (p *planner) resolveRole(ctx context.Context, node *Node, ref Reference) (GrantedRole, bool) {
	if r, ok := p.Catalog.Role(ref.Text); ok {
		if node.Kind.Resource != "" && !r.AllowedOn(node.Kind.Resource) {
			p.errorAt(ref.Position, "role %s cannot be granted on %s, only on %s", r.ID, node, strings.Join(r.Kinds, ", "))
		}
		return GrantedRole{ID: r.ID}, true
	}
	n := p.find(ctx, node.enclosing(Organization), Role, ref.Text)
	if n == nil {
		p.errorAt(ref.Position, "unknown role %q; \"pemba iam role list\" shows the predefined roles", ref.Text)
	}
	return GrantedRole{Node: n}, n != nil
}

// isOwnerRole reports whether r is an owner role. Only owners may grant and revoke these roles.
func (p *planner) isOwnerRole(r GrantedRole) bool {
	known, ok := p.Catalog.Role(r.ID)
	return ok && known.Owner
}

// changeBindings returns the steps that make the node's access bindings match its declaration. The steps grant the
// declared bindings. For roles that are marked as authoritative, they also revoke undeclared bindings.
//
// If a binding is declared without an expiry, an existing binding keeps its expiry. If the declared expiry
// has passed, the binding is not granted, and an existing binding that would last longer is revoked.
func (p *planner) changeBindings(ctx context.Context, node *Node) []*Step {
	declaration := node.Declared
	if len(declaration.Bindings)+len(declaration.Authoritative) == 0 && !declaration.AllAuthoritative {
		return nil
	}

	hasPassed := func(expiresAt int64) bool { return expiresAt != 0 && expiresAt <= p.Now }
	// Both maps hold each binding's ExpiresAt, indexed by binding key.
	existing := map[string]int64{}
	declared := map[string]int64{}
	current := p.bindingsOn(ctx, node)
	for _, g := range current {
		existing[g.key()] = g.ExpiresAt
	}

	// Grant the declared bindings that do not exist yet or whose expiry differs.
	var grant, revoke []Grant
	for _, b := range declaration.Bindings {
		role, ok := p.resolveRole(ctx, node, b.Role)
		who, known := p.resolveSubject(ctx, node, b.Subject)
		if !ok || !known {
			continue
		}
		if who.Type == systemType && p.isOwnerRole(role) {
			p.errorAt(b.Subject.Position, "only users, service accounts and groups can be owners")
		}
		if b.ExpiresAt != 0 && p.isOwnerRole(role) {
			p.errorAt(b.Subject.Position, "the owners' role %s cannot expire", role)
		}

		g := Grant{role, who, b.ExpiresAt}
		if first, isRepeated := declared[g.key()]; isRepeated {
			if first != g.ExpiresAt {
				p.errorAt(b.Subject.Position, "%s is listed twice with different expiries", b.Subject.Text)
			}
			continue
		}
		declared[g.key()] = g.ExpiresAt

		old, exists := existing[g.key()]
		isUnchanged := exists && !hasPassed(old) && (g.ExpiresAt == 0 || g.ExpiresAt == old)
		if !isUnchanged && !hasPassed(g.ExpiresAt) {
			grant = append(grant, g)
		}
	}

	// Revoke the undeclared bindings of authoritative roles, unless that would be unsafe.
	authoritative := map[string]bool{}
	for _, m := range declaration.Authoritative {
		if role, ok := p.resolveRole(ctx, node, m); ok {
			authoritative[role.RoleID()] = true
		}
	}

	p.recordOwners(ctx, node, grant)
	for _, g := range current {
		expiresAt, isDeclared := declared[g.key()]
		isUnwanted := !isDeclared && (declaration.AllAuthoritative || authoritative[g.Role.RoleID()])
		outlastsDeclaration := hasPassed(expiresAt) && (g.ExpiresAt == 0 || g.ExpiresAt > expiresAt)
		if !isUnwanted && !outlastsDeclaration {
			continue
		}
		g.Subject = p.loadSubject(ctx, node, g.Subject)
		if p.allowRevocation(ctx, node, g) {
			revoke = append(revoke, g)
		}
	}
	return splitIntoSteps(node, Bind, grant, revoke, func(s *Step) (*[]Grant, *[]Grant) { return &s.Grant, &s.Revoke })
}
