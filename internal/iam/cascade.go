package iam

import (
	"fmt"

	"github.com/pemba-authz/pemba/internal/apierr"
	"github.com/pemba-authz/pemba/internal/authz"
	"github.com/pemba-authz/pemba/internal/iam/catalogue"
	"github.com/pemba-authz/pemba/tuple"
)

// Maximum size of one command of a cascading deletion: far below the engine's
// limits, so that other commands are not delayed. Variables for tests.
var (
	cascadeTuples  = 2_000
	cascadeRecords = 250 // each of them is also a requirement
	cascadeCounts  = 80
)

// cascade adds to a change the removal of everything that refers to a deleted resource
// or subject. If one command cannot hold all of it, its methods return false and the
// rest needs another command.
type cascade struct {
	c    *change
	gone map[tuple.Key]bool
}

func newCascade(c *change) *cascade { return &cascade{c, map[tuple.Key]bool{}} }

func (w *cascade) isFull() bool {
	return len(w.c.write.Updates) >= cascadeTuples || len(w.c.write.Records) >= cascadeRecords || len(w.c.write.Counts) >= cascadeCounts
}

// removeTuples removes the tuples that f selects, except those of the relation but. It
// reports whether that is all of them.
func (w *cascade) removeTuples(f tuple.Filter, but string) bool {
	for t := range w.c.view.Tuples(f) {
		if t.Relation == but || w.gone[t.Key()] {
			continue
		}
		if w.isFull() {
			return false
		}
		w.gone[t.Key()] = true
		w.c.remove(t)
	}
	return true
}

// removeSubject removes the bindings and group memberships of a subject.
func (w *cascade) removeSubject(who Subject) bool {
	f := grantedTo(who)
	if !w.removeTuples(f, "") {
		return false
	}
	if who.Type == GroupSubject {
		return w.removeTuples(tuple.Filter{Type: groupType, ID: who.ID}, "")
	}
	f.Type = groupType
	markers := markersOf(who.ID)
	return w.removeTuples(f, "") && w.removeTuples(tuple.Filter{Type: markers.Type, ID: markers.ID}, "")
}

// grantedTo selects the tuples of resources that name a subject: its bindings and
// other relations.
func grantedTo(who Subject) tuple.Filter {
	t := who.tuple()
	return tuple.Filter{Type: resourceType, SubjectType: t.Type, SubjectID: t.ID, SubjectRelation: plain(t)}
}

// removeResource removes the bindings on a resource and finally its parent tuple. Until then,
// a traversal from the parent still finds the resource.
func (w *cascade) removeResource(r Resource) bool {
	if r.Kind == FederatedCredentialKind {
		return w.removeFederatedCredential(r.ID)
	}
	f := tuple.Filter{Type: resourceType, ID: r.String()}
	return w.removeTuples(f, parentRelation) && w.removeTuples(f, "")
}

// removeCredentials removes the children of a service account: its keys, and credentials that
// other services have registered. These have no children themselves.
func (w *cascade) removeCredentials(account Resource) bool {
	to := account.subject()
	for t := range w.c.view.Tuples(tuple.Filter{Type: resourceType, Relation: parentRelation, SubjectType: to.Type, SubjectID: to.ID}) {
		if w.gone[t.Key()] {
			continue
		}
		if w.isFull() {
			return false
		}
		r := resourceOf(t.Object.ID)
		w.c.dropCredential(r)
		if !w.removeResource(r) {
			return false
		}
	}
	return true
}

// removeAll removes everything that refers to a resource and to its subject (zero = none).
// Bindings of a group are removed before its members.
func (w *cascade) removeAll(r Resource, who Subject) bool {
	if who != (Subject{}) && !w.removeSubject(who) {
		return false
	}
	if r.Kind == ServiceAccountKind && !w.removeCredentials(r) {
		return false
	}
	if r.Kind == WorkloadFederationKind && !w.removeCredentialsOf(r.ID) {
		return false
	}
	return r == (Resource{}) || w.removeResource(r)
}

// removeReferences removes everything that refers to a resource that the change deletes, and to
// its subject (zero = none). If one command cannot hold all of it, it schedules a
// job, and the operation is done when the job is.
//
// References that are added concurrently are removed an hour later. Until then they
// grant nothing, because their target does not exist.
func (c *change) removeReferences(r Resource, who Subject) error {
	c.write.Reserved = true
	if r != (Resource{}) {
		if err := c.deletes(r); err != nil {
			return err
		}
	}
	if who != (Subject{}) {
		if err := c.mayRemoveAccess(who); err != nil {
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

// mayRemoveAccess refuses to delete or suspend a subject that has an owner's role, unless the
// caller has the same role and another owner remains.
func (c *change) mayRemoveAccess(who Subject) error {
	if err := c.mustShareOwnerRoles(who); err != nil {
		return err
	}
	return c.keepOwnersWithout(who)
}

// mustShareOwnerRoles refuses callers that lack an owner's role which a subject has, on the
// same resource. It protects against taking that role from the subject and against
// joining a group that has it.
func (c *change) mustShareOwnerRoles(who Subject) error {
	for _, role := range []string{CloudOwner, OrganizationOwner} {
		f := grantedTo(who)
		f.Relation = catalogue.RelationOf(role)
		none := true
		for t := range c.view.Tuples(f) {
			none = false
			if err := c.require(role, resourceOf(t.Object.ID)); err != nil {
				return err
			}
		}
		if none {
			c.write.Require = append(c.write.Require, authz.Requirement{Kind: authz.NoTuple, Filter: f})
		}
	}
	return nil
}

// lateReferences names a resource and subject whose references must be searched once
// more.
type lateReferences struct {
	Resource Resource `json:"resource,omitzero"`
	Subject  Subject  `json:"subject,omitzero"`
}

const recheckPrefix = "stragglers/"

func (c *change) recheckLater(r Resource, who Subject) {
	key := recheckPrefix + r.String() + "/" + who.String()
	if _, scheduled := c.view.Record(key); !scheduled {
		c.put(key, lateReferences{r, who})
		c.expire(key, 0)
	}
}

// mustBeUnused refuses to delete an account that a resource runs as.
func (c *change) mustBeUnused(a *Account) error {
	for _, relation := range []string{accountRelation, nodeAccountRelation} {
		f := grantedTo(Subject{ServiceAccount, a.ID})
		f.Relation = relation
		for by := range c.view.Tuples(f) {
			e := newError(apierr.AccountInUse, fmt.Sprintf("%s runs as the service account %s", resourceOf(by.Object.ID), a.ID), "change or delete it first")
			e.Metadata = map[string]string{"resource": by.Object.ID}
			return e
		}
		c.write.Require = append(c.write.Require, authz.Requirement{Kind: authz.NoTuple, Filter: f})
	}
	return nil
}
