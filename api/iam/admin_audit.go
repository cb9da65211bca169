package iam

import (
	"context"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/pemba-authz/pemba/audit"
	core "github.com/pemba-authz/pemba/iam"
	"github.com/pemba-authz/pemba/proto/apierr"
	pb "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
)

func (admin adminServer) listAuditEvents(ctx context.Context, call *core.Call, r *pb.ListAuditEventsRequest) (*pb.ListAuditEventsResponse, error) {
	q := core.EventQuery{
		Since:       timeOrZero(r.GetStartTime()),
		Until:       timeOrZero(r.GetEndTime()),
		SubjectID:   r.GetSubjectId(),
		NewestFirst: r.GetNewestFirst(),
		Page:        pageIn(r),
	}
	if r.GetResource() != nil {
		var err error
		q.On, err = requireResource("resource", r.GetResource())
		if err != nil {
			return nil, err
		}
	}
	page, err := admin.iam.Events(ctx, call, q)
	if err != nil {
		return nil, err
	}
	return &pb.ListAuditEventsResponse{
		Events:             mapSlice(page.Events, pbEvent),
		NextPageToken:      page.Next,
		UnreachableNodeIds: page.Missing,
		Complete:           len(page.Missing) == 0,
	}, nil
}

func timeOrZero(t *timestamppb.Timestamp) time.Time {
	if t == nil {
		return time.Time{}
	}
	return t.AsTime()
}

// pbEvent converts an event to a message that has the structure of Yandex Cloud's audit logs.
func pbEvent(e *core.RecordedEvent) *pb.AuditEvent {
	source, _, _ := strings.Cut(strings.TrimPrefix(e.Type(), "yandex.cloud.audit."), ".")
	out := &pb.AuditEvent{
		EventId:           e.Record.ID,
		EventSource:       source,
		EventType:         e.Type(),
		EventTime:         timestamppb.New(e.Record.Time),
		ResourceMetadata:  pathOfEvent(e),
		RequestMetadata:   &pb.AuditRequestMetadata{RemoteAddress: e.Record.Address, UserAgent: e.UserAgent, RequestId: e.RequestID},
		RequestParameters: parametersIn(e.Parameters),
		EventStatus:       "DONE",
	}

	if e.Status != core.EventDone {
		out.EventStatus = string(e.Status)
	}
	if e.Operation != "" {
		out.Response = structOf(map[string]any{"operation_id": e.Operation})
	}
	if e.Subject != (core.Subject{}) {
		out.Authentication = authenticationOf(e)
		out.Authorization = &pb.AuditAuthorization{Authorized: proto.Bool(true)}
	}

	switch e.Record.Kind {
	case audit.Rejected:
		addRejection(out, e.Record)
	case audit.Gap:
		out.EventStatus = "ERROR"
		out.Error = &pb.AuditError{Code: int32(codes.DataLoss), Message: "events before this one are lost: no member of the cluster has them"}
	}

	out.Details = structOf(detailsOf(e))
	return out
}

// addRejection marks an audit event as a rejected call. It records whether authentication or authorization
// failed, and copies the reason from r.
func addRejection(out *pb.AuditEvent, r *audit.Record) {
	code := codes.Unauthenticated
	if out.Authentication == nil {
		out.Authentication = &pb.AuditAuthentication{}
	}
	isAuthenticated := r.Code == apierr.CodePermissionDenied.String()
	out.Authentication.Authenticated = proto.Bool(isAuthenticated)
	out.Authorization = nil
	if isAuthenticated {
		code = codes.PermissionDenied
		out.Authorization = &pb.AuditAuthorization{Authorized: proto.Bool(false)}
	}
	out.EventStatus = "ERROR"
	out.Error = &pb.AuditError{Code: int32(code), Message: r.Message, Details: []*structpb.Struct{structOf(map[string]any{"reason": r.Reason})}}
}

// pathOfEvent converts the resource path of an event. It reverses the path, because Yandex Cloud's format
// begins with the outermost resource.
func pathOfEvent(e *core.RecordedEvent) *pb.AuditResourceMetadata {
	if len(e.Path) == 0 {
		return nil
	}
	out := &pb.AuditResourceMetadata{}
	for i, r := range slices.Backward(e.Path) {
		out.Path = append(out.Path, &pb.AuditResource{ResourceType: r.Kind, ResourceId: r.ID, ResourceName: e.PathNames[i]})
	}
	return out
}

func authenticationOf(e *core.RecordedEvent) *pb.AuditAuthentication {
	out := &pb.AuditAuthentication{
		Authenticated:  proto.Bool(true),
		SubjectType:    auditType(e.Subject.Type),
		SubjectId:      e.Subject.ID,
		SubjectName:    e.SubjectNames.Name,
		FederationId:   e.SubjectNames.FederationID,
		FederationName: e.SubjectNames.FederationName,
	}
	if out.FederationId != "" {
		out.FederationType = "PRIVATE_FEDERATION"
	}
	if e.TokenID != "" || e.KeyID != "" {
		out.TokenInfo = &pb.AuditTokenInfo{
			IamTokenId:       e.TokenID,
			KeyId:            e.KeyID,
			ImpersonatorId:   e.Impersonator.ID,
			ImpersonatorType: auditType(e.Impersonator.Type),
			ImpersonatorName: e.ImpersonatorNames.Name,
		}
	}
	return out
}

// auditType returns the name of a subject type in Yandex Cloud's audit logs.
func auditType(t core.SubjectType) string {
	return map[core.SubjectType]string{
		core.UserAccount:    "YANDEX_PASSPORT_USER_ACCOUNT",
		core.FederatedUser:  "FEDERATED_USER_ACCOUNT",
		core.ServiceAccount: "SERVICE_ACCOUNT",
		core.GroupSubject:   "GROUP",
		core.System:         "SYSTEM",
	}[t]
}

// detailsOf returns the details of an event: the IDs and names of the affected resource and subjects,
// and the changes that were made.
func detailsOf(e *core.RecordedEvent) map[string]any {
	out := map[string]any{}
	for i, r := range e.Path {
		// The details name the resource itself and, for a key, the service account that owns it.
		if i > 0 && r.Kind != core.ServiceAccountKind {
			break
		}
		noun := snakeCase(r.Kind[strings.LastIndexByte(r.Kind, '.')+1:])
		out[noun+"_id"] = r.ID
		if e.PathNames[i] != "" {
			out[noun+"_name"] = e.PathNames[i]
		}
	}

	switch {
	case strings.HasSuffix(e.Kind, "FederatedUserAccounts"):
		out["subject_ids"] = anySlice(e.Users)
	case len(e.Users) > 0:
		out["subject_id"] = e.Users[0]
	}
	if len(e.Logins) > 0 {
		out["refresh_token_ids"] = anySlice(e.Logins)
	}
	if e.Revoked != "" {
		out["token_id"] = e.Revoked
	}
	if e.For != (core.Subject{}) {
		out["on_behalf_of"] = map[string]any{"subject_id": e.For.ID, "subject_type": auditType(e.For.Type)}
	}

	if r := e.Record; r.Count > 1 {
		out["count"] = r.Count
		out["last_time"] = r.Last.Format(time.RFC3339Nano)
	}
	addChanges(out, e)
	return out
}

// addChanges adds e's changes to an audit event's details. It covers access bindings, group members and
// deleted resources.
func addChanges(out map[string]any, e *core.RecordedEvent) {
	add := func(list string, row map[string]any) {
		all, _ := out[list].([]any)
		out[list] = append(all, row)
	}
	for _, d := range e.Bindings {
		row := map[string]any{
			"action": action(d.Remove),
			"access_binding": map[string]any{
				"role_id":      d.RoleID,
				"subject_id":   d.Subject.ID,
				"subject_type": auditType(d.Subject.Type),
			},
		}
		if d.ExpiresAt != 0 {
			row["expires_at"] = time.Unix(0, d.ExpiresAt).UTC().Format(time.RFC3339Nano)
		}
		if d.Resource != e.Path[0] {
			row["resource_type"] = d.Resource.Kind
			row["resource_id"] = d.Resource.ID
		}
		add("access_binding_deltas", row)
	}
	for _, d := range e.Members {
		row := map[string]any{"action": action(d.Remove), "subject_id": d.Member.ID, "subject_type": auditType(d.Member.Type)}
		if d.GroupID != "" {
			row["group_id"] = d.GroupID
		}
		add("member_deltas", row)
	}
	for _, r := range e.Deleted {
		add("deleted_resources", map[string]any{"resource_type": r.Kind, "resource_id": r.ID})
	}
}

func action(remove bool) string {
	if remove {
		return "REMOVE"
	}
	return "ADD"
}

func anySlice(all []string) []any {
	return mapSlice(all, func(s string) any { return s })
}

// snakeCase translates "serviceAccount" to "service_account".
func snakeCase(s string) string {
	var out strings.Builder
	for _, c := range s {
		if c >= 'A' && c <= 'Z' {
			out.WriteByte('_')
			c += 'a' - 'A'
		}
		out.WriteRune(c)
	}
	return out.String()
}

// structOf converts fields to a Struct message. It returns nil if there are no fields.
func structOf(fields map[string]any) *structpb.Struct {
	if len(fields) == 0 {
		return nil
	}
	out, err := structpb.NewStruct(fields)
	if err != nil {
		// This cannot happen, because callers pass only types that a Struct can hold.
		return nil
	}
	return out
}
