package iam

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/tuple"
)

// maxCallerGroups limits the groups that AuthenticateIn returns.
const maxCallerGroups = 1000

const listMembers = "organization-manager.groups.listMembers"

// groupsWithMember returns a subject's groups in an organization, sorted by name.
func groupsWithMember(ctx context.Context, v *authz.ReservedView, who Subject, organizationID string) ([]*Group, error) {
	var ids []string
	err := scan(ctx, v, membershipsOf(who.tuple()), func(m tuple.Tuple) {
		if parent, _ := parentOf(v, Resource{GroupKind, m.Object.ID}); parent.ID == organizationID {
			ids = append(ids, m.Object.ID)
		}
	})
	if err != nil {
		return nil, err
	}
	groups, err := loadAll[Group](ctx, v, ids, groupKey)
	slices.SortFunc(groups, func(a, b *Group) int { return cmp.Compare(a.Name, b.Name) })
	return groups, err
}

// AuthenticateIn authenticates a token or a signature, and returns the principal and its groups in one
// organization. The principal and the groups are read from the same view. A login that has been revoked in
// this organization is rejected.
//
// The number of groups in the result is limited. Counting only one organization keeps other organizations
// from locking a user out by adding them to too many groups.
func (s *Service) AuthenticateIn(ctx context.Context, organizationID, token string, sig *Signature, at authz.Consistency) (*Principal, []*Group, error) {
	if err := checkID("organization_id", organizationID); err != nil {
		return nil, nil, err
	}

	v, err := s.view(ctx, at)
	if err != nil {
		return nil, nil, err
	}
	caller, err := s.callerOfRequest(v, token, "", sig, Subject{})
	if err != nil {
		return nil, nil, err
	}
	if caller.IsAnonymous() {
		return nil, nil, newError(apierr.MissingIAMToken, "the IAM token is missing", "send an IAM token")
	}

	organization := Resource{OrganizationKind, organizationID}
	if !resourceExists(v, organization) {
		return nil, nil, notFound(organization)
	}
	if err := caller.requireNotRevokedOn(v, organization); err != nil {
		return nil, nil, err
	}

	groups, err := groupsWithMember(ctx, v, caller.Subject, organizationID)
	if err != nil {
		return nil, nil, err
	}
	if len(groups) > maxCallerGroups {
		return nil, nil, limitExceeded(apierr.LimitName("groups"), maxCallerGroups,
			fmt.Sprintf("%s is in %d groups of %s; the limit is %d", caller.Subject, len(groups), organization, maxCallerGroups), "remove it from some")
	}
	return caller, groups, nil
}

// A GroupFilter selects groups. Text identifies the filter in page tokens.
type GroupFilter struct {
	Text    string
	Matches func(*Group) bool
}

// SubjectGroups lists the groups that a user or service account belongs to in an organization, sorted by
// name. Callers may list their own groups. For another subject, they must be allowed to list the members of
// all groups in the organization. If the caller has that access in exactly one of the subject's
// organizations, organizationID may be empty.
func (s *Service) SubjectGroups(ctx context.Context, call *Call, subjectID, organizationID string, f GroupFilter, p Page) ([]*Group, string, error) {
	l, err := s.list(ctx, call, p, "groups of "+subjectID+" "+organizationID+" "+f.Text)
	if err != nil {
		return nil, "", err
	}
	who, err := subjectWithID(l.view, subjectID)
	if err != nil {
		return nil, "", err
	}
	if organizationID == "" {
		organizationID, err = l.onlyOrganization(ctx, who)
	} else {
		err = l.authorizeGroupsOf(ctx, who, organizationID)
	}
	if err != nil {
		return nil, "", err
	}
	all, err := groupsWithMember(ctx, l.view, who, organizationID)
	if err != nil {
		return nil, "", err
	}
	all = slices.DeleteFunc(all, func(g *Group) bool { return !f.Matches(g) })
	from, to, next := l.pageBounds(len(all))
	return all[from:to], next, nil
}

// authorizeGroupsOf checks that the caller may list a subject's groups in an organization.
func (l *listing) authorizeGroupsOf(ctx context.Context, who Subject, organizationID string) error {
	if err := checkID("organization_id", organizationID); err != nil {
		return err
	}
	organization := Resource{OrganizationKind, organizationID}
	if who == l.caller.Subject {
		return l.caller.requireNotRevokedOn(l.current, organization)
	}
	return l.requirePermission(ctx, listMembers, organization)
}

// onlyOrganization returns the organization in which the caller may list a subject's groups. It fails unless
// there is exactly one. Its errors do not reveal the subject's other organizations.
func (l *listing) onlyOrganization(ctx context.Context, who Subject) (string, error) {
	ids, err := organizationsOfSubject(l.view, who)
	if err != nil {
		return "", err
	}
	var allowed []string
	for _, id := range ids {
		err := l.authorizeGroupsOf(ctx, who, id)
		switch {
		case err == nil:
			allowed = append(allowed, id)
		case !hasReason(err, apierr.PermissionDenied) && !hasDetail(err, apierr.IAMTokenRevoked, apierr.ResourceLogin):
			return "", err
		}
	}
	switch len(allowed) {
	case 0:
		return "", newError(apierr.PermissionDenied, fmt.Sprintf("%s lacks the permission %s on an organization of %s", l.caller.Subject, listMembers, who),
			"ask an administrator of that organization")
	case 1:
		return allowed[0], nil
	}
	return "", invalid("organization_id", "", who.String()+" belongs to several organizations", "name one of them")
}
