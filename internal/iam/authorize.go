package iam

import (
	"context"
	"fmt"

	"github.com/pemba-authz/pemba/internal/apierr"
	"github.com/pemba-authz/pemba/internal/authz"
	"github.com/pemba-authz/pemba/tuple"
)

// AuthorizeRequest asks whether a caller may do something. At most one of Token, APIKey,
// Signature and Subject is set. Without any, the caller is anonymous.
type AuthorizeRequest struct {
	Token       string // IAM token
	APIKey      string // limits the caller to permissions in its scopes, so roles are denied
	Signature   *Signature
	Subject     Subject // a user or service account that the calling service has authenticated itself
	Permission  string  // or a role: checks whether the caller has it, directly, inherited or included in another role
	Path        []Resource
	Explain     bool // fill Binding and Path
	Consistency authz.Consistency
}

// Authorized is the answer to an AuthorizeRequest.
type Authorized struct {
	Allowed bool
	Caller  *Caller    // shared: read only
	Binding *BindingAt // the binding that allows, with Explain
	Path    []Resource // with Explain: the request's path, extended up to the organization
	Token   string     // consistency token of the view

	MissingScope *MissingScope // with Explain: why the API key does not allow it
}

// maxPath is the maximum number of elements in a path.
const maxPath = 128

// Authorize says whether a caller has a permission on the first resource of a path.
//
// The path leads from the resource to its ancestors. Services may ask about
// resources that they have not registered: such a resource grants what the bindings
// on it grant, and otherwise inherits from the next element. From the first
// registered element on, the stored hierarchy decides; the path may end there and
// must not contradict it. If no element is registered, the answer is denied.
func (s *Service) Authorize(ctx context.Context, r *AuthorizeRequest) (out Authorized, err error) {
	v, err := s.tenant.View(ctx, r.Consistency)
	defer func() {
		s.tenant.RecordCheck(ctx, &v, r.Consistency.Mode, out.Allowed, err, func() authz.ReservedQuestion {
			return recorded(out.Caller, r.Subject, Action{r.Permission, r.Path})
		})
	}()
	if err != nil {
		return Authorized{}, orNotInitialized(err)
	}
	if !v.HasSchema() {
		return Authorized{}, notInitialized()
	}
	caller, err := s.callerOfRequest(&v, r.Token, r.APIKey, r.Signature, r.Subject)
	if err != nil {
		return Authorized{}, err
	}
	out = Authorized{Caller: caller, Token: v.Token}
	by, err := s.decide(ctx, &v, caller, r.Permission, r.Path)
	if err != nil {
		return out, err
	}
	out.Allowed = by >= 0
	if r.Explain {
		escaping := v // a copy, so that v does not escape to the heap without Explain
		if out.Binding, out.Path, err = s.explain(ctx, &escaping, caller, r.Permission, r.Path, by); err == nil {
			out.MissingScope, err = s.missingScope(&escaping, caller, r.Permission)
		}
	}
	return out, err
}

// recorded describes a question for the decision log. c is nil if the request has failed before its
// identity was known; then the subject is the given one, if any.
func recorded(c *Caller, given Subject, a Action) authz.ReservedQuestion {
	switch {
	case c == nil:
	case c.IsAnonymous():
		given = Subject{System, AllUsers}
	default:
		given = c.Subject
	}
	q := authz.ReservedQuestion{Permission: a.Permission, Subject: tuple.Subject{Type: string(given.Type), ID: given.ID}}
	for _, r := range a.Path[:min(len(a.Path), maxPath)] {
		q.Path = append(q.Path, r.Kind[:min(len(r.Kind), maxKind+1)]+"/"+r.ID[:min(len(r.ID), maxResourceID+1)])
	}
	return q
}

// orNotInitialized returns err, or the error for an IAM that is not initialized if the
// tenant does not exist.
func orNotInitialized(err error) error {
	if isUnknownTenant(err) {
		return notInitialized()
	}
	return err
}

// callerOfRequest returns the caller that a request asks about.
func (s *Service) callerOfRequest(v *authz.ReservedView, token, apiKey string, g *Signature, who Subject) (*Caller, error) {
	given := 0
	for _, is := range [...]bool{token != "", apiKey != "", g != nil, who != Subject{}} {
		if is {
			given++
		}
	}
	switch {
	case given > 1:
		return nil, invalid("identity", "", "more than one of token, API key, signature and subject is set", "send only one of them")
	case token != "":
		return s.caller(v, token)
	case apiKey != "":
		return s.apiKeyCaller(v, apiKey)
	case g != nil:
		return s.signer(v, g)
	}
	return s.callerOf(v, who)
}

// parentRow describes the tuples that store a resource's parent.
var parentRow = authz.Row{Type: resourceType, Relation: parentRelation, SubjectType: resourceType}

// decide returns the index of the path element on which the engine allows the
// request, or -1.
func (s *Service) decide(ctx context.Context, v *authz.ReservedView, c *Caller, permission string, path []Resource) (by int, err error) {
	name, err := s.schemaName(v, permission)
	if err != nil {
		return -1, err
	}
	known, err := s.namesAt(v)
	if err != nil {
		return -1, err
	}
	if len(path) == 0 || len(path) > maxPath {
		return -1, invalid("resource_path", "", fmt.Sprintf("a path must have 1 to %d resources", maxPath), "send the resource first, then its parents")
	}
	for i := range path {
		if err := path[i].check(); err != nil {
			return -1, at(fmt.Sprintf("resource_path[%d]", i), err)
		}
		if _, ok := known.catalogue.Kind(path[i].Kind); !ok {
			return -1, at(fmt.Sprintf("resource_path[%d]", i), unknownKind(path[i].Kind))
		}
	}
	if !c.inScope(known.catalogue, permission) {
		return -1, nil
	}
	for i, r := range path {
		o := r.object()
		parent, below, named := v.First(&parentRow, o.ID)
		if !named { // no tuple names it, so it has no bindings
			if !tuple.ValidID(r.ID) {
				return -1, at(fmt.Sprintf("resource_path[%d]", i), notAnID(r.ID))
			}
			continue
		}
		stored := below || r.Kind == OrganizationKind
		if stored {
			if err := mustMatchHierarchy(v, path, i, parent); err != nil {
				return -1, err
			}
		}
		if len(c.revokedIn) > 0 {
			escaping := *v // a copy, so that v does not escape to the heap for other callers
			if revoked, err := c.isRevokedOn(&escaping, path[i:]...); err != nil || revoked {
				return -1, err
			}
		}
		a, err := v.CheckSet(ctx, o, name, c.identities())
		if err != nil {
			return -1, err
		}
		if a.Decision == authz.Allowed {
			return i, nil
		}
		if stored {
			return -1, nil
		}
	}
	return -1, nil
}

func unknownKind(kind string) *Error {
	return &Error{Reason: apierr.UnknownKind, Field: "type", Value: kind,
		Message: fmt.Sprintf("unknown resource kind %q", kind), Fix: "use one from \"pemba iam kinds\""}
}

// mustMatchHierarchy refuses a path that contradicts the stored hierarchy after its i-th
// element, whose stored parent is parent ("" = none).
func mustMatchHierarchy(v *authz.ReservedView, path []Resource, i int, parent string) error {
	for k := i + 1; k < len(path); k++ {
		if !path[k].is(parent) {
			return &Error{Reason: apierr.PathContradicts, Field: fmt.Sprintf("resource_path[%d]", k), Value: path[k].String(),
				Message: fmt.Sprintf("the path contradicts the stored resources: %s is not in %s", path[k-1], path[k]),
				Fix:     "omit the parents of the first stored resource"}
		}
		if k+1 < len(path) {
			parent, _, _ = v.First(&parentRow, parent)
		}
	}
	return nil
}

// is reports whether r.String() == text, without allocating.
func (r Resource) is(text string) bool {
	n := len(r.Kind)
	return len(text) == n+1+len(r.ID) && text[:n] == r.Kind && text[n] == '/' && text[n+1:] == r.ID
}

// check refuses a resource whose kind or ID is malformed. It need not check every
// rule for IDs: an ID that breaks one is not stored.
func (r *Resource) check() error {
	if !isKind(r.Kind) {
		return invalid("type", r.Kind, "invalid resource kind", "use SERVICE.RESOURCE, for example compute.instance")
	}
	if r.ID == "" || len(r.ID) > maxResourceID {
		return notAnID(r.ID)
	}
	return nil
}

func notAnID(id string) *Error {
	return invalid("id", id, fmt.Sprintf("an ID has 1 to %d bytes, without spaces and '#'", maxResourceID), "set it to the ID of the resource")
}

const (
	maxKind       = 64
	maxResourceID = 256
)

func isKind(kind string) bool {
	for i := range len(kind) {
		b := kind[i]
		if (b|0x20 < 'a' || b|0x20 > 'z') && (b < '0' || b > '9') && b != '-' && b != '_' && b != '.' {
			return false
		}
	}
	return kind != "" && len(kind) <= maxKind
}

// explain returns the binding that allows path[by] (nil if by is -1) and the path
// extended up to the organization.
func (s *Service) explain(ctx context.Context, v *authz.ReservedView, c *Caller, name string, path []Resource, by int) (*BindingAt, []Resource, error) {
	fullPath := path
	for i, r := range path {
		if _, below := parentOf(v, r); !below {
			continue
		}
		up, err := pathOf(v, r)
		if err != nil {
			return nil, nil, err
		}
		fullPath = append(path[:i:i], up...)
		break
	}
	if by < 0 {
		return nil, fullPath, nil
	}
	b, err := s.witness(ctx, v, c, name, path[by])
	if err == nil && b == nil {
		err = internalError("explain what is allowed", fmt.Errorf("%s on %s is denied", name, path[by]))
	}
	if err != nil {
		return nil, nil, err
	}
	return &b.BindingAt, fullPath, nil
}
