package iam

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/tuple"
)

const (
	defaultDeleteDelay = 24 * time.Hour
	maxDeleteDelay     = 365 * 24 * time.Hour
	// maxJobOperations limits the number of operations that can wait for one job.
	maxJobOperations = 16
)

// deletion is a stored job for a deletion that may need several commands. After each command,
// any node can continue the job. What the job does depends on its Resource and Subject:
//
//   - For a folder, cloud, organization or federation, it deletes the resource and its contents.
//   - For an organization and a user, it removes the user's access in that organization.
//   - For the kind groupMappingJob, it removes the memberships that a group mapping has created.
//   - Otherwise, it removes the references to a resource or subject that is already deleted.
type deletion struct {
	Resource Resource `json:"resource"`
	Subject  Subject  `json:"subject,omitzero"`
	// Operations holds the IDs of the operations that wait for the job to finish.
	Operations []string `json:"operations"`
	// DeleteAfter is the earliest time at which the job may start, in Unix nanoseconds.
	DeleteAfter int64 `json:"deleteAfter,omitempty"`
	// Markers identifies the group mapping items whose memberships are to be removed. It is set only for a
	// groupMappingJob.
	Markers []marker `json:"markers,omitempty"`
}

func (d *deletion) key() string { return "deletion/" + d.Resource.String() + "/" + d.Subject.String() }

// isDue reports whether the job may start.
func (d *deletion) isDue(now int64) bool { return d.DeleteAfter <= now }

// listEntry returns the tuple that adds the job to the list of all jobs.
func (d *deletion) listEntry() tuple.Tuple {
	return tuple.Tuple{Object: deletionsObject, Relation: holdsRelation, Subject: tuple.Subject{Type: recordType, ID: d.key()}}
}

// deletionsObject is the object whose tuples list all unfinished jobs.
var deletionsObject = tuple.Object{Type: expiryType, ID: "deletions"}

// saveJob stores a job and adds it to the list of unfinished jobs.
func (c *change) saveJob(d *deletion) {
	c.put(d.key(), d)
	c.add(d.listEntry())
}

// deleteLater schedules the deletion of a folder, cloud or organization, and stores its record with the new
// status. deleteAfter is the time of the deletion in Unix nanoseconds, or 0 for the default delay. The field
// name is used in errors about deleteAfter.
func (c *change) deleteLater(r Resource, record container, field string, deleteAfter int64) error {
	switch now := c.view.Time; {
	case deleteAfter == 0:
		deleteAfter = now + int64(defaultDeleteDelay)
	case deleteAfter > now+int64(maxDeleteDelay):
		return invalid(field, "", "the time is more than a year ahead", "use an earlier time")
	}

	state := record.lifecycle()
	if state.Status == Deleting {
		return beingDeleted(r)
	}

	d := deletion{Resource: r}
	if _, err := c.load(d.key(), &d); err != nil {
		return err
	}
	if len(d.Operations) == maxJobOperations {
		return limitExceeded(apierr.LimitName("pending_operations"), maxJobOperations,
			"too many operations are waiting for this deletion", "wait until they have finished")
	}
	d.Operations = append(d.Operations, c.op.ID)
	d.DeleteAfter = deleteAfter

	// Normally a deletion waits until the watermark has reached deleteAfter. A time within the last minute is
	// taken to mean "now" and skips the wait. Older times do not skip it: the cluster's clocks may be ahead,
	// in which case the caller meant a time in the future.
	isNow := d.isDue(c.view.Time) && c.view.Time-deleteAfter <= int64(time.Minute)
	*state = Lifecycle{PendingDeletion, deleteAfter}
	if isNow || d.isDue(c.view.Watermark()) {
		state.Status = Deleting
		d.DeleteAfter = 0
	}

	c.put(namedRecord(r), record)
	c.saveJob(&d)
	c.op.Resource = r
	c.op.Done = false
	c.op.DeleteAfter = deleteAfter
	return c.recordAncestors(r)
}

// keepOwnersOutside checks that a cloud or organization (ancestor) will still have an owner after a resource
// inside it is deleted. The deletion also removes the resource's service accounts, which may be owners. If
// any of them is, the caller must be an owner too.
func (c *change) keepOwnersOutside(ancestor, deleted Resource) error {
	return c.keepOtherOwners(ancestor, deleted.String(), func(who Subject) (bool, error) {
		path, err := pathOf(c.view, Resource{ServiceAccountKind, who.ID})
		return who.Type == ServiceAccount && slices.Contains(path, deleted), err
	})
}

// keepOtherOwners checks that a cloud or organization will still have an owner after some subjects lose their
// access. isGone selects those subjects, and description names them in error messages. If any of them is an
// owner, the caller must be an owner too.
func (c *change) keepOtherOwners(resource Resource, description string, isGone func(Subject) (bool, error)) error {
	role := ownerRoleOf(resource.Kind)
	owners := roleTuple(role, resource, Subject{})
	losesOwner := false
	var others []Subject
	for t := range c.view.Tuples(tuple.Filter{Type: owners.Object.Type, ID: owners.Object.ID, Relation: owners.Relation}) {
		who := subjectOf(t.Subject)
		losesAccess, err := isGone(who)
		if err != nil {
			return err
		}
		if losesAccess {
			losesOwner = true
		} else {
			others = append(others, who)
		}
	}
	if losesOwner {
		if err := c.require(role, resource); err != nil {
			return err
		}
		if !slices.ContainsFunc(others, func(who Subject) bool { return c.canOwn(who, resource) }) {
			return newError(apierr.LastOwner, fmt.Sprintf("%s would have no owner without %s", resource, description), "add another owner first")
		}
	}
	c.write.Require = append(c.write.Require, c.relationUnmodified(owners.Object, owners.Relation))
	return nil
}

// finishDeletion runs the deletion job d if it is due, and returns the updated operation. Callers pass it the
// results of Service.change as op and err. If the job fails or the call times out, finishDeletion returns op
// unchanged, and background maintenance completes the job later.
func (s *Service) finishDeletion(ctx context.Context, call *Call, op *Operation, err error, d deletion) (*Operation, error) {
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
	call.Seen = v.Token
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
	if found, err := c.load(key, &d); err != nil || !found || !d.isDue(v.Watermark()) {
		return false, err
	}

	// If the folder, cloud or organization is not yet marked as being deleted, mark it in a separate command.
	// Later commands delete the contents.
	marked := false
	status := EventRunning
	if d.Subject == (Subject{}) {
		if marked, err = c.markDeleting(d.Resource); err != nil {
			return false, err
		}
	}

	if !marked {
		w := newCascade(c)
		gone, err := w.runJob(&d)
		// Commit any progress that was made before an error. The next step then tries the rest again.
		if err != nil && len(c.write.Updates) == 0 {
			return false, err
		}
		more = !gone || err != nil
		if !more {
			status = EventDone
			if err := c.endJob(&d, false); err != nil {
				return false, err
			}
		}
	}

	if err := c.setJobEvent(&d, status); err != nil {
		return false, err
	}
	_, err = c.commit(maintenanceCaller)
	return more || marked, err
}

// markDeleting sets the status of a folder, cloud or organization to Deleting. Once that is committed,
// nothing new can be created inside it, so any later view shows everything that must be deleted.
func (c *change) markDeleting(r Resource) (marked bool, err error) {
	record, err := c.container(r)
	if err != nil || record == nil || record.lifecycle().Status == Deleting {
		return false, err
	}
	record.lifecycle().Status = Deleting
	c.put(namedRecord(r), record)
	return true, nil
}

// endJob deletes a job and marks its operations as done.
func (c *change) endJob(d *deletion, canceled bool) error {
	c.drop(d.key())
	c.remove(d.listEntry())
	for _, id := range d.Operations {
		var op Operation
		found, err := c.load(operationKey(id), &op)
		if err != nil {
			return err
		}
		if found {
			op.Done = true
			op.Canceled = canceled
			op.ModifiedAt = c.view.Time
			c.put(operationKey(id), &op)
			c.expire(operationKey(id), operationTTL)
		}
	}
	return nil
}

// systemChange starts a change that the server makes on its own behalf. Such a change is exempt from all
// memory limits. If clients can trigger the change at will, set write.IsMaintenance to false so that the
// limits apply.
func (s *Service) systemChange(ctx context.Context, v *authz.ReservedView) *change {
	return &change{
		ctx:            ctx,
		s:              s,
		call:           &Call{},
		view:           v,
		caller:         &Principal{},
		requiredTuples: map[tuple.Key]bool{},
		write:          authz.ReservedWrite{At: v, IsMaintenance: true},
	}
}

// maintenanceCaller is the name of background maintenance in the audit log.
var maintenanceCaller = authz.Caller{Name: "system:janitor"}
