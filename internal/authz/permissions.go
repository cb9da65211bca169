package authz

import (
	"context"
	"slices"
)

// ListedPermission is a permission with the decision of Check. It is never denied.
type ListedPermission struct {
	Name string
	BatchResult
}

// PermissionsAnswer is what a subject may do with an object, in the order of the schema.
type PermissionsAnswer struct {
	Permissions []ListedPermission
	Token       string
	Time        int64
}

// ListPermissions answers r for every permission of the object's type, or for every relation if
// it has no permissions. r.Permission is ignored.
func (s *Service) ListPermissions(ctx context.Context, r CheckRequest) (*PermissionsAnswer, error) {
	p, err := s.Viewpoint(ctx, r.Tenant, r.Consistency)
	if err != nil {
		return nil, err
	}
	out := &PermissionsAnswer{Token: p.Token, Time: p.Time}
	definition := p.graph.Schema().Definition(r.Object.Type)
	if definition == nil {
		_, err := p.CheckWith(ctx, &r.Question, r.Contextual) // describes the error
		return nil, err
	}
	names := definition.Permissions()
	questions, results := make([]Question, len(names)), make([]BatchResult, len(names))
	for i, name := range names {
		questions[i] = r.Question
		questions[i].Permission = name
	}
	p.CheckAll(ctx, questions, r.Contextual, results)
	isValid := func(r BatchResult) bool { return r.Err == nil || r.Err.(*Error).Code != Invalid }
	if len(results) > 0 && !slices.ContainsFunc(results, isValid) {
		return nil, results[0].Err // the request is wrong, not a permission
	}
	for i, result := range results {
		if result.Err != nil || result.Decision != Denied {
			out.Permissions = append(out.Permissions, ListedPermission{names[i], result})
		}
	}
	return out, nil
}
