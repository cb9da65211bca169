package trial

import (
	"context"
	"errors"
	"io"
	"strings"

	v1 "github.com/authzed/authzed-go/proto/authzed/api/v1"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/pemba-authz/pemba/bench"
	"github.com/pemba-authz/pemba/client/failover"
)

// SpiceDB is a Server that uses SpiceDB's gRPC API.
type SpiceDB struct {
	// Conn is the connection to the server. It must add the server's key to each request, and must not retry
	// requests.
	Conn grpc.ClientConnInterface

	// Tenant is the pemba tenant to query. If it is empty, the requests have no tenant header.
	Tenant string
}

// Send implements Server. The API has no contextual tuples, so q must have none.
func (s SpiceDB) Send(ctx context.Context, q Query) (Result, error) {
	if s.Tenant != "" {
		ctx = metadata.AppendToOutgoingContext(ctx, failover.TenantHeader, s.Tenant)
	}
	// Cancel on return, to release any stream that was not read to the end.
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	response, err := sendToSpiceDB(ctx, v1.NewPermissionsServiceClient(s.Conn), q)
	if err == nil || errors.As(err, new(*Failure)) {
		return response, err
	}
	st := status.Convert(err)
	f := &Failure{Code: st.Code().String(), Message: st.Message()}
	switch st.Code() {
	case codes.DeadlineExceeded:
		f.Kind = TimedOut
	case codes.InvalidArgument, codes.FailedPrecondition:
		f.Kind = InvalidQuery
	case codes.Unauthenticated, codes.PermissionDenied:
		f.Kind = Unauthorized
	}
	// Detect SpiceDB's depth limit error by its message. The status code is ambiguous: some versions and
	// configurations use a code that also means overload.
	if strings.Contains(f.Message, "max depth exceeded") || strings.Contains(f.Message, "maximum depth") {
		f.Kind = InvalidQuery
	}
	return response, f
}

func sendToSpiceDB(ctx context.Context, service v1.PermissionsServiceClient, query Query) (response Result, err error) {
	context, err := contextMessage(query.Context)
	if err != nil {
		return response, err
	}

	object := &v1.ObjectReference{ObjectType: query.Object.Type, ObjectId: query.Object.ID}
	subject := &v1.SubjectReference{
		Object:           &v1.ObjectReference{ObjectType: query.Subject.Type, ObjectId: query.Subject.ID},
		OptionalRelation: query.Subject.Relation,
	}
	consistency := &v1.Consistency{Requirement: &v1.Consistency_MinimizeLatency{MinimizeLatency: true}}
	if query.Consistency == FullyConsistent {
		consistency.Requirement = &v1.Consistency_FullyConsistent{FullyConsistent: true}
	}

	switch query.Op {
	case bench.ListObjects:
		stream, err := service.LookupResources(ctx, &v1.LookupResourcesRequest{
			ResourceObjectType: query.Object.Type,
			Permission:         query.Permission,
			Subject:            subject,
			Context:            context,
			Consistency:        consistency,
			OptionalLimit:      query.Limit,
		})
		if err != nil {
			return response, err
		}
		err = receiveAll(stream, func(m *v1.LookupResourcesResponse) error {
			return response.add(m.GetResourceObjectId(), listedDecision(m.GetPermissionship()))
		})
		return response, err

	case bench.ListSubjects:
		stream, err := service.LookupSubjects(ctx, &v1.LookupSubjectsRequest{
			Resource:                object,
			Permission:              query.Permission,
			SubjectObjectType:       query.Subject.Type,
			OptionalSubjectRelation: query.Subject.Relation,
			Context:                 context,
			Consistency:             consistency,
		})
		if err != nil {
			return response, err
		}
		err = receiveAll(stream, response.addSubject)
		return response, err
	}

	reply, err := service.CheckPermission(ctx, &v1.CheckPermissionRequest{
		Resource:    object,
		Permission:  query.Permission,
		Subject:     subject,
		Context:     context,
		Consistency: consistency,
	})
	response.Decision = spiceDBDecisions[reply.GetPermissionship()]
	if err != nil {
		return response, err
	}
	if response.Decision == "" {
		return response, &Failure{Code: "malformed response", Message: "the response has no permissionship"}
	}
	return response, nil
}

var spiceDBDecisions = map[v1.CheckPermissionResponse_Permissionship]Decision{
	v1.CheckPermissionResponse_PERMISSIONSHIP_HAS_PERMISSION:         Allowed,
	v1.CheckPermissionResponse_PERMISSIONSHIP_NO_PERMISSION:          Denied,
	v1.CheckPermissionResponse_PERMISSIONSHIP_CONDITIONAL_PERMISSION: Conditional,
}

func listedDecision(p v1.LookupPermissionship) Decision {
	if p == v1.LookupPermissionship_LOOKUP_PERMISSIONSHIP_CONDITIONAL_PERMISSION {
		return Conditional
	}
	return Allowed
}

// addSubject adds one LookupSubjects response to the list. For a wildcard, it also adds the excluded
// subjects.
func (r *Result) addSubject(m *v1.LookupSubjectsResponse) error {
	r.NamesExclusions = true
	for _, excluded := range m.GetExcludedSubjects() {
		decision := Denied
		if listedDecision(excluded.GetPermissionship()) == Conditional {
			decision = Conditional
		}
		if err := r.add(excluded.GetSubjectObjectId(), decision); err != nil {
			return err
		}
	}
	return r.add(m.GetSubject().GetSubjectObjectId(), listedDecision(m.GetSubject().GetPermissionship()))
}

// receiveAll passes each message of a stream to the given function. It stops at the first error.
func receiveAll[M any](stream grpc.ServerStreamingClient[M], visit func(*M) error) error {
	for {
		m, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		if err := visit(m); err != nil {
			return err
		}
	}
}
