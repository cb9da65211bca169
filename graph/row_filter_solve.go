package graph

import (
	"cmp"
	"errors"
	"math"
	"slices"

	"github.com/pemba-authz/pemba/graph/predicate"
	"github.com/pemba-authz/pemba/tuple"
)

// literalValues is a cached result of listValues.
type literalValues struct {
	// ids is sorted. It is valid if err is nil.
	ids []string
	err error
	// effort is the highest read budget for which this result is valid. A call with a larger budget must list
	// the values again.
	effort int
}

// solve converts f to a predicate over the columns. It assumes that a row's values lie in the known domains,
// and that the row has no grants or bans outside its columns. Each list that solve runs is limited to the
// given number of reads. After an error, the builder remains usable unless reader.err is set.
func (b *filterBuilder) solve(f *formula, known predicate.Domains, effort int) (predicate.Predicate, error) {
	switch err := b.chargeFormulaSteps(1); {
	case err != nil:
		return predicate.Predicate{}, err
	case f.needsOwn:
		return predicate.Constant(false), nil
	case f.op == opNil:
		return b.solveLiteral(f.literal, known, effort)
	case f.op == opIntersection:
		return b.solveIntersection(f.operands, known, effort)
	}

	union := predicate.Constant(false)
	var failure error
	for _, operand := range f.operands {
		p, err := b.solve(operand, known, effort)
		if err == nil && p.IsTrue() {
			// One operand is true for all rows, so the union is too. For example, if the filter is restricted
			// to one organization, its admin needs no list of folders.
			return p, nil
		}

		if err == nil && failure == nil {
			union = predicate.Join(predicate.Or, union, p)
			err = b.requireCapacity(union)
		}
		failure = cmp.Or(failure, err)
		if failure != nil {
			// An operand has failed, so the union can now succeed only if another operand is true for all
			// rows. Finding that out needs only checks, so stop running lists.
			effort = 0
		}
	}
	return union, failure
}

// solveIntersection solves the operands of an intersection with a growing read budget, so that the cheapest
// operand finishes first regardless of order. Each result narrows the values that the other operands must
// consider. For example, a feature that all customers have is checked only on the subject's few projects,
// instead of being listed in full.
func (b *filterBuilder) solveIntersection(pending []*formula, known predicate.Domains, maxEffort int) (predicate.Predicate, error) {
	result := predicate.Constant(true)
	pending = slices.Clone(pending)
	for effort := min(b.g.thresholds.FirstFilterEffort, maxEffort); len(pending) > 0; {
		// Solve purely negative operands last, because they do not narrow the possible values.
		round := slices.DeleteFunc(slices.Clone(pending), func(f *formula) bool { return !f.needsGrant })
		if len(round) == 0 {
			round = append(round, pending[0])
		}
		if len(round) == 1 {
			effort = maxEffort
		}

		before := len(pending)
		var failure error
		for _, f := range round {
			p, err := b.solve(f, known, effort)
			if err != nil {
				failure = cmp.Or(failure, err)
				continue
			}

			result = b.single.Conjoin(result, p)
			if err := b.requireCapacity(result); err != nil || result.IsFalse() {
				return result, err
			}
			known = b.single.Narrow(known, result)
			pending = slices.DeleteFunc(pending, func(other *formula) bool { return other == f })
		}

		// If the round has solved no operand, try again with a larger budget.
		if len(pending) == before {
			if effort == maxEffort {
				return predicate.Predicate{}, failure
			}
			effort = min(4*effort, maxEffort)
		}
	}
	return result, nil
}

// maxValues returns the size limit for an intermediate predicate. It may exceed the filter's limit, because
// an intersection can still shrink the predicate.
func (b *filterBuilder) maxValues() int { return max(b.limit, b.g.thresholds.MinFilterCapacity) }

// requireCapacity accounts for the work of building an intermediate result, and fails if it has too many values.
func (b *filterBuilder) requireCapacity(p predicate.Predicate) error {
	size := p.Size()
	b.chargeWork(size)
	if size > b.maxValues() {
		return &FilterSizeError{Column: p.LargestColumn(), Limit: b.limit}
	}
	return nil
}

func (b *filterBuilder) solveLiteral(l literal, known predicate.Domains, effort int) (predicate.Predicate, error) {
	if l.column == nil {
		return predicate.Constant(l.isNegated), nil
	}

	var ids []string
	var err error
	switch columns, isKnown := known[predicate.RelationOf(l.column.name)]; {
	case l.target < 0:
		ids = b.subjectValues(&b.g.shapes[l.shape])
	case isKnown:
		// The possible values are known, so we could check each one. Try a short list first, because it is
		// often cheaper. For example, most subjects are not banned anywhere.
		possible := columns[l.column.name]
		ids, err = b.listValues(l, 2*(len(possible)-1))
		if err != nil {
			ids, err = b.checkValues(l, possible)
		}
	default:
		ids, err = b.listValues(l, effort)
	}
	if err != nil {
		return predicate.Predicate{}, err
	}

	op := predicate.In
	if l.isNegated {
		op = predicate.NotIn
	}
	b.chargeWork(len(ids))
	return known.Simplify(predicate.Leaf(op, l.column.name, ids)), nil
}

// subjectValues returns the column values that match the subjects directly: their IDs, or "*" for a wildcard
// shape. sh must not be a userset shape.
func (b *filterBuilder) subjectValues(sh *shape) (ids []string) {
	for _, s := range b.r.Subjects() {
		if s.Program >= 0 || s.Type != sh.typ {
			continue
		}
		if sh.form == wildcard {
			return []string{tuple.Wildcard}
		}
		ids = append(ids, b.reader.object(s.ID).ID)
	}
	return predicate.SortedSet(ids)
}

// listValues lists the column values that give the subjects access through the literal l. It fails if it
// needs more than the given number of reads.
func (b *filterBuilder) listValues(l literal, effort int) ([]string, error) {
	if cached, ok := b.values[l]; ok && effort <= cached.effort {
		return cached.ids, cached.err
	}
	tooExpensive := expansionError("listing the values of the column " + l.column.name + " takes too many reads")
	if effort <= 0 {
		return nil, tooExpensive
	}

	r := b.r
	r.Program = l.target
	r.limits.List = effort
	r.limits.Depth-- // A value is one step away from its row.

	found := literalValues{effort: math.MaxInt}
	keptBefore := b.reader.memory.kept
	err := b.runList(r, selection{maxEstimateReads: effort}, func(value Listed) bool {
		found.err = value.Err
		if found.err == nil && b.counts(value.Decision, value.Missing, l.isNegated) {
			found.ids = append(found.ids, value.ID)
			b.keep(value.ID)
		}
		if len(found.ids) > b.maxValues() {
			found.err = &FilterSizeError{Column: l.column.name, Limit: b.limit}
		}
		return found.err == nil && !b.reader.hasEnded()
	})

	if limit, ok := errors.AsType[*LimitError](err); ok && limit.Limit == LimitReads {
		found.err = tooExpensive
		found.effort = effort
	} else {
		b.reader.err = cmp.Or(b.reader.err, err)
	}
	found.err = cmp.Or(b.reader.err, found.err)
	if found.err != nil {
		found.ids = nil
		b.reader.memory.kept = keptBefore
	}

	slices.Sort(found.ids)
	b.values[l] = found
	return found.ids, found.err
}

// checkValues is like listValues, but checks each of the possible values instead of running a list.
func (b *filterBuilder) checkValues(l literal, possible []string) (ids []string, _ error) {
	for _, id := range possible {
		if !b.reader.chargeRead() {
			break
		}
		n := b.findObject(l.column, id)
		if n == 0 {
			continue
		}
		a, err := b.decide(&b.valueDecider, l.target, n, 1)
		if err != nil {
			return nil, err
		}
		if b.counts(a.Decision, a.Missing, l.isNegated) {
			ids = append(ids, id)
		}
	}
	return ids, b.reader.err
}
