package authz

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/internal/unixnano"
	"github.com/pemba-authz/pemba/internal/work"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// This file orders a change that is too large for one write.
//
// Such a change is not atomic. Checks see the states between its writes, and a crash can make one of them
// permanent. The goal is that no intermediate state allows anything that is denied both before and after the
// change.
//
// The schema gives each relation a polarity: its tuples can only grant access, can only deny it, or can do
// both (see schema.Polarity). That sorts the updates into three steps, which must run in this order:
//
//  1. schema.StepRevoke: delete grants and add bans.
//  2. schema.StepMixed: update the relations that can both grant and deny.
//  3. schema.StepGrant: add grants and delete bans.
//
// Access then first only shrinks, and afterward only grows. For example, let view = viewer - banned, and
// delete both of these tuples:
//
//	doc:a#viewer@user:eve   deleting it can only revoke access: step 1
//	doc:a#banned@user:eve   deleting it can only grant access: step 3
//
// Eve cannot view doc:a before or after the change. If the ban were deleted first, she could view it between
// the two writes.
//
// With mixed relations, no safe order may exist. Order.Unsafe then names them. OrderUpdates offers this
// ordering to clients, and delete_matching.go uses it to delete by filter. delete_object.go has its own order for
// deleting an object.

// An OrderRequest describes a change that is too large for one write, so that OrderUpdates can order its
// updates.
type OrderRequest struct {
	// Updates has at least one update for each combination of object type, relation and operation in
	// the change.
	Updates []Update
	// Schema, if set, is a new schema that will be written before the updates.
	Schema string
	// AllowOlderModels has the same meaning as in WriteRequest.
	AllowOlderModels bool
}

// An Order describes how to split a change into several writes so that no subject gains access temporarily.
// The guarantee holds only if:
//   - the steps are applied in order,
//   - Unsafe and SchemaChanges are empty, and
//   - no update replaces a caveat or an expiry.
type Order struct {
	// Updates has one element for each update of the request, in the same order.
	Updates []OrderedUpdate
	// Unsafe names the relations for which no order is safe. See schema.Dependencies.UnsafeRelations.
	Unsafe []string
	// SchemaChanges lists the parts of the schema that differ in OrderRequest.Schema. It is empty if the
	// tenant has no tuples.
	SchemaChanges []string
	// IsTenantEmpty is true if the tenant has no tuples yet.
	IsTenantEmpty bool
}

// An OrderedUpdate assigns an update to a step of a change.
type OrderedUpdate struct {
	Step schema.Step
	// Replaces is true if the update would replace the caveat, context or expiry of a stored tuple.
	Replaces bool
	// RelationMayReplace is true if other updates of the same relation might replace a caveat, context or
	// expiry.
	RelationMayReplace bool
	// IsSingle is true if the relation is constrained to one tuple per object.
	IsSingle bool
}

// OrderUpdates validates the updates and orders them, at the latest view. It writes nothing.
func (tn *Tenant) OrderUpdates(ctx context.Context, request OrderRequest) (*Order, error) {
	view, err := tn.view(ctx, Consistency{Mode: Latest})
	if err != nil {
		return nil, err
	}
	stored := storedRelations(view)
	order := &Order{IsTenantEmpty: len(stored) == 0}

	// Use the schema that will be in effect when the updates are written.
	var g *graph.Graph
	hasNewSchema := request.Schema != ""
	if hasNewSchema {
		if err := PrivilegesOf(ctx).requireIn(view.Tenant(), ScopeSchema, "ordering updates for a new schema"); err != nil {
			return nil, err
		}
		next, err := tn.service.compiler.compileCandidate(ctx, request.Schema, Constraints{})
		if err != nil {
			return nil, err
		}
		defer next.release()
		g = next.graph
	} else {
		g, _, err = tn.graphOf(ctx, view)
		if err != nil {
			return nil, err
		}
	}

	if hasNewSchema && !order.IsTenantEmpty {
		order.SchemaChanges, err = tn.changedParts(ctx, view, g)
		if err != nil {
			return nil, err
		}
	}

	if err := prepareDependencies(ctx, tn.service.scheduler, g); err != nil {
		return nil, err
	}
	check, err := tn.updateCheck(ctx, view, g, request.Updates, request.AllowOlderModels)
	if err != nil {
		return nil, err
	}

	t := &task{scheduler: tn.service.scheduler}
	defer t.release()

	reading, err := tn.log.readClock(ctx)
	if err != nil {
		return nil, err
	}
	now := reading.Time()

	// Validate each update, and find out what it would overwrite.
	single := view.SingleRelations()
	changes := make([]schema.TupleChange, len(request.Updates))
	for i, u := range request.Updates {
		if err := t.yield(ctx); err != nil {
			return nil, err
		}
		if u.Op == Replace {
			return nil, cannotSplitReplacement(i)
		}
		if err := check(g, &u); err != nil {
			return nil, tupleError(err).underField(fmt.Sprintf("updates[%d].tuple", i))
		}

		changes[i] = changeOf(u)
		ordered := OrderedUpdate{IsSingle: single.Has(u.Tuple.Object.Type, u.Tuple.Relation)}
		if isConditional, isStored := stored[changes[i]]; isStored && u.Op == Touch {
			old, exists := liveTuple(view, u.Tuple.Key(), now)
			ordered.Replaces = exists && old != u.Tuple
			ordered.RelationMayReplace = isConditional || u.Tuple.IsConditional()
		}
		order.Updates = append(order.Updates, ordered)
	}

	isFirstSchema := hasNewSchema && order.IsTenantEmpty
	order.Unsafe, err = schema.Pauser(t.pauser(ctx)).UnsafeRelations(g.Dependencies(), changes, isFirstSchema)
	if err != nil {
		return nil, err
	}
	// Release the scheduler slot now, because findOlderSteps may wait for one.
	t.release()

	// Assign the steps, taking older OpenFGA models into account.
	steps, err := tn.findOlderSteps(ctx, view, g, changes)
	if err != nil {
		return nil, err
	}
	order.Unsafe = steps.addUnsafe(order.Unsafe)
	for i, c := range changes {
		order.Updates[i].Step = steps.step(g, c)
	}
	return order, nil
}

// cannotSplitReplacement returns the error for a Replace at the given index of OrderRequest.Updates.
func cannotSplitReplacement(index int) error {
	return &Error{
		Reason:  apierr.InvalidField,
		Field:   fmt.Sprintf("updates[%d].operation", index),
		Message: "a replacement cannot be split into several writes",
		Fix:     "send it as one write",
	}
}

// prepareDependencies computes g.Dependencies if that has not been done yet. It yields to the scheduler
// periodically, because the computation is slow for a large schema.
func prepareDependencies(ctx context.Context, scheduler *work.Scheduler, g *graph.Graph) error {
	if g.HasDependencies() {
		return nil
	}
	t := &task{scheduler: scheduler}
	defer t.release()
	return g.PrepareDependencies(t.pauser(ctx))
}

// storedRelations returns the relations that have tuples. A relation maps to true if any of its tuples has a
// caveat or an expiry.
func storedRelations(v store.View) map[schema.TupleChange]bool {
	symbols := v.Symbols()
	stored := map[schema.TupleChange]bool{}
	for traits := range v.Shapes() {
		shape := symbols.Shape(traits.Shape)
		c := schema.TupleChange{Type: symbols.Name(shape.Type), Relation: symbols.Name(shape.Relation)}
		stored[c] = stored[c] || traits.Caveat != 0 || traits.Expiring
	}
	return stored
}

// changedParts compares the current schema with a new one, and returns the sorted names of the parts that
// differ, such as "doc#view".
func (tn *Tenant) changedParts(ctx context.Context, v store.View, next *graph.Graph) (changed []string, err error) {
	old, _, err := tn.graphOf(ctx, v)
	if err != nil {
		return nil, err
	}

	t, err := acquireSlot(ctx, tn.service.scheduler)
	if err != nil {
		return nil, err
	}
	defer t.release()
	changes, err := schema.Diff(func() error { return t.Pause(ctx) }, old.Schema(), next.Schema())
	if err != nil {
		return nil, contextError(err)
	}

	for _, c := range changes {
		changed = append(changed, strings.Trim(c.Type+"#"+c.Name, "#"))
	}
	slices.Sort(changed)
	return slices.Compact(changed), nil
}

// changeOf summarizes u as its type, its relation, and whether it deletes. These determine the update's
// schema.Step.
func changeOf(u Update) schema.TupleChange {
	return schema.TupleChange{Type: u.Tuple.Object.Type, Relation: u.Tuple.Relation, Delete: u.Op == Delete}
}

// liveTuple returns the stored tuple with the key k, unless it has expired.
func liveTuple(v store.View, k tuple.Key, now int64) (tuple.Tuple, bool) {
	t, ok := v.Stored(k)
	return t, ok && !unixnano.HasPassed(t.ExpireTime, now)
}

// onlyRevokes reports whether the updates cannot give anybody access. That is the case if each one deletes a
// grant, narrows a stored grant, or adds a ban.
func onlyRevokes(g *graph.Graph, v store.View, updates []Update) bool {
	order := g.Dependencies()
	for _, u := range updates {
		switch step := order.Step(changeOf(u)); {
		case u.Op == Replace:
			return false
		case step == schema.StepRevoke:
			// The update deletes a grant or adds a ban.
		case step == schema.StepGrant && u.Op == Touch && u.Tuple.IsConditional() && restrictsStored(v, u.Tuple):
			// The update replaces a grant by a narrower one.
		default:
			return false
		}
	}
	return true
}

// restrictsStored reports whether t adds a caveat or an earlier expiry to a stored tuple.
func restrictsStored(v store.View, t tuple.Tuple) bool {
	old, ok := v.Stored(t.Key())
	keepsCaveat := old.Caveat == "" || (old.Caveat == t.Caveat && old.Context == t.Context)
	endsNoLater := old.ExpireTime.IsZero() || unixnano.HasPassed(t.ExpireTime, old.ExpireTime.UnixNano())
	return ok && keepsCaveat && endsNoLater
}
