package iam

import (
	"context"
	"fmt"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/tuple"
)

// MemberDelta adds a member to a group or removes one.
type MemberDelta struct {
	Remove bool    `json:"remove,omitempty"`
	Member Subject `json:"member"`

	// GroupID is set only in audit events whose resource is something other than the group.
	GroupID string `json:"-"`
}

// MaxMemberDeltas is the maximum number of deltas in one call.
const MaxMemberDeltas = maxRequestItems

// members returns the object whose tuples list the members of the group.
func (g *Group) members() tuple.Object { return tuple.Object{Type: groupType, ID: g.ID} }

// member returns the tuple that makes a subject a member of the group.
func (g *Group) member(who Subject) tuple.Tuple {
	return tuple.Tuple{Object: g.members(), Relation: memberRelation, Subject: who.tuple()}
}

// GroupMembers lists the members of a group. The order is unspecified, but stable
// across the pages of one list.
func (s *Service) GroupMembers(ctx context.Context, call *Call, id string, p Page) ([]Subject, string, error) {
	return s.members(ctx, call, id, p, "members ", func(*authz.ReservedView, Subject) bool { return true })
}

// members lists the group members that match a predicate. The list argument names the listing in page tokens.
func (s *Service) members(ctx context.Context, call *Call, id string, p Page, list string,
	selects func(*authz.ReservedView, Subject) bool) ([]Subject, string, error) {
	if err := checkID("group_id", id); err != nil {
		return nil, "", err
	}
	g := Group{ID: id}
	l, err := s.list(ctx, call, p, list+id)
	if err != nil {
		return nil, "", err
	}
	if err := l.requirePermission(ctx, "organization-manager.groups.listMembers", g.resource()); err != nil {
		return nil, "", err
	}
	var all []Subject
	o := g.members()
	err = scan(ctx, l.view, tuple.Filter{Type: o.Type, ID: o.ID, Relation: memberRelation}, func(t tuple.Tuple) {
		if who := subjectOf(t.Subject); selects(l.view, who) {
			all = append(all, who)
		}
	})
	if err != nil {
		return nil, "", err
	}
	from, to, next := l.pageBounds(len(all))
	return all[from:to], next, nil
}

// UpdateGroupMembers adds and removes members of a group. Members must be users or service
// accounts of the group's organization. If several deltas name the same member, the last counts.
//
// New members gain all roles of the group. So if the group owns a cloud or an organization, the
// caller must own it too. With Config.Strict, a caller who adds members must hold every
// permission that the group holds.
func (s *Service) UpdateGroupMembers(ctx context.Context, call *Call, id string, deltas []MemberDelta) (*Operation, error) {
	if len(deltas) == 0 || len(deltas) > MaxMemberDeltas {
		return nil, invalid("member_deltas", "", fmt.Sprintf("a call can change 1 to %d members", MaxMemberDeltas), "use several calls")
	}
	last := map[Subject]int{}
	for i, d := range deltas {
		if err := d.Member.checkMember(); err != nil {
			return nil, atField(fmt.Sprintf("member_deltas[%d]", i), err)
		}
		last[d.Member] = i
	}
	return s.change(ctx, call, "UpdateGroupMembers", "Update group members", func(c *change) error {
		return c.updateMembers(id, deltas, last)
	})
}

// updateMembers applies deltas to a group. If several deltas name the same member, only the final one is
// applied. The last map gives its index for each member.
func (c *change) updateMembers(id string, deltas []MemberDelta, last map[Subject]int) error {
	g, err := c.group(id, "organization-manager.groups.updateMembers")
	if err != nil {
		return err
	}
	if err := c.requireDirectOwnerRolesOf(g.subject()); err != nil {
		return err
	}
	adds := false
	for i, d := range deltas {
		if last[d.Member] != i {
			continue
		}
		adds = adds || !d.Remove
		if err := c.updateMember(g, d); err != nil {
			return atField(fmt.Sprintf("member_deltas[%d]", i), err)
		}
	}
	c.op.Resource = g.resource()
	c.op.Group = g
	if !adds {
		return nil
	}
	c.write.Require = append(c.write.Require, authz.Requirement{Kind: authz.RecordUnchanged, Record: departuresKey(g.OrganizationID)})
	return c.authorizeGrantRolesOf(g.subject())
}

// checkMember rejects subjects that cannot be members of a group.
func (s Subject) checkMember() error {
	if s.Type == GroupSubject || s.Type == System {
		return invalid("subject.type", string(s.Type), "only users and service accounts can be members of a group", "add its members one by one")
	}
	return s.check("subject")
}

// updateMember applies one delta, and lists it in the operation if it has an effect.
func (c *change) updateMember(g *Group, d MemberDelta) error {
	t := g.member(d.Member)
	isMember := c.view.Has(t.Key())
	if d.Remove {
		c.remove(t)
	} else {
		// Discard the commit requirements that requireBelongsTo adds, because 1,000 members would exceed a
		// command's limit. They are not needed for safety. A member that is deleted concurrently gains
		// nothing, because IDs are never reused. If a user leaves the organization concurrently,
		// updateMembers detects it through departuresKey.
		n := len(c.write.Require)
		if err := c.requireBelongsTo(d.Member, g.OrganizationID); err != nil {
			return err
		}
		c.write.Require = c.write.Require[:n]
		c.add(t)
	}
	c.removeMarkers(g, d.Member)
	if isMember == d.Remove {
		c.op.Members = append(c.op.Members, d)
	}
	return nil
}
