package iam

import (
	"context"
	"errors"

	"github.com/yandex-cloud/go-genproto/yandex/cloud/operation"
	orgv1 "github.com/yandex-cloud/go-genproto/yandex/cloud/organizationmanager/v1"

	"github.com/pemba-authz/pemba/authz"
	core "github.com/pemba-authz/pemba/iam"
	"github.com/pemba-authz/pemba/proto/apierr"
)

const noExternalGroups = "groups of external directories are not supported"

// groupService serves organizationmanager.v1.GroupService.
type groupService struct{ *interceptor }

func (s groupService) mounted() Mounted {
	methods := append(s.bindings(core.GroupKind),
		quickRPC("Get", s.get), quickRPC("List", s.list), writeRPC("Create", s.create), writeRPC("Update", s.update), writeRPC("Delete", s.delete),
		quickRPC("ListOperations", s.listOperations), quickRPC("ListMembers", s.listMembers), writeRPC("UpdateMembers", s.updateMembers),
		quickRPC("ListEffective", s.listEffective))
	methods = append(methods, unsupported(noExternalGroups, "ResolveExternal", "ListExternal", "CreateExternal", "ConvertToExternal", "ConvertAllToBasic")...)
	return s.service("yandex.cloud.organizationmanager.v1.GroupService", "yandex/cloud/organizationmanager/v1/group_service.proto", methods...)
}

func (s groupService) get(ctx context.Context, call *core.Call, r *orgv1.GetGroupRequest) (*orgv1.Group, error) {
	g, err := s.iam.Group(ctx, call, r.GetGroupId())
	if err != nil {
		return nil, err
	}
	return protoGroup(g), nil
}

func (s groupService) list(ctx context.Context, call *core.Call, r *orgv1.ListGroupsRequest) (*orgv1.ListGroupsResponse, error) {
	name, err := nameIn(r.GetFilter())
	if err != nil {
		return nil, err
	}
	found, next, err := s.iam.Groups(ctx, call, r.GetOrganizationId(), name, pageIn(r))
	return &orgv1.ListGroupsResponse{Groups: mapSlice(found, protoGroup), NextPageToken: next}, err
}

func (s groupService) create(ctx context.Context, call *core.Call, r *orgv1.CreateGroupRequest) (*operation.Operation, error) {
	return operationOf(s.iam.CreateGroup(ctx, call, r.GetOrganizationId(), core.About{Name: r.GetName(), Description: r.GetDescription(), Labels: r.GetLabels()}))
}

func (s groupService) update(ctx context.Context, call *core.Call, r *orgv1.UpdateGroupRequest) (*operation.Operation, error) {
	return operationOf(s.iam.UpdateGroup(ctx, call, core.AboutUpdate{
		ID:     r.GetGroupId(),
		About:  core.About{Name: r.GetName(), Description: r.GetDescription(), Labels: r.GetLabels()},
		Fields: updatedFields(r),
	}))
}

func (s groupService) delete(ctx context.Context, call *core.Call, r *orgv1.DeleteGroupRequest) (*operation.Operation, error) {
	return operationOf(s.iam.DeleteGroup(ctx, call, r.GetGroupId()))
}

func (s groupService) listOperations(ctx context.Context, call *core.Call, r *orgv1.ListGroupOperationsRequest) (*orgv1.ListGroupOperationsResponse, error) {
	found, next, err := s.operationsOn(ctx, call, core.GroupKind, r.GetGroupId(), r)
	return &orgv1.ListGroupOperationsResponse{Operations: found, NextPageToken: next}, err
}

func (s groupService) listMembers(ctx context.Context, call *core.Call, r *orgv1.ListGroupMembersRequest) (*orgv1.ListGroupMembersResponse, error) {
	found, next, err := s.iam.GroupMembers(ctx, call, r.GetGroupId(), pageIn(r))
	return &orgv1.ListGroupMembersResponse{
		Members: mapSlice(found, func(m core.Subject) *orgv1.GroupMember {
			return &orgv1.GroupMember{SubjectId: m.ID, SubjectType: string(m.Type)}
		}),
		NextPageToken: next,
	}, err
}

func (s groupService) listEffective(ctx context.Context, call *core.Call, r *orgv1.ListEffectiveRequest) (*orgv1.ListEffectiveResponse, error) {
	filter, err := groupFilter(r.GetFilter())
	if err != nil {
		return nil, err
	}
	found, next, err := s.iam.SubjectGroups(ctx, call, r.GetSubjectId(), r.GetOrganizationId(), filter, pageIn(r))
	return &orgv1.ListEffectiveResponse{
		NextPageToken: next,
		GroupMembershipInfo: mapSlice(found, func(g *core.Group) *orgv1.GroupMembershipInfo {
			return &orgv1.GroupMembershipInfo{GroupId: g.ID, GroupName: g.Name}
		}),
	}, err
}

// updateMembers adds members to a group and removes members from it. The request has only their IDs,
// so the type of each member is looked up first.
func (s groupService) updateMembers(ctx context.Context, call *core.Call, r *orgv1.UpdateGroupMembersRequest) (*operation.Operation, error) {
	lookup := *call
	var deltas []core.MemberDelta
	for _, d := range r.GetMemberDeltas() {
		member, err := s.memberOf(ctx, &lookup, d.GetSubjectId())
		if err != nil {
			return nil, err
		}
		// Let the remaining lookups reuse the revision that was just read, so that they need not contact the
		// leader.
		lookup.Stale = true
		lookup.Consistency = authz.Consistency{Mode: authz.AtLeast, Token: lookup.Seen}
		deltas = append(deltas, core.MemberDelta{Remove: d.GetAction() == orgv1.MemberDelta_REMOVE, Member: member})
	}
	return operationOf(s.iam.UpdateGroupMembers(ctx, call, r.GetGroupId(), deltas))
}

// memberOf returns the subject with the given ID. If the ID does not belong to a user, memberOf assumes that
// it belongs to a service account. It does not check that the account exists.
func (s groupService) memberOf(ctx context.Context, call *core.Call, id string) (core.Subject, error) {
	u, err := s.iam.User(ctx, call, id)
	var e *authz.Error
	switch {
	case err == nil:
		return u.Subject(), nil
	case errors.As(err, &e) && e.Code() == apierr.CodeNotFound:
		return core.Subject{Type: core.ServiceAccount, ID: id}, nil
	}
	return core.Subject{}, err
}

func protoGroup(g *core.Group) *orgv1.Group {
	return &orgv1.Group{
		Id:             g.ID,
		OrganizationId: g.OrganizationID,
		CreatedAt:      protoTime(g.CreatedAt),
		Name:           g.Name,
		Description:    g.Description,
		Labels:         g.Labels,
	}
}
