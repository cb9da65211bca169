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

// explainAccess reports whether a subject has a permission on a resource, and which bindings grant it.
func (admin adminServer) explainAccess(ctx context.Context, call *core.Call, r *pb.ExplainAccessRequest) (*pb.ExplainAccessResponse, error) {
	resource, err := requireResource("resource", r.GetResource())
	if err != nil {
		return nil, err
	}
	who, err := admin.subjectOrCaller(ctx, call, r.GetSubject())
	if err != nil {
		return nil, err
	}

	var why *core.Reasons
	switch d := r.GetPastDecision(); {
	case d == nil:
		why, err = admin.iam.ExplainAccess(ctx, call, who, r.GetPermission(), resource)
	case d.GetConsistencyToken() == "" || d.GetDecisionTime() == nil:
		err = invalid("past_decision", "consistency_token or decision_time is missing", "copy both from the line of the decision log")
	default:
		action := core.Action{Permission: r.GetPermission(), Path: append([]core.Resource{resource}, mapSlice(d.GetAncestors(), coreResource)...)}
		past := core.PastDecision{Subject: who, Action: action, Token: d.GetConsistencyToken(), Time: timeOf(d.GetDecisionTime())}
		why, err = admin.iam.ExplainPastDecision(ctx, call, past)
	}
	if err != nil {
		return nil, err
	}

	reason, message := denialOf(why)
	return &pb.ExplainAccessResponse{
		Allowed:        why.Allowed,
		Grants:         mapSlice(why.Bindings, pbGrant),
		ResourcePath:   pbResources(why.Path),
		SuggestedRoles: mapSlice(why.SuggestedRoles, pbSuggestedRole),
		DisplayNames:   why.Names,
		DenialReason:   reason,
		Message:        message,
	}, nil
}

// denialOf returns the reason for a denial. If the subject is suspended, has expired or does not exist,
// denialOf also returns a message that says so.
func denialOf(why *core.Reasons) (pb.ExplainAccessResponse_DenialReason, string) {
	switch d := why.Disabled; {
	case why.Allowed:
		return pb.ExplainAccessResponse_DENIAL_REASON_UNSPECIFIED, ""
	case d == nil:
		return pb.ExplainAccessResponse_DENIAL_REASON_NO_ACCESS_BINDING, ""
	case d.Suspended:
		return pb.ExplainAccessResponse_DENIAL_REASON_SUBJECT_SUSPENDED, d.Message
	case d.Expired:
		return pb.ExplainAccessResponse_DENIAL_REASON_SUBJECT_EXPIRED, d.Message
	default:
		return pb.ExplainAccessResponse_DENIAL_REASON_SUBJECT_NOT_FOUND, d.Message
	}
}

func pbSuggestedRole(s core.SuggestedRole) *pb.SuggestedRole {
	return &pb.SuggestedRole{RoleId: s.Role.ID, RoleName: s.Role.Name, PermissionCount: int32(len(s.Role.Permissions)), Resource: pbResource(s.On)}
}

// listAllowedSubjects lists the subjects that have a permission on a resource.
func (admin adminServer) listAllowedSubjects(ctx context.Context, call *core.Call, r *pb.ListAllowedSubjectsRequest) (*pb.ListAllowedSubjectsResponse, error) {
	resource, err := requireResource("resource", r.GetResource())
	if err != nil {
		return nil, err
	}
	subjects, next, err := admin.iam.AllowedSubjects(ctx, call, r.GetPermission(), resource, pageIn(r))
	if err != nil {
		return nil, err
	}
	return &pb.ListAllowedSubjectsResponse{Subjects: mapSlice(subjects, pbNamedSubject), NextPageToken: next}, nil
}

// listSubjectGrants lists the access bindings that apply to a subject on a resource, including inherited ones.
func (admin adminServer) listSubjectGrants(ctx context.Context, call *core.Call, r *pb.ListSubjectGrantsRequest) (*pb.ListSubjectGrantsResponse, error) {
	resource, err := requireResource("resource", r.GetResource())
	if err != nil {
		return nil, err
	}
	who, err := admin.subjectOrCaller(ctx, call, r.GetSubject())
	if err != nil {
		return nil, err
	}
	grants, next, err := admin.iam.SubjectGrants(ctx, call, who, resource, pageIn(r))
	if err != nil {
		return nil, err
	}
	return &pb.ListSubjectGrantsResponse{Grants: mapSlice(grants, pbGrant), NextPageToken: next}, nil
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
