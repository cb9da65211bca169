package native

import (
	"context"

	"github.com/pemba-authz/pemba/authz/rowfilterpb"
	pembav1 "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// GetRowFilter returns a predicate that selects the objects on which a subject has a permission.
func (s *permissionServer) GetRowFilter(ctx context.Context, r *pembav1.GetRowFilterRequest) (*pembav1.GetRowFilterResponse, error) {
	err := requireObjectsQuery(r.GetType(), r.GetPermission(), r.GetSubject())
	if err != nil {
		return nil, err
	}
	request := rowfilterpb.Request(r)
	request.Subject = subjectOf(r.GetSubject())
	request.Context, request.Contextual, request.Consistency, err = inputsOf(ctx, r)
	if err != nil {
		return nil, err
	}
	filter, err := s.service.RowFilter(ctx, r.GetTenant(), request)
	if err != nil {
		return nil, withConsistencyField(withFlatField(err, "object.type", "type"), request.Consistency)
	}
	return rowfilterpb.Response(filter), nil
}
