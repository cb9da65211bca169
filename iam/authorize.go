package iam

import (
	"context"
	"fmt"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/tuple"
)

// AuthorizeRequest asks whether a caller may do something. At most one of Token, APIKey,
// Signature and Subject is set. Without any, the caller is anonymous.
type AuthorizeRequest struct {
	// Token is an IAM token.
	Token string
	// APIKey is the secret of an API key. It limits the caller to the permissions in the
	// key's scopes, so a request that asks for a role is denied.
	APIKey string
	// Signature is the signature of a request that was signed with an access key.
	Signature *Signature
	// Subject is a user or service account that the calling service has already authenticated.
	Subject Subject
	// Permission is the permission to check. It may also name a role, which the caller can
	// hold directly, by inheritance, or as part of another role.
	Permission string
	// Path is the resource, optionally followed by its ancestors.
	Path []Resource
	// Explain requests an explanation of the decision in Authorized.Binding, Path and MissingScope.
	Explain     bool
	Consistency authz.Consistency
}

// Authorized is the result of an AuthorizeRequest.
type Authorized struct {
	Allowed bool
	// Caller is the authenticated caller. It is shared and must not be modified.
	Caller *Principal
	// Token is the consistency token of the view that was read.
	Token string

	// The remaining fields are set only if the request has Explain.

	// Binding is a binding that allows the request, or nil if it is denied.
	Binding *BindingAt
	// Path is the request's path, extended up to the organization.
	Path []Resource
	// MissingScope is set if the scopes of the API key do not include the permission.
	MissingScope *MissingScope
}

// maxPath is the maximum number of elements in a path.
const maxPath = 128

// Authorize reports whether a caller has a permission on the first resource of a path. The request is denied
// unless a binding allows it.
//
// The path leads from the resource to its ancestors, and may begin with resources that are not registered.
// For an unregistered resource, Authorize checks the bindings on the resource itself and then moves on to the
// next element. From the first registered element on, it uses the stored hierarchy. The path may end at that
// element. If the path continues, it must match the stored hierarchy.
func (s *Service) Authorize(ctx context.Context, r *AuthorizeRequest) (out Authorized, err error) {
	v, err := s.tenant.View(ctx, r.Consistency)
	defer func() {
		s.tenant.RecordCheck(ctx, &v, r.Consistency.Mode, out.Allowed, err, func() authz.ReservedQuery {
			return loggedQuery(out.Caller, r.Subject, Action{r.Permission, r.Path})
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

	grantedAt, err := s.decide(ctx, &v, caller, r.Permission, r.Path)
	if err != nil {
		return out, err
	}
	out.Allowed = grantedAt >= 0
	if !r.Explain {
		return out, nil
	}

	// Copy v, so that it escapes to the heap only for requests with Explain.
	escaping := v
	out.Binding, out.Path, err = s.explain(ctx, &escaping, caller, r.Permission, r.Path, grantedAt)
	if err != nil {
		return out, err
	}
	out.MissingScope, err = s.missingScope(&escaping, caller, r.Permission)
	return out, err
}

// loggedQuery describes a check for the decision log. p is the authenticated caller. If the request failed
// before authentication, p is nil and the subject from the request is logged instead. Oversized paths, kinds
// and IDs are truncated.
func loggedQuery(p *Principal, given Subject, a Action) authz.ReservedQuery {
	switch {
	case p == nil:
		// Keep the subject from the request.
	case p.IsAnonymous():
		given = Subject{System, AllUsers}
	default:
		given = p.Subject
	}
	q := authz.ReservedQuery{Permission: a.Permission, Subject: tuple.Subject{Type: string(given.Type), ID: given.ID}}
	for _, r := range a.Path[:min(len(a.Path), maxPath)] {
		// Truncate to one byte over the limit, so that an oversized value does not look valid in the log.
		q.Path = append(q.Path, r.Kind[:min(len(r.Kind), maxKind+1)]+"/"+r.ID[:min(len(r.ID), maxForeignID+1)])
	}
	return q
}

// orNotInitialized converts a "tenant not found" error into an "IAM not initialized" error. It returns other
// errors unchanged.
func orNotInitialized(err error) error {
	if hasReason(err, apierr.TenantNotFound) {
		return notInitialized()
	}
	return err
}

// callerOfRequest authenticates the principal that an authorization request is about. The principal is
// identified by at most one of: an IAM token, an API key, a signature or a subject. If none is given, the
// principal is anonymous.
func (s *Service) callerOfRequest(v *authz.ReservedView, token, apiKey string, sig *Signature, who Subject) (*Principal, error) {
	identities := 0
	for _, isSet := range [...]bool{token != "", apiKey != "", sig != nil, who != Subject{}} {
		if isSet {
			identities++
		}
	}
	switch {
	case identities > 1:
		return nil, invalid("identity", "", "more than one of token, API key, signature and subject is set", "send only one of them")
	case token != "":
		return s.caller(v, token)
	case apiKey != "":
		return s.apiKeyCaller(v, apiKey)
	case sig != nil:
		return s.signer(v, sig)
	}
	return s.callerOfSubject(v, who)
}

// parentShape describes the tuples that store a resource's parent.
var parentShape = authz.Shape{Type: resourceType, Relation: parentRelation, SubjectType: resourceType}

// decide checks a permission along a path, as described at Authorize. It returns the index
// of the path element on which the caller has the permission, or -1 if the request is denied.
func (s *Service) decide(ctx context.Context, view *authz.ReservedView, caller *Principal, permission string, path []Resource) (grantedAt int, err error) {
	query := authz.Query{Permission: permission}
	if len(path) > 0 {
		query.Object.Type = path[0].Kind
	}
	total := authz.Result{Decision: authz.Denied}
	defer func() { s.tenant.ObserveCheck(ctx, &query, &total, err) }()

	name, err := s.schemaName(view, permission)
	if err != nil {
		return -1, err
	}
	known, err := s.namesAt(view)
	if err != nil {
		return -1, err
	}

	if len(path) == 0 || len(path) > maxPath {
		return -1, invalid("resource_path", "", fmt.Sprintf("a path must have 1 to %d resources", maxPath), "send the resource first, then its parents")
	}
	for i := range path {
		if err := path[i].check(); err != nil {
			return -1, atField(fmt.Sprintf("resource_path[%d]", i), err)
		}
		if _, ok := known.catalog.Kind(path[i].Kind); !ok {
			return -1, atField(fmt.Sprintf("resource_path[%d]", i), unknownKind(path[i].Kind))
		}
	}

	if !caller.inScope(known.catalog, permission) {
		return -1, nil
	}

	// Check each path element in turn. Stop at the first element that is in the stored hierarchy, because
	// checking it also covers its ancestors.
	for i, r := range path {
		o := r.object()
		found := view.Find(&parentShape, o.ID)
		// A resource that occurs in no tuple has no bindings.
		if !found.OccursInTuple() {
			if !tuple.ValidID(r.ID) {
				return -1, atField(fmt.Sprintf("resource_path[%d]", i), notAnID(r.ID))
			}
			continue
		}

		parent, hasParent := view.First(&parentShape, found)
		stored := hasParent || r.Kind == OrganizationKind
		if stored {
			if err := checkHierarchy(view, path, i, parent); err != nil {
				return -1, err
			}
		}

		if len(caller.revokedIn) > 0 {
			// Copy view, so that it escapes to the heap only for callers with a revoked login.
			escaping := *view
			if revoked, err := caller.isRevokedOn(&escaping, path[i:]...); err != nil || revoked {
				return -1, err
			}
		}

		a, err := holdsOn(ctx, view, caller.identities(), permission, name, o, found)
		total.Reads += a.Reads
		if err != nil {
			return -1, err
		}
		if a.Decision == authz.Allowed {
			total.Decision = authz.Allowed
			return i, nil
		}
		if stored {
			return -1, nil
		}
	}
	return -1, nil
}

func unknownKind(kind string) *Error {
	return &Error{
		Reason:  apierr.ReferenceNotFound,
		Detail:  apierr.ResourceType("kind"),
		Field:   "type",
		Value:   kind,
		Message: fmt.Sprintf("unknown resource kind %q", kind),
		Fix:     "use one from \"pemba iam catalog kinds\"",
	}
}

// checkHierarchy checks that path[i+1:] matches the stored ancestors of path[i]. The caller passes the stored
// parent of path[i], or "" if it has none.
func checkHierarchy(v *authz.ReservedView, path []Resource, i int, parent string) error {
	for k := i + 1; k < len(path); k++ {
		if !path[k].equalsText(parent) {
			return &Error{
				Reason:  apierr.InvalidField,
				Detail:  apierr.Case("path_mismatch"),
				Field:   fmt.Sprintf("resource_path[%d]", k),
				Value:   path[k].String(),
				Message: fmt.Sprintf("the path contradicts the stored resources: %s is not in %s", path[k-1], path[k]),
				Fix:     "omit the parents of the first stored resource",
			}
		}
		if k+1 < len(path) {
			parent, _ = v.First(&parentShape, v.Find(&parentShape, parent))
		}
	}
	return nil
}

// equalsText reports whether r.String() == text, without allocating.
func (r Resource) equalsText(text string) bool {
	n := len(r.Kind)
	return len(text) == n+1+len(r.ID) && text[:n] == r.Kind && text[n] == '/' && text[n+1:] == r.ID
}

// check validates the resource's kind and the length of its ID. The characters of the ID need no validation:
// an invalid ID is never stored, so it simply matches nothing.
func (r *Resource) check() error {
	if !isKind(r.Kind) {
		return invalid("type", r.Kind, "invalid resource kind", "use SERVICE.RESOURCE, for example compute.instance")
	}
	if r.ID == "" || len(r.ID) > maxForeignID {
		return notAnID(r.ID)
	}
	return nil
}

func notAnID(id string) *Error {
	return invalid("id", id, fmt.Sprintf("an ID has 1 to %d bytes, without spaces and '#'", maxForeignID), "set it to the ID of the resource")
}

// maxKind limits the length of a resource's kind, in bytes.
const maxKind = 64

// isKind reports whether kind consists of 1 to maxKind ASCII letters, digits, '-', '_' and '.'.
func isKind(kind string) bool {
	for i := range len(kind) {
		b := kind[i]
		lower := b | 0x20 // converts an ASCII letter to lower case
		if (lower < 'a' || lower > 'z') && (b < '0' || b > '9') && b != '-' && b != '_' && b != '.' {
			return false
		}
	}
	return kind != "" && len(kind) <= maxKind
}

// explain returns a binding that allows the request, and the request's path extended up to the organization.
// grantedAt is the path index returned by decide. For a denied request (-1), the binding is nil.
func (s *Service) explain(
	ctx context.Context, v *authz.ReservedView, p *Principal, name string, path []Resource, grantedAt int,
) (*BindingAt, []Resource, error) {
	fullPath := path
	for i, r := range path {
		if _, hasParent := parentOf(v, r); !hasParent {
			continue
		}
		stored, err := pathOf(v, r)
		if err != nil {
			return nil, nil, err
		}
		fullPath = append(path[:i:i], stored...)
		break
	}
	if grantedAt < 0 {
		return nil, fullPath, nil
	}
	b, err := s.grantingBinding(ctx, v, p, name, path[grantedAt])
	if err != nil {
		return nil, nil, err
	}
	if b == nil {
		return nil, nil, internalError("explain what is allowed", fmt.Errorf("%s on %s is denied", name, path[grantedAt]))
	}
	return &b.BindingAt, fullPath, nil
}
