package iam

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/pemba-authz/pemba/internal/apierr"
	"github.com/pemba-authz/pemba/internal/authz"
)

// commit commits the writes of the change, and returns their consistency token. What they add is
// charged to an organization, whose quota of memory and whose share of the store then apply.
func (c *change) commit(by authz.Caller) (token string, err error) {
	payer, hasPayer, err := c.payer()
	if err != nil {
		return "", err
	}
	limit, hasLimit := int64(0), false
	if hasPayer {
		c.write.Owner = payer.String()
		limit, hasLimit = numberAt(c.view, memoryQuota.limitKey(payer.ID))
	}
	if hasLimit {
		c.write.MaxOwnerSize = max(limit, 1)
	}
	token, err = c.s.tenant.Commit(c.ctx, by, c.write)
	if over, ok := errors.AsType[*authz.OverSize](err); ok {
		return "", &Error{Reason: apierr.QuotaExceeded, Value: memoryQuota.id,
			Message:  fmt.Sprintf("%s has reached its quota %s: %d of %d bytes are in use", payer, memoryQuota.id, over.Size, limit),
			Fix:      `delete something, or ask an operator to raise the limit with "pemba iam quota set"`,
			Metadata: map[string]string{"resource": payer.String()},
			Err:      &LimitError{Name: memoryQuota.id, Limit: limit, Usage: over.Size, Required: over.Size + over.Growth}}
	}
	return token, c.overLimit(err)
}

// payer returns the organization that the change is charged to: the one that its event concerns, or
// else that of its caller. A user account may belong to several. Then the smallest pays, because any
// organization can add any user account, and must not be able to block the account by being full.
func (c *change) payer() (payer Resource, found bool, err error) {
	ids := c.organizations
	if len(ids) == 0 && c.caller.Subject != (Subject{}) {
		path, shared, err := homeOf(c.view, c.caller.Subject, "")
		if err != nil {
			return Resource{}, false, err
		}
		ids = organizationsOf(path, shared)
	}
	if len(ids) == 0 {
		return Resource{}, false, nil
	}
	sizeOf := func(id string) int64 { return c.s.tenant.OwnerSize(Resource{OrganizationKind, id}.String()) }
	smallest := slices.MinFunc(ids, func(a, b string) int { return cmp.Compare(sizeOf(a), sizeOf(b)) })
	return Resource{OrganizationKind, smallest}, true, nil
}

// organizationsOf returns the ID of the organization at the end of path or, if there is none, shared.
func organizationsOf(path []Resource, shared []string) []string {
	if len(path) > 0 && path[len(path)-1].Kind == OrganizationKind {
		return []string{path[len(path)-1].ID}
	}
	return shared
}

// isOwnerDeleted reports whether a record is charged to an organization that no longer exists.
func isOwnerDeleted(v *authz.ReservedView, key string) bool {
	owner := v.RecordOwner(key)
	if owner == "" {
		return false
	}
	_, exists := v.Record(organizationKey(resourceOf(owner).ID))
	return !exists
}
