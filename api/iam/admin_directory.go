package iam

import (
	"context"

	core "github.com/pemba-authz/pemba/iam"
	pb "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
)

func (admin adminServer) getCaller(ctx context.Context, call *core.Call, _ *pb.GetCallerRequest) (*pb.GetCallerResponse, error) {
	self, err := admin.iam.Self(ctx, call)
	if err != nil {
		return nil, err
	}
	return &pb.GetCallerResponse{Caller: pbCaller(self.Caller), Name: self.Name, Organizations: mapSlice(self.Organizations, pbNamedResource)}, nil
}

func (admin adminServer) listCallerGrants(ctx context.Context, call *core.Call, r *pb.ListCallerGrantsRequest) (*pb.ListCallerGrantsResponse, error) {
	grants, next, err := admin.iam.CallerGrants(ctx, call, pageIn(r))
	return &pb.ListCallerGrantsResponse{Grants: mapSlice(grants, pbNamedGrant), NextPageToken: next}, err
}

func (admin adminServer) listCallerPermissions(
	ctx context.Context, call *core.Call, r *pb.ListCallerPermissionsRequest,
) (*pb.ListCallerPermissionsResponse, error) {
	resource, err := requireResource("resource", r.GetResource())
	if err != nil {
		return nil, err
	}
	permissions, next, err := admin.iam.CallerPermissions(ctx, call, resource, r.GetPrefix(), pageIn(r))
	return &pb.ListCallerPermissionsResponse{Permissions: permissions, NextPageToken: next}, err
}

func (admin adminServer) listGrants(ctx context.Context, call *core.Call, r *pb.ListGrantsRequest) (*pb.ListGrantsResponse, error) {
	resource, err := requireResource("resource", r.GetResource())
	if err != nil {
		return nil, err
	}
	grants, next, err := admin.iam.Grants(ctx, call, resource, pageIn(r))
	return &pb.ListGrantsResponse{Grants: mapSlice(grants, pbNamedGrant), NextPageToken: next}, err
}

func (admin adminServer) searchSubjects(ctx context.Context, call *core.Call, r *pb.SearchSubjectsRequest) (*pb.SearchSubjectsResponse, error) {
	subjects, next, err := admin.iam.SearchSubjects(ctx, call, r.GetOrganizationId(), r.GetQuery(), pageIn(r))
	return &pb.SearchSubjectsResponse{Subjects: mapSlice(subjects, pbNamedSubject), NextPageToken: next}, err
}

func (admin adminServer) resolveName(ctx context.Context, call *core.Call, r *pb.ResolveNameRequest) (*pb.ResolveNameResponse, error) {
	id, err := admin.iam.ResolveName(ctx, call, r.GetKind(), r.GetName())
	return &pb.ResolveNameResponse{Id: id}, err
}

func pbNamedResource(r core.NamedResource) *pb.NamedResource {
	if r == (core.NamedResource{}) {
		return nil
	}
	return &pb.NamedResource{Resource: pbResource(r.Resource), Name: r.Name}
}

func pbNamedSubject(s core.NamedSubject) *pb.NamedSubject {
	return &pb.NamedSubject{Subject: pbSubject(s.Subject), Name: s.Name, Email: s.Email, Parent: pbNamedResource(s.Parent)}
}

func pbNamedGrant(g core.NamedGrant) *pb.NamedGrant {
	return &pb.NamedGrant{
		RoleId:       g.RoleID,
		RoleName:     g.RoleName,
		Subject:      pbNamedSubject(g.Subject),
		ResourcePath: mapSlice(g.Path, pbNamedResource),
		ExpireTime:   protoTime(g.ExpiresAt),
	}
}
