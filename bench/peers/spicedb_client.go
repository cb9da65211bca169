package main

import (
	"context"
	"fmt"

	v1 "github.com/authzed/authzed-go/proto/authzed/api/v1"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/pemba-authz/pemba/bench"
	"github.com/pemba-authz/pemba/tuple"
)

// spiceClient implements bench.Client with SpiceDB's API.
type spiceClient struct {
	*spiceDB
	permissions v1.PermissionsServiceClient
	level       *v1.Consistency
}

func spiceObject(o tuple.Object) *v1.ObjectReference {
	return &v1.ObjectReference{ObjectType: o.Type, ObjectId: o.ID}
}

func spiceSubject(s tuple.Subject) *v1.SubjectReference {
	return &v1.SubjectReference{Object: spiceObject(s.Object()), OptionalRelation: s.Relation}
}

func spiceTuple(t tuple.Tuple) *v1.Relationship {
	r := &v1.Relationship{Resource: spiceObject(t.Object), Relation: t.Relation, Subject: spiceSubject(t.Subject)}
	if !t.ExpireTime.IsZero() {
		r.OptionalExpiresAt = timestamppb.New(t.ExpireTime.Time())
	}
	return r
}

func spiceUpdates(touch, remove []tuple.Tuple) []*v1.RelationshipUpdate {
	var all []*v1.RelationshipUpdate
	for _, t := range touch {
		all = append(all, &v1.RelationshipUpdate{Operation: v1.RelationshipUpdate_OPERATION_TOUCH, Relationship: spiceTuple(t)})
	}
	for _, t := range remove {
		all = append(all, &v1.RelationshipUpdate{Operation: v1.RelationshipUpdate_OPERATION_DELETE, Relationship: spiceTuple(t)})
	}
	return all
}

// permitted reports whether p allows access. A conditional decision is an error, because the workloads have
// no caveats.
func permitted(p v1.CheckPermissionResponse_Permissionship) (bool, error) {
	switch p {
	case v1.CheckPermissionResponse_PERMISSIONSHIP_HAS_PERMISSION:
		return true, nil
	case v1.CheckPermissionResponse_PERMISSIONSHIP_NO_PERMISSION:
		return false, nil
	}
	return false, fmt.Errorf("the permissionship is %s", p)
}

func (c *spiceClient) Check(q bench.Query) func(context.Context) (bool, error) {
	request := &v1.CheckPermissionRequest{
		Consistency: c.level,
		Resource:    spiceObject(q.Object),
		Permission:  q.Permission,
		Subject:     spiceSubject(q.Subject),
	}
	return func(ctx context.Context) (bool, error) {
		response, err := c.permissions.CheckPermission(ctx, request)
		if err != nil {
			return false, err
		}
		return permitted(response.GetPermissionship())
	}
}

// requireAllowed returns an error unless a result of a list is unconditionally allowed.
func requireAllowed(id string, p v1.LookupPermissionship) error {
	if p != v1.LookupPermissionship_LOOKUP_PERMISSIONSHIP_HAS_PERMISSION {
		return fmt.Errorf("%s is listed with %s", id, p)
	}
	return nil
}

func (c *spiceClient) ListObjects(q bench.Query) func(context.Context, func(string)) error {
	request := &v1.LookupResourcesRequest{
		Consistency:        c.level,
		ResourceObjectType: q.Object.Type,
		Permission:         q.Permission,
		Subject:            spiceSubject(q.Subject),
	}
	return func(ctx context.Context, yield func(string)) error {
		stream, err := c.permissions.LookupResources(ctx, request)
		if err != nil {
			return err
		}
		return readStream(stream, func(m *v1.LookupResourcesResponse) error {
			yield(m.GetResourceObjectId())
			return requireAllowed(m.GetResourceObjectId(), m.GetPermissionship())
		})
	}
}

func (c *spiceClient) ListSubjects(q bench.Query) func(context.Context, func(string)) error {
	request := &v1.LookupSubjectsRequest{
		Consistency:       c.level,
		Resource:          spiceObject(q.Object),
		Permission:        q.Permission,
		SubjectObjectType: q.Subject.Type,
	}
	return func(ctx context.Context, yield func(string)) error {
		stream, err := c.permissions.LookupSubjects(ctx, request)
		if err != nil {
			return err
		}
		return readStream(stream, func(m *v1.LookupSubjectsResponse) error {
			yield(m.GetSubject().GetSubjectObjectId())
			return requireAllowed(m.GetSubject().GetSubjectObjectId(), m.GetSubject().GetPermissionship())
		})
	}
}

func (c *spiceClient) Write(touch, remove []tuple.Tuple) func(context.Context) error {
	request := &v1.WriteRelationshipsRequest{Updates: spiceUpdates(touch, remove)}
	return func(ctx context.Context) error {
		_, err := c.permissions.WriteRelationships(ctx, request)
		return err
	}
}
