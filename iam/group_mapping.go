package iam

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/proto/apierr"
)

// GroupMapping adds the users of a federation to groups automatically. At each sign-in, the
// identity provider reports the user's external groups, and the mapping translates them into
// groups of the organization. See group_mapping_member.go.
type GroupMapping struct {
	FederationID string `json:"federationId"`
	Enabled      bool   `json:"enabled,omitempty"`
	// Items is sorted by compareItems. The stored list may name groups that have been deleted.
	Items []GroupMappingItem `json:"items,omitempty"`
}

// GroupMappingItem maps an external group of the identity provider to a group of the organization.
type GroupMappingItem struct {
	// External is the name of the external group, as it appears in the ID token's groups claim.
	External string `json:"external"`
	GroupID  string `json:"groupId"`
}

// GroupMappingDelta adds an item to a mapping or removes one.
type GroupMappingDelta struct {
	Remove bool             `json:"remove,omitempty"`
	Item   GroupMappingItem `json:"item"`
}

// Limits of a mapping.
const (
	maxMappingItems = 1000
	maxMappingBytes = 256 << 10 // size of the JSON encoding
)

const mappingPermissions = "organization-manager.groupMappings."

func groupMappingKey(federationID string) string { return "group-mapping/" + federationID }

func compareItems(a, b GroupMappingItem) int {
	return cmp.Or(cmp.Compare(a.External, b.External), cmp.Compare(a.GroupID, b.GroupID))
}

func noGroupMapping(federationID string) *Error {
	return newError(apierr.GroupMappingNotFound, "federation "+federationID+" has no group mapping", "create it first: pemba iam group-mapping add")
}

// groupMappingAt returns the mapping of a federation, or nil if it has none. Items that name
// deleted groups are left out.
func groupMappingAt(v *authz.ReservedView, federationID string) (*GroupMapping, error) {
	var m GroupMapping
	if found, err := load(v, groupMappingKey(federationID), &m); err != nil || !found {
		return nil, err
	}
	m.Items = slices.DeleteFunc(m.Items, func(item GroupMappingItem) bool {
		_, exists := v.Record(groupKey(item.GroupID))
		return !exists
	})
	return &m, nil
}

// groupMapping returns the mapping of a federation, or nil if it has none. It makes the commit
// fail if the mapping changes in the meantime.
func (c *change) groupMapping(federationID string) (*GroupMapping, error) {
	c.write.Require = append(c.write.Require, authz.Requirement{Kind: authz.RecordUnchanged, Record: groupMappingKey(federationID)})
	return groupMappingAt(c.view, federationID)
}

// activeItems returns the items of an enabled mapping. It returns nil if m is nil or disabled.
func (m *GroupMapping) activeItems() []GroupMappingItem {
	if m == nil || !m.Enabled {
		return nil
	}
	return m.Items
}

// readGroupMapping returns a federation's group mapping. The caller must have permission for the given
// action, such as "get".
func (l *listing) readGroupMapping(ctx context.Context, federationID, action string) (*GroupMapping, error) {
	if err := checkID("federation_id", federationID); err != nil {
		return nil, err
	}
	if err := l.requirePermission(ctx, mappingPermissions+action, Resource{FederationKind, federationID}); err != nil {
		return nil, err
	}
	m, err := groupMappingAt(l.view, federationID)
	if err != nil || m == nil {
		return nil, orElse(err, noGroupMapping(federationID))
	}
	return m, nil
}

// GroupMapping returns the mapping of a federation without its items.
func (s *Service) GroupMapping(ctx context.Context, call *Call, federationID string) (*GroupMapping, error) {
	l, err := s.list(ctx, call, Page{}, "")
	if err != nil {
		return nil, err
	}
	m, err := l.readGroupMapping(ctx, federationID, "get")
	if err != nil {
		return nil, err
	}
	m.Items = nil
	return m, nil
}

// GroupMappingItems lists the items of a federation's mapping that match filter. An empty field
// of filter matches every item.
func (s *Service) GroupMappingItems(ctx context.Context, call *Call, federationID string, filter GroupMappingItem, p Page) ([]GroupMappingItem, string, error) {
	l, err := s.list(ctx, call, p, fmt.Sprintf("group mapping %s %q", federationID, filter))
	if err != nil {
		return nil, "", err
	}
	m, err := l.readGroupMapping(ctx, federationID, "listItems")
	if err != nil {
		return nil, "", err
	}
	all := slices.DeleteFunc(m.Items, func(item GroupMappingItem) bool {
		otherExternal := filter.External != "" && item.External != filter.External
		otherGroup := filter.GroupID != "" && item.GroupID != filter.GroupID
		return otherExternal || otherGroup
	})
	from, to, next := l.pageBounds(len(all))
	return all[from:to], next, nil
}

// CreateGroupMapping creates an empty group mapping for a federation.
func (s *Service) CreateGroupMapping(ctx context.Context, call *Call, federationID string, enabled bool) (*Operation, error) {
	return s.change(ctx, call, "CreateGroupMapping", "Create group mapping", func(c *change) error {
		f, err := c.federation(federationID, mappingPermissions+"create")
		if err != nil {
			return err
		}
		if old, err := c.groupMapping(f.ID); err != nil || old != nil {
			return orElse(err, &Error{
				Reason:  apierr.ResourceAlreadyExists,
				Field:   "federation_id",
				Value:   f.ID,
				Message: fmt.Sprintf("%s already has a group mapping", f.resource()),
				Fix:     "update that one",
			})
		}
		c.op.Resource = f.resource()
		c.op.GroupMapping = &GroupMapping{FederationID: f.ID, Enabled: enabled}
		c.put(groupMappingKey(f.ID), c.op.GroupMapping)
		return nil
	})
}

// EnableGroupMapping enables or disables a mapping. Disabling it removes the memberships that it
// has created. The caller must be allowed to change the members of the mapped groups.
func (s *Service) EnableGroupMapping(ctx context.Context, call *Call, federationID string, enabled bool) (*Operation, error) {
	return s.changeGroupMapping(ctx, call, "UpdateGroupMapping", "Update group mapping", "update", federationID,
		func(c *change, _ *Federation, m GroupMapping) (*GroupMapping, error) {
			m.Enabled = enabled
			c.op.GroupMapping = &GroupMapping{FederationID: m.FederationID, Enabled: enabled}
			return &m, nil
		})
}

// DeleteGroupMapping deletes a mapping and the memberships that it has created. The caller must
// be allowed to change the members of the mapped groups.
func (s *Service) DeleteGroupMapping(ctx context.Context, call *Call, federationID string) (*Operation, error) {
	return s.changeGroupMapping(ctx, call, "DeleteGroupMapping", "Delete group mapping", "delete", federationID,
		func(*change, *Federation, GroupMapping) (*GroupMapping, error) { return nil, nil })
}

// UpdateGroupMappingItems adds and removes items of a mapping. If several deltas name the same
// item, the last one counts. The caller must be allowed to change the members of the affected
// groups. New items take effect at each user's next sign-in.
func (s *Service) UpdateGroupMappingItems(ctx context.Context, call *Call, federationID string, deltas []GroupMappingDelta) (*Operation, error) {
	const field = "group_mapping_item_deltas"
	if len(deltas) == 0 || len(deltas) > maxMappingItems {
		return nil, invalid(field, "", fmt.Sprintf("a call can change 1 to %d items", maxMappingItems), "use several calls")
	}

	last := map[GroupMappingItem]int{}
	for i, d := range deltas {
		if err := d.Item.check(); err != nil {
			return nil, atField(fmt.Sprintf("%s[%d].item", field, i), err)
		}
		last[d.Item] = i
	}

	return s.changeGroupMapping(ctx, call, "UpdateGroupMappingItems", "Update items of group mapping", "updateItems", federationID,
		func(c *change, f *Federation, m GroupMapping) (*GroupMapping, error) {
			m.Items = slices.Clone(m.Items)
			for i, d := range deltas {
				n, present := slices.BinarySearchFunc(m.Items, d.Item, compareItems)
				// Skip a delta that a later one overrides, or that would have no effect.
				if last[d.Item] != i || present != d.Remove {
					continue
				}

				c.op.MappingDeltas = append(c.op.MappingDeltas, d)
				if d.Remove {
					m.Items = slices.Delete(m.Items, n, n+1)
					continue
				}

				// The group may be deleted concurrently. That is harmless, because items of deleted
				// groups are ignored.
				var g Group
				if _, err := load(c.view, groupKey(d.Item.GroupID), &g); err != nil || g.OrganizationID != f.OrganizationID {
					return nil, atField(fmt.Sprintf("%s[%d].item.internal_group_id", field, i), orNotFound(err, Resource{GroupKind, d.Item.GroupID}))
				}
				m.Items = slices.Insert(m.Items, n, d.Item)
			}

			if len(m.Items) > maxMappingItems || len(encode(m)) > maxMappingBytes {
				return nil, limitExceeded(apierr.LimitName("group_mapping_items"), maxMappingItems,
					fmt.Sprintf("a group mapping can have %d items, with %d KiB together", maxMappingItems, maxMappingBytes>>10),
					"remove some")
			}
			return &m, nil
		})
}

func (item GroupMappingItem) check() error {
	if item.External == "" || !isText(item.External, maxForeignID) {
		return invalid("external_group_id", item.External, "invalid external group", fmt.Sprintf("use 1 to %d bytes of printable text", maxForeignID))
	}
	return checkID("internal_group_id", item.GroupID)
}

// changeGroupMapping replaces a federation's group mapping with the value that the edit callback returns. A
// nil value deletes the mapping. The caller needs the permission for the action, and must be allowed to
// change the members of each affected group.
//
// Removing or disabling an item deletes the memberships that it created, and the operation is not done until
// they are gone. New items take effect at each user's next sign-in.
func (s *Service) changeGroupMapping(ctx context.Context, call *Call, kind, description, action, federationID string,
	edit func(c *change, f *Federation, m GroupMapping) (*GroupMapping, error)) (*Operation, error) {
	job := deletion{Resource: Resource{groupMappingJob, federationID}}
	op, err := s.change(ctx, call, kind, description, func(c *change) error {
		f, err := c.federation(federationID, mappingPermissions+action)
		if err != nil {
			return err
		}
		old, err := c.groupMapping(f.ID)
		if err != nil || old == nil {
			return orElse(err, noGroupMapping(f.ID))
		}

		next, err := edit(c, f, *old)
		if err != nil {
			return err
		}
		if next == nil {
			next = &GroupMapping{}
			c.drop(groupMappingKey(f.ID))
		} else {
			c.put(groupMappingKey(f.ID), next)
		}

		// Enabling the mapping counts as adding its items, and disabling it as removing them.
		stopped := itemsNotIn(old.activeItems(), next.activeItems())
		added := append(itemsNotIn(next.Items, old.Items), itemsNotIn(next.activeItems(), old.activeItems())...)
		removed := append(itemsNotIn(old.Items, next.Items), stopped...)
		if err := c.authorizeMemberChange(f, added, removed); err != nil {
			return err
		}

		c.op.Resource = f.resource()
		return c.removeMappedMembersLater(job, stopped)
	})
	return s.finishDeletion(ctx, call, op, err, job)
}

// itemsNotIn returns the items that do not appear in the second list, which must be sorted.
func itemsNotIn(items, others []GroupMappingItem) []GroupMappingItem {
	return slices.DeleteFunc(slices.Clone(items), func(item GroupMappingItem) bool {
		_, found := slices.BinarySearchFunc(others, item, compareItems)
		return found
	})
}

// authorizeMemberChange checks that the caller may make the membership changes that result from adding and
// removing the given mapping items. It applies the same rules as UpdateGroupMembers.
func (c *change) authorizeMemberChange(f *Federation, added, removed []GroupMappingItem) error {
	const permission = "organization-manager.groups.updateMembers"
	// adds has an entry for each affected group, which is true if the group may gain members.
	adds := map[string]bool{}
	for _, item := range removed {
		adds[item.GroupID] = false
	}
	for _, item := range added {
		adds[item.GroupID] = true
	}

	// Check the organization first. If the caller has the permission there, the groups need no separate
	// checks or commit requirements.
	coversAll, err := c.callerHas(permission, Resource{OrganizationKind, f.OrganizationID})
	if err != nil {
		return err
	}

	for _, id := range slices.Sorted(maps.Keys(adds)) {
		g := Group{ID: id}
		if !coversAll {
			if err := c.require(permission, g.resource()); err != nil {
				return err
			}
		}
		for b := range ownerBindings(c.view, g.subject()) {
			if err := c.require(b.RoleID, b.Resource); err != nil {
				return err
			}
		}
		if adds[id] {
			if err := c.authorizeGrantRolesOf(g.subject()); err != nil {
				return err
			}
		}
	}
	return nil
}
