package authz

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/graph/review"
	"github.com/pemba-authz/pemba/internal/work"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// maxOrphanTime limits the time spent looking for permissions that nobody will hold after an offboarding.
const maxOrphanTime = 10 * time.Second

// overrideBytes estimates the memory that the report of an offboarding needs for each deleted tuple, not
// counting the tuple's key.
const overrideBytes = 512

// An OffboardRequest names the subject whose tuples are to be deleted.
type OffboardRequest struct {
	Subject tuple.Subject
	// PlanID is the Offboarding.PlanID that a preview returned. PreviewOffboarding ignores it.
	PlanID string
	// SkipPreview makes Offboard ignore PlanID, and delete whatever a preview would show now.
	SkipPreview bool
}

// An Offboarding is the Removal of a subject, together with a report of its effects for administrators. It is
// valid only until the callback that receives it returns.
type Offboarding struct {
	*Removal
	// PlanID is a digest of the schema revision and the tuples to delete. It changes if either of them does.
	PlanID string
	// Orphans lists the permissions that no subject holds after the deletion. HasMoreOrphans is true if the
	// search for them stopped early.
	Orphans        []review.Orphan
	HasMoreOrphans bool
	// Remaining is the access that the subject retains after the deletion. In the result of Offboard, its
	// token covers the deletion.
	Remaining *Review
	// KeepsAccess is true if the kept tuples may give the subject more than public access.
	KeepsAccess bool

	// These leases account for the memory of Orphans and Remaining.
	orphanLease, reviewLease graph.Lease
}

// PreviewOffboarding computes what Offboard would do at the latest view. It passes the result to the
// callback, and returns the callback's error. If Offboard would be rejected, the preview succeeds and sets
// Rejection.
//
// A subject that appears in no tuple is not an error, so that an offboarding can be retried.
// Remaining.Unknown is set in that case.
func (rv Reviews) PreviewOffboarding(ctx context.Context, r OffboardRequest, use func(*Offboarding) error) error {
	return rv.planOffboarding(ctx, r, func(o *Offboarding) error {
		if err := o.findEffects(ctx, r.Subject, o.ev); err != nil {
			return err
		}
		o.Remaining.Unknown = o.ev.findUnknown(ctx, r.Subject)
		return use(o)
	})
}

// Offboard deletes the tuples of r.Subject, as Tenant.DeleteObject does. It passes the result to the
// callback, and returns the callback's error.
//
// Offboard plans the deletion again at the latest view. If the new plan does not match r.PlanID, it deletes
// nothing, unless r.SkipPreview is set.
func (rv Reviews) Offboard(ctx context.Context, by Caller, r OffboardRequest, use func(*Offboarding) error) error {
	return rv.planOffboarding(ctx, r, func(o *Offboarding) error {
		if !r.SkipPreview && o.PlanID != r.PlanID {
			return &Error{
				Reason:   apierr.PreconditionFailed,
				Field:    "plan_id",
				Value:    r.PlanID,
				Metadata: map[string]string{"deleted": "0"},
				Message:  "the schema or the tuples to delete have changed since the preview",
				Fix:      "preview the offboarding again",
			}
		}

		var previewed []Precondition
		if !r.SkipPreview {
			previewed = []Precondition{{Kind: UpdatesUnchanged, Since: o.Start}}
		}
		if err := o.apply(ctx, by, previewed...); err != nil {
			return err
		}

		o.ev.task.release()
		after, err := rv.tenant.Evaluator(ctx, ModelSelector{}, Consistency{Mode: Exactly, Token: o.Token})
		if err != nil {
			return err
		}
		after.task = o.ev.task
		if err := o.findEffects(ctx, r.Subject, &after); err != nil {
			return err
		}
		return use(o)
	})
}

// findEffects fills in o.Orphans, o.Remaining and the related fields. The Evaluator's view must include the
// deletion. For a preview, pass o.ev instead.
//
// A part of the report that does not fit into memory is marked as incomplete. An error would prevent the
// offboarding of a subject with many tuples, or would hide that it has succeeded.
func (o *Offboarding) findEffects(ctx context.Context, subject tuple.Subject, after *Evaluator) error {
	before := o.ev
	q := review.Query{Scope: review.OfSubject, Target: subject, Permissions: reviewedPermissions(before.graph, "", "")}
	overrideLease := before.task.Lease(ctx)
	defer overrideLease.Release()

	var err error
	q.Overrides, err = o.hideDeleted(ctx, overrideLease)
	if err == nil {
		err = o.findOrphans(ctx, q)
	}

	if after != before && (err == nil || exceedsBudget(err)) {
		// The deleted tuples are gone from this view, so the review needs no overrides.
		q.Overrides = nil
		err = nil
		overrideLease.Release()
	}

	if err == nil {
		o.Remaining, err = after.review(ctx, o.tenant, ReviewRequest{Target: subject, AsSubject: true}, q, o.reviewLease)
	}
	if exceedsBudget(err) {
		empty := &review.Review{Scope: q.Scope, Incomplete: "the node lacks the memory or CPU time to compute it"}
		o.Remaining = &Review{Review: empty, Token: after.Token, Time: after.Time}
		err = nil
	}
	if err != nil {
		return err
	}

	// A removal that is not rejected keeps only bans. They leave at most public access, which is certain even if
	// the review is incomplete.
	mayHideAccess := o.Remaining.Incomplete != "" && o.Rejection != nil
	o.KeepsAccess = o.KeptCount > 0 && (mayHideAccess || slices.ContainsFunc(o.Remaining.Rows, exceedsPublicAccess))
	return nil
}

func exceedsBudget(err error) bool { return errors.As(err, new(*work.BudgetError)) }

// hideDeleted returns overrides that hide the tuples to delete, and reserves their memory in the lease.
func (o *Offboarding) hideDeleted(ctx context.Context, lease graph.Lease) ([]graph.Override, error) {
	if err := lease.Raise(int64(o.DeletedCount)*overrideBytes + 2*int64(o.deletedBytes)); err != nil {
		return nil, contextError(err)
	}
	var overrides []graph.Override
	err := o.EachDeleted(ctx, func(chunk []tuple.Tuple) error {
		for _, t := range chunk {
			// An OpenFGA store may have tuples that its newest model does not allow.
			if o.ev.graph.HasShape(t.Key()) {
				overrides = append(overrides, graph.Hide(t.Key()))
			}
		}
		return nil
	})
	return overrides, err
}

// findOrphans sets o.Orphans and o.HasMoreOrphans. The overrides of q must hide the tuples to delete.
func (o *Offboarding) findOrphans(ctx context.Context, q review.Query) error {
	orphans, isComplete, err := review.FindOrphans(ctx, o.ev.graph, o.ev.view, o.ev.limited(ctx, q, maxOrphanTime), o.orphanLease)
	if err != nil {
		o.orphanLease.Release()
		return queryErrorFor(ctx, err)
	}
	// The permissions on the deleted subject itself need no new holder.
	o.Orphans = slices.DeleteFunc(orphans, func(orphan review.Orphan) bool { return orphan.Object == o.target })
	o.HasMoreOrphans = !isComplete
	return nil
}

// exceedsPublicAccess reports whether a review row may show more than public access. Public access is what a
// subject has without any tuples of its own. It comes from wildcards, and from "self", whose path has no
// tuples.
func exceedsPublicAccess(row review.Row) bool {
	isPublic := func(p review.Path) bool { return p.Kind == review.KindWildcard || len(p.Tuples) == 0 }
	return row.Outcome != graph.OutcomeDenied && !slices.ContainsFunc(row.Paths, isPublic)
}

// planOffboarding plans an offboarding at the latest view. It passes the plan to the callback, and returns
// the callback's error.
func (rv Reviews) planOffboarding(ctx context.Context, r OffboardRequest, use func(*Offboarding) error) error {
	if err := r.Subject.Validate("subject"); err != nil {
		return tupleError(err)
	}
	switch {
	case r.Subject.IsWildcard():
		return &Error{Reason: apierr.InvalidField, Field: "subject.id", Value: r.Subject.ID, Message: "a wildcard is not one subject", Fix: "name one subject"}
	case r.Subject.Relation != "":
		return &Error{
			Reason:  apierr.InvalidField,
			Field:   "subject.relation",
			Value:   r.Subject.Relation,
			Message: "a userset is not one subject",
			Fix:     "omit the relation to delete the whole object, or delete the userset's tuples by filter",
		}
	}

	return rv.tenant.planRemoval(ctx, "subject", r.Subject.Object(), false, func(removal *Removal) error {
		ev := removal.ev
		o := &Offboarding{Removal: removal, HasMoreOrphans: true, orphanLease: ev.task.Lease(ctx), reviewLease: ev.task.Lease(ctx)}
		defer o.orphanLease.Release()
		defer o.reviewLease.Release()

		// The report is computed under the newest model, so that model must define the subject's type.
		if err := ev.validateTarget("subject", r.Subject); err != nil {
			return err
		}

		// The plan ID changes whenever the schema or the tuples to delete change.
		_, schemaRevision, _ := ev.view.Record(store.SchemaRecord)
		d := newDigest("offboarding")
		d.add(r.Subject.String(), fmt.Sprint(ev.view.Incarnation(), schemaRevision))
		err := o.EachDeleted(ctx, func(chunk []tuple.Tuple) error {
			for _, t := range chunk {
				d.add(t.String())
			}
			return nil
		})
		if err != nil {
			return err
		}
		sum := d.sum()
		o.PlanID = hex.EncodeToString(sum[:])

		return use(o)
	})
}
