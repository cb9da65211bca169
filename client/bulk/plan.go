package bulk

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/tuple"
)

// A Plan is a set of tuple updates, together with the order in which to write them. The order depends on the
// schema at the time of planning, so write a plan soon after creating it. A Plan is not safe for concurrent
// use.
type Plan struct {
	client *client.Client
	config Config
	source Source
	summary

	// onlyBatch holds the updates of an atomic plan.
	onlyBatch []Update

	// steps assigns a step to each kind of update. Lower steps are written first. It is nil if the
	// updates are written in the order of the source.
	steps   map[updateKind]int
	hazards []Hazard
	isFirst bool

	// moves holds the deletions that must be written atomically with a replacement tuple (see move.go). Its
	// keys come from tupleSetKey.
	moves map[tuple.Key][]Update

	// isUnordered is true if the plan comes from NewUnorderedPlan. Such a plan has an empty summary.
	isUnordered bool

	// undo is set if the plan comes from Undo.Plan.
	undo *Undo
}

// NewPlan reads all updates from source and finds the order in which to write them. It writes nothing. Unless
// the change is a single write, the server also validates a sample of the updates against the schema, so that
// most errors are found before anything is written.
//
// A change must not update the same tuple with different operations, because the safe order could swap them.
func NewPlan(ctx context.Context, c *client.Client, source Source, config Config) (*Plan, error) {
	config, err := config.withDefaults()
	if err != nil {
		return nil, err
	}
	s, err := newSurvey(source.checked(ctx), config)
	if err != nil {
		return nil, err
	}

	p := &Plan{client: c, config: config, source: source, summary: s.summary}
	switch {
	case p.total == 0 && len(config.IfAllowed) > 0:
		// An empty change sends no write, so its checks would never run. Fail, or the caller would assume
		// that they had passed.
		return nil, errAuthorizedEmpty
	case p.isAtomic:
		p.onlyBatch = s.firstBatch.updates
		p.source = Updates(p.onlyBatch...)
	case len(config.IfAllowed) > 0:
		return nil, ErrAuthorizedNotAtomic
	case p.hasOp(OpReplace):
		return nil, ErrReplaceNotAtomic
	default:
		if err := p.requireOneOpPerTuple(ctx); err != nil {
			return nil, err
		}
	}

	// A single write needs no order. But if the plan also writes a schema, the server must still check
	// whether that is a hazard.
	if p.total == 0 || (p.isAtomic && config.Schema == "") {
		return p, nil
	}
	if err := p.order(ctx, s); err != nil {
		return nil, err
	}
	return p, nil
}

// NewUnorderedPlan returns a plan that writes the updates in their original order, sending each batch as soon
// as it is full. Use it for input that can be read only once, or that arrives over time.
//
// The caller is responsible for choosing a safe order, so the plan always reports the hazard [Unordered]. Its
// Len and Expired methods return 0.
func NewUnorderedPlan(c *client.Client, source Source, config Config) (*Plan, error) {
	config, err := config.withDefaults()
	if err != nil {
		return nil, err
	}
	if len(config.IfAllowed) > 0 {
		return nil, ErrAuthorizedNotAtomic
	}
	return &Plan{client: c, config: config, source: source, isUnordered: true, hazards: []Hazard{{Kind: Unordered}}}, nil
}

// Len returns the number of updates.
func (p *Plan) Len() int { return p.total }

// IsAtomic reports whether all updates fit into one write. Config.Schema is always a write of its own.
func (p *Plan) IsAtomic() bool { return p.isAtomic }

// Expired returns how many of the plan's tuples had already expired when the plan was created. Writing an
// expired tuple effectively deletes it. This is allowed so that old writes can be replayed.
func (p *Plan) Expired() int { return p.expired }

// Hazards returns the reasons why no order of the writes is safe. It is empty if the plan is safe.
func (p *Plan) Hazards() []Hazard { return slices.Clone(p.hazards) }

// IsFirst reports whether the tenant had no tuples when the plan was created. In that case, the hazards
// matter only if the tenant is queried before the plan is completely written.
func (p *Plan) IsFirst() bool { return p.isFirst }

// requireOneOpPerTuple returns an error if the source updates the same tuple with different operations. To
// save memory, it tracks only the tuples of relations that occur with more than one operation.
func (p *Plan) requireOneOpPerTuple(ctx context.Context) error {
	opsByRelation := map[string]int{}
	for kind := range p.counts {
		opsByRelation[kind.String()]++
	}
	if len(opsByRelation) == len(p.counts) {
		return nil
	}
	opByKey := map[uint64]Op{}
	for u, err := range p.reread(ctx).filter(func(u Update) bool { return opsByRelation[kindOf(u).String()] > 1 }) {
		if err != nil {
			return err
		}
		key := hash(u.Tuple.Key())
		if op, ok := opByKey[key]; ok && op != u.Op {
			return &BatchError{Batch: []Update{u}, Err: fmt.Errorf("tuple %q has updates with different operations; keep only one of them", u.Tuple.Key())}
		}
		opByKey[key] = u.Op
	}
	return nil
}

// order asks the server for the step of each kind of update, and collects the hazards.
func (p *Plan) order(ctx context.Context, s *survey) error {
	order, err := p.requestOrder(ctx, s.samples)
	if err != nil {
		return err
	}
	p.isFirst = order.IsTenantEmpty
	p.addHazard(SchemaChange, order.SchemaChanges)
	if p.isAtomic {
		return nil
	}

	p.steps = map[updateKind]int{}
	mayReplace := map[updateKind]bool{}
	var single []updateKind
	for i, ordered := range order.Updates {
		kind := kindOf(s.samples[i])
		p.steps[kind] = ordered.Step
		if ordered.RelationMayReplace {
			mayReplace[kind] = true
		}
		if ordered.IsSingle {
			single = append(single, kind)
		}
	}

	if err := p.findMoves(ctx, single); err != nil {
		return err
	}
	replaced, err := p.findReplacedConditions(ctx, s, mayReplace)
	if err != nil {
		return err
	}

	// A write that moves an object can both grant and revoke access.
	mixed := slices.AppendSeq(order.UnsafeRelations, maps.Keys(p.last))
	for _, deletions := range p.moves {
		mixed = append(mixed, kindOf(deletions[0]).String())
	}
	slices.Sort(mixed)
	p.addHazard(MixedRelations, slices.Compact(mixed))
	p.addHazard(ReplacedConditions, replaced)
	return nil
}

// reread iterates over the source again, without validating the updates. If they differ from the updates that
// NewPlan read, the sequence ends with ErrSourceChanged.
func (p *Plan) reread(ctx context.Context) Source {
	return func(yield func(Update, error) bool) {
		var seen fingerprint
		for u, err := range p.source {
			if err == nil {
				err = ctx.Err()
			}
			if !yield(u, err) || err != nil {
				return
			}
			seen = seen.extend(u)
		}
		if seen != p.fingerprint {
			yield(Update{}, ErrSourceChanged)
		}
	}
}

// usedSteps returns the steps that have updates, in ascending order.
func (p *Plan) usedSteps() []int {
	steps := slices.Collect(maps.Values(p.steps))
	if len(p.moves) > 0 {
		steps = append(steps, stepMixed)
	}
	if len(p.last) > 0 {
		steps = append(steps, stepLast)
	}
	slices.Sort(steps)
	return slices.Compact(steps)
}

// ordered returns the updates in the order in which they are written. It reads the source once for
// each step.
func (p *Plan) ordered(ctx context.Context) Source {
	switch {
	case p.isUnordered:
		return p.source.checked(ctx)
	case p.isAtomic:
		// NewPlan has already validated the updates and cached them in p.source.
		return p.source
	}
	return func(yield func(Update, error) bool) {
		for _, step := range p.usedSteps() {
			for u, err := range p.reread(ctx) {
				_, isPlanned := p.steps[kindOf(u)]
				if err == nil && !isPlanned {
					err = ErrSourceChanged
				}
				if err != nil {
					yield(Update{}, err)
					return
				}
				if !p.yieldInStep(u, step, yield) {
					return
				}
			}
		}
	}
}

// writeSchema writes Config.Schema, if there is one, and returns the result so far.
func (p *Plan) writeSchema(ctx context.Context) (Result, error) {
	if p.config.Schema == "" {
		return Result{}, nil
	}
	request := client.WriteSchemaRequest{Tenant: p.config.Tenant, Schema: p.config.Schema, IfUnchangedSince: p.config.SchemaUnchangedSince}
	request.Constraints = p.config.Constraints
	written, err := p.client.WriteSchema(ctx, request)
	if err != nil {
		return Result{}, &SchemaError{err}
	}
	return Result{WriteResult: client.WriteResult{ConsistencyToken: written.ConsistencyToken}, SchemaWarnings: written.Warnings}, nil
}
