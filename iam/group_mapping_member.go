package iam

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/iam/oidc"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/tuple"
)

// A group mapping adds a user to a group with an ordinary member tuple. It also stores a marker
// for each mapping item that gave the user this membership. When the last marker is removed, so is
// the membership. A membership that an administrator has added by hand has no markers.

// marker records which item of a group mapping made a user a member of a group. It has the form GROUP/HASH,
// where GROUP is the group's ID and HASH is a hash of the external group's name.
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

// markersOf returns the object whose tuples list the markers of a user.
func markersOf(userID string) tuple.Object {
	return tuple.Object{Type: expiryType, ID: markersPrefix + userID}
}

// tuple returns the tuple that stores the marker for a user.
func (m marker) tuple(userID string) tuple.Tuple {
	return tuple.Tuple{Object: markersOf(userID), Relation: holdsRelation, Subject: tuple.Subject{Type: recordType, ID: string(m)}}
}

// markersAt returns the stored markers of a user.
func markersAt(v *authz.ReservedView, userID string) []marker {
	var all []marker
	for t := range v.Tuples(entriesOf(markersOf(userID))) {
		all = append(all, marker(t.Subject.ID))
	}
	return all
}

// groupsOf returns the set of group IDs that the markers refer to.
func groupsOf(markers []marker) map[string]bool {
	ids := map[string]bool{}
	for _, m := range markers {
		ids[m.group().ID] = true
	}
	return ids
}

// maxMarkerRequirements is a soft limit on commit requirements. A change that reaches it stops adding
// requirements for markers. These requirements detect when a sign-in and an administrator add the same group
// membership concurrently. If the race goes undetected, the membership is attributed to the group mapping.
const maxMarkerRequirements = 400

// setMarkers replaces a user's current markers (have) with new ones (want). If that removes the user's last
// marker for a group, the user is removed from the group.
func (c *change) setMarkers(userID string, have, want []marker) {
	c.write.Require = append(c.write.Require, c.relationUnmodified(markersOf(userID), holdsRelation))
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

// setMappedGroups updates a user's mapped memberships at sign-in, so that they match the external
// groups in the claims. Memberships that were added by hand are left alone.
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

	// Give the user a marker for each matching item, unless the user was added to its group by hand.
	have := markersAt(c.view, u.ID)
	mapped := groupsOf(have)
	var want []marker
	for _, item := range m.activeItems() {
		if external[item.External] && (mapped[item.GroupID] || !c.view.Has(item.marker().group().member(u.Subject()).Key())) {
			want = append(want, item.marker())
		}
	}
	c.setMarkers(u.ID, have, want)

	// Add the user to the groups of these markers.
	for _, id := range slices.Sorted(maps.Keys(groupsOf(want))) {
		if t := (&Group{ID: id}).member(u.Subject()); !c.view.Has(t.Key()) {
			if len(c.write.Require) < maxMarkerRequirements {
				c.write.Require = append(c.write.Require, authz.Requirement{Kind: authz.NoTuple, Filter: t.Key().Filter()})
			}
			// If the group is deleted concurrently, this tuple grants nothing and is removed later.
			c.add(t)
		}
	}
	return nil
}

// groupsIn returns the external groups that the verified claims list. It returns none if the
// groups claim is absent.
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

// removeMarkers removes a user's markers for a group, so that the group mapping no longer controls that
// membership. It is called when an administrator adds or removes the member by hand.
func (c *change) removeMarkers(g *Group, who Subject) {
	if who.Type != FederatedUser {
		return
	}
	if len(c.write.Require) < maxMarkerRequirements {
		c.write.Require = append(c.write.Require, c.relationUnmodified(markersOf(who.ID), holdsRelation))
	}
	for _, m := range markersAt(c.view, who.ID) {
		if m.group().ID == g.ID {
			c.remove(m.tuple(who.ID))
		}
	}
}

// groupMappingJob is a pseudo resource kind for deletion jobs that remove mapped memberships. The job's
// Resource.ID is the federation ID.
const groupMappingJob = "group-mapping"

// removeMappedMembersLater schedules a job that removes the memberships created by the given items. The
// removal must wait until the current change has committed, because until then sign-ins can create more such
// memberships.
func (c *change) removeMappedMembersLater(job deletion, items []GroupMappingItem) error {
	if len(items) == 0 {
		return nil
	}
	if _, err := c.load(job.key(), &job); err != nil {
		return err
	}
	if len(job.Operations) == maxJobOperations {
		return limitExceeded(apierr.LimitName("pending_operations"), maxJobOperations,
			"too many changes of this mapping are still removing members", "wait until they have finished")
	}
	for _, item := range items {
		job.Markers = append(job.Markers, item.marker())
	}
	job.Operations = append(job.Operations, c.op.ID)
	c.op.Done = false
	c.saveJob(&job)
	return nil
}

// removeMappedMembers removes the memberships that the job's mapping items have created. It skips
// items that have become active again since the job was scheduled.
func (cs *cascade) removeMappedMembers(d *deletion) (gone bool, err error) {
	c := cs.c
	mapping, err := c.groupMapping(d.Resource.ID)
	if err != nil {
		return false, err
	}

	active := map[marker]bool{}
	for _, item := range mapping.activeItems() {
		active[item.marker()] = true
	}

	done := map[string]bool{}
	for _, m := range d.Markers {
		if active[m] {
			continue
		}
		for t := range c.view.Tuples(tuple.Filter{Type: expiryType, SubjectType: recordType, SubjectID: string(m), SubjectRelation: tuple.NonUserset}) {
			userID := strings.TrimPrefix(t.Object.ID, markersPrefix)
			if done[userID] {
				continue
			}
			if cs.isFull() || len(c.write.Require) >= maxRequirements {
				return false, nil
			}

			done[userID] = true
			have := markersAt(c.view, userID)
			c.setMarkers(userID, have, slices.DeleteFunc(slices.Clone(have), func(m marker) bool { return !active[m] }))
		}
	}
	return true, nil
}

// MappedMembers lists the members of a group who were added by a group mapping and not by hand.
func (s *Service) MappedMembers(ctx context.Context, call *Call, id string, p Page) ([]Subject, string, error) {
	return s.members(ctx, call, id, p, "mapped members ", func(v *authz.ReservedView, who Subject) bool {
		return who.Type == FederatedUser && groupsOf(markersAt(v, who.ID))[id]
	})
}
