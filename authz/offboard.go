package authz

import (
	"cmp"
	"context"
	"encoding/hex"
	"fmt"
	"slices"
	"time"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/graph/impact"
	"github.com/pemba-authz/pemba/graph/review"
	"github.com/pemba-authz/pemba/internal/system/pace"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// maxOrphanTime limits the search for the permissions that lose their last holder.
const maxOrphanTime = 10 * time.Second

// An OffboardRequest names the subject whose tuples are to be deleted.
type OffboardRequest struct {
	Subject tuple.Subject
	// Plan is the Offboarding.Plan of a preview. PreviewOffboarding ignores it.
	Plan string
	// SkipPreview makes Offboard ignore Plan, and delete whatever a preview would show now.
	SkipPreview bool
}

// An Offboarding describes the deletion of a subject's tuples. It is valid only during the call that it is passed to.
type Offboarding struct {
	Removal
	// Plan identifies the schema and the deleted tuples.
	Plan string
	// Orphans lists the permissions that lose their last holder. HasMoreOrphans is set if the search was cut short.
	Orphans        []review.Orphan
	HasMoreOrphans bool
	// Remaining is the subject's access without the deleted tuples. After Offboard, its token is that of a view without them.
	Remaining *Review

	// These leases account for the memory of Orphans and Remaining.
	orphanLease, reviewLease graph.Lease
}

// PreviewOffboarding calls use with what Offboard would do at the latest view, and returns the error of use.
// A subject that appears in no tuple is not an error, so that an offboarding can be repeated. Remaining.Unknown is then set.
func (s Reviews) PreviewOffboarding(ctx context.Context, r OffboardRequest, use func(*Offboarding) error) error {
	return s.planOffboarding(ctx, r, func(ev *Evaluator, o *Offboarding) error {
		if err := s.findEffects(ctx, r, o, ev, ev); err != nil {
			return err
		}
		o.Remaining.Unknown = ev.findUnknown(ctx, r.Subject)
		return use(o)
	})
}

// Offboard deletes the tuples whose subject is exactly r.Subject, even expired ones, calls use with the result, and returns the error
// of use. It keeps managed tuples, bans, and the tuples whose deletion may give access under any model of the tenant.
//
// It plans again at the latest view, and deletes nothing unless the plan is still r.Plan. More than 10,000 tuples take
// several writes. If Offboard fails between them, nobody has gained access, and a new preview shows what is left.
func (s Reviews) Offboard(ctx context.Context, by Caller, r OffboardRequest, use func(*Offboarding) error) error {
	tn := s.tenant
	return s.planOffboarding(ctx, r, func(ev *Evaluator, o *Offboarding) error {
		if !r.SkipPreview && o.Plan != r.Plan {
			return &Error{Reason: apierr.PreconditionFailed, Field: "plan", Value: r.Plan, Metadata: map[string]string{"deleted": "0"},
				Message: "the schema or the tuples to delete have changed since the preview", Fix: "preview the offboarding again"}
		}
		var previewed []Precondition
		if !r.SkipPreview {
			previewed = []Precondition{{Kind: UpdatesUnchanged, Since: o.Start}}
		}
		if err := o.apply(ctx, tn, ev, by, previewed...); err != nil {
			return err
		}
		changed, err := tn.Evaluator(ctx, ModelSelector{}, Consistency{Mode: Exactly, Token: o.Token})
		if err != nil {
			return err
		}
		changed.task = ev.task
		if err := s.findEffects(ctx, r, o, ev, &changed); err != nil {
			return err
		}
		return use(o)
	})
}

// findEffects sets o.Orphans and o.Remaining. before has the view of the plan. after has a view without the deleted
// tuples, or is before itself for a preview.
func (s Reviews) findEffects(ctx context.Context, r OffboardRequest, o *Offboarding, before, after *Evaluator) error {
	request := ReviewRequest{Target: r.Subject, AsSubject: true}
	q := review.Question{Scope: review.OfSubject, Target: r.Subject, Permissions: reviewedPermissions(before.graph, "", "")}
	for _, t := range o.Deleted {
		if err := before.task.yield(ctx); err != nil {
			return err
		}
		// A store may have tuples that its newest model does not allow.
		if before.graph.HasShape(t.Key()) {
			q.Overrides = append(q.Overrides, graph.Hide(t.Key()))
		}
	}
	orphans, isComplete, err := review.FindOrphans(ctx, before.graph, before.view, before.limited(ctx, q, maxOrphanTime), o.orphanLease)
	if err != nil {
		return questionErrorFor(ctx, err)
	}
	o.Orphans, o.HasMoreOrphans = orphans, !isComplete
	if after != before {
		q.Overrides = nil
	}
	o.Remaining, err = after.review(ctx, s.tenant, request, q, o.reviewLease)
	if err != nil {
		return err
	}
	// A userset always contains itself, and has what follows from that without a tuple. No deletion can change that.
	hasTuples := func(p review.Path) bool { return len(p.Tuples) > 0 }
	o.Remaining.Rows = slices.DeleteFunc(o.Remaining.Rows, func(row review.Row) bool {
		isOwn := r.Subject.Relation != "" && row.Object == r.Subject.Object()
		needsNoTuple := len(row.Paths) > 0 && !slices.ContainsFunc(row.Paths, hasTuples)
		return isOwn && (row.Permission == r.Subject.Relation || needsNoTuple)
	})
	return nil
}

// planOffboarding plans an offboarding at the latest view. It calls use with that view and the plan.
func (s Reviews) planOffboarding(ctx context.Context, r OffboardRequest, use func(*Evaluator, *Offboarding) error) error {
	if r.Subject.IsWildcard() {
		return &Error{Reason: apierr.InvalidField, Field: "subject.id", Value: r.Subject.ID, Message: "a wildcard is not one subject", Fix: "name one subject"}
	}
	tn := s.tenant
	ev, err := tn.Evaluator(ctx, ModelSelector{}, Consistency{Mode: Latest})
	if err != nil {
		return err
	}
	ev.task = &task{scheduler: tn.service.scheduler}
	defer ev.task.release()
	o := &Offboarding{Removal: Removal{Start: ev.Token, Token: ev.Token}, orphanLease: ev.task.Lease(ctx), reviewLease: ev.task.Lease(ctx)}
	planLease := ev.task.Lease(ctx)
	defer planLease.Release()
	defer o.orphanLease.Release()
	defer o.reviewLease.Release()
	if err := ev.validateTarget("subject", r.Subject); err != nil {
		return err
	}
	filter := tuple.Filter{SubjectType: r.Subject.Type, SubjectID: r.Subject.ID, SubjectRelation: cmp.Or(r.Subject.Relation, tuple.Plain)}
	tuples, err := o.collect(ctx, &ev, planLease, "subject", filter)
	if err != nil {
		return err
	}
	risks, err := ev.risksOf(ctx, tn, tuples, impact.RaiseRisks)
	if err != nil {
		return err
	}
	_, schemaRevision, _ := ev.view.Record(store.SchemaRecord)
	d := newDigest("offboarding")
	d.add(r.Subject.String(), fmt.Sprint(ev.view.Incarnation(), schemaRevision))
	err = pace.Run(ev.task.pauser(ctx), func(pacer *pace.Pacer) error {
		o.divide(pacer, tuples, risks)
		for _, t := range o.Deleted {
			pacer.Step(1 + t.Size()/256)
			d.add(t.String())
		}
		return nil
	})
	if err != nil {
		return err
	}
	sum := d.sum()
	o.Plan = hex.EncodeToString(sum[:])
	return use(&ev, o)
}

// divide adds each tuple to o.Deleted or o.Kept, and fills o.batches. The tuples with impact.RiskOrder are deleted by the last
// write, or are kept if they do not fit into one.
func (o *Offboarding) divide(pacer *pace.Pacer, tuples []tuple.Tuple, risks []impact.Risk) {
	var last []tuple.Tuple
	for i, t := range tuples {
		pacer.Step(1)
		switch risks[i] {
		case impact.RiskNone:
			o.Deleted = append(o.Deleted, t)
		case impact.RiskOrder:
			last = append(last, t)
		default:
			o.Kept = append(o.Kept, KeptTuple{t, keptTexts[risks[i]]})
		}
	}
	if lastWriteLen(last) == len(last) {
		o.Deleted = append(o.Deleted, last...)
	} else {
		for _, t := range last {
			o.Kept = append(o.Kept, KeptTuple{t, keptTexts[impact.RiskUnknown]})
		}
	}
	o.split(pacer)
}
