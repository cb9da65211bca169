package client

import (
	"context"

	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/proto/tuplepb"
	"github.com/pemba-authz/pemba/tuple"
)

// A ListPermissionsRequest asks what a Subject may do with an Object. Fields without a comment have the
// same meaning as in a [CheckRequest].
type ListPermissionsRequest struct {
	Tenant         string
	Object         tuple.Object
	Subject        tuple.Subject
	Context        map[string]any
	Contextual     []tuple.Tuple
	ContextualOnly string
	Consistency    Consistency
	// IncludeConditional and IncludeErrors have the same meaning as in a [ListObjectsRequest].
	IncludeConditional, IncludeErrors bool
	// Page, if not nil, receives the token and what was omitted. Its Cursor stays empty.
	Page *Page
}

// ListPermissions returns the permissions that a subject has on an object, in the order of the schema.
// The ID of each result is the permission's name. If the object's type defines no permissions, its
// relations are listed instead. An error is an *Error.
func (c *Client) ListPermissions(ctx context.Context, r ListPermissionsRequest) ([]Listed, error) {
	contextJSON, err := contextText("context_json", r.Context)
	if err != nil {
		return nil, err
	}
	ctx, cancel := c.withTimeout(ctx)
	defer cancel()
	var out []Listed
	err = c.withWriteToken(r.Tenant, r.Consistency, func(consistency Consistency) (string, error) {
		reply, err := c.read(ctx, c.questionPolicy(consistency), pb.PermissionService_ListPermissions_FullMethodName, &pb.ListPermissionsRequest{
			Tenant: c.tenant(r.Tenant), Object: tuplepb.Object(r.Object), Subject: tuplepb.Subject(r.Subject),
			ContextJson: contextJSON, ContextualTuples: tuplepb.Tuples(r.Contextual), ContextualOnly: r.ContextualOnly, Consistency: consistency.message(),
			IncludeConditional: r.IncludeConditional, IncludeErrors: r.IncludeErrors,
		}, new(pb.ListPermissionsResponse))
		if err != nil {
			return "", err
		}
		out = nil
		response := reply.(*pb.ListPermissionsResponse)
		for _, p := range response.GetPermissions() {
			var l Listed
			if err := l.decode(p.GetName(), p.GetDecision(), p.GetMissingContext(), p.GetError(), r.IncludeErrors); err != nil {
				return "", err
			}
			out = append(out, l)
		}
		if r.Page != nil {
			*r.Page = pageFrom(response, "")
		}
		return response.GetToken(), nil
	})
	if err != nil {
		return nil, err
	}
	return out, nil
}
