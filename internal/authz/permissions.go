package authz

import (
	"context"
	"slices"

	"github.com/pemba-authz/pemba/internal/apierr"
	"github.com/pemba-authz/pemba/internal/decisionlog"
	"github.com/pemba-authz/pemba/tuple"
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
	p, err := s.Evaluator(ctx, r.Tenant, r.Model, r.Consistency)
	if err != nil {
		return nil, err
	}
	out := &PermissionsAnswer{Token: p.Token, Time: p.Time}
	definition := p.graph.Schema().Definition(r.Object.Type)
	if definition == nil {
		return nil, p.Validate(&r.Question, r.Contextual) // describes the error
	}
	names := definition.Permissions()
	results := p.CheckPermissions(ctx, r.Question, names, r.Contextual)
	isValid := func(r BatchResult) bool { return r.Err == nil || r.Err.(*Error).Code() != apierr.CodeInvalidArgument }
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

// CheckPermissions answers q for each of the permissions. It is recorded as one list, not as checks.
func (p *Evaluator) CheckPermissions(ctx context.Context, q Question, permissions []string, contextual []tuple.Tuple) []BatchResult {
	questions, results := slices.Repeat([]Question{q}, len(permissions)), make([]BatchResult, len(permissions))
	for i, name := range permissions {
		questions[i].Permission = name
	}
	p.decideAll(ctx, &BatchRequest{Questions: questions, Contextual: contextual}, results)
	e := decisionlog.Entry{List: "permissions", Object: q.Object, Subject: q.Subject, Context: q.Context, Contextual: contextual}
	var err error
	for _, r := range results {
		if e.Reads += r.Reads; r.Err != nil {
			err = r.Err
		} else if r.Decision != Denied {
			e.Count++
		}
	}
	p.recordList(ctx, &e, err)
	return results
}
