package iam

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/internal/unixnano"
	"github.com/pemba-authz/pemba/proto/apierr"
)

const (
	// revivalGuard is a period after a binding's expiry, during which SetBindings does not restore the
	// binding as a permanent one. See staysExpired. The check needs the expired tuple, so the period must not
	// exceed cluster.ReservedExpiredRetention.
	revivalGuard = 24 * time.Hour
	// maxStoredBindings limits the total number of valid and expired bindings on one resource. Expired
	// bindings count because every check has to skip over them.
	maxStoredBindings = 4 * MaxBindings
	// LastExpiryYear is the last year in which a binding can expire.
	LastExpiryYear = 2105
	// expireTimeField is the name of the request field that holds a binding's expiry.
	expireTimeField = "expire_time"
)

// withExpired returns a copy of v that also shows expired tuples. Never use it to check a permission.
func withExpired(v *authz.ReservedView) *authz.ReservedView {
	all := *v
	all.Time = 0
	return &all
}

// hasExpired reports whether the binding has expired at the given time, in Unix nanoseconds.
func (b Binding) hasExpired(now int64) bool { return b.ExpiresAt != 0 && b.ExpiresAt <= now }

// temporaryKey returns the key of a record that is rewritten whenever a temporary binding on the resource
// changes. It is used to detect conflicts.
func temporaryKey(resource Resource) string { return "temporary/" + resource.String() }

// requireSameExpiries makes the commit fail if a temporary binding on the resource changes in the meantime.
// Otherwise a call that adds a binding without an expiry could overwrite an expiry that was set concurrently.
func (b *bindingsChange) requireSameExpiries() {
	b.c.write.Require = append(b.c.write.Require, authz.Requirement{Kind: authz.RecordUnchanged, Record: temporaryKey(b.resource)})
}

// staysExpired reports whether SetBindings must skip a requested binding because it has expired. Clients of
// Yandex Cloud's API do not see expiries, and typically read all bindings and write them back. If a binding
// expires between the read and the write, the write must not restore it permanently.
func (b *bindingsChange) staysExpired(wanted Binding) bool {
	now := b.c.view.Time
	expiredAt, hasExpired := b.expired[wanted.key()]
	switch {
	case wanted.hasExpired(now):
		expiredAt = wanted.ExpiresAt
	case wanted.ExpiresAt != 0 || !hasExpired || now-expiredAt >= int64(revivalGuard):
		return false
	}
	b.c.warn("role %s of %s expired at %s and was not granted again", wanted.RoleID, wanted.Subject, unixnano.Format(expiredAt))
	return true
}

// expiryFor returns the expiry to store for a requested binding of the role r. If the request has no expiry,
// an existing binding keeps its current expiry.
func (b *bindingsChange) expiryFor(binding Binding, r *Role) (int64, error) {
	old, exists := b.before[binding.key()]
	if binding.ExpiresAt == 0 {
		if old != 0 {
			b.c.warn("role %s of %s still expires at %s; to grant it permanently, revoke it first", r.ID, binding.Subject, unixnano.Format(old))
		}
		return old, nil
	}
	if r.owner {
		return 0, invalid(expireTimeField, "", fmt.Sprintf("the owners' role %s cannot expire", r.ID), "omit the expiry, or grant admin instead")
	}
	if err := b.c.checkExpiry(binding.ExpiresAt); err != nil {
		return 0, err
	}
	if exists && old == 0 {
		b.c.warn("role %s of %s was permanent and now expires", r.ID, binding.Subject)
	}
	if i := slices.IndexFunc(r.Permissions, outlastsExpiry); i >= 0 {
		b.c.warn("role %s lets its holder grant roles or create keys (%s), and that access does not end when the role expires", r.ID, r.Permissions[i])
	}
	b.changesTemporary = true
	return binding.ExpiresAt, nil
}

// lastingPermissions lists permissions that let their holder create credentials, memberships or ways to sign
// in. Access gained in this way remains even after the holder's temporary role expires.
var lastingPermissions = []string{
	"iam.keys.create", "iam.apiKeys.create", "iam.accessKeys.create", "iam.federatedCredentials.create", "iam.serviceAccounts.createToken",
	"iam.roles.update", "organization-manager.groups.updateMembers", "organization-manager.groupMappings.updateItems",
	"iam.serviceAccounts.use", "iam.workloadIdentityFederations.update", "organization-manager.federations.update",
}

// outlastsExpiry reports whether a permission can be used to gain access that lasts longer than the
// permission itself.
func outlastsExpiry(permission string) bool {
	return strings.HasSuffix(permission, ".updateAccessBindings") || slices.Contains(lastingPermissions, permission)
}

// finishTemporary completes a change to temporary bindings. It enforces maxStoredBindings, and rewrites the
// record at temporaryKey so that concurrent calls detect the conflict.
func (b *bindingsChange) finishTemporary() error {
	if !b.changesTemporary {
		return nil
	}
	b.c.put(temporaryKey(b.resource), b.c.op.ID)
	b.c.expire(temporaryKey(b.resource), bindingsTTL)
	if stored := b.count + len(b.expired); b.count > len(b.before) && stored > maxStoredBindings {
		return &Error{
			Reason: apierr.QuotaExceeded,
			Detail: apierr.LimitName("access_bindings"),
			Limit:  maxStoredBindings,
			Value:  b.resource.String(),
			Message: fmt.Sprintf("%s would have %d access bindings, including those that expired in the last %d hours; the limit is %d",
				b.resource, stored, revivalGuard/time.Hour, maxStoredBindings),
			Fix: "grant roles to groups instead of single subjects, or try again later",
		}
	}
	return nil
}
