package iam

import (
	"context"
	"fmt"

	"github.com/pemba-authz/pemba/internal/authz"
)

// Action is one question of a BulkRequest.
type Action struct {
	Permission string
	Path       []Resource // leaf first
}

// BulkFilter selects which results of a BulkRequest are returned.
type BulkFilter uint8

// The filters.
const (
	AllResults  BulkFilter = iota
	FirstFailed            // the first that is not allowed, if any
	AllFailed              // those that are not allowed
)

// MaxActions is the maximum number of actions in one BulkRequest.
const MaxActions = 1000

// BulkRequest asks about many actions of one caller at a single view.
type BulkRequest struct {
	Token       string // this and the next three: see AuthorizeRequest
	APIKey      string
	Signature   *Signature
	Subject     Subject
	Actions     []Action
	Permissions []string     // without Actions: every permission
	Paths       [][]Resource // is checked on every one of these paths
	Filter      BulkFilter
	Explain     bool
	Consistency authz.Consistency
}

// ActionResult is the answer to one action.
type ActionResult struct {
	Action      // with Explain its path is extended up to the organization
	Index   int // of the action; without Actions: index of the permission * len(Paths) + index of the path
	Allowed bool
	Binding *BindingAt // the binding that allows, with Explain

	MissingScope *MissingScope // see Authorized
}

// BulkAnswer holds the selected results in the order of the actions; without
// Actions, ordered by permission, then by path.
type BulkAnswer struct {
	Caller  *Caller // shared: read only
	Results []ActionResult
	Token   string // consistency token of the view
}

// BulkAuthorize answers each action like Authorize. If one action fails with an
// error, the whole request fails.
func (s *Service) BulkAuthorize(ctx context.Context, r *BulkRequest) (_ *BulkAnswer, err error) {
	actions, field, err := r.actions()
	if err != nil {
		return nil, err
	}
	authz.CountChecks(ctx, len(actions))
	var (
		view    authz.ReservedView
		caller  *Caller
		allowed [MaxActions]bool
	)
	defer func() {
		for i, a := range actions {
			s.tenant.RecordCheck(ctx, &view, r.Consistency.Mode, allowed[i], err, func() authz.ReservedQuestion { return recorded(caller, r.Subject, a) })
		}
	}()
	v, err := s.view(ctx, r.Consistency)
	if err != nil {
		return nil, err
	}
	view = *v
	if caller, err = s.callerOfRequest(v, r.Token, r.APIKey, r.Signature, r.Subject); err != nil {
		return nil, err
	}
	defer v.ShareTurn()()
	out := &BulkAnswer{Caller: caller, Token: v.Token}
	for i, a := range actions {
		result, err := s.answer(ctx, v, caller, a, r.Explain)
		if err != nil {
			return nil, at(fmt.Sprintf("%s[%d]", field, i), err)
		}
		if allowed[i] = result.Allowed; result.Allowed && r.Filter != AllResults {
			continue
		}
		result.Index = i
		out.Results = append(out.Results, result)
		if r.Filter == FirstFailed {
			actions = actions[:i+1] // the others were not decided
			break
		}
	}
	return out, nil
}

// actions returns the questions and the name of the request field that they come
// from, for errors.
func (r *BulkRequest) actions() (actions []Action, field string, err error) {
	matrix := len(r.Permissions) > 0 || len(r.Paths) > 0
	n := len(r.Actions)
	if matrix {
		if n > 0 {
			return nil, "", invalid("actions", "", "actions and a matrix are both set", "send only one of them")
		}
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

func (s *Service) answer(ctx context.Context, v *authz.ReservedView, caller *Caller, a Action, why bool) (ActionResult, error) {
	out := ActionResult{Action: a}
	by, err := s.decide(ctx, v, caller, a.Permission, a.Path)
	if err != nil {
		return out, err
	}
	out.Allowed = by >= 0
	if why {
		if out.Binding, out.Path, err = s.explain(ctx, v, caller, a.Permission, a.Path, by); err == nil {
			out.MissingScope, err = s.missingScope(v, caller, a.Permission)
		}
	}
	return out, err
}
