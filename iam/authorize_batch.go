package iam

import (
	"context"
	"fmt"

	"github.com/pemba-authz/pemba/authz"
)

// Action is one check in a BatchRequest.
type Action struct {
	Permission string
	Path       []Resource // the resource, followed by its ancestors
}

// BatchFilter selects which results of a BatchRequest are returned.
type BatchFilter uint8

// Values of BatchFilter.
const (
	// AllResults returns the result of every action.
	AllResults BatchFilter = iota
	// FirstDenied returns only the first action that is denied, if there is one.
	FirstDenied
	// AllDenied returns all actions that are denied.
	AllDenied
)

// MaxActions is the maximum number of actions in one BatchRequest.
const MaxActions = maxRequestItems

// actionsPerYield is the number of actions that BatchAuthorize decides before it yields to other requests.
const actionsPerYield = 16

// BatchRequest checks many actions of one caller, all at the same revision.
type BatchRequest struct {
	// Token, APIKey, Signature and Subject identify the caller, as in AuthorizeRequest.
	Token     string
	APIKey    string
	Signature *Signature
	Subject   Subject

	// Actions lists the checks to perform.
	Actions []Action
	// Permissions and Paths are an alternative to Actions. They form a matrix, in which
	// every permission is checked on every path.
	Permissions []string
	Paths       [][]Resource

	Filter      BatchFilter
	Explain     bool
	Consistency authz.Consistency
}

// ActionResult is the decision for one action.
type ActionResult struct {
	// Action is the action that was checked. If the request sets Explain, the action's path is extended up to
	// the organization.
	Action
	// Index is the position of the action in the request. For a matrix request, it is
	// permissionIndex*len(Paths) + pathIndex.
	Index   int
	Allowed bool
	// Binding is a binding that allows the action. It is set only with Explain.
	Binding *BindingAt
	// MissingScope is set if the API key's scopes do not include the permission. It is filled in only if the
	// request sets Explain.
	MissingScope *MissingScope
}

// BatchResult holds the results that the request's filter selects, in the order of the
// actions. The results of a matrix are ordered by permission and then by path.
type BatchResult struct {
	Caller  *Principal // shared, must not be modified
	Results []ActionResult
	Token   string // consistency token of the view
}

// BatchAuthorize decides each action as Authorize would. If one action fails with an error, the whole request
// fails.
func (s *Service) BatchAuthorize(ctx context.Context, request *BatchRequest) (_ *BatchResult, err error) {
	actions, field, err := request.actions()
	if err != nil {
		return nil, err
	}
	authz.CountChecks(ctx, len(actions))

	// Record every action in the decision log on return, even if the request fails.
	var (
		view    authz.ReservedView
		caller  *Principal
		allowed [MaxActions]bool
	)
	defer func() {
		for i, a := range actions {
			query := func() authz.ReservedQuery { return loggedQuery(caller, request.Subject, a) }
			s.tenant.RecordCheck(ctx, &view, request.Consistency.Mode, allowed[i], err, query)
		}
	}()

	v, err := s.view(ctx, request.Consistency)
	if err != nil {
		return nil, err
	}
	view = *v
	if caller, err = s.callerOfRequest(v, request.Token, request.APIKey, request.Signature, request.Subject); err != nil {
		return nil, err
	}

	defer v.ShareTask()()
	out := &BatchResult{Caller: caller, Token: v.Token}
	for i, a := range actions {
		if i%actionsPerYield == actionsPerYield-1 {
			if err := v.Yield(ctx); err != nil {
				return nil, err
			}
		}

		result, err := s.decideAction(ctx, v, caller, a, request.Explain)
		if err != nil {
			return nil, atField(fmt.Sprintf("%s[%d]", field, i), err)
		}
		allowed[i] = result.Allowed

		if result.Allowed && request.Filter != AllResults {
			continue
		}
		result.Index = i
		out.Results = append(out.Results, result)
		if request.Filter == FirstDenied {
			// The remaining actions are not decided, so keep them out of the decision log.
			actions = actions[:i+1]
			break
		}
	}
	return out, nil
}

// actions returns the actions of the request, with a matrix expanded into a list. It also returns the name of
// the request field that holds them, for use in errors.
func (r *BatchRequest) actions() (actions []Action, field string, err error) {
	matrix := len(r.Permissions) > 0 || len(r.Paths) > 0
	n := len(r.Actions)
	if matrix {
		if n > 0 {
			return nil, "", invalid("actions", "", "actions and a matrix are both set", "send only one of them")
		}
		// Check the factors first, so that their product cannot overflow.
		if len(r.Permissions) > MaxActions || len(r.Paths) > MaxActions {
			n = MaxActions + 1
		} else {
			n = len(r.Permissions) * len(r.Paths)
		}
	}
	if n == 0 || n > MaxActions {
		return nil, "", invalid("actions", "", fmt.Sprintf("a request must have 1 to %d actions", MaxActions), "split the request")
	}
	if !matrix {
		return r.Actions, "actions", nil
	}
	for _, p := range r.Permissions {
		for _, path := range r.Paths {
			actions = append(actions, Action{p, path})
		}
	}
	return actions, "matrix", nil
}

// decideAction decides one action and, if explain is set, adds the explanation.
func (s *Service) decideAction(ctx context.Context, v *authz.ReservedView, caller *Principal, a Action, explain bool) (ActionResult, error) {
	out := ActionResult{Action: a}
	grantedAt, err := s.decide(ctx, v, caller, a.Permission, a.Path)
	if err != nil {
		return out, err
	}
	out.Allowed = grantedAt >= 0
	if !explain {
		return out, nil
	}
	out.Binding, out.Path, err = s.explain(ctx, v, caller, a.Permission, a.Path, grantedAt)
	if err != nil {
		return out, err
	}
	out.MissingScope, err = s.missingScope(v, caller, a.Permission)
	return out, err
}
