package iam

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/internal/unixnano"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/tuple"
)

// bindingsTTL is the lifetime of the record that detects concurrent changes to a resource's bindings (see
// bindingsKey). It must exceed the time between reading a view and committing a change.
const bindingsTTL = time.Hour

// bindingsKey returns the key of a record that is rewritten whenever a resource's bindings change. The record
// holds the ID of the last operation. SetBindings uses it to detect concurrent changes.
func bindingsKey(resource Resource) string { return "bindings/" + resource.String() }

// SetBindings replaces all bindings of a resource, including bindings that are added concurrently. It does
// not restore bindings that have expired; see staysExpired.
func (s *Service) SetBindings(ctx context.Context, call *Call, resource Resource, bindings []Binding) (*Operation, error) {
	if len(bindings) > MaxBindings {
		return nil, tooManyBindings(0, len(bindings), resource)
	}
	for i, b := range bindings {
		if err := b.check(); err != nil {
			return nil, atField(setField(i), err)
		}
	}
	return s.change(ctx, call, "SetAccessBindings", "Set access bindings", func(c *change) error {
		b, err := c.beginBindings(resource)
		if err != nil {
			return err
		}
		return b.set(bindings)
	})
}

// UpdateBindings adds and removes bindings on a resource. If several deltas name the same binding, the last
// one wins. Removing a missing binding has no effect. Adding an existing binding has no effect either, unless
// the delta sets a different expiry.
func (s *Service) UpdateBindings(ctx context.Context, call *Call, resource Resource, deltas []BindingDelta) (*Operation, error) {
	if len(deltas) == 0 || len(deltas) > MaxBindingDeltas {
		return nil, invalid("access_binding_deltas", "", "a call can change 1 to 1000 access bindings", "use several calls")
	}
	for i, d := range deltas {
		if err := d.Binding.check(); err != nil {
			return nil, atField(updateField(i), err)
		}
	}
	return s.change(ctx, call, "UpdateAccessBindings", "Update access bindings", func(c *change) error {
		b, err := c.beginBindings(resource)
		if err != nil {
			return err
		}
		return b.update(deltas)
	})
}

// setField and updateField return the field name of a request's i'th binding, for use in error messages.
func setField(i int) string    { return fmt.Sprintf("access_bindings[%d]", i) }
func updateField(i int) string { return fmt.Sprintf("access_binding_deltas[%d].access_binding", i) }

// tooManyBindings returns the error for a change that would exceed MaxBindings. Its arguments are the
// resource's binding counts before and after the change.
func tooManyBindings(before, after int, resource Resource) *Error {
	return &Error{
		Reason:  apierr.QuotaExceeded,
		Detail:  apierr.LimitName("access_bindings"),
		Limit:   MaxBindings,
		Value:   resource.String(),
		Message: fmt.Sprintf("%s would have %d access bindings; the limit is %d", resource, after, MaxBindings),
		Fix:     "grant roles to groups instead of single subjects",
		Err:     &LimitError{Name: "iam.accessBindings.count", Limit: MaxBindings, Usage: int64(before), Required: int64(after)},
	}
}

// check rejects a malformed binding. It reads no stored data.
func (b *Binding) check() error {
	if b.RoleID == "" || len(b.RoleID) > maxRoleID {
		return invalid("role_id", b.RoleID, "invalid role ID", "use a role from \"pemba iam role list\"")
	}
	if unixnano.Time(b.ExpiresAt).Year() > LastExpiryYear {
		return invalid(expireTimeField, "", fmt.Sprintf("the time is after the year %d", LastExpiryYear), "use an earlier time, or none")
	}
	return b.Subject.check("subject")
}

// bindingsChange collects the changes that one call makes to the bindings of one resource.
type bindingsChange struct {
	c        *change
	resource Resource
	// organization is the ID of the organization that contains the resource.
	organization string
	// These maps hold the bindings that were stored when the change began: the valid ones in the first map,
	// and the expired ones in the second. Each maps Binding.key to ExpiresAt.
	before, expired map[Binding]int64
	// count is the number of bindings after the edits made so far.
	count int
	// changesTemporary is true if the change sets an expiry or removes a binding that has one.
	changesTemporary bool
	// removed lists the bindings that the change removes.
	removed []BindingAt
	// subjects and grants cache the results of requireSubject and authorizeGrant.
	subjects map[Subject]error
	grants   map[string]error
}

// beginBindings checks that the caller may change the bindings of a resource, and starts
// to collect the changes.
func (c *change) beginBindings(resource Resource) (*bindingsChange, error) {
	permission, err := c.s.permissionOn(c.view, resource, "updateAccessBindings")
	if err != nil {
		return nil, err
	}
	if err := c.require(permission, resource); err != nil {
		return nil, err
	}

	b := &bindingsChange{
		c:        c,
		resource: resource,
		before:   map[Binding]int64{},
		expired:  map[Binding]int64{},
		subjects: map[Subject]error{},
		grants:   map[string]error{},
	}
	if b.organization, err = c.organizationOf(resource); err != nil {
		return nil, err
	}

	for _, old := range bindingsOn(withExpired(c.view), resource) {
		if old.hasExpired(c.view.Time) {
			b.expired[old.key()] = old.ExpiresAt
		} else {
			b.before[old.key()] = old.ExpiresAt
		}
	}
	b.count = len(b.before)

	c.op.Resource = resource
	c.put(bindingsKey(resource), c.op.ID)
	c.expire(bindingsKey(resource), bindingsTTL)
	return b, nil
}

// organizationOf returns the organization of a resource and requires that the resource
// still exists at commit.
func (c *change) organizationOf(resource Resource) (organization string, err error) {
	top, ok, err := organizationAbove(c.view, resource)
	if err != nil || !ok {
		return "", orNotFound(err, resource)
	}
	if resource == top {
		c.write.Require = append(c.write.Require, authz.Requirement{Kind: authz.RecordUnchanged, Record: organizationKey(resource.ID)})
		return resource.ID, nil
	}
	parent, _ := parentOf(c.view, resource)
	c.requireTuple(resource.parentTuple(parent).Key())
	return top.ID, nil
}

// requireTuple requires that a tuple still exists at commit.
func (c *change) requireTuple(k tuple.Key) {
	if !c.requiredTuples[k] {
		c.requiredTuples[k] = true
		c.write.Require = append(c.write.Require, authz.Requirement{Kind: authz.TupleExists, Key: k})
	}
}

// set replaces all of the resource's bindings with the given list. It does not rewrite bindings that already
// exist. That is safe because a concurrent change to the bindings, or to one of their subjects, makes the
// commit fail.
func (b *bindingsChange) set(wanted []Binding) error {
	b.c.write.Require = append(b.c.write.Require, authz.Requirement{Kind: authz.RecordUnchanged, Record: bindingsKey(b.resource)})

	// expiries maps the key of each wanted binding to its ExpiresAt.
	expiries := map[Binding]int64{}
	// unchanged holds the keys of requested bindings that have already expired. Their tuples are left alone.
	unchanged := map[Binding]bool{}
	for i, binding := range wanted {
		if b.staysExpired(binding) {
			stored, isStored := b.expired[binding.key()]
			unchanged[binding.key()] = isStored && (binding.ExpiresAt == 0 || binding.ExpiresAt >= stored)
			continue
		}
		if first, isRepeated := expiries[binding.key()]; isRepeated {
			if first != binding.ExpiresAt {
				return atField(setField(i), invalid(expireTimeField, "", "the access binding is listed twice with different expiries", "list it once"))
			}
			continue
		}
		expiries[binding.key()] = binding.ExpiresAt

		if err := b.requireSubject(binding.Subject); err != nil {
			return atField(setField(i), err)
		}
		if old, exists := b.before[binding.key()]; exists && (binding.ExpiresAt == 0 || binding.ExpiresAt == old) {
			continue
		}
		if err := b.add(binding); err != nil {
			return atField(setField(i), err)
		}
	}

	// Remove the unwanted bindings. Include expired ones, which would become valid again if the cluster's
	// time were set back.
	for _, old := range bindingsOn(withExpired(b.c.view), b.resource) {
		if _, isWanted := expiries[old.key()]; isWanted || unchanged[old.key()] {
			continue
		}
		if err := b.remove(old); err != nil {
			return err
		}
	}
	return b.finish()
}

// update applies deltas. It writes even the deltas that appear to have no effect, because a concurrent change
// may alter the bindings before the commit.
func (b *bindingsChange) update(deltas []BindingDelta) error {
	last := map[Binding]int{}
	for i, d := range deltas {
		last[d.Binding.key()] = i
	}
	if slices.ContainsFunc(deltas, func(d BindingDelta) bool { return !d.Remove && d.Binding.ExpiresAt == 0 }) {
		b.requireSameExpiries()
	}
	for i, d := range deltas {
		if last[d.Binding.key()] != i {
			continue
		}
		do := b.add
		if d.Remove {
			do = b.remove
		}
		if err := do(d.Binding); err != nil {
			return atField(updateField(i), err)
		}
	}
	return b.finish()
}

// add adds a binding after checking that the role fits the resource and that the
// caller may grant it.
func (b *bindingsChange) add(binding Binding) error {
	r, err := b.role(binding.RoleID)
	if err != nil {
		return err
	}
	if err := r.checkGrantable(b.resource, binding.Subject); err != nil {
		return err
	}
	if err := b.requireSubject(binding.Subject); err != nil {
		return err
	}
	if err := b.authorizeGrant(r); err != nil {
		return err
	}
	binding.ExpiresAt, err = b.expiryFor(binding, r)
	if err != nil {
		return err
	}

	b.c.add(BindingAt{b.resource, binding}.tuple())
	delete(b.expired, binding.key())

	old, exists := b.before[binding.key()]
	if !exists {
		b.count++
	}
	if !exists || old != binding.ExpiresAt {
		b.c.op.Deltas = append(b.c.op.Deltas, BindingDelta{Binding: binding})
		return b.c.warnOfExposure(BindingAt{b.resource, binding}, b.organization)
	}
	return nil
}

// authorizeGrant returns an error unless the caller may grant a role on the resource. It caches
// the result for each role.
func (b *bindingsChange) authorizeGrant(r *Role) error {
	err, known := b.grants[r.ID]
	if !known {
		err = b.c.authorizeGrant(r, b.resource)
		b.grants[r.ID] = err
	}
	return err
}

// remove removes a binding if the caller may revoke it. An existing binding can be
// removed even if its role can no longer be granted here.
func (b *bindingsChange) remove(binding Binding) error {
	binding = binding.key()
	expiresAt, exists := b.before[binding]
	_, isExpired := b.expired[binding]
	r, err := b.role(binding.RoleID)
	switch {
	case hasDetail(err, apierr.ReferenceNotFound, apierr.ResourceRole) && (exists || isExpired):
		// The role is unknown, but its binding exists and must remain removable.
		r = &Role{ID: binding.RoleID}
	case err != nil:
		return err
	}
	// Only owners can remove an owner.
	if r.owner {
		if err := b.c.require(r.ID, b.resource); err != nil {
			return err
		}
	}
	b.c.remove(BindingAt{b.resource, binding}.tuple())
	b.removed = append(b.removed, BindingAt{b.resource, binding})
	delete(b.expired, binding)
	if exists {
		b.count--
		b.changesTemporary = b.changesTemporary || expiresAt != 0
		b.c.op.Deltas = append(b.c.op.Deltas, BindingDelta{Remove: true, Binding: binding})
	}
	return nil
}

// finish checks that the resource does not have too many bindings and still has an owner.
func (b *bindingsChange) finish() error {
	// Concurrent updates can leave a resource over the limit, so reject only changes that
	// increase the number.
	if b.count > MaxBindings && b.count > len(b.before) {
		return tooManyBindings(len(b.before), b.count, b.resource)
	}
	if err := b.finishTemporary(); err != nil {
		return err
	}
	return b.c.keepOwners(b.removed)
}

// role returns a role of the catalog or of the resource's organization.
func (b *bindingsChange) role(id string) (*Role, error) {
	r, err := b.c.roleAt(id)
	if err != nil {
		return nil, err
	}
	if r == nil || (r.OrganizationID != "" && r.OrganizationID != b.organization) {
		return nil, &Error{
			Reason:  apierr.ReferenceNotFound,
			Detail:  apierr.ResourceRole,
			Field:   "role_id",
			Value:   id,
			Message: fmt.Sprintf("there is no role %q in this organization", id),
			Fix:     "\"pemba iam role list\" shows all roles",
		}
	}
	return r, nil
}

// checkGrantable rejects a role that cannot be granted on this kind of resource or to this type of subject.
func (r *Role) checkGrantable(resource Resource, who Subject) error {
	if !r.isGrantableOn(resource.Kind) {
		return &Error{
			Reason:  apierr.InvalidField,
			Detail:  apierr.Case("role_not_grantable"),
			Field:   "role_id",
			Value:   r.ID,
			Message: fmt.Sprintf("role %s cannot be granted on a %s", r.ID, resource.Kind),
			Fix:     "grant it on one of " + strings.Join(r.Kinds, ", "),
		}
	}
	if r.owner && who.Type == System {
		return invalid("subject", who.String(), "only users, service accounts and groups can be owners", "grant the role to one of these")
	}
	return nil
}
