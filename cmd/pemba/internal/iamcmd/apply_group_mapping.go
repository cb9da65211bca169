package iamcmd

import (
	"context"
	"slices"

	ompb "github.com/yandex-cloud/go-genproto/yandex/cloud/organizationmanager/v1"

	"github.com/pemba-authz/pemba/iam/iamfile"
	iamv1 "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
)

// GroupMapping implements iamfile.Server.
func (f fileServer) GroupMapping(ctx context.Context, federation *iamfile.Node) (*iamfile.GroupMapping, error) {
	m, err := groupMappingOf(ctx, f.Servers, federation.ID)
	if m == nil {
		return nil, missingPermission(err)
	}
	out := &iamfile.GroupMapping{Disabled: !m.GetEnabled()}
	items, err := allPages(groupMappingItems(ctx, f.Servers, federation.ID))
	for _, item := range items {
		out.Items = append(out.Items, iamfile.MappedGroup{Group: &iamfile.Node{ID: item.GetInternalGroupId()}, External: item.GetExternalGroupId()})
	}
	return out, err
}

// MappedMembers implements iamfile.Server.
func (f fileServer) MappedMembers(ctx context.Context, group *iamfile.Node) ([]string, error) {
	return allPages(func(token string) ([]string, string, error) {
		r, err := newAdmin(f).ListMappedGroupMembers(ctx, &iamv1.ListMappedGroupMembersRequest{GroupId: group.ID, PageSize: pageSize, PageToken: token})
		return r.GetUserIds(), r.GetNextPageToken(), err
	})
}

// maxMappingDeltas is the maximum number of group mapping changes per request.
const maxMappingDeltas = 1000

// changeGroupMapping updates a federation's group mapping. If the mapping is being disabled, that happens
// before its items change. If it is being enabled, that happens last. This order ensures that an item that is
// being removed never becomes active.
func (f fileServer) changeGroupMapping(ctx context.Context, federation string, c *iamfile.MappingChange) error {
	var err error
	if c.Create {
		err = createGroupMapping(ctx, f.Servers, federation, !c.Disable)
	} else if c.Disable {
		_, err = enableGroupMapping(ctx, f.Servers, federation, false)
	}
	if err != nil {
		return err
	}
	var deltas []*ompb.GroupMappingItemDelta
	for _, item := range c.Remove {
		deltas = append(deltas, mappingDelta(ompb.GroupMappingItemDelta_REMOVE, item))
	}
	for _, item := range c.Add {
		deltas = append(deltas, mappingDelta(ompb.GroupMappingItemDelta_ADD, item))
	}
	for part := range slices.Chunk(deltas, maxMappingDeltas) {
		if _, err := updateGroupMappingItems(ctx, f.Servers, federation, part); err != nil {
			return err
		}
	}
	if c.Enable {
		_, err = enableGroupMapping(ctx, f.Servers, federation, true)
	}
	return err
}

func mappingDelta(action ompb.GroupMappingItemDelta_Action, item iamfile.MappedGroup) *ompb.GroupMappingItemDelta {
	return &ompb.GroupMappingItemDelta{
		Action: action,
		Item:   &ompb.GroupMappingItem{InternalGroupId: item.Group.ID, ExternalGroupId: item.External},
	}
}
