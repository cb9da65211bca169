package iam

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/tuple"
)

// This file finds service accounts that allow privilege escalation. If an account has a role outside its
// folder, that role is exposed to everybody who can act as the account. This includes the folder's editors,
// because Yandex Cloud's roles let them create keys. The results are used by Review, and for the warning
// about a new binding.

// permissionsToActAs lists the permissions that give control over a service account. Their holder can act as
// the account, either directly or by granting themselves another permission first.
var permissionsToActAs = []string{
	"iam.keys.create", "iam.apiKeys.create", "iam.accessKeys.create", "iam.federatedCredentials.create",
	"iam.serviceAccounts.createToken", "iam.serviceAccounts.use", "iam.serviceAccounts.updateAccessBindings",
}

// permissionsToSignIn lists the permissions on a workload federation that let their holder act as its linked
// service accounts. Whoever can change the federation's keys can sign in as those accounts.
var permissionsToSignIn = []string{"iam.workloadIdentityFederations.update", "iam.workloadIdentityFederations.updateAccessBindings"}

const listAccountBindings = "iam.serviceAccounts.listAccessBindings"

// maxListed limits the number of subjects or roles that a warning or finding lists by name.
const maxListed = 10

// isExposed reports whether a binding gives a service account access outside its folder. The folder's editors
// could gain that access by acting as the account.
//
// Owners are better protected, because only another owner can create credentials for them. If the binding
// grants an owner role, or the account owns the organization, the binding counts as exposed only if some
// resource runs as the account.
func (s *Service) isExposed(ctx context.Context, v *authz.ReservedView, a *Account, b BindingAt) (bool, error) {
	path, err := pathOf(v, b.Resource)
	if err != nil || slices.Contains(path, Resource{FolderKind, a.FolderID}) {
		return false, err
	}
	if _, isInUse := resourceRunningAs(v, a); isInUse {
		return true, nil
	}
	if b.RoleID == ownerRoleOf(b.Resource.Kind) {
		return false, nil
	}
	caller, err := s.assumedCaller(v, a.subject())
	if err != nil {
		return false, err
	}
	isOwner, err := caller.allows(ctx, v, OrganizationOwner, path[len(path)-1])
	return !isOwner, err
}

// assumedCaller returns a Principal with the access of the given subject, without authenticating it. The
// subject may even be a group or a suspended account.
func (s *Service) assumedCaller(v *authz.ReservedView, who Subject) (*Principal, error) {
	implied, err := s.systemGroups(v, who)
	return &Principal{Subject: who, subjects: append([]tuple.Subject{who.tuple()}, implied...)}, err
}

// actorsOf returns the subjects that can act as an account, sorted by name. If one of them is itself a
// service account, actorsOf includes its actors too, provided that the caller may list its bindings. Groups
// are not expanded into their members.
func (s *Service) actorsOf(ctx context.Context, v *authz.ReservedView, caller *Principal, a *Account, organization string) ([]NamedSubject, error) {
	var actors []NamedSubject
	known := map[Subject]bool{a.subject(): true}
	for pending := []Subject{a.subject()}; len(pending) > 0; pending = pending[1:] {
		direct, err := s.directActors(ctx, v, pending[0], known)
		if err != nil {
			return nil, err
		}

		for _, who := range direct {
			known[who] = true
			named, err := nameSubject(v, who, organization)
			if err != nil {
				return nil, err
			}
			actors = append(actors, named)

			if who.Type != ServiceAccount {
				continue
			}
			seesBindings, err := caller.allows(ctx, v, listAccountBindings, Resource{ServiceAccountKind, who.ID})
			if err != nil {
				return nil, err
			}
			if seesBindings {
				pending = append(pending, who)
			}
		}
	}

	slices.SortFunc(actors, func(a, b NamedSubject) int { return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.ID, b.ID)) })
	return actors, nil
}

// directActors returns the subjects that can act as an account without going through another account. It
// omits subjects that are already in the known set.
func (s *Service) directActors(ctx context.Context, v *authz.ReservedView, account Subject, known map[Subject]bool) ([]Subject, error) {
	resource := Resource{ServiceAccountKind, account.ID}
	candidates := map[Subject]bool{}
	if err := s.addHolders(ctx, v, candidates, resource, permissionsToActAs); err != nil {
		return nil, err
	}

	credentials, err := children(ctx, v, resource, FederatedCredentialKind)
	if err != nil {
		return nil, err
	}
	for _, id := range credentials {
		var k FederatedCredential
		if _, err := load(v, federatedCredentialKey(id), &k); err != nil {
			return nil, err
		}
		if err := s.addHolders(ctx, v, candidates, Resource{WorkloadFederationKind, k.FederationID}, permissionsToSignIn); err != nil {
			return nil, err
		}
	}

	var actors []Subject
	for who := range candidates {
		if known[who] {
			continue
		}
		isAllowed, err := s.passesActAs(ctx, v, who, account)
		if err != nil {
			return nil, err
		}
		if isAllowed {
			actors = append(actors, who)
		}
	}
	return actors, nil
}

// addHolders adds to the holders set every subject that is granted one of the permissions on r. It also adds
// subjects that can change the bindings on r or an ancestor, because they could grant themselves the
// permissions.
func (s *Service) addHolders(ctx context.Context, v *authz.ReservedView, holders map[Subject]bool, r Resource, permissions []string) error {
	path, err := pathOf(v, r)
	if err != nil || !resourceExists(v, r) {
		return err
	}
	for _, above := range path {
		grant, err := s.permissionOn(v, above, "updateAccessBindings")
		if err != nil {
			return err
		}
		permissions = append(slices.Clip(permissions), grant)
		for _, b := range bindingsOn(v, above) {
			if err := authz.Yield(ctx); err != nil {
				return err
			}
			role, err := s.roleAt(v, b.RoleID)
			if err != nil {
				return err
			}
			if role != nil && slices.ContainsFunc(permissions, role.hasPermission) {
				holders[b.Subject] = true
			}
		}
	}
	return nil
}

// passesActAs reports whether authorizeActAs, which protects privileged accounts, would allow a subject to
// act as the given account.
func (s *Service) passesActAs(ctx context.Context, v *authz.ReservedView, who, account Subject) (bool, error) {
	caller, err := s.assumedCaller(v, who)
	if err != nil {
		return false, err
	}
	err = s.systemChange(ctx, v).withCaller(caller).authorizeActAs(account)
	rejection, ok := errors.AsType[*Error](err)
	if ok && (rejection.Reason.Code() == apierr.CodePermissionDenied || rejection.Detail == apierr.LimitComparedBindings) {
		return false, nil
	}
	return err == nil, err
}

// actorsText describes who can act as an account, as a clause for use in a warning or finding.
func actorsText(v *authz.ReservedView, a *Account, actors []NamedSubject) string {
	var texts []string
	for _, who := range actors {
		texts = append(texts, string(who.Type)+":"+cmp.Or(who.Name, who.ID))
	}
	if _, isInUse := resourceRunningAs(v, a); isInUse {
		texts = slices.Insert(texts, 0, "whoever controls a resource that runs as it")
	}
	if len(texts) == 0 {
		return "nobody else can act as it now"
	}
	return "these can act as it: " + listText(texts)
}

// listText joins the first maxListed texts with commas, and appends the number of omitted texts.
func listText(texts []string) string {
	if len(texts) <= maxListed {
		return strings.Join(texts, ", ")
	}
	return fmt.Sprintf("%s and %d more", strings.Join(texts[:maxListed], ", "), len(texts)-maxListed)
}

// bindingText returns "ROLE on PATH".
func bindingText(v *authz.ReservedView, b BindingAt) (string, error) {
	role, err := nameResource(v, Resource{RoleKind, b.RoleID})
	if err != nil {
		return "", err
	}
	path, err := namedPath(v, b.Resource)
	return cmp.Or(role.Name, b.RoleID) + " on " + pathText(path), err
}

// warnOfExposure adds a warning to the operation if a new binding gives a service account access outside the
// account's folder. If the binding's subject is a group, it checks each service account in the group.
func (c *change) warnOfExposure(b BindingAt, organization string) error {
	var accounts []string
	switch b.Subject.Type {
	case ServiceAccount:
		accounts = []string{b.Subject.ID}
	case GroupSubject:
		members := tuple.Filter{Type: groupType, ID: b.Subject.ID, Relation: memberRelation, SubjectType: "iam." + string(ServiceAccount)}
		if err := scan(c.ctx, c.view, members, func(t tuple.Tuple) { accounts = append(accounts, t.Subject.ID) }); err != nil {
			return err
		}
	default:
		return nil
	}

	for _, id := range accounts {
		if len(c.op.Warnings) > maxWarnings {
			return nil
		}
		if err := authz.Yield(c.ctx); err != nil {
			return err
		}

		var a Account
		found, err := load(c.view, accountKey(id), &a)
		if err != nil {
			return err
		}
		if !found {
			continue
		}
		if err := c.warnOfAccount(&a, b, organization); err != nil {
			return err
		}
	}
	return nil
}

// warnOfAccount adds a warning to the operation if b gives the account access outside its folder (see
// isExposed). If the caller may list the account's bindings, the warning also names the subjects that can act
// as the account.
func (c *change) warnOfAccount(a *Account, b BindingAt, organization string) error {
	exposed, err := c.s.isExposed(c.ctx, c.view, a, b)
	if err != nil || !exposed {
		return err
	}
	role, err := bindingText(c.view, b)
	if err != nil {
		return err
	}
	seesBindings, err := c.caller.allows(c.ctx, c.view, listAccountBindings, a.resource())
	if err != nil {
		return err
	}
	who := "the editors of that folder can act as it, but you may not list them"
	if seesBindings {
		actors, err := c.s.actorsOf(c.ctx, c.view, c.caller, a, organization)
		if err != nil {
			return err
		}
		who = actorsText(c.view, a, actors)
	}
	c.warn("service account %s gets %s, outside its folder, and so does everyone who can act as it; %s; keep such an account in a folder of its own",
		a.Name, role, who)
	return nil
}
