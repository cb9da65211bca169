package iam

import (
	"bytes"
	"cmp"
	"encoding/json"
	"slices"
	"strings"
	"time"

	"github.com/pemba-authz/pemba/authz"
)

// An effect classifies a change by what it does to the stored data. An organization that is out of capacity
// must still be able to revoke access, and the effect determines which of its changes are accepted. A change
// with several writes has the highest effect among them.
//
// Accepting such changes does not defeat the quota. Something that was narrowed or disabled must be restored
// before the change can be repeated, and restoring it requires free capacity.
type effect uint8

const (
	// unchanged means that a write stores the existing value, or affects only a bookkeeping record.
	unchanged effect = iota
	// narrows means that a write removes an element from a list in a record, such as a permission from a
	// role.
	narrows
	// disables means that a write deletes a tuple or record, or turns a setting off.
	disables
	// shortens means that a write moves an expiry earlier. Unlike the previous two effects, this can be
	// repeated any number of times.
	shortens
	// adds covers all other writes.
	adds
)

const (
	// maxRemovalExtra is the overhead in bytes that a removal is allowed for its operation, audit event and
	// requirements. See effectSummary.padding.
	maxRemovalExtra = 16 << 10
	// itemOverhead estimates the size of an update or a requirement in bytes, excluding the names in it.
	itemOverhead = 32
)

// An effectSummary describes the combined effect of all writes of a change.
type effectSummary struct {
	effect effect
	// witness is a commit requirement that one of the removed items is still stored. It ensures that if
	// several concurrent changes remove the same items, only one of them commits.
	witness authz.Requirement
	// removedBytes is the size of the tuples and records that the change deletes or disables.
	removedBytes int
}

func (s *effectSummary) note(e effect, size int, witness authz.Requirement) {
	if s.effect == unchanged {
		s.witness = witness
	}
	if e == disables {
		s.removedBytes += size
	}
	s.effect = max(s.effect, e)
}

// padding returns the number of bytes by which a removal command of the given size exceeds its budget. The
// budget is twice the size of the removed data, plus maxRemovalExtra.
func (s *effectSummary) padding(size int) int { return max(size-2*s.removedBytes-maxRemovalExtra, 0) }

// size estimates the size of the change's command in bytes.
func (c *change) size() int {
	size := len(c.write.Event)
	for _, u := range c.write.Updates {
		size += u.Tuple.Size() + itemOverhead
	}
	for _, r := range c.write.Records {
		size += len(r.Key) + len(r.Value)
	}
	for _, r := range c.write.Require {
		size += len(r.Record) + len(r.Key.Object.ID) + len(r.Key.Subject.ID) + itemOverhead
	}
	return size
}

// summarizeEffects determines the effect of the change by comparing its writes with the data in its view.
func (c *change) summarizeEffects() (s effectSummary, err error) {
	for _, u := range c.write.Updates {
		c.summarizeUpdate(&s, u)
	}
	for _, u := range c.write.Records {
		old, isStored := c.view.Record(u.Key)
		e := unchanged
		switch {
		case slices.Contains(bookkeepingRecords, recordKind(u.Key)), u.Delete && !isStored, isStored && !u.Delete && bytes.Equal(old, u.Value):
		case u.Delete:
			e = c.effectOfDropping(u.Key)
		default:
			if e, err = c.effectOfPutting(u.Key, old, u.Value); err != nil {
				return s, err
			}
		}
		s.note(e, len(u.Key)+len(old), authz.Requirement{Kind: authz.RecordUnchanged, Record: u.Key})
	}
	return s, nil
}

func (c *change) summarizeUpdate(s *effectSummary, u authz.Update) {
	t := u.Tuple
	isDeletion := u.Op == authz.Delete
	if !isDeletion && (t.Object.Type == expiryType || t.Object.Type == operationType) {
		// These tuples are only index entries for records, so they have no effect of their own.
		return
	}
	for stored := range withExpired(c.view).Tuples(t.Key().Filter()) {
		witness := authz.Requirement{Kind: authz.TupleExists, Key: t.Key()}
		if !stored.ExpireTime.IsZero() {
			// A TupleExists requirement would fail for an expired tuple, so require an unmodified relation
			// instead.
			witness.Kind = authz.RelationUnmodified
		}
		if isDeletion {
			s.note(disables, t.Size()+itemOverhead, witness)
		} else {
			s.note(compareExpiries(new(stored.ExpireTime.UnixNano()), t.ExpireTime.UnixNano()), 0, witness)
		}
		return
	}
	if !isDeletion {
		s.effect = adds
	}
}

// recordKind returns the prefix of a record's key up to the first '/', which identifies the kind of record.
func recordKind(key string) string {
	kind, _, _ := strings.Cut(key, "/")
	return kind
}

// bookkeepingRecords lists the record kinds that do not count toward a change's effect. These records only
// describe a change, detect conflicts, or schedule follow-up work.
var bookkeepingRecords = []string{
	recordKind(operationKey("")), recordKind(idempotencyRecords), recordKind(bindingsKey(Resource{})), recordKind(temporaryKey(Resource{})),
	recordKind(accountBelowKey(Resource{})), recordKind(departuresKey("")), recordKind(roleTotalsKey("")), recordKind(recheckPrefix),
	recordKind((&deletion{}).key()),
}

// effectOfDropping returns the effect of deleting a stored record.
func (c *change) effectOfDropping(key string) effect {
	id, isSuspension := strings.CutPrefix(key, disabledKey(""))
	dropsHolder := func(u authz.RecordUpdate) bool { return u.Delete && (u.Key == accountKey(id) || u.Key == userKey(id)) }
	if isSuspension && !slices.ContainsFunc(c.write.Records, dropsHolder) {
		return adds
	}
	return disables
}

// effectOfPutting returns the effect of replacing a record's value. The old value is nil if the record is
// new. For record kinds that it does not know, it returns the effect "adds".
func (c *change) effectOfPutting(key string, old, next []byte) (effect, error) {
	switch recordKind(key) {
	case recordKind(disabledKey("")):
		if old == nil {
			old = encode(disabledRecord{})
		}
		return compareRecords(old, next, func(old, next *disabledRecord) effect {
			return max(compareFlags(&old.Suspended, next.Suspended, true), compareExpiries(&old.ExpiresAt, next.ExpiresAt))
		})
	case recordKind(accountKey("")):
		return compareRecords(old, next, compareAccounts)
	case recordKind(apiKeyKey("")):
		return compareRecords(old, next, func(old, next *APIKey) effect {
			return max(compareLists(&old.Scopes, next.Scopes), compareExpiries(&old.ExpiresAt, next.ExpiresAt))
		})
	case recordKind(roleKey("")):
		return compareRecords(old, next, func(old, next *Role) effect { return compareLists(&old.Permissions, next.Permissions) })
	case recordKind(loginKey("")):
		return compareRecords(old, next, compareLogins)
	case recordKind(userKey("")):
		logins, err := loginsAt(c.view, strings.TrimPrefix(key, userKey("")), c.view.Watermark())
		if err != nil {
			return adds, err
		}
		return compareRecords(old, next, func(old, next *User) effect { return compareUsers(old, next, logins) })
	case recordKind(federationKey("")):
		return compareRecords(old, next, compareFederations)
	case recordKind(userProviderKey):
		return compareRecords(old, next, compareProviders)
	case recordKind(groupMappingKey("")):
		return compareRecords(old, next, func(old, next *GroupMapping) effect {
			return max(compareFlags(&old.Enabled, next.Enabled, false), compareLists(&old.Items, next.Items))
		})
	case recordKind(workloadFederationKey("")):
		return compareRecords(old, next, func(old, next *WorkloadFederation) effect {
			old.TimesDisabled = next.TimesDisabled
			return max(compareFlags(&old.Disabled, next.Disabled, true), compareLists(&old.Audiences, next.Audiences))
		})
	case recordKind(folderKey("")):
		return compareRecords(old, next, func(old, next *Folder) effect { return compareLifecycles(&old.Lifecycle, next.Lifecycle) })
	case recordKind(cloudKey("")):
		return compareRecords(old, next, func(old, next *Cloud) effect { return compareLifecycles(&old.Lifecycle, next.Lifecycle) })
	case recordKind(organizationKey("")):
		return compareRecords(old, next, func(old, next *Organization) effect { return compareLifecycles(&old.Lifecycle, next.Lifecycle) })
	case registrarsKey:
		return compareRecords(old, next, compareRegistrars)
	}
	return adds, nil
}

// compareRecords returns the effect of changing a JSON record from oldValue to nextValue.
//
// The compare callback returns the effect of the fields that it knows, and copies those fields from its
// second argument to its first. All compare functions in this file follow that convention. Any difference
// that remains must be in an unknown field, and yields the effect "adds".
func compareRecords[T any](oldValue, nextValue []byte, compare func(old, next *T) effect) (effect, error) {
	if oldValue == nil {
		return adds, nil
	}
	var old, next T
	if err := cmp.Or(json.Unmarshal(oldValue, &old), json.Unmarshal(nextValue, &next)); err != nil {
		return adds, internalError("compare two values of a record", err)
	}
	e := compare(&old, &next)
	if !bytes.Equal(encode(&old), encode(&next)) {
		return adds, nil
	}
	return e, nil
}

// compareFlags returns the effect of changing a boolean setting, and sets *old = next. The off argument is
// whichever value revokes access.
func compareFlags(old *bool, next, off bool) effect {
	if *old == next {
		return unchanged
	}
	*old = next
	if next == off {
		return disables
	}
	return adds
}

// compareExpiries returns the effect of changing an expiry time, and sets *old = next. Zero means no expiry.
func compareExpiries(old *int64, next int64) effect {
	before := *old
	*old = next
	switch {
	case next == before:
		return unchanged
	case next != 0 && (before == 0 || next < before):
		return shortens
	}
	return adds
}

// compareAges returns the effect of changing the maximum login age, and sets *old = next.
func compareAges[T ~int64](old *T, next T) effect {
	before := int64(cmp.Or(time.Duration(*old), DefaultLoginAge))
	*old = next
	return compareExpiries(&before, int64(cmp.Or(time.Duration(next), DefaultLoginAge)))
}

// compareLists returns the effect of changing a list whose elements grant access, and sets *old = next.
func compareLists[T comparable](old *[]T, next []T) effect {
	before := *old
	*old = next
	if slices.Equal(before, next) {
		return unchanged
	}
	had := map[T]bool{}
	for _, element := range before {
		had[element] = true
	}
	if len(next) >= len(before) || slices.ContainsFunc(next, func(element T) bool { return !had[element] }) {
		return adds
	}
	return narrows
}

func compareAccounts(old, next *Account) effect {
	e := max(compareFlags(&old.Suspended, next.Suspended, true), compareExpiries(&old.ExpiresAt, next.ExpiresAt))
	if old.Scopes.includes(next.Scopes) && !next.Scopes.includes(old.Scopes) {
		old.Scopes = next.Scopes
		e = max(e, narrows)
	}
	return e
}

func compareLogins(old, next *Login) effect {
	if len(next.RevokedIn) <= len(old.RevokedIn) {
		return adds
	}
	// Revoking a login also updates ExpiresAt to the login's effective end, so ignore that field.
	old.RevokedIn = next.RevokedIn
	old.ExpiresAt = next.ExpiresAt
	return disables
}

// compareUsers returns the effect of changing a user's record, given the user's current logins.
func compareUsers(old, next *User, logins []*Login) effect {
	e := compareLists(&old.Organizations, next.Organizations)
	if e == narrows {
		old.Email, old.OtherEmails = next.Email, next.OtherEmails
		e = disables
	}
	for id, number := range next.Revocations {
		if number > old.Revocations[id] && slices.ContainsFunc(logins, func(l *Login) bool { return !slices.Contains(l.RevokedIn, id) }) {
			e = max(e, disables)
		}
	}
	old.Revocations = next.Revocations
	return e
}

func compareFederations(old, next *Federation) effect {
	return max(
		compareFlags(&old.Deleting, next.Deleting, true), compareFlags(&old.CreateUsers, next.CreateUsers, false),
		compareAges(&old.SAML.CookieMaxAge, next.SAML.CookieMaxAge), compareProviders(&old.Provider, &next.Provider),
	)
}

func compareProviders(old, next *Provider) effect {
	if old.isSet() && !next.isSet() {
		*old = *next
		return disables
	}
	// These fields are derived from the others, so they have no effect of their own.
	old.Restricted = next.Restricted
	old.LoginsSince = next.LoginsSince
	old.AgeChanges = next.AgeChanges
	e := compareLists(&old.ClientIDs, next.ClientIDs)
	if e == narrows && next.SealedSecret == nil {
		old.SealedSecret = nil
	}
	return max(e, compareFlags(&old.TrustEmail, next.TrustEmail, false), compareAges(&old.MaxLoginAge, next.MaxLoginAge))
}

func compareLifecycles(old *Lifecycle, next Lifecycle) effect {
	if old.Status != next.Status && (next.Status == PendingDeletion || next.Status == Deleting) {
		*old = next
		return disables
	}
	return compareExpiries(&old.DeleteAfter, next.DeleteAfter)
}

func compareRegistrars(old, next *map[string][]string) effect {
	e := unchanged
	for service, ids := range *old {
		e = max(e, compareLists(&ids, (*next)[service]))
		(*old)[service] = ids
		if ids == nil {
			delete(*old, service)
		}
	}
	return e
}
