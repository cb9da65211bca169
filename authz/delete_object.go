package authz

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/pemba-authz/pemba/internal/work"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/tuple"
)

// This file plans and performs the deletion of an object, such as a user, a group or a folder. DeleteObject
// and Offboard both use it.
//
// Deleting a tuple can grant access, if the tuple is a ban or leads to one. And a large deletion takes
// several writes, so checks see the states between them. The rules on Removal decide which tuples may be
// deleted at all. They depend only on the target's tuples and on the polarity of their relations (see
// write_order.go), so no permission has to be evaluated.
//
// The tuples are then deleted in this order. A reference is a tuple of another object that has the target as
// its subject.
//
//  1. References that can only grant access. This cuts the target off from other objects.
//  2. The target's own tuples, with grants before bans.
//  3. References that can also deny access. They come last so that they share one write, if they fit.
//
// For example, let doc#view = viewer + parent->view and folder#view = viewer - banned, and delete folder:f:
//
//	doc:a#parent@folder:f      step 1
//	folder:f#viewer@user:eve   step 2, first
//	folder:f#banned@user:eve   step 2, last
//
// If the ban went first, Eve could view doc:a between two writes. Step 3 matters for a user who belongs to
// one group that is granted a document and to another that is banned from it. Both memberships are references
// that can deny, and deleting them in the same write leaves no moment at which only the grant applies.
//
// Only the tuples of one write are in memory at a time, so a user cannot prevent her deletion by collecting
// tuples. After the last write, a final scan makes the deletion fail if a grant was written concurrently.

// A removalStep is a tuple's place in the order of deletion.
type removalStep int

const (
	grantingReferences removalStep = iota
	ownGrants
	ownMixed
	ownBans
	mixedReferences
	denyingReferences
	// kept is the step of the tuples that are not deleted.
	kept
)

// deletedTupleBytes estimates the memory that a write needs for each tuple that it deletes, not counting the
// tuple's key.
const deletedTupleBytes = 512

// A Removal is the planned or completed deletion of one object, called its target. It is valid only until the
// callback that receives it returns.
//
// A removal deletes the tuples whose object or subject is the target. It keeps direct bans of the target, and
// bans that a sync manages. Its effect depends only on the schema and the target's tuples.
//
// A removal is rejected in two cases:
//   - Another object could inherit a ban or an .all() condition through the target.
//   - A sync manages one of the tuples, and that tuple may grant access.
//
// A rejected removal still deletes the target's direct grants before it fails, because doing so cannot give
// anybody access.
type Removal struct {
	// Start and Token are the tokens of the views before and after the deletion. They are equal if nothing was written.
	Start, Token string
	// DeletedCount and KeptCount are the numbers of tuples that EachDeleted and EachKept yield.
	DeletedCount, KeptCount int
	// Rejection is the error that the removal fails with, or nil if the removal is allowed.
	Rejection *Error

	tenant *Tenant
	// ev holds the view that was used for planning.
	ev              *Evaluator
	target          tuple.Object
	allowAccessGain bool
	// before scans the view of ev. after scans the view after the last write, and is nil until then.
	before, after *removalScan
	// hasStep records the steps that have tuples to delete.
	hasStep [kept]bool
	// deletedBytes is the total size of the updates that delete the tuples.
	deletedBytes int
}

// A KeptTuple is a tuple that a Removal does not delete.
type KeptTuple struct {
	tuple.Tuple
	// Message explains why the tuple is kept.
	Message string
}

// planRemoval plans the removal of target at the latest view. It passes the plan to the callback, and returns
// the callback's error. The field argument names the target's request field in error messages.
func (tn *Tenant) planRemoval(ctx context.Context, field string, target tuple.Object, allowAccessGain bool, use func(*Removal) error) error {
	ev, err := tn.Evaluator(ctx, ModelSelector{}, Consistency{Mode: Latest})
	if err != nil {
		return err
	}
	ev.task = &task{scheduler: tn.service.scheduler}
	defer ev.task.release()

	r := &Removal{Start: ev.Token, Token: ev.Token, tenant: tn, ev: &ev, target: target, allowAccessGain: allowAccessGain}
	r.before, err = r.newScan(ctx, ev.view)
	if err != nil {
		return err
	}
	if len(r.before.uses) == 0 {
		// Validate the type only if there are no tuples, because an OpenFGA store may have tuples of a type
		// that its newest model lacks.
		if err := ev.validateTarget(field, tuple.Subject{Type: target.Type, ID: target.ID}); err != nil {
			return err
		}
	}

	r.Rejection, err = r.findRejection(ctx)
	if err != nil {
		return err
	}
	if err := r.count(ctx); err != nil {
		return err
	}
	return use(r)
}

// findRejection returns the error for a tuple that forbids the removal, or nil if there is none.
//
// An inherited ban is reported in preference to a tuple that a sync manages. The error for a managed tuple
// tells the user to delete its database row, and following that advice could lift the ban.
func (r *Removal) findRejection(ctx context.Context) (*Error, error) {
	var inherited, managed *tuple.Tuple
	// lowest keeps the tuple that sorts first, so that a retry names the same one.
	lowest := func(old *tuple.Tuple, t tuple.Tuple) *tuple.Tuple {
		if old != nil && compareKeys(*old, t) < 0 {
			return old
		}
		return new(t)
	}

	err := r.before.each(ctx, func(t tuple.Tuple, use tupleUse) error {
		leadsThroughTarget := t.Object != r.target && (use.isLink || t.Subject.Relation != "")
		switch {
		case leadsThroughTarget && use.polarity != schema.Grants && !r.allowAccessGain:
			inherited = lowest(inherited, t)
		case use.sync != "" && use.polarity != schema.Denies:
			managed = lowest(managed, t)
		}
		return nil
	})

	switch {
	case err != nil:
		return nil, err
	case inherited != nil:
		return r.inheritedBanError(*inherited), nil
	case managed != nil:
		return r.managedError(*managed), nil
	}
	return nil, nil
}

// inheritedBanError returns the error for a removal that could lift a ban that t's object inherits from the
// target.
func (r *Removal) inheritedBanError(t tuple.Tuple) *Error {
	object := truncate(t.Object.String())
	target := truncate(r.target.String())
	use := r.before.uses[t.Shape()]

	fix := "if nobody needs to stay banned through that tuple, delete it"
	if use.isLink {
		// Deleting only the tuple would lift the ban, and leave the object without its parent.
		fix = fmt.Sprintf("delete %s or move it to another %s", object, r.target.Type)
	}
	if use.sync != "" {
		warning := managersOf(r.ev.view).banLinkWarning(r.ev.graph, t.Object.Type, t.Relation)
		fix = fmt.Sprintf("%s%s in the database that the sync %q copies, wait for the sync,", warning, fix, use.sync)
	}

	return &Error{
		Reason:   apierr.InheritedBan,
		Message:  fmt.Sprintf("%s could inherit a ban or an .all() condition from %s through %s", object, target, truncate(t.Key().String())),
		Fix:      fix + ` and retry, or accept that subjects may gain access with allow_access_gain (--allow-access-gain of "pemba tuple delete")`,
		Metadata: map[string]string{"tuple": t.Key().String()},
	}
}

// managedError returns the error for a removal that cannot delete t, because a sync manages it.
func (r *Removal) managedError(t tuple.Tuple) *Error {
	sync := r.before.uses[t.Shape()].sync
	return &Error{
		Reason:   apierr.ManagedRelation,
		Message:  fmt.Sprintf("the sync %q manages %s, which may grant access", sync, truncate(t.Key().String())),
		Fix:      managersOf(r.ev.view).banLinkWarning(r.ev.graph, t.Object.Type, t.Relation) + "delete its row in the database, wait for the sync, and retry",
		Metadata: map[string]string{"tuple": t.Key().String(), "sync": sync, "shape": t.Shape().String()},
	}
}

// count counts the tuples to delete and to keep. r.Rejection must be set first.
func (r *Removal) count(ctx context.Context) error {
	return r.before.each(ctx, func(t tuple.Tuple, use tupleUse) error {
		step := r.stepOf(t, use)
		if step == kept {
			r.KeptCount++
			return nil
		}
		r.hasStep[step] = true
		r.DeletedCount++
		r.deletedBytes += deletionOf(t).Size()
		return nil
	})
}

// stepOf returns the step that deletes t. The comment at the top of this file explains the order.
func (r *Removal) stepOf(t tuple.Tuple, use tupleUse) removalStep {
	isOwn := t.Object == r.target
	switch {
	case r.whyKept(t, use) != "":
		return kept
	case isOwn && use.polarity == schema.Grants:
		return ownGrants
	case isOwn && use.polarity == schema.Mixed:
		return ownMixed
	case isOwn:
		return ownBans
	case use.polarity == schema.Grants:
		return grantingReferences
	case use.polarity == schema.Mixed:
		return mixedReferences
	}
	return denyingReferences
}

// whyKept returns the reason for keeping t, or "" if t is to be deleted. r.Rejection must be set first.
func (r *Removal) whyKept(t tuple.Tuple, use tupleUse) string {
	isDirect := t.Subject.Object() == r.target && t.Subject.Relation == ""
	isPlainGrant := isDirect && use.polarity == schema.Grants && !use.isLink
	switch {
	case use.sync != "":
		return `the sync "` + use.sync + `" manages it`
	case isDirect && use.polarity == schema.Denies && !use.isLink && !r.allowAccessGain:
		return "it is a ban: the schema only subtracts its relation"
	case r.Rejection != nil && !isPlainGrant:
		return "the deletion cannot be completed yet"
	}
	return ""
}

// EachDeleted passes the tuples that the removal deletes to yield, step by step and in chunks. A chunk is
// valid until yield returns. EachDeleted stops at the first error from yield, and returns that error.
func (r *Removal) EachDeleted(ctx context.Context, yield func([]tuple.Tuple) error) error {
	for step := range kept {
		if !r.hasStep[step] {
			continue
		}
		isInStep := func(t tuple.Tuple, use tupleUse) bool { return r.stepOf(t, use) == step }
		if err := r.before.eachChunk(ctx, isInStep, yield); err != nil {
			return err
		}
	}
	return nil
}

// EachKept is like EachDeleted, but yields the tuples that remain.
func (r *Removal) EachKept(ctx context.Context, yield func([]KeptTuple) error) error {
	if r.KeptCount == 0 {
		return nil
	}
	scan := cmp.Or(r.after, r.before)
	isKept := func(t tuple.Tuple, use tupleUse) bool { return scan == r.after || r.stepOf(t, use) == kept }
	return scan.eachChunk(ctx, isKept, func(chunk []tuple.Tuple) error {
		out := make([]KeptTuple, len(chunk))
		for i, t := range chunk {
			out[i] = KeptTuple{t, cmp.Or(r.whyKept(t, scan.uses[t.Shape()]), "it is a ban that was written during the deletion")}
		}
		return yield(out)
	})
}

// eachWrite divides the tuples to delete into writes, and passes the updates of each write to yield. If one
// write is not enough, the references that can deny access start a new one, so that they share it if they fit.
func (r *Removal) eachWrite(ctx context.Context, yield func([]Update) error) error {
	capacity := maxUpdateBytes(nil)
	needsNewWrite := r.DeletedCount > maxAtomicDeletes || r.deletedBytes > capacity

	var updates []Update
	size := 0
	err := r.EachDeleted(ctx, func(chunk []tuple.Tuple) error {
		for _, t := range chunk {
			u := deletionOf(t)
			isFull := len(updates) == maxAtomicDeletes || size+u.Size() > capacity
			if needsNewWrite && r.stepOf(t, r.before.uses[t.Shape()]) >= mixedReferences {
				isFull = true
				needsNewWrite = false
			}
			if isFull && len(updates) > 0 {
				if err := yield(updates); err != nil {
					return err
				}
				updates, size = nil, 0
			}

			updates = append(updates, u)
			size += u.Size()
		}
		return nil
	})

	// During a migration, even a deletion without tuples needs a write; see isMigrating.
	if err != nil || (len(updates) == 0 && !isMigrating(r.ev.view)) {
		return err
	}
	return yield(updates)
}

// reserveWrite reserves the memory for the removal's largest write. It waits if other queries hold that
// memory, because revoking access must not fail under load. The caller must release the lease.
func (r *Removal) reserveWrite(ctx context.Context) (*work.Lease, error) {
	memory := &r.tenant.service.scheduler.Memory
	owner := work.Of(ctx).Owner()
	needed := int64(min(r.DeletedCount, maxAtomicDeletes)*deletedTupleBytes + min(r.deletedBytes, maxUpdateBytes(nil)))
	needed = min(needed, memory.MaxShare(owner))
	lease := memory.Lease(owner)
	if lease.Raise(needed) == nil {
		return lease, nil
	}
	r.ev.task.release()
	if err := lease.Await(ctx, needed); err != nil {
		return nil, contextError(err)
	}
	return lease, nil
}

// apply deletes the tuples, and sets r.Token. A write fails if one of the given preconditions does not hold,
// or if the schema has changed since the removal was planned.
//
// If r.Rejection is set, apply returns it after the writes. Any other failure after the first write has the
// reason PartiallyDeleted.
func (r *Removal) apply(ctx context.Context, by Caller, preconditions ...Precondition) error {
	lease, err := r.reserveWrite(ctx)
	if err != nil {
		return err
	}
	defer lease.Release()

	deleted := 0
	err = r.eachWrite(ctx, func(updates []Update) error {
		// Release the scheduler slot before blocking on a write.
		r.ev.task.release()
		// The previous write has verified the schema up to r.Token. A long deletion could outlast the history of r.Start.
		request := WriteRequest{Updates: updates, Preconditions: append(slices.Clip(preconditions), Precondition{Kind: SchemaUnchanged, Since: r.Token})}
		result, err := r.tenant.write(ctx, by, request, r.ev.view.Incarnation())
		if err != nil {
			return err
		}
		r.Token = result.Token
		deleted += len(updates)
		return nil
	})

	if err == nil && r.Rejection == nil && r.Token != r.Start {
		err = r.requireGrantsGone(ctx)
	}
	switch {
	case err != nil:
		return r.stoppedError(contextError(err), deleted)
	case r.Rejection == nil:
		return nil
	}

	r.Rejection.Metadata["deleted"] = fmt.Sprint(deleted)
	if deleted > 0 {
		r.Rejection.Metadata["start_token"] = r.Start
		r.Rejection.Metadata["end_token"] = r.Token
		r.Rejection.Message += fmt.Sprintf("; only its direct grants were deleted (%d of %d tuples)", deleted, deleted+r.KeptCount)
	}
	return r.Rejection
}

// requireGrantsGone scans all of the target's tuples again after the deletion. It fails if a concurrent write
// has added a tuple that may grant access. Otherwise the remaining tuples become the kept ones.
//
// A precondition on the writes could detect such tuples too, but it would let users block their own deletion
// by continually writing tuples.
func (r *Removal) requireGrantsGone(ctx context.Context) error {
	ev, err := r.tenant.Evaluator(ctx, ModelSelector{}, Consistency{Mode: Exactly, Token: r.Token})
	if err != nil {
		return err
	}
	r.after, err = r.newScan(ctx, ev.view)
	if err != nil {
		return err
	}
	r.KeptCount = 0
	return r.after.each(ctx, func(t tuple.Tuple, use tupleUse) error {
		if use.polarity != schema.Denies {
			return &Error{Reason: apierr.WriteConflict, Message: truncate(t.Key().String()) + " was written during the deletion", Fix: "retry the deletion"}
		}
		r.KeptCount++
		return nil
	})
}

// stoppedError adapts the error that has stopped a removal for the client. The second argument is the number
// of tuples that earlier writes have deleted.
func (r *Removal) stoppedError(cause *Error, deleted int) *Error {
	if cause.Reason == apierr.PreconditionFailed {
		cause = &Error{
			Reason:  cause.Reason,
			Message: "the schema or the tuples to delete have changed since the deletion was planned",
			Fix:     "start the deletion again",
			Err:     cause,
		}
	}

	if deleted == 0 {
		return cause
	}
	return &Error{
		Reason:   apierr.PartiallyDeleted,
		Message:  fmt.Sprintf("the deletion stopped after at least %d tuples: %s", deleted, cause.Message),
		Fix:      "retry it to delete the rest",
		Err:      cause.Err,
		Metadata: map[string]string{"deleted": fmt.Sprint(deleted), "start_token": r.Start, "cause": string(cause.Reason)},
	}
}

// A DeleteObjectRequest names the object whose tuples are to be deleted.
type DeleteObjectRequest struct {
	Object tuple.Object
	// AllowAccessGain permits a deletion that lifts bans, whether they apply to the object itself or to other
	// objects that inherit them.
	AllowAccessGain bool
	// DryRun plans the deletion without writing.
	DryRun bool
}

// DeleteObject deletes the tuples whose object or subject is r.Object, including usersets and expired tuples.
// It passes the result to the callback, and returns the callback's error. An object without tuples is not an
// error. See Removal for which tuples are kept and which deletions are rejected.
//
// The object can have any number of tuples. Deleting more than 10,000 takes several writes. A failure after
// the first write has the reason PartiallyDeleted, and is safe to retry.
func (tn *Tenant) DeleteObject(ctx context.Context, by Caller, r DeleteObjectRequest, use func(*Removal) error) error {
	if err := r.Object.Validate("object"); err != nil {
		return tupleError(err)
	}
	return tn.planRemoval(ctx, "object", r.Object, r.AllowAccessGain, func(removal *Removal) error {
		switch {
		case !r.DryRun:
			if err := removal.apply(ctx, by); err != nil {
				return err
			}
		case removal.Rejection != nil:
			if n := removal.DeletedCount; n > 0 {
				removal.Rejection.Message += fmt.Sprintf("; its direct grants would still be deleted (%d of %d tuples)", n, n+removal.KeptCount)
			}
			return removal.Rejection
		}
		return use(removal)
	})
}
