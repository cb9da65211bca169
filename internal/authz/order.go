package authz

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/internal/apierr"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// OrderRequest describes a change that needs several writes.
type OrderRequest struct {
	Tenant  string
	Updates []Update // at least one for each object type, relation and operation of the change
	Schema  string   // is written before the updates; "" = none
}

// Order says how to make a change so that no subject temporarily gains access. That is guaranteed if
// the steps are applied in their order, Unsafe and SchemaChanges are empty, and no update replaces
// a caveat or an expiry.
type Order struct {
	Updates       []OrderedUpdate // as in the request
	Unsafe        []string        // see schema.Dependencies.Unsafe
	SchemaChanges []string        // names of what the new schema changes, if the tenant has tuples
}

// OrderedUpdate is the place of an update in a change.
type OrderedUpdate struct {
	Step               schema.Step
	Replaces           bool // it would replace the caveat, context or expiry of a stored tuple
	RelationMayReplace bool // other updates of its relation may do that
}

// OrderUpdates validates the updates and orders them, at the latest view. It writes nothing.
func (s *Service) OrderUpdates(ctx context.Context, r OrderRequest) (*Order, error) {
	v, err := s.view(ctx, r.Tenant, Consistency{Mode: Latest})
	if err != nil {
		return nil, err
	}
	order, stored := &Order{}, s.storedRelations(v)
	var g *graph.Graph
	if r.Schema == "" {
		g, _, err = s.graphOf(ctx, v)
	} else {
		g, order.SchemaChanges, err = s.nextSchema(ctx, v, r.Schema, len(stored) > 0)
	}
	if err != nil {
		return nil, err
	}
	changes, now, check := make([]schema.TupleChange, len(r.Updates)), s.timeOf(v), updateCheck(v)
	for i, u := range r.Updates {
		if u.Op == Replace {
			return nil, &Error{Reason: apierr.InvalidField, Field: fmt.Sprintf("updates[%d].operation", i),
				Message: "a replacement cannot be split into several writes", Fix: "send it as one write"}
		}
		if err := check(g, &u); err != nil {
			return nil, tupleError(err).at(fmt.Sprintf("updates[%d].tuple", i))
		}
		changes[i] = changeOf(u)
		o := OrderedUpdate{Step: g.Dependencies().Step(changes[i])}
		if isConditional, isStored := stored[changes[i]]; isStored && u.Op == Touch {
			old, exists := liveTuple(v, u.Tuple.Key(), now)
			o.Replaces, o.RelationMayReplace = exists && old != u.Tuple, isConditional || u.Tuple.IsConditional()
		}
		order.Updates = append(order.Updates, o)
	}
	order.Unsafe = g.Dependencies().Unsafe(changes, r.Schema != "" && len(stored) == 0)
	return order, nil
}

// storedRelations returns the relations that have tuples, and whether one of these has a caveat or an
// expiry.
func (s *Service) storedRelations(v store.View) map[schema.TupleChange]bool {
	symbols, stored := s.node.Store().Symbols(), map[schema.TupleChange]bool{}
	for traits := range v.Shapes() {
		shape := symbols.Shape(traits.Shape)
		c := schema.TupleChange{Type: symbols.Name(shape.Type), Relation: symbols.Name(shape.Relation)}
		stored[c] = stored[c] || traits.Caveat != 0 || traits.Expiring
	}
	return stored
}

// nextSchema compiles source and, if compare is set, names what it changes.
func (s *Service) nextSchema(ctx context.Context, v store.View, source string, compare bool) (next *graph.Graph, changed []string, err error) {
	if err := RightsOf(ctx).Require(ScopeSchema, "ordering updates for a new schema"); err != nil {
		return nil, nil, err
	}
	if next, _, err = s.compileStandalone(ctx, source, schema.MaxSource); err != nil || !compare {
		return next, nil, err
	}
	old, _, err := s.graphOf(ctx, v)
	if err != nil {
		return nil, nil, err
	}
	t, err := s.acquireSlot(ctx)
	if err != nil {
		return nil, nil, err
	}
	defer t.release()
	changes, err := schema.Diff(func() error { return t.Pause(ctx) }, old.Schema(), next.Schema())
	if err != nil {
		return nil, nil, contextError(err)
	}
	for _, c := range changes {
		changed = append(changed, strings.Trim(c.Type+"#"+c.Name, "#"))
	}
	slices.Sort(changed)
	return next, slices.Compact(changed), nil
}

func changeOf(u Update) schema.TupleChange {
	return schema.TupleChange{Type: u.Tuple.Object.Type, Relation: u.Tuple.Relation, Delete: u.Op == Delete}
}

// liveTuple returns the stored tuple with a key, unless it has expired.
func liveTuple(v store.View, k tuple.Key, now int64) (tuple.Tuple, bool) {
	t, ok := v.Stored(k)
	return t, ok && (t.Expires == 0 || t.Expires > now)
}

// onlyRevokes reports whether the updates can only take access away: they delete grants, restrict
// stored ones, or add bans.
func onlyRevokes(g *graph.Graph, v store.View, updates []Update) bool {
	order := g.Dependencies()
	for _, u := range updates {
		switch step := order.Step(changeOf(u)); {
		case u.Op == Replace:
			return false
		case step == schema.StepRevoke:
		case step == schema.StepGrant && u.Op == Touch && u.Tuple.IsConditional() && restricts(v, u.Tuple):
		default:
			return false
		}
	}
	return true
}

// restricts reports whether t adds a caveat or an earlier expiry to a stored tuple.
func restricts(v store.View, t tuple.Tuple) bool {
	old, ok := v.Stored(t.Key())
	return ok && (old.Caveat == "" || old.Caveat == t.Caveat && old.Context == t.Context) &&
		(old.Expires == 0 || t.Expires != 0 && t.Expires <= old.Expires)
}
