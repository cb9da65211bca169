package native

import (
	"context"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/pemba-authz/pemba/authz"
	pembav1 "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// ListPermissions checks the permissions of an object for one subject and returns the decisions.
func (s *permissionServer) ListPermissions(ctx context.Context, r *pembav1.ListPermissionsRequest) (*pembav1.ListPermissionsResponse, error) {
	if r.GetObject() == nil {
		return nil, missing("object", "set it to an object")
	}
	if r.GetSubject() == nil {
		return nil, missing("subject", "set it to the subject to check")
	}

	request := authz.CheckRequest{}
	request.Object = objectOf(r.GetObject())
	request.Subject = subjectOf(r.GetSubject())
	request.ContextualRelations = r.GetContextualRelations()
	var err error
	request.Context, request.Contextual, request.Consistency, err = inputsOf(ctx, r)
	if err != nil {
		return nil, err
	}

	a, err := s.service.ListPermissions(ctx, r.GetTenant(), request, includeOf(r))
	if err != nil {
		return nil, withConsistencyField(err, request.Consistency)
	}

	reply := &pembav1.ListPermissionsResponse{
		ConsistencyToken: a.Token,
		DecisionTime:     timestamppb.New(time.Unix(0, a.Time)),
		OmittedCount:     a.Omitted.Count,
		MissingContext:   a.Omitted.Missing,
	}
	for i := range a.Permissions {
		p := &a.Permissions[i]
		listed := &pembav1.ListedPermission{Name: p.Name, Decision: decisionOf(p.Decision), MissingContext: p.Missing}
		if p.Err != nil {
			listed.Decision = pembav1.Decision_DECISION_UNSPECIFIED
			listed.Error = s.itemError(p.Name, p.Err)
		}
		reply.Permissions = append(reply.Permissions, listed)
	}
	return reply, nil
}
