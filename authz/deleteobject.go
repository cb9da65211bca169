package authz

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/pemba-authz/pemba/graph/impact"
	"github.com/pemba-authz/pemba/internal/system/pace"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

const objectDeletionFix = "first delete the objects that refer to this one, or accept the risk with allow_access_gain (--allow-access-gain)"

// A DeleteObjectRequest names the object whose tuples are to be deleted.
type DeleteObjectRequest struct {
	Object tuple.Object
	// AllowAccessGain accepts that subjects may gain access, during the deletion or after it. Managed tuples are still kept.
	AllowAccessGain bool
	// DryRun plans the deletion without writing.
	DryRun bool
}

// DeleteObject deletes the tuples that have r.Object as their object or in their subject, including usersets and expired
// tuples. It calls use with the result, and returns the error of use. It keeps managed tuples, bans of the object
// from other objects, and the tuples whose deletion may grant access under any model of the tenant. Tuples that are
// created during the call are also reported as kept. An object without tuples is not an error.
//
// More than 10,000 tuples take several writes. If one of them might grant access, DeleteObject fails with NotAtomic before
// the first. A failure after the first write has the reason PartlyDeleted, and it is safe to retry.
func (tn *Tenant) DeleteObject(ctx context.Context, by Caller, r DeleteObjectRequest, use func(*Removal) error) error {
	if err := r.Object.Validate("object"); err != nil {
		return tupleError(err)
	}
	ev, err := tn.Evaluator(ctx, ModelSelector{}, Consistency{Mode: Latest})
	if err != nil {
		return err
	}
	ev.task = &task{scheduler: tn.service.scheduler}
	defer ev.task.release()
	lease := ev.task.Lease(ctx)
	defer lease.Release()
	d := &objectDeletion{Removal: Removal{Start: ev.Token, Token: ev.Token}, tenant: tn, ev: &ev, request: r}
	tuples, err := d.collect(ctx, &ev, lease, "object",
		tuple.Filter{Type: r.Object.Type, ID: r.Object.ID}, tuple.Filter{SubjectType: r.Object.Type, SubjectID: r.Object.ID})
	if err != nil {
		return err
	}
	if len(tuples) == 0 {
		// Only now is an unknown type an error, because a store may have tuples of a type that its newest model lacks.
		err = ev.validateTarget("object", tuple.Subject{Type: r.Object.Type, ID: r.Object.ID})
	} else {
		err = d.plan(ctx, tuples)
	}
	if hasReason(err, apierr.DeadlineExceeded) && ctx.Err() == nil {
		return &Error{Reason: apierr.TooMany, Field: "object", Value: r.Object.String(), Fix: objectDeletionFix,
			Message: fmt.Sprintf("too many objects depend on this one to tell within %v whether deleting it grants access; nothing was deleted", maxPlanTime)}
	}
	if err == nil && !r.DryRun {
		err = d.apply(ctx, tn, &ev, by)
	}
	if err != nil {
		return err
	}
	return use(&d.Removal)
}

// An objectDeletion holds the state of one call of DeleteObject.
type objectDeletion struct {
	Removal
	tenant  *Tenant
	ev      *Evaluator
	request DeleteObjectRequest
}

// plan adds each tuple to d.Deleted or d.Kept, and fills d.batches. The tuples that lead to a negation are deleted last.
func (d *objectDeletion) plan(ctx context.Context, tuples []tuple.Tuple) error {
	if err := prepareDependencies(ctx, d.tenant.service.scheduler, d.ev.graph); err != nil {
		return err
	}
	if d.request.AllowAccessGain {
		d.Deleted = tuples
		return d.order(ctx, 0, func(tuple.Tuple) bool { return true })
	}
	ctx, cancel := context.WithTimeout(ctx, maxPlanTime)
	defer cancel()
	risks, err := d.ev.risksOf(ctx, d.tenant, tuples, d.raiseRisks)
	if err != nil {
		return err
	}
	var last []tuple.Tuple
	err = pace.Run(d.ev.task.pauser(ctx), func(pacer *pace.Pacer) error {
		for i, t := range tuples {
			pacer.Step(1)
			switch {
			case risks[i] == impact.RiskNone:
				d.Deleted = append(d.Deleted, t)
			case risks[i].IsSafe():
				last = append(last, t)
			default:
				d.Kept = append(d.Kept, KeptTuple{t, keptTexts[risks[i]]})
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	harmless := len(d.Deleted)
	d.Deleted = append(d.Deleted, last...)
	// Once the references to the object are gone, its own tuples affect no other object. If that order
	// is unsafe, emptying the object first may still be safe.
	for _, ownFirst := range []bool{false, true} {
		err = d.order(ctx, harmless, func(t tuple.Tuple) bool { return (t.Object == d.request.Object) == ownFirst })
		if err == nil {
			err = d.requireSafeOrder(ctx, harmless)
		}
		if !hasReason(err, apierr.NotAtomic) {
			break
		}
	}
	return err
}

func (d *objectDeletion) raiseRisks(ctx context.Context, v store.View, q *impact.Question, tuples []tuple.Tuple, risks []impact.Risk) (bool, error) {
	return impact.RaiseObjectRisks(ctx, v, q, d.request.Object, tuples, risks)
}

// order sorts d.Deleted[harmless:], and fills d.batches. The tuples that satisfy isEarly come before the
// others. Within each of the two groups, grants come before bans.
func (d *objectDeletion) order(ctx context.Context, harmless int, isEarly func(tuple.Tuple) bool) error {
	rank := func(t tuple.Tuple) schema.Step {
		step := d.ev.graph.Dependencies().Step(changeOf(deletionOf(t)))
		if !isEarly(t) {
			step += schema.StepGrant + 1
		}
		return step
	}
	return pace.Run(d.ev.task.pauser(ctx), func(pacer *pace.Pacer) error {
		slices.SortStableFunc(d.Deleted[harmless:], func(a, b tuple.Tuple) int {
			pacer.Step(1)
			return cmp.Compare(rank(a), rank(b))
		})
		d.split(pacer)
		return nil
	})
}

// requireSafeOrder returns an error if the state between two writes may grant access. harmless is the number of tuples at the
// start of d.Deleted whose deletion can only revoke access.
func (d *objectDeletion) requireSafeOrder(ctx context.Context, harmless int) error {
	deleted := 0
	for _, batch := range d.batches {
		deleted += len(batch)
		if deleted <= harmless || deleted == len(d.Deleted) {
			continue
		}
		risks, err := d.ev.risksOf(ctx, d.tenant, d.Deleted[:deleted], d.raiseRisks)
		if err != nil {
			return err
		}
		if i := slices.IndexFunc(risks, func(r impact.Risk) bool { return !r.IsSafe() }); i >= 0 {
			return &Error{Reason: apierr.NotAtomic, Field: "object", Value: d.request.Object.String(),
				Message: fmt.Sprintf("the %d tuples need several writes, and deleting %s may grant access until the last one; nothing was deleted",
					len(d.Deleted), truncate(d.Deleted[i].Key().String())),
				Fix: objectDeletionFix}
		}
	}
	return nil
}
