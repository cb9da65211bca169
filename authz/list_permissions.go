package authz

import (
	"context"
	"errors"
	"slices"

	"github.com/pemba-authz/pemba/audit/decisionlog"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/tuple"
)

// A ListedPermission is a permission with the result of its check. Denied permissions are not listed.
type ListedPermission struct {
	Name string
	BatchItemResult
}

// A PermissionsResult lists the permissions that a subject has on an object, in the schema's order.
type PermissionsResult struct {
	Permissions []ListedPermission
	Omitted     Omitted
	Token       string
	Time        int64
}

// ListPermissions checks every public permission of the object's type. If the type has no permissions, it
// checks every relation instead. By default it returns only the allowed results; the Include argument can
// select others. r.Permission is ignored.
func (tn *Tenant) ListPermissions(ctx context.Context, r CheckRequest, include Include) (*PermissionsResult, error) {
	ev, err := tn.permissionsEvaluator(ctx, &r)
	if err != nil {
		return nil, err
	}

	out := &PermissionsResult{Token: ev.Token, Time: ev.Time}
	definition := ev.graph.Schema().Definition(r.Object.Type)
	if definition == nil {
		// Validate returns the error for the unknown type.
		return nil, ev.Validate(ctx, &r.Query, r.Contextual)
	}

	names := ev.graph.Schema().Permissions(definition)
	results := ev.checkPermissions(ctx, r.Query, names, r.Contextual, include)
	if ctx.Err() != nil {
		return nil, contextError(context.Cause(ctx))
	}

	isValid := func(r BatchItemResult) bool {
		e, ok := errors.AsType[*Error](r.Err)
		return !ok || e.Code() != apierr.CodeInvalidArgument
	}
	if len(results) > 0 && !slices.ContainsFunc(results, isValid) {
		// Every check failed with an invalid argument, so the request itself is invalid.
		return nil, results[0].Err
	}

	for _, p := range withoutDenied(names, results) {
		switch {
		case p.Err != nil && !include.Errors:
			return nil, resultError(ctx, p.Name, p.Err)
		case include.omits(p.Decision, p.Err):
			out.Omitted.add(p.Missing)
		default:
			out.Permissions = append(out.Permissions, p)
		}
	}
	return out, nil
}

// ListActions returns the actions that the subject may perform on the object, sorted by name. The actions are
// the public permissions of the object's type. In an OpenFGA model, which does not distinguish permissions
// from relations, every relation is an action. An unknown type has no actions.
//
// To continue an earlier list, pass the name of its last action as the final argument. Conditional and failed
// results are included. r.Permission is ignored.
func (tn *Tenant) ListActions(ctx context.Context, r CheckRequest, after string) ([]ListedPermission, error) {
	ev, err := tn.permissionsEvaluator(ctx, &r)
	if err != nil {
		return nil, err
	}

	names := actionsOf(ev.Schema(), r.Object.Type)
	if after != "" {
		last := slices.Index(names, after)
		if last < 0 {
			return nil, &Error{
				Reason:  apierr.InvalidCursor,
				Field:   "cursor",
				Value:   after,
				Message: "this is not a token of this search",
				Fix:     "start again without a token",
			}
		}
		names = names[last+1:]
	}

	results := ev.checkPermissions(ctx, r.Query, names, r.Contextual, IncludeAll)
	if ctx.Err() != nil {
		return nil, contextError(context.Cause(ctx))
	}
	return withoutDenied(names, results), nil
}

// actionsOf returns the sorted names of the actions on a type.
func actionsOf(s *schema.Schema, typ string) []string {
	definition := s.Definition(typ)
	if definition == nil {
		return nil
	}
	return slices.Sorted(slices.Values(actionsOfDefinition(s, definition)))
}

// actionsOfDefinition returns the action names of the type d, in schema order.
func actionsOfDefinition(s *schema.Schema, d *schema.Definition) []string {
	if !s.IsOpenFGA() {
		return s.Permissions(d)
	}
	var names []string
	for _, r := range d.Relations {
		names = append(names, r.Name)
	}
	return names
}

// withoutDenied pairs names[i] with results[i], and leaves out the denied results.
func withoutDenied(names []string, results []BatchItemResult) []ListedPermission {
	var listed []ListedPermission
	for i, result := range results {
		if result.Err != nil || result.Decision != Denied {
			listed = append(listed, ListedPermission{names[i], result})
		}
	}
	return listed
}

// permissionsEvaluator returns the Evaluator for ListPermissions or ListActions. If it fails, it records the
// failure in the decision log.
func (tn *Tenant) permissionsEvaluator(ctx context.Context, r *CheckRequest) (*Evaluator, error) {
	ev := &Evaluator{}
	err := ev.open(ctx, tn, r.Model, r.Consistency)
	if err == nil {
		err = r.ContextualRelations.verify(ev.graph, ev.view, r.Subject)
	}
	if err == nil {
		err = ev.gaps.requireActionsReplicated(ev.Schema(), r.Object.Type)
	}
	if err != nil {
		entry := permissionsEntry(&r.Query, r.Contextual)
		ev.recordList(ctx, &entry, err)
		return nil, err
	}
	return ev, nil
}

func permissionsEntry(q *Query, contextual []tuple.Tuple) decisionlog.Entry {
	return decisionlog.Entry{List: "permissions", Object: q.Object, Subject: q.Subject, Context: q.Context, Contextual: contextual}
}

// checkPermissions evaluates q once for each of the permissions. It writes one line to the decision log for
// the whole list, and does not add to the check metrics.
func (ev *Evaluator) checkPermissions(ctx context.Context, q Query, permissions []string, contextual []tuple.Tuple, include Include) []BatchItemResult {
	queries := slices.Repeat([]Query{q}, len(permissions))
	results := make([]BatchItemResult, len(permissions))
	for i, name := range permissions {
		queries[i].Permission = name
	}
	ev.decideAll(ctx, &BatchRequest{Queries: queries, Contextual: contextual}, results)

	e := permissionsEntry(&q, contextual)
	var err error
	for _, r := range results {
		e.Reads += r.Reads
		if r.Err != nil {
			err = r.Err
		} else if r.Decision != Denied && !include.omits(r.Decision, nil) {
			e.Count++
		}
	}

	ev.logList(ctx, &e, err)
	ev.observeChecks(ctx, queries, results)
	return results
}
