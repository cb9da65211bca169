package client

import (
	"context"

	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/proto/tuplepb"
	"github.com/pemba-authz/pemba/tuple"
)

// A PermissionQuery asks which permissions a Subject has on an Object. Fields without a comment have the same
// meaning as in a [Check].
type PermissionQuery struct {
	Tenant              string
	Object              tuple.Object
	Subject             tuple.Subject
	Context             map[string]any
	ContextualTuples    []tuple.Tuple
	ContextualRelations []string
	Consistency         Consistency
	// IncludeConditional and IncludeErrors have the same meaning as in an [ObjectQuery]. Only ListPermissionsPage accepts them.
	IncludeConditional, IncludeErrors bool
}

// ListPermissions returns the names of the permissions that a subject has on an object, in schema order.
// These are the permissions for which [Client.Check] would return true. If the object's type defines no
// permissions, its relations are listed instead. An error is an *Error.
func (c *Client) ListPermissions(ctx context.Context, q PermissionQuery) ([]string, error) {
	if q.IncludeConditional || q.IncludeErrors {
		return nil, onlyAllowedError("ListPermissions")
	}
	page, err := c.ListPermissionsPage(ctx, q)
	var names []string
	for _, result := range page.Results {
		names = append(names, result.ID)
	}
	return names, err
}

// ListPermissionsPage is like [Client.ListPermissions], but also returns each decision, the consistency
// token, and the number of omitted conditional results. The ID of each result is the permission's name. All
// permissions fit on one page.
func (c *Client) ListPermissionsPage(ctx context.Context, q PermissionQuery) (ListPage, error) {
	contextJSON, err := contextText("context_json", q.Context)
	if err != nil {
		return ListPage{}, err
	}

	ctx, cancel := c.withTimeout(ctx)
	defer cancel()
	var page ListPage
	err = c.withWriteToken(q.Tenant, q.Consistency, func(consistency Consistency) (string, error) {
		reply, err := c.read(ctx, c.queryPolicy(consistency), pb.PermissionService_ListPermissions_FullMethodName, &pb.ListPermissionsRequest{
			Tenant:              c.tenant(q.Tenant),
			Object:              tuplepb.Object(q.Object),
			Subject:             tuplepb.Subject(q.Subject),
			ContextJson:         contextJSON,
			ContextualTuples:    tuplepb.Tuples(q.ContextualTuples),
			ContextualRelations: q.ContextualRelations,
			Consistency:         consistency.message(),
			IncludeConditional:  q.IncludeConditional,
			IncludeErrors:       q.IncludeErrors,
		}, new(pb.ListPermissionsResponse))
		if err != nil {
			return "", err
		}

		response := reply.(*pb.ListPermissionsResponse)
		page = ListPage{PageInfo: pageFrom(response, "")}
		for _, p := range response.GetPermissions() {
			var l ListResult
			if err := l.decode(p.GetName(), p.GetDecision(), p.GetMissingContext(), p.GetError(), q.IncludeErrors); err != nil {
				return "", err
			}
			page.Results = append(page.Results, l)
		}
		return response.GetConsistencyToken(), nil
	})
	if err != nil {
		return ListPage{}, err
	}
	return page, nil
}
