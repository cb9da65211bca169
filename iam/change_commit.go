package iam

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/proto/apierr"
)

// commit commits the writes of the change and returns their consistency token. The memory that the writes add
// is charged to an organization (see payers). The commit fails if it would exceed that organization's memory
// quota or its share of the store.
func (c *change) commit(by authz.Caller) (token string, err error) {
	payers, err := c.payers()
	if err != nil {
		return "", err
	}
	if len(payers) == 0 {
		token, err = c.s.tenant.Commit(c.ctx, by, c.write)
		return token, c.overLimit(err)
	}
	for _, payer := range payers {
		token, err = c.commitAs(by, Resource{OrganizationKind, payer})
		if !isOutOfCapacity(err) {
			break
		}
	}
	return token, err
}

// commitOperation commits a change that has an operation. If the organization is out of capacity, the outcome
// depends on the change's effect:
//
//   - A change that only removes or disables stored data is accepted.
//   - A change that moves an expiry earlier may use the capacity reserved for revocations.
//   - A change without any effect succeeds without a command, so its operation is not stored.
//   - Any other change is rejected.
func (c *change) commitOperation() (token string, err error) {
	token, rejection := c.commit(c.auditCaller())
	if !isOutOfCapacity(rejection) {
		return token, rejection
	}
	j, err := c.summarizeEffects()
	switch {
	case err != nil:
		return "", err
	case j.effect == unchanged && c.op.Done:
		return c.view.Token, nil
	case j.effect == unchanged, j.effect == adds:
		return "", rejection
	}
	c.write.Revokes = true
	if j.effect != shortens {
		if c.write.IsPrepaid, err = c.takePadding(j.padding(c.size())); err != nil {
			return "", err
		}
		if len(c.write.Require) < authz.MaxRequirements {
			c.write.Require = append(c.write.Require, j.witness)
		}
	}
	return c.commit(c.auditCaller())
}

// takePadding charges an oversized removal to the organization's hourly allowance, and reports whether the
// charge was accepted. See effectSummary.padding. Owners have a separate allowance, so that other members
// cannot use it up and block legitimate large removals.
func (c *change) takePadding(padding int) (bool, error) {
	if padding == 0 {
		return true, nil
	}
	party := c.write.Organization
	if party != "" {
		ownership, err := c.s.grantingBinding(c.ctx, c.view, c.caller, OrganizationOwner, Resource{OrganizationKind, party})
		if err != nil {
			return false, err
		}
		if ownership != nil {
			party += "/owners"
		}
	}
	return c.s.padding.take(party, padding, c.view.Time), nil
}

// commitSignIn commits a user's sign-in. The sign-in is charged to the user's own hourly allowance, so that
// other members cannot block it by filling the organization's quota. The quota applies only if the sign-in
// creates the user, or if the organization is far beyond its limit.
func (c *change) commitSignIn(who Subject, address string) (token string, err error) {
	if _, exists := c.view.Record(userKey(who.ID)); exists {
		if !c.s.signIns.take(who.ID, c.size(), c.view.Time) {
			return "", tooManySignIns(who, c.view.Time)
		}
		payers, err := c.payers()
		if err != nil {
			return "", err
		}
		c.write.IsPrepaid = len(payers) == 0 || !c.isFarBeyondLimit(Resource{OrganizationKind, payers[0]})
	}
	return c.commit(authz.Caller{Name: who.String(), Address: address})
}

// isFarBeyondLimit reports whether an organization's memory use exceeds 2*quota + maxSignInExcess. Beyond
// that point, sign-ins are no longer exempt from the quota. Without this cutoff, an organization could fill
// the store by using its own identity provider to sign in many users.
func (c *change) isFarBeyondLimit(organization Resource) bool {
	limit, hasLimit := c.s.limitOf(c.view, &memoryQuota, organization)
	return hasLimit && (c.s.tenant.OrganizationSize(organization.ID)-c.s.maxSignInExcess)/2 > limit
}

// commitRevokedToken commits the revocation of a subject's token. If the organization is out of capacity, the
// revocation is charged to the subject's small hourly allowance. It must not use the organization's reserved
// capacity, which any account could exhaust by creating and revoking tokens.
func (c *change) commitRevokedToken(who Subject, address string) (token string, err error) {
	if !c.s.revocations.take(who.ID, 1, c.view.Time) {
		return "", tooManyRevocations(who, c.s.revocations.limit)
	}
	by := authz.Caller{Name: who.String(), Address: address}
	if token, err = c.commit(by); !isOutOfCapacity(err) {
		return token, err
	}
	if !c.s.revocationsWhenFull.take(who.ID, 1, c.view.Time) {
		return "", tooManyRevocations(who, c.s.revocationsWhenFull.limit)
	}
	c.write.IsPrepaid = true
	return c.commit(by)
}

// isOutOfCapacity reports whether a write was rejected because of a memory quota, a full store or a full
// disk. The write might succeed if it is charged to another organization.
func isOutOfCapacity(err error) bool {
	if e, ok := errors.AsType[*Error](err); ok {
		return e.Detail == apierr.LimitName(memoryQuota.id) || e.Reason == apierr.CapacityExceeded || e.Reason == apierr.DiskFull
	}
	return false
}

// commitAs commits the change and charges its writes to the given organization.
func (c *change) commitAs(by authz.Caller, payer Resource) (token string, err error) {
	limit, hasLimit := c.s.limitOf(c.view, &memoryQuota, payer)
	c.write.Organization = payer.ID
	c.write.Quota = 0
	if hasLimit {
		c.write.Quota = max(limit, 1)
	}
	token, err = c.s.tenant.Commit(c.ctx, by, c.write)
	if full, ok := errors.AsType[*commitlog.StoreFullError](err); ok && full.IsLimit {
		size := c.s.tenant.OrganizationSize(payer.ID)
		return "", &Error{
			Reason:   apierr.QuotaExceeded,
			Detail:   apierr.LimitName(memoryQuota.id),
			Limit:    limit,
			Value:    memoryQuota.id,
			Message:  fmt.Sprintf("%s has reached its quota %s of %d bytes: %s", payer, memoryQuota.id, limit, full.Message),
			Fix:      full.Fix + `, or ask an operator to raise the limit with "pemba iam admin quota"`,
			Metadata: map[string]string{"resource": payer.String()},
			Err:      &LimitError{Name: memoryQuota.id, Limit: limit, Usage: size, Required: max(size, limit) + 1},
		}
	}
	return token, c.overLimit(err)
}

// payers returns the IDs of the organizations that may be charged for the change, sorted by increasing memory
// use. These are the organizations in the change's audit event or, if there are none, the caller's
// organizations. The commit charges the first one that has capacity. This way a full organization cannot
// block a user account by adding it as a member.
//
// When a user account signs in, the operators' organization comes first. If another organization were
// charged, it could infer from its memory usage when the user signs in.
func (c *change) payers() ([]string, error) {
	ids := c.organizations
	who := cmp.Or(c.userAccount, c.caller.Subject)
	if len(ids) == 0 && who != (Subject{}) {
		var err error
		ids, err = organizationsOfSubject(c.view, who)
		if err != nil {
			return nil, err
		}
	}
	sizeOf := c.s.tenant.OrganizationSize
	ids = slices.SortedFunc(slices.Values(ids), func(a, b string) int { return cmp.Compare(sizeOf(a), sizeOf(b)) })
	if c.userAccount == (Subject{}) {
		return ids, nil
	}
	first, err := firstOrganization(c.view)
	return append([]string{first.ID}, ids...), err
}

// organizationsOf returns a one-element list with the ID of the organization at the end of the path. If the
// path does not end in an organization, it returns its second argument.
func organizationsOf(path []Resource, shared []string) []string {
	if len(path) > 0 && path[len(path)-1].Kind == OrganizationKind {
		return []string{path[len(path)-1].ID}
	}
	return shared
}

// isOwnerDeleted reports whether a record is charged to an organization that no longer exists.
func isOwnerDeleted(v *authz.ReservedView, key string) bool {
	id := v.RecordOrganization(key)
	if id == "" {
		return false
	}
	_, exists := v.Record(organizationKey(id))
	return !exists
}
