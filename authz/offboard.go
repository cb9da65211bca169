package authz

import (
	"cmp"
	"context"
	"encoding/hex"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/graph/impact"
	"github.com/pemba-authz/pemba/graph/review"
	"github.com/pemba-authz/pemba/internal/system/pace"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

const (
	// maxOffboardedTuples limits the tuples of a subject that is offboarded.
	maxOffboardedTuples = 250_000
	// maxRiskReads limits one search for the deletions that give access, and maxPlanTime all of them together.
	maxRiskReads = 20_000_000
	maxPlanTime  = 30 * time.Second
	// maxOrphanTime limits the search for the permissions that lose their last holder.
	maxOrphanTime = 10 * time.Second
	// offboardedTupleBytes estimates the memory for one tuple of a plan, without its IDs and context.
	offboardedTupleBytes = 1024
)

// An OffboardRequest names the subject whose tuples are to be deleted.
type OffboardRequest struct {
	Subject tuple.Subject
	// Plan is the Offboarding.Plan of a preview. PreviewOffboarding ignores it.
	Plan string
}

// An Offboarding describes the deletion of a subject's tuples. It is valid only during the call that it is passed to.
type Offboarding struct {
	// Plan identifies the schema and the deleted tuples.
	Plan string
	// Start is the token of the view before the deletion.
	Start   string
	Deleted []tuple.Tuple
	Kept    []KeptTuple
	// Orphans lists the permissions that lose their last holder. HasMoreOrphans is set if the search was cut short.
	Orphans        []review.Orphan
	HasMoreOrphans bool
	// Remaining is the subject's access without the deleted tuples. After Offboard, its token is that of a view without them.
	Remaining *Review

	// batches divides Deleted into writes.
	batches [][]tuple.Tuple
	// These leases account for the memory of Orphans and Remaining.
	orphanLease, reviewLease graph.Lease
}

// A KeptTuple is a tuple of the subject that an offboarding does not delete.
type KeptTuple struct {
	tuple.Tuple
	// Why gives the reason in words.
	Why string
}

var keptTexts = map[impact.Risk]string{
	impact.RiskBan:     "the schema only subtracts its relation",
	impact.RiskGain:    "deleting it may lift a ban and give access",
	impact.RiskUnknown: "there are too many tuples to tell whether deleting it gives access",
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
		if o.Plan != r.Plan {
			return &Error{Reason: apierr.PreconditionFailed, Field: "plan", Value: r.Plan, Metadata: map[string]string{"deleted": "0"},
				Message: "the schema or the tuples to delete have changed since the preview", Fix: "preview the offboarding again"}
		}
		// A holder of a slot must not wait for a write.
		ev.task.release()
		unchanged := []Precondition{{Kind: SchemaUnchanged, Since: o.Start}, {Kind: UpdatesUnchanged, Since: o.Start}}
		after := Consistency{Mode: Exactly, Token: o.Start}
		for _, batch := range o.batches {
			request := WriteRequest{Preconditions: unchanged}
			for _, t := range batch {
				request.Updates = append(request.Updates, deletionOf(t))
			}
			result, err := tn.write(ctx, by, request, ev.view.Incarnation())
			if hasReason(err, apierr.PreconditionFailed) {
				return &Error{Reason: apierr.PreconditionFailed, Message: "the schema or the tuples to delete have changed during the offboarding",
					Fix: "preview the offboarding again", Err: err}
			}
			if err != nil {
				return err
			}
			after.Token = result.Token
		}
		changed, err := tn.Evaluator(ctx, ModelSelector{}, after)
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
	o := &Offboarding{Start: ev.Token, orphanLease: ev.task.Lease(ctx), reviewLease: ev.task.Lease(ctx)}
	planLease := ev.task.Lease(ctx)
	defer planLease.Release()
	defer o.orphanLease.Release()
	defer o.reviewLease.Release()
	if err := ev.validateTarget("subject", r.Subject); err != nil {
		return err
	}
	tuples, err := ev.offboardedTuples(ctx, r.Subject, o, planLease)
	if err != nil {
		return err
	}
	risks, err := ev.risksOf(ctx, tn, tuples)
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

// offboardedTuples returns the subject's tuples that no sync manages, sorted by object. It adds the others to o.Kept.
// It includes expired tuples, which a reset of the time revives.
func (ev *Evaluator) offboardedTuples(ctx context.Context, subject tuple.Subject, o *Offboarding, lease graph.Lease) ([]tuple.Tuple, error) {
	var tuples []tuple.Tuple
	var stopErr error
	size, managed := 0, managersOf(ev.view)
	filter := tuple.Filter{SubjectType: subject.Type, SubjectID: subject.ID, SubjectRelation: cmp.Or(subject.Relation, tuple.Plain)}
	pause := ev.task.pauser(ctx)
	err := ev.view.Scan(filter, nil, pause, func(t tuple.Tuple) bool {
		if _, sync := managed.of(&Update{Op: Delete, Tuple: t}); sync != "" {
			o.Kept = append(o.Kept, KeptTuple{t, fmt.Sprintf("the sync %q manages it, so remove it from the database", sync)})
		} else {
			tuples = append(tuples, t)
		}
		size += offboardedTupleBytes + 2*t.Size()
		stopErr = cmp.Or(lease.Raise(int64(size)), pause())
		if len(tuples)+len(o.Kept) > maxOffboardedTuples {
			stopErr = &Error{Reason: apierr.TooMany, Field: "subject", Value: subject.String(),
				Message: fmt.Sprintf("the subject has more than %d tuples", maxOffboardedTuples), Fix: "first delete its largest relations by filter"}
		}
		return stopErr == nil
	})
	if err := cmp.Or(err, stopErr); err != nil {
		return nil, contextError(err)
	}
	// The order of a scan may differ between nodes, but the plan must not.
	err = pace.Run(ev.task.pauser(ctx), func(pacer *pace.Pacer) error {
		slices.SortFunc(tuples, func(a, b tuple.Tuple) int {
			pacer.Step(1)
			return cmp.Or(strings.Compare(a.Object.Type, b.Object.Type), strings.Compare(a.Object.ID, b.Object.ID), strings.Compare(a.Relation, b.Relation))
		})
		return nil
	})
	return tuples, err
}

// risksOf returns the risk of deleting each of the tuples, which is the highest under any model of the tenant.
func (ev *Evaluator) risksOf(ctx context.Context, tn *Tenant, tuples []tuple.Tuple) ([]impact.Risk, error) {
	ctx, cancel := context.WithTimeout(ctx, maxPlanTime)
	defer cancel()
	source, _, _ := ev.view.Record(store.SchemaRecord)
	sources := map[string][]byte{contentDigest(source): source}
	for key := range ev.view.Records(modelKey) {
		if err := ev.task.yield(ctx); err != nil {
			return nil, err
		}
		value, _, _ := ev.view.Record(key)
		sources[string(value[:digestLen])] = modelText(ev.view, key[len(modelKey):])
	}
	risks := make([]impact.Risk, len(tuples))
	for isStable := false; !isStable; {
		isStable = true
		for _, digest := range slices.Sorted(maps.Keys(sources)) {
			// A holder of a slot must not wait for a schema to be compiled.
			ev.task.release()
			g, err := tn.graphOfText(ctx, ev.view, sources[digest])
			if err == nil {
				err = g.PrepareDependencies(ev.task.pauser(ctx))
			}
			if err != nil {
				return nil, err
			}
			q := &impact.Question{Old: g, New: g, Now: ev.Watermark(), Limits: tn.service.opts.Limits, Scheduler: ev.task, Reads: maxRiskReads}
			isModelStable, err := impact.RaiseRisks(ctx, ev.view, q, tuples, risks)
			if err != nil {
				return nil, questionErrorFor(ctx, err)
			}
			isStable = isStable && isModelStable
		}
	}
	return risks, nil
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
	for rest := o.Deleted; len(rest) > 0; {
		pacer.Pause()
		start := len(rest) - lastWriteLen(rest)
		o.batches = slices.Insert(o.batches, 0, rest[start:])
		rest = rest[:start]
	}
}

// lastWriteLen returns how many tuples from the end of the slice one write can delete.
func lastWriteLen(tuples []tuple.Tuple) int {
	room := updateBytes(nil)
	for n := range tuples {
		room -= deletionOf(tuples[len(tuples)-1-n]).Size()
		if room < 0 || n == maxAtomicDeletes {
			return n
		}
	}
	return len(tuples)
}
