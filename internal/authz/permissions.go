package authz

import (
	"context"
	"slices"

	"github.com/pemba-authz/pemba/internal/apierr"
	"github.com/pemba-authz/pemba/internal/decisionlog"
	"github.com/pemba-authz/pemba/tuple"
)

// A ListedPermission is a permission with the result of its check. Denied permissions are not listed.
type ListedPermission struct {
	Name string
	BatchResult
}

// A PermissionsAnswer lists the permissions that a subject has on an object, in the schema's order.
type PermissionsAnswer struct {
	Permissions []ListedPermission
	Token       string
	Time        int64
}

// ListPermissions answers r for every permission of the object's type, or for every relation if
// it has no permissions. r.Permission is ignored.
func (s *Service) ListPermissions(ctx context.Context, r CheckRequest) (*PermissionsAnswer, error) {
	ev, err := s.Evaluator(ctx, r.Tenant, r.Model, r.Consistency)
	if err != nil {
		return nil, err
	}
	out := &PermissionsAnswer{Token: ev.Token, Time: ev.Time}
	definition := ev.graph.Schema().Definition(r.Object.Type)
	if definition == nil {
		// Validate returns the error for the unknown type.
		return nil, ev.Validate(&r.Question, r.Contextual)
	}
	names := definition.Permissions()
	results := ev.CheckPermissions(ctx, r.Question, names, r.Contextual)
	isValid := func(r BatchResult) bool { return r.Err == nil || r.Err.(*Error).Code() != apierr.CodeInvalidArgument }
	if len(results) > 0 && !slices.ContainsFunc(results, isValid) {
		// Every permission fails as invalid, so the fault is in the request.
		return nil, results[0].Err
	}
	for i, result := range results {
		if result.Err != nil || result.Decision != Denied {
			out.Permissions = append(out.Permissions, ListedPermission{names[i], result})
		}
	}
	return out, nil
}

// CheckPermissions answers q once for each of the permissions. The decision log gets one line for
// the whole list, and the answers are not counted as checks.
func (ev *Evaluator) CheckPermissions(ctx context.Context, q Question, permissions []string, contextual []tuple.Tuple) []BatchResult {
	questions, results := slices.Repeat([]Question{q}, len(permissions)), make([]BatchResult, len(permissions))
	for i, name := range permissions {
		questions[i].Permission = name
	}
	ev.decideAll(ctx, &BatchRequest{Questions: questions, Contextual: contextual}, results)
	e := decisionlog.Entry{List: "permissions", Object: q.Object, Subject: q.Subject, Context: q.Context, Contextual: contextual}
	var err error
	for _, r := range results {
		e.Reads += r.Reads
		if r.Err != nil {
			err = r.Err
		} else if r.Decision != Denied {
			e.Count++
		}
	}
	ev.recordList(ctx, &e, err)
	return results
}
