package native

import (
	"context"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/pemba-authz/pemba/authz"
	pembav1 "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// ListObjects streams the objects of a type on which a subject has a permission.
func (s *permissionServer) ListObjects(r *pembav1.ListObjectsRequest, stream grpc.ServerStreamingServer[pembav1.ListObjectsResponse]) (err error) {
	defer func() { err = withFlatField(err, "object.type", "type") }()
	request, err := listObjectsOf(stream.Context(), r)
	if err != nil {
		return err
	}
	ctx := stream.Context()
	list, err := s.service.ListObjects(ctx, r.GetTenant(), request)
	if err != nil {
		return withConsistencyField(err, request.Consistency)
	}
	now := timestamppb.New(time.Unix(0, list.Time))
	return sendList(stream.Context(), list, r, s.fillObject, func(results []*pembav1.ListedObject, n authz.ListCount) error {
		return stream.Send(&pembav1.ListObjectsResponse{
			Objects:          results,
			Cursor:           list.Cursor(),
			ConsistencyToken: list.Token,
			DecisionTime:     now,
			Count:            n.Results,
			ConditionalCount: n.Conditional,
			ErrorCount:       n.Errors,
			OmittedCount:     list.Omitted.Count,
			MissingContext:   list.Omitted.Missing,
		})
	})
}

// requireObjectsQuery returns an error if a required field of a ListObjects or GetRowFilter request is
// missing.
func requireObjectsQuery(typ, permission string, subject *pembav1.Subject) error {
	switch {
	case typ == "":
		return missing("type", "set it to the type of the objects")
	case permission == "":
		return missing("permission", "set it to a permission or relation of the type")
	case subject == nil:
		return missing("subject", "set it to the subject to check")
	}
	return nil
}

func listObjectsOf(ctx context.Context, r *pembav1.ListObjectsRequest) (request authz.ListObjectsRequest, err error) {
	if err := requireObjectsQuery(r.GetType(), r.GetPermission(), r.GetSubject()); err != nil {
		return request, err
	}
	request = authz.ListObjectsRequest{
		Type:       r.GetType(),
		Permission: r.GetPermission(),
		Subject:    subjectOf(r.GetSubject()),
		Prefix:     r.GetIdPrefix(),
		Limit:      int(r.GetLimit()),
		Include:    includeOf(r),
	}
	request.ContextualRelations = r.GetContextualRelations()
	request.Cursor, err = cursorOf(r.GetCursor())
	if err != nil {
		return request, err
	}
	request.Context, request.Contextual, request.Consistency, err = inputsOf(ctx, r)
	return request, err
}

// ListSubjects streams the subjects of a type that have a permission on an object.
func (s *permissionServer) ListSubjects(r *pembav1.ListSubjectsRequest, stream grpc.ServerStreamingServer[pembav1.ListSubjectsResponse]) (err error) {
	defer func() {
		err = withFlatField(withFlatField(err, "subject.type", "subject_type"), "subject.relation", "subject_relation")
	}()
	request, err := listSubjectsOf(stream.Context(), r)
	if err != nil {
		return err
	}
	ctx := stream.Context()
	list, err := s.service.ListSubjects(ctx, r.GetTenant(), request)
	if err != nil {
		return withConsistencyField(err, request.Consistency)
	}
	now := timestamppb.New(time.Unix(0, list.Time))
	return sendList(stream.Context(), list, r, s.fillSubject, func(results []*pembav1.ListedSubject, n authz.ListCount) error {
		return stream.Send(&pembav1.ListSubjectsResponse{
			Subjects:         results,
			Cursor:           list.Cursor(),
			ConsistencyToken: list.Token,
			DecisionTime:     now,
			Count:            n.Results,
			ConditionalCount: n.Conditional,
			ErrorCount:       n.Errors,
			ExcludedCount:    n.Excluded,
			OmittedCount:     list.Omitted.Count,
			MissingContext:   list.Omitted.Missing,
		})
	})
}

func listSubjectsOf(ctx context.Context, r *pembav1.ListSubjectsRequest) (request authz.ListSubjectsRequest, err error) {
	switch {
	case r.GetObject() == nil:
		return request, missing("object", "set it to the object to check")
	case r.GetPermission() == "":
		return request, missingPermission()
	case r.GetSubjectType() == "":
		return request, missing("subject_type", "set it to the type of the subjects")
	}
	request = authz.ListSubjectsRequest{
		Object:     objectOf(r.GetObject()),
		Permission: r.GetPermission(),
		Type:       r.GetSubjectType(),
		Relation:   r.GetSubjectRelation(),
		Prefix:     r.GetIdPrefix(),
		Limit:      int(r.GetLimit()),
		Include:    includeOf(r),
	}
	request.Cursor, err = cursorOf(r.GetCursor())
	if err != nil {
		return request, err
	}
	request.Context, request.Contextual, request.Consistency, err = inputsOf(ctx, r)
	return request, err
}

// includeOf returns a list request's options for including conditional results and errors.
func includeOf(r interface {
	GetIncludeConditional() bool
	GetIncludeErrors() bool
}) authz.Include {
	return authz.Include{Conditional: r.GetIncludeConditional(), Errors: r.GetIncludeErrors()}
}

// cursorOf checks that a cursor is not too long, and returns it. The cursor is parsed later, by
// authz.Service.
func cursorOf(text string) (string, error) {
	if len(text) > authz.MaxCursorLen {
		return "", tooLong("cursor", len(text), authz.MaxCursorLen)
	}
	return text, nil
}
