package main

import (
	"context"
	"errors"
	"io"
	"testing"

	v1 "github.com/authzed/authzed-go/proto/authzed/api/v1"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/tuple"
)

// fakeSpice implements authzed.api.v1.
type fakeSpice struct {
	v1.UnimplementedPermissionsServiceServer
	v1.UnimplementedSchemaServiceServer
	fakeWorld
	source string
}

const fakeToken = "between-us"

func serveSpice(t *testing.T, f *fakeSpice) string {
	return serve(t, func(s *grpc.Server) {
		v1.RegisterPermissionsServiceServer(s, f)
		v1.RegisterSchemaServiceServer(s, f)
	})
}

func authorized(ctx context.Context) error {
	md, _ := metadata.FromIncomingContext(ctx)
	if got := md.Get("authorization"); len(got) != 1 || got[0] != "Bearer "+fakeToken {
		return status.Error(codes.Unauthenticated, "no key")
	}
	return nil
}

func (f *fakeSpice) ReadSchema(ctx context.Context, _ *v1.ReadSchemaRequest) (*v1.ReadSchemaResponse, error) {
	if err := authorized(ctx); err != nil {
		return nil, err
	}
	if f.source == "" {
		return nil, status.Error(codes.NotFound, "no schema")
	}
	return &v1.ReadSchemaResponse{SchemaText: f.source}, nil
}

func (f *fakeSpice) WriteSchema(_ context.Context, r *v1.WriteSchemaRequest) (*v1.WriteSchemaResponse, error) {
	if f.size() > 0 {
		return nil, status.Error(codes.InvalidArgument, "there are tuples of the old schema")
	}
	parsed, err := schema.Parse(r.GetSchema())
	if err != nil {
		return nil, status.Error(codes.InvalidArgument, err.Error())
	}
	f.source, f.schema = r.GetSchema(), parsed
	return &v1.WriteSchemaResponse{}, nil
}

func fromSpice(r *v1.Relationship) tuple.Tuple {
	t := tuple.Tuple{Object: fromReference(r.GetResource()), Relation: r.GetRelation(), Subject: fromSubject(r.GetSubject())}
	if expires := r.GetOptionalExpiresAt(); expires != nil {
		t.ExpireTime = tuple.ExpireAt(expires.AsTime())
	}
	return t
}

func fromReference(o *v1.ObjectReference) tuple.Object {
	return tuple.Object{Type: o.GetObjectType(), ID: o.GetObjectId()}
}

func fromSubject(s *v1.SubjectReference) tuple.Subject {
	o := fromReference(s.GetObject())
	return tuple.Subject{Type: o.Type, ID: o.ID, Relation: s.GetOptionalRelation()}
}

func (f *fakeSpice) WriteRelationships(_ context.Context, r *v1.WriteRelationshipsRequest) (*v1.WriteRelationshipsResponse, error) {
	for _, u := range r.GetUpdates() {
		one := []tuple.Tuple{fromSpice(u.GetRelationship())}
		if u.GetOperation() == v1.RelationshipUpdate_OPERATION_DELETE {
			f.write(nil, one)
		} else {
			f.write(one, nil)
		}
	}
	return &v1.WriteRelationshipsResponse{WrittenAt: &v1.ZedToken{Token: "after"}}, nil
}

func (f *fakeSpice) DeleteRelationships(_ context.Context, r *v1.DeleteRelationshipsRequest) (*v1.DeleteRelationshipsResponse, error) {
	progress := v1.DeleteRelationshipsResponse_DELETION_PROGRESS_COMPLETE
	if f.deleteType(r.GetRelationshipFilter().GetResourceType(), int(r.GetOptionalLimit())) {
		progress = v1.DeleteRelationshipsResponse_DELETION_PROGRESS_PARTIAL
	}
	return &v1.DeleteRelationshipsResponse{DeletionProgress: progress}, nil
}

func (f *fakeSpice) ImportBulkRelationships(stream grpc.ClientStreamingServer[v1.ImportBulkRelationshipsRequest, v1.ImportBulkRelationshipsResponse]) error {
	for {
		m, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			return stream.SendAndClose(&v1.ImportBulkRelationshipsResponse{})
		}
		if err != nil {
			return err
		}
		f.importAll(m.GetRelationships())
	}
}

func (f *fakeSpice) importAll(all []*v1.Relationship) {
	for _, r := range all {
		f.write([]tuple.Tuple{fromSpice(r)}, nil)
	}
}

func (f *fakeSpice) permissionship(o *v1.ObjectReference, permission string, s *v1.SubjectReference) v1.CheckPermissionResponse_Permissionship {
	if f.allows(fromReference(o), permission, fromSubject(s)) {
		return v1.CheckPermissionResponse_PERMISSIONSHIP_HAS_PERMISSION
	}
	return v1.CheckPermissionResponse_PERMISSIONSHIP_NO_PERMISSION
}

func (f *fakeSpice) CheckPermission(ctx context.Context, r *v1.CheckPermissionRequest) (*v1.CheckPermissionResponse, error) {
	if err := authorized(ctx); err != nil {
		return nil, err
	}
	if r.GetConsistency().GetAtLeastAsFresh().GetToken() != "after" && !r.GetConsistency().GetFullyConsistent() {
		return nil, status.Error(codes.InvalidArgument, "the question may be answered from before the import")
	}
	return &v1.CheckPermissionResponse{Permissionship: f.permissionship(r.GetResource(), r.GetPermission(), r.GetSubject())}, nil
}

// CheckBulkPermissions returns the results in a different order than the queries.
func (f *fakeSpice) CheckBulkPermissions(_ context.Context, r *v1.CheckBulkPermissionsRequest) (*v1.CheckBulkPermissionsResponse, error) {
	response := &v1.CheckBulkPermissionsResponse{}
	for i := range r.GetItems() {
		item := r.GetItems()[len(r.GetItems())-1-i]
		response.Pairs = append(response.Pairs, &v1.CheckBulkPermissionsPair{Request: item, Response: &v1.CheckBulkPermissionsPair_Item{
			Item: &v1.CheckBulkPermissionsResponseItem{Permissionship: f.permissionship(item.GetResource(), item.GetPermission(), item.GetSubject())},
		}})
	}
	return response, nil
}

func (f *fakeSpice) LookupResources(r *v1.LookupResourcesRequest, stream grpc.ServerStreamingServer[v1.LookupResourcesResponse]) error {
	for _, id := range f.objects(r.GetResourceObjectType(), r.GetPermission(), fromSubject(r.GetSubject())) {
		if err := stream.Send(&v1.LookupResourcesResponse{ResourceObjectId: id,
			Permissionship: v1.LookupPermissionship_LOOKUP_PERMISSIONSHIP_HAS_PERMISSION}); err != nil {
			return err
		}
	}
	return nil
}

func (f *fakeSpice) LookupSubjects(r *v1.LookupSubjectsRequest, stream grpc.ServerStreamingServer[v1.LookupSubjectsResponse]) error {
	for _, id := range f.subjects(fromReference(r.GetResource()), r.GetPermission(), r.GetSubjectObjectType()) {
		if err := stream.Send(&v1.LookupSubjectsResponse{Subject: &v1.ResolvedSubject{SubjectObjectId: id,
			Permissionship: v1.LookupPermissionship_LOOKUP_PERMISSIONSHIP_HAS_PERMISSION}}); err != nil {
			return err
		}
	}
	return nil
}
