package iam

import (
	"context"
	"regexp"

	"github.com/yandex-cloud/go-genproto/yandex/cloud/operation"
	orgv1 "github.com/yandex-cloud/go-genproto/yandex/cloud/organizationmanager/v1"

	core "github.com/pemba-authz/pemba/iam"
	pb "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
)

// groupMappingService serves organizationmanager.v1.GroupMappingService.
type groupMappingService struct{ *interceptor }

func (s groupMappingService) mounted() Mounted {
	return s.service("yandex.cloud.organizationmanager.v1.GroupMappingService", "yandex/cloud/organizationmanager/v1/group_mapping_service.proto",
		quickRPC("Get", s.get), writeRPC("Create", s.create), writeRPC("Update", s.update), writeRPC("Delete", s.delete),
		quickRPC("ListItems", s.listItems), writeRPC("UpdateItems", s.updateItems))
}

func (s groupMappingService) get(ctx context.Context, call *core.Call, r *orgv1.GetGroupMappingRequest) (*orgv1.GetGroupMappingResponse, error) {
	m, err := s.iam.GroupMapping(ctx, call, r.GetFederationId())
	if err != nil {
		return nil, err
	}
	return &orgv1.GetGroupMappingResponse{GroupMapping: protoGroupMapping(m)}, nil
}

func (s groupMappingService) create(ctx context.Context, call *core.Call, r *orgv1.CreateGroupMappingRequest) (*operation.Operation, error) {
	return operationOf(s.iam.CreateGroupMapping(ctx, call, r.GetFederationId(), r.GetEnabled()))
}

// update enables or disables a group mapping. It ignores the update mask, because a mapping has only one
// updatable field.
func (s groupMappingService) update(ctx context.Context, call *core.Call, r *orgv1.UpdateGroupMappingRequest) (*operation.Operation, error) {
	return operationOf(s.iam.EnableGroupMapping(ctx, call, r.GetFederationId(), r.GetEnabled()))
}

func (s groupMappingService) delete(ctx context.Context, call *core.Call, r *orgv1.DeleteGroupMappingRequest) (*operation.Operation, error) {
	return operationOf(s.iam.DeleteGroupMapping(ctx, call, r.GetFederationId()))
}

// itemFilterPattern matches the filters that ListItems supports: external_group_id="NAME" and
// internal_group_id="ID".
var itemFilterPattern = regexp.MustCompile(`^\s*(external|internal)_group_id\s*=\s*(?:"([^"]+)"|'([^']+)')\s*$`)

func (s groupMappingService) listItems(
	ctx context.Context, call *core.Call, r *orgv1.ListGroupMappingItemsRequest,
) (*orgv1.ListGroupMappingItemsResponse, error) {
	var filter core.GroupMappingItem
	// The value is in m[2] or in m[3], depending on its quotation marks.
	switch m := itemFilterPattern.FindStringSubmatch(r.GetFilter()); {
	case r.GetFilter() == "":
		// The zero filter matches all items.
	case m == nil:
		return nil, invalid("filter", "this list does not support the filter expression", `write external_group_id="NAME" or internal_group_id="ID"`)
	case m[1] == "external":
		filter.External = m[2] + m[3]
	default:
		filter.GroupID = m[2] + m[3]
	}
	found, next, err := s.iam.GroupMappingItems(ctx, call, r.GetFederationId(), filter, pageIn(r))
	return &orgv1.ListGroupMappingItemsResponse{GroupMappingItems: mapSlice(found, protoMappingItem), NextPageToken: next}, err
}

func (s groupMappingService) updateItems(ctx context.Context, call *core.Call, r *orgv1.UpdateGroupMappingItemsRequest) (*operation.Operation, error) {
	var deltas []core.GroupMappingDelta
	for _, d := range r.GetGroupMappingItemDeltas() {
		if d.GetAction() == orgv1.GroupMappingItemDelta_ACTION_UNSPECIFIED {
			return nil, invalid("group_mapping_item_deltas", "the action of a delta is missing", "set it to ADD or REMOVE")
		}
		deltas = append(deltas, core.GroupMappingDelta{
			Remove: d.GetAction() == orgv1.GroupMappingItemDelta_REMOVE,
			Item:   core.GroupMappingItem{External: d.GetItem().GetExternalGroupId(), GroupID: d.GetItem().GetInternalGroupId()},
		})
	}
	return operationOf(s.iam.UpdateGroupMappingItems(ctx, call, r.GetFederationId(), deltas))
}

func (admin adminServer) listMappedGroupMembers(
	ctx context.Context, call *core.Call, r *pb.ListMappedGroupMembersRequest,
) (*pb.ListMappedGroupMembersResponse, error) {
	found, next, err := admin.iam.MappedMembers(ctx, call, r.GetGroupId(), pageIn(r))
	return &pb.ListMappedGroupMembersResponse{UserIds: mapSlice(found, func(s core.Subject) string { return s.ID }), NextPageToken: next}, err
}

func protoGroupMapping(m *core.GroupMapping) *orgv1.GroupMapping {
	return &orgv1.GroupMapping{FederationId: m.FederationID, Enabled: m.Enabled}
}

func protoMappingItem(item core.GroupMappingItem) *orgv1.GroupMappingItem {
	return &orgv1.GroupMappingItem{ExternalGroupId: item.External, InternalGroupId: item.GroupID}
}

func protoMappingDelta(d core.GroupMappingDelta) *orgv1.GroupMappingItemDelta {
	out := &orgv1.GroupMappingItemDelta{Item: protoMappingItem(d.Item), Action: orgv1.GroupMappingItemDelta_ADD}
	if d.Remove {
		out.Action = orgv1.GroupMappingItemDelta_REMOVE
	}
	return out
}
