package iam

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/pemba-authz/pemba/internal/apierr"
	"github.com/pemba-authz/pemba/internal/authz"
	"github.com/pemba-authz/pemba/tuple"
)

const (
	defaultDeleteDelay = 24 * time.Hour
	maxDeleteDelay     = 365 * 24 * time.Hour
	maxDeleters        = 16 // operations that can wait for one deletion
)

// deletion is a job of several commands: it deletes a folder, cloud or organization with
// everything in it, or removes references to something that was deleted. With an organization
// and a user, it removes what the user had there. After each command, any node can continue
// the job.
type deletion struct {
	Resource    Resource `json:"resource"`
	Subject     Subject  `json:"subject,omitzero"`
	Operations  []string `json:"operations"` // operations that end with the job
	DeleteAfter int64    `json:"deleteAfter,omitempty"`
	Markers     []marker `json:"markers,omitempty"` // of a groupMappingJob
}

func (d *deletion) key() string { return "deletion/" + d.Resource.String() + "/" + d.Subject.String() }

// isDue reports whether the job may start.
func (d *deletion) isDue(now int64) bool { return d.DeleteAfter <= now }

// listed returns the tuple that adds the job to the list of all jobs.
func (d *deletion) listed() tuple.Tuple {
	return tuple.Tuple{Object: deletionsObject, Relation: holdsRelation, Subject: tuple.Subject{Type: recordType, ID: d.key()}}
}

// deletionsObject lists the jobs. See also expiryBucket.
var deletionsObject = tuple.Object{Type: expiryType, ID: "deletions"}

func (c *change) saveJob(d *deletion) {
	c.put(d.key(), d)
	c.add(d.listed())
}

// deleteLater schedules the deletion of a folder, cloud or organization at a time in Unix
// nanoseconds, and returns the new status of the resource.
func (c *change) deleteLater(r Resource, now Status, after int64) (Status, int64, error) {
	c.write.Reserved = true
	switch at := c.view.Time; {
	case after == 0:
		after = at + int64(defaultDeleteDelay)
	case after > at+int64(maxDeleteDelay):
		return now, 0, invalid("delete_after", "", "the time is more than a year ahead", "use an earlier time")
	}
	if now == Deleting {
		return now, 0, beingDeleted(r)
	}
	d := deletion{Resource: r}
	if _, err := c.load(d.key(), &d); err != nil {
		return now, 0, err
	}
	if len(d.Operations) == maxDeleters {
		return now, 0, newError(apierr.TooManyOperations, "too many operations are waiting for this deletion", "wait until they have finished")
	}
	d.Operations, d.DeleteAfter = append(d.Operations, c.op.ID), after
	c.saveJob(&d)
	c.op.Resource, c.op.Done, c.op.DeleteAfter = r, false, after
	if err := c.deletes(r); err != nil {
		return now, 0, err
	}
	if d.isDue(c.view.Time) {
		return Deleting, after, nil
	}
	return PendingDeletion, after, nil
}

// keepOwnersOutside refuses a deletion that would leave a cloud or organization
// without an owner because all its direct owners are accounts inside the deleted
// resource. Deleting an owner's account requires the same owner's role.
func (c *change) keepOwnersOutside(above, gone Resource) error {
	return c.keepOtherOwners(above, gone.String(), func(who Subject) (bool, error) {
		path, err := pathOf(c.view, Resource{ServiceAccountKind, who.ID}) // a user has no parent, so the path is just the user
		return who.Type == ServiceAccount && slices.Contains(path, gone), err
	})
}

// keepOtherOwners refuses a change that takes access from all direct owners of a cloud or
// organization. isGone selects the owners that lose access; errors call them gone. If there
// are any, the caller must have the owner's role, too.
func (c *change) keepOtherOwners(of Resource, gone string, isGone func(Subject) (bool, error)) error {
	role := ownerOf(of.Kind)
	row := roleTuple(role, of, Subject{})
	losesOwner, others := false, []Subject{}
	for t := range c.view.Tuples(tuple.Filter{Type: row.Object.Type, ID: row.Object.ID, Relation: row.Relation}) {
		who := subjectOf(t.Subject)
		is, err := isGone(who)
		if err != nil {
			return err
		}
		if is {
			losesOwner = true
		} else {
			others = append(others, who)
		}
	}
	if losesOwner {
		if err := c.require(role, of); err != nil {
			return err
		}
		if !slices.ContainsFunc(others, func(who Subject) bool { return c.canOwn(who, of) }) {
			return newError(apierr.LastOwner, fmt.Sprintf("%s would have no owner without %s", of, gone), "add another owner first")
		}
	}
	c.write.Require = append(c.write.Require, c.rowUnmodified(row.Object, row.Relation))
	return nil
}

// finish runs the deletion of an operation that is not done, if it is due. If that
// fails or the call's deadline passes, background maintenance completes the job; the
// operation is returned as it is.
func (s *Service) finish(ctx context.Context, op *Operation, err error, d deletion) (*Operation, error) {
	if err != nil || op.Done {
		return op, err
	}
	if err := s.runJob(ctx, d.key()); err != nil {
		s.config.Log.Info("a deletion continues in the background", "deletion", d.key(), "error", err)
		return op, nil
	}
	v, err := s.view(ctx, authz.Consistency{Mode: authz.Latest})
	if err != nil {
		return op, nil
	}
	var done Operation
	if found, err := load(v, operationKey(op.ID), &done); err != nil || !found {
		return op, err
	}
	done.Token = v.Token
	return &done, nil
}

// runJob runs a job to completion, if it is due.
func (s *Service) runJob(ctx context.Context, key string) error {
	conflicts := 0
	for {
		more, err := s.runJobStep(ctx, key)
		switch {
		case isConflict(err) && conflicts < maxAttempts:
			conflicts++
		case err != nil:
			return err
		case !more:
			return nil
		}
	}
}

// runJobStep commits one command of a job and reports whether there may be more to
// do.
func (s *Service) runJobStep(ctx context.Context, key string) (more bool, err error) {
	v, err := s.view(ctx, authz.Consistency{Mode: authz.Latest})
	if err != nil {
		return false, err
	}
	c := s.systemChange(ctx, v)
	var d deletion
	if found, err := c.load(key, &d); err != nil || !found || !d.isDue(v.Time) {
		return false, err
	}
	marked, status := false, EventRunning
	if d.Subject == (Subject{}) {
		if marked, err = c.markDeleting(d.Resource); err != nil {
			return false, err
		}
	}
	if !marked {
		w := newCascade(c)
		gone, err := w.runJob(&d)
		if err != nil && len(c.write.Updates) == 0 {
			return false, err
		}
		if more = !gone || err != nil; !more {
			status = EventDone
			if err := c.end(&d, false); err != nil {
				return false, err
			}
		}
	}
	if err := c.setJobEvent(&d, status); err != nil {
		return false, err
	}
	_, err = s.tenant.Commit(ctx, maintenance, c.write)
	return more || marked, err
}

// markDeleting sets the status of a folder, cloud or organization to Deleting. After that has
// committed nothing can be created in it, so a later view shows all its contents.
func (c *change) markDeleting(r Resource) (marked bool, err error) {
	switch r.Kind {
	case FolderKind:
		var f Folder
		found, err := c.load(folderKey(r.ID), &f)
		if err != nil || !found || f.Status == Deleting {
			return false, err
		}
		f.Status = Deleting
		c.put(folderKey(r.ID), &f)
		return true, nil
	case CloudKind:
		var cloud Cloud
		found, err := c.load(cloudKey(r.ID), &cloud)
		if err != nil || !found || cloud.Status == Deleting {
			return false, err
		}
		cloud.Status = Deleting
		c.put(cloudKey(r.ID), &cloud)
		return true, nil
	case OrganizationKind:
		var o Organization
		found, err := c.load(organizationKey(r.ID), &o)
		if err != nil || !found || o.Status == Deleting {
			return false, err
		}
		o.Status = Deleting
		c.put(organizationKey(r.ID), &o)
		return true, nil
	}
	return false, nil
}

// end ends a job and its operations.
func (c *change) end(d *deletion, canceled bool) error {
	c.drop(d.key())
	c.remove(d.listed())
	for _, id := range d.Operations {
		var op Operation
		found, err := c.load(operationKey(id), &op)
		if err != nil {
			return err
		}
		if found {
			op.Done, op.Canceled, op.ModifiedAt = true, canceled, c.view.Time
			c.put(operationKey(id), &op)
			c.expire(operationKey(id), operationTTL)
		}
	}
	return nil
}

// systemChange starts a change that the system itself makes.
func (s *Service) systemChange(ctx context.Context, v *authz.ReservedView) *change {
	return &change{ctx: ctx, s: s, call: &Call{}, view: v, caller: &Caller{}, requiredTuples: map[tuple.Key]bool{}, write: authz.ReservedWrite{At: v, Reserved: true}}
}

// maintenance is the name of background maintenance in the audit log.
var maintenance = authz.Caller{Name: "system:janitor"}
