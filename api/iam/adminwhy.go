package iam

import (
	"context"

	core "github.com/pemba-authz/pemba/iam"
	pb "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
)

// subjectOrCaller returns the subject s, or the authenticated caller if s is nil.
func (admin adminServer) subjectOrCaller(ctx context.Context, call *core.Call, s *pb.Subject) (core.Subject, error) {
	if s != nil {
		return coreSubject(s), nil
	}
	caller, err := admin.iam.Authenticate(ctx, call.Token, call.Consistency)
	if err != nil {
		return core.Subject{}, err
	}
	return caller.Subject, nil
}

// why reports whether a subject has a permission on a resource, and which bindings grant it.
func (admin adminServer) why(ctx context.Context, call *core.Call, r *pb.WhyRequest) (*pb.WhyResponse, error) {
	resource, err := requireResource("resource", r.GetResource())
	if err != nil {
		return nil, err
	}
	who, err := admin.subjectOrCaller(ctx, call, r.GetSubject())
	if err != nil {
		return nil, err
	}
	var why *core.Reasons
	switch d := r.GetDecision(); {
	case d == nil:
		why, err = admin.iam.Why(ctx, call, who, r.GetPermission(), resource)
	case d.GetToken() == "" || d.GetTime() == nil:
		err = invalid("decision", "the token or the time is missing", "copy both from the line of the decision log")
	default:
		action := core.Action{Permission: r.GetPermission(), Path: append([]core.Resource{resource}, mapSlice(d.GetAncestors(), coreResource)...)}
		why, err = admin.iam.WhyDecided(ctx, call, core.PastDecision{Subject: who, Action: action, Token: d.GetToken(), Time: timeOf(d.GetTime())})
	}
	if err != nil {
		return nil, err
	}
	return &pb.WhyResponse{
		Allowed: why.Allowed, Grants: mapSlice(why.Bindings, pbGrant), ResourcePath: pbResources(why.Path),
		SmallestRoles: mapSlice(why.SmallestRoles, pbSuggestedRole), Names: why.Names, Disabled: why.Disabled,
	}, nil
}

func pbSuggestedRole(s core.SuggestedRole) *pb.SuggestedRole {
	return &pb.SuggestedRole{RoleId: s.Role.ID, RoleName: s.Role.Name, PermissionCount: int32(len(s.Role.Permissions)), Resource: pbResource(s.On)}
}

// who lists the subjects that have a permission on a resource.
func (admin adminServer) who(ctx context.Context, call *core.Call, r *pb.WhoRequest) (*pb.WhoResponse, error) {
	resource, err := requireResource("resource", r.GetResource())
	if err != nil {
		return nil, err
	}
	subjects, next, err := admin.iam.Who(ctx, call, r.GetPermission(), resource, pageIn(r))
	if err != nil {
		return nil, err
	}
	return &pb.WhoResponse{Subjects: mapSlice(subjects, pbNamedSubject), NextPageToken: next}, nil
}

// what lists the access bindings that apply to a subject on a resource, including inherited ones.
func (admin adminServer) what(ctx context.Context, call *core.Call, r *pb.WhatRequest) (*pb.WhatResponse, error) {
	resource, err := requireResource("resource", r.GetResource())
	if err != nil {
		return nil, err
	}
	who, err := admin.subjectOrCaller(ctx, call, r.GetSubject())
	if err != nil {
		return nil, err
	}
	grants, next, err := admin.iam.What(ctx, call, who, resource, pageIn(r))
	if err != nil {
		return nil, err
	}
	return &pb.WhatResponse{Grants: mapSlice(grants, pbGrant), NextPageToken: next}, nil
}

func (admin adminServer) listAllowedResources(
	ctx context.Context, call *core.Call, r *pb.ListAllowedResourcesRequest,
) (*pb.ListAllowedResourcesResponse, error) {
	parent, err := requireResource("parent", r.GetParent())
	if err != nil {
		return nil, err
	}
	who, err := admin.subjectOrCaller(ctx, call, r.GetSubject())
	if err != nil {
		return nil, err
	}
	query := core.AllowedQuery{Subject: who, Permission: r.GetPermission(), Kind: r.GetKind(), Within: parent}
	resources, next, err := admin.iam.AllowedResources(ctx, call, query, pageIn(r))
	return &pb.ListAllowedResourcesResponse{Resources: pbResources(resources), NextPageToken: next}, err
}
