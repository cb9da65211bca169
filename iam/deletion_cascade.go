package iam

import (
	"fmt"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/iam/catalog"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/tuple"
)

// These limits bound one command of a cascading deletion. They are far below the engine's
// limits, so that other commands are not delayed. They are variables so that tests can
// lower them.
var (
	cascadeTuples  = 2_000
	cascadeRecords = 250 // each record also adds a requirement to the command
	cascadeCounts  = 80  // quota counters
)

// cascade implements cascading deletion: it adds writes to a change that remove everything referring to a
// deleted resource or subject. The writes may not fit into one command, so the methods report whether they
// are done. If a method returns false, the caller must commit the change and continue with a new one.
type cascade struct {
	c *change
	// removed holds the tuples that this cascade has already removed.
	removed map[tuple.Key]bool
}

func newCascade(c *change) *cascade { return &cascade{c, map[tuple.Key]bool{}} }

// isFull reports whether the command has reached one of its size limits.
func (cs *cascade) isFull() bool {
	return len(cs.c.write.Updates) >= cascadeTuples || len(cs.c.write.Records) >= cascadeRecords || len(cs.c.write.Counts) >= cascadeCounts
}

// removeTuples removes the tuples that match f, but skips those whose relation equals keep. It returns false
// if the command fills up before it is done. Expired bindings are removed too, because setting the cluster's
// time back would revive them.
func (cs *cascade) removeTuples(f tuple.Filter, keep string) bool {
	for t := range withExpired(cs.c.view).Tuples(f) {
		if t.Relation == keep || cs.removed[t.Key()] {
			continue
		}
		if cs.isFull() {
			return false
		}
		for _, stored := range storedWith(t) {
			cs.removed[stored.Key()] = true
		}
		cs.c.remove(t)
	}
	return true
}

// removeSubject removes the bindings and group memberships of a subject.
func (cs *cascade) removeSubject(who Subject) bool {
	f := grantedTo(who)
	if !cs.removeTuples(f, "") {
		return false
	}
	if who.Type == GroupSubject {
		return cs.removeTuples(tuple.Filter{Type: groupType, ID: who.ID}, "")
	}
	f.Type = groupType
	markers := markersOf(who.ID)
	return cs.removeTuples(f, "") && cs.removeTuples(tuple.Filter{Type: markers.Type, ID: markers.ID}, "")
}

// grantedTo returns a filter for all resource tuples with the given subject. Most of these tuples are access
// bindings.
func grantedTo(who Subject) tuple.Filter {
	t := who.tuple()
	return tuple.Filter{Type: resourceType, SubjectType: t.Type, SubjectID: t.ID, SubjectRelation: relationFilter(t)}
}

// removeResource removes all tuples of a resource. The parent tuple goes last, so that a
// later command can still find a partly removed resource through its parent.
func (cs *cascade) removeResource(r Resource) bool {
	if r.Kind == FederatedCredentialKind {
		return cs.removeFederatedCredential(r.ID)
	}
	f := tuple.Filter{Type: resourceType, ID: r.String()}
	return cs.removeTuples(f, parentRelation) && cs.removeTuples(f, "")
}

// removeCredentials removes a service account's child resources: its keys, and any credentials registered by
// other services. Credentials have no children, so there is no need to recurse.
func (cs *cascade) removeCredentials(account Resource) bool {
	for t := range cs.c.view.Tuples(childrenOf(account)) {
		if cs.removed[t.Key()] {
			continue
		}
		if cs.isFull() {
			return false
		}
		r := resourceOf(t.Object.ID)
		cs.c.dropCredential(r)
		if !cs.removeResource(r) {
			return false
		}
	}
	return true
}

// removeAll removes all references to a resource and to a subject. Either argument may be zero. For a group,
// it removes the bindings before the members.
func (cs *cascade) removeAll(r Resource, who Subject) bool {
	if who != (Subject{}) && !cs.removeSubject(who) {
		return false
	}
	if r.Kind == ServiceAccountKind && !cs.removeCredentials(r) {
		return false
	}
	if r.Kind == WorkloadFederationKind && !cs.removeCredentialsOf(r.ID) {
		return false
	}
	return r == (Resource{}) || cs.removeResource(r)
}

// removeReferences removes all references to a resource and a subject that the change is deleting. Either
// argument may be zero. If the removals do not fit into one command, it schedules a job, and the operation is
// not done until the job finishes.
//
// A concurrent change may add new references, which maintenance removes an hour or two later. Until then they
// grant nothing, because their target does not exist.
func (c *change) removeReferences(r Resource, who Subject) error {
	if r != (Resource{}) {
		if err := c.recordAncestors(r); err != nil {
			return err
		}
	}
	if who != (Subject{}) {
		if err := c.authorizeAccessRemoval(who); err != nil {
			return err
		}
	}
	if !newCascade(c).removeAll(r, who) {
		c.saveJob(&deletion{Resource: r, Subject: who, Operations: []string{c.op.ID}})
		c.op.Done = false
	}
	c.recheckLater(r, who)
	return nil
}

// authorizeAccessRemoval checks that the caller may delete or suspend a subject. If the subject owns a cloud
// or an organization, the caller must own it too, and another owner must remain.
func (c *change) authorizeAccessRemoval(who Subject) error {
	if err := c.requireDirectOwnerRolesOf(who); err != nil {
		return err
	}
	return c.keepOwnersWithout(who)
}

// requireDirectOwnerRolesOf checks that the caller owns every cloud and organization that the given subject
// owns through a direct binding. This keeps non-owners from removing an owner or joining a group of owners.
func (c *change) requireDirectOwnerRolesOf(who Subject) error {
	for _, role := range []string{CloudOwner, OrganizationOwner} {
		f := grantedTo(who)
		f.Relation = catalog.RelationOf(role)
		hasRole := false
		for t := range c.view.Tuples(f) {
			hasRole = true
			if err := c.require(role, resourceOf(t.Object.ID)); err != nil {
				return err
			}
		}
		// Fail the commit if the subject becomes an owner in the meantime.
		if !hasRole {
			c.write.Require = append(c.write.Require, authz.Requirement{Kind: authz.NoTuple, Filter: f})
		}
	}
	return nil
}

// lateReferences is a record that schedules a second cleanup after a resource or subject is deleted. When the
// record expires, maintenance removes any references that were added concurrently with the deletion.
type lateReferences struct {
	Resource Resource `json:"resource,omitzero"`
	Subject  Subject  `json:"subject,omitzero"`
}

const recheckPrefix = "stragglers/"

// recheckLater schedules a second search for references to a deleted resource and subject.
func (c *change) recheckLater(r Resource, who Subject) {
	key := recheckPrefix + r.String() + "/" + who.String()
	if _, scheduled := c.view.Record(key); !scheduled {
		c.put(key, lateReferences{r, who})
		c.expire(key, 0)
	}
}

// requireUnused returns an error if a resource, such as a virtual machine, runs as the account.
func (c *change) requireUnused(a *Account) error {
	if r, isInUse := resourceRunningAs(c.view, a); isInUse {
		e := detailedError(apierr.ResourceInUse, apierr.ResourceType("service_account"),
			fmt.Sprintf("%s runs as the service account %s", r, a.ID), "change or delete it first")
		e.Metadata = map[string]string{"resource": r.String()}
		return e
	}
	for _, f := range runsAsFilters(a) {
		c.write.Require = append(c.write.Require, authz.Requirement{Kind: authz.NoTuple, Filter: f})
	}
	return nil
}
