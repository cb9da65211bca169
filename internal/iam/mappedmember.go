package iam

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/pemba-authz/pemba/internal/apierr"
	"github.com/pemba-authz/pemba/internal/authz"
	"github.com/pemba-authz/pemba/internal/oidc"
	"github.com/pemba-authz/pemba/tuple"
)

// A mapped membership is an ordinary member tuple, plus a marker for each item of the mapping that
// gives it. The membership is removed with its last marker. One that was added by hand has none.

// marker identifies an item of a mapping: GROUP/HASH, with a hash of the external group.
type marker string

func (item GroupMappingItem) marker() marker {
	sum := sha256.Sum256([]byte(item.External))
	return marker(item.GroupID + "/" + hex.EncodeToString(sum[:12]))
}

func (m marker) group() *Group {
	id, _, _ := strings.Cut(string(m), "/")
	return &Group{ID: id}
}

const markersPrefix = "mapped/"

// markersOf is the object that lists the markers of a user.
func markersOf(userID string) tuple.Object {
	return tuple.Object{Type: expiryType, ID: markersPrefix + userID}
}

func (m marker) tuple(userID string) tuple.Tuple {
	return tuple.Tuple{Object: markersOf(userID), Relation: holdsRelation, Subject: tuple.Subject{Type: recordType, ID: string(m)}}
}

func markersAt(v *authz.ReservedView, userID string) []marker {
	var all []marker
	o := markersOf(userID)
	for t := range v.Tuples(tuple.Filter{Type: o.Type, ID: o.ID, Relation: holdsRelation}) {
		all = append(all, marker(t.Subject.ID))
	}
	return all
}

// groupsOf returns the IDs of the groups of markers.
func groupsOf(markers []marker) map[string]bool {
	ids := map[string]bool{}
	for _, m := range markers {
		ids[m.group().ID] = true
	}
	return ids
}

// maxMarkerRequirements is the number of requirements above which a change omits those that tell a
// mapped membership from one that is added by hand at the same time. It then counts as mapped.
const maxMarkerRequirements = 400

// setMarkers replaces the markers of a user, and removes the memberships that have none left.
func (c *change) setMarkers(userID string, have, want []marker) {
	c.write.Require = append(c.write.Require, c.rowUnmodified(markersOf(userID), holdsRelation))
	for _, m := range want {
		if !slices.Contains(have, m) {
			c.add(m.tuple(userID))
		}
	}
	handled := groupsOf(want)
	for _, m := range have {
		if !slices.Contains(want, m) {
			c.remove(m.tuple(userID))
		}
		if g := m.group(); !handled[g.ID] {
			handled[g.ID] = true
			c.remove(g.member(Subject{FederatedUser, userID}))
		}
	}
}

// setMappedGroups makes a user who signs in a mapped member of exactly the groups that the claims
// map to.
func (c *change) setMappedGroups(u *User, m *GroupMapping, p *Provider, claims *oidc.Claims) error {
	if m == nil {
		return nil
	}
	external := map[string]bool{}
	if len(m.activeItems()) > 0 {
		var err error
		if external, err = p.groupsIn(claims); err != nil {
			return err
		}
	}
	have := markersAt(c.view, u.ID)
	mapped := groupsOf(have)
	var want []marker
	for _, item := range m.activeItems() {
		if external[item.External] && (mapped[item.GroupID] || !c.view.Has(item.marker().group().member(u.Subject()).Key())) {
			want = append(want, item.marker())
		}
	}
	c.setMarkers(u.ID, have, want)
	for _, id := range slices.Sorted(maps.Keys(groupsOf(want))) {
		if t := (&Group{ID: id}).member(u.Subject()); !c.view.Has(t.Key()) {
			if len(c.write.Require) < maxMarkerRequirements {
				c.write.Require = append(c.write.Require, authz.Requirement{Kind: authz.NoTuple, Filter: t.Key().Filter()})
			}
			c.add(t) // if the group is deleted concurrently, this grants nothing and is removed later
		}
	}
	return nil
}

// groupsIn returns the groups that verified claims name. An absent claim names none.
func (p *Provider) groupsIn(claims *oidc.Claims) (map[string]bool, error) {
	value, err := claims.Lookup(p.groupsClaim())
	if err != nil || value == nil {
		return nil, err
	}
	list, isList := value.([]any)
	if !isList {
		list = []any{value}
	}
	groups := map[string]bool{}
	for _, v := range list {
		name, ok := v.(string)
		if !ok {
			return nil, &IDTokenError{IsSigned: true, Err: fmt.Errorf("its claim %q is not a list of strings", p.groupsClaim())}
		}
		groups[name] = true
	}
	return groups, nil
}

// unmark turns a mapped membership into one that is managed by hand.
func (c *change) unmark(g *Group, who Subject) {
	if who.Type != FederatedUser {
		return
	}
	if len(c.write.Require) < maxMarkerRequirements {
		c.write.Require = append(c.write.Require, c.rowUnmodified(markersOf(who.ID), holdsRelation))
	}
	for _, m := range markersAt(c.view, who.ID) {
		if m.group().ID == g.ID {
			c.remove(m.tuple(who.ID))
		}
	}
}

// groupMappingJob is the kind in the resource of a job that removes mapped memberships. Its ID is
// that of the federation.
const groupMappingJob = "group-mapping"

// removeMappedMembersLater adds the memberships of items to a job. The change cannot remove them
// itself: until it has committed, sign-ins may add more.
func (c *change) removeMappedMembersLater(job deletion, items []GroupMappingItem) error {
	if len(items) == 0 {
		return nil
	}
	if _, err := c.load(job.key(), &job); err != nil {
		return err
	}
	if len(job.Operations) == maxDeleters {
		return newError(apierr.TooManyOperations, "too many changes of this mapping are still removing members", "wait until they have finished")
	}
	for _, item := range items {
		job.Markers = append(job.Markers, item.marker())
	}
	job.Operations, c.op.Done = append(job.Operations, c.op.ID), false
	c.saveJob(&job)
	return nil
}

// removeMappedMembers removes the memberships of a job's items, unless these are active again.
func (w *cascade) removeMappedMembers(d *deletion) (gone bool, err error) {
	c := w.c
	mapping, err := c.groupMapping(d.Resource.ID)
	if err != nil {
		return false, err
	}
	active, done := map[marker]bool{}, map[string]bool{}
	for _, item := range mapping.activeItems() {
		active[item.marker()] = true
	}
	for _, m := range d.Markers {
		if active[m] {
			continue
		}
		for t := range c.view.Tuples(tuple.Filter{Type: expiryType, SubjectType: recordType, SubjectID: string(m), SubjectRelation: tuple.Plain}) {
			userID := strings.TrimPrefix(t.Object.ID, markersPrefix)
			if done[userID] {
				continue
			}
			if w.isFull() || len(c.write.Require) >= maxRequirements {
				return false, nil
			}
			done[userID] = true
			have := markersAt(c.view, userID)
			c.setMarkers(userID, have, slices.DeleteFunc(slices.Clone(have), func(m marker) bool { return !active[m] }))
		}
	}
	return true, nil
}

// MappedMembers lists those members of a group who are members only through a group mapping.
func (s *Service) MappedMembers(ctx context.Context, call *Call, id string, p Page) ([]Subject, string, error) {
	return s.members(ctx, call, id, p, "mapped members ", func(v *authz.ReservedView, who Subject) bool {
		return who.Type == FederatedUser && groupsOf(markersAt(v, who.ID))[id]
	})
}
