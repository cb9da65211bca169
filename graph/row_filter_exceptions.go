package graph

import (
	"cmp"
	"slices"

	"github.com/pemba-authz/pemba/graph/predicate"
	"github.com/pemba-authz/pemba/store"
)

// rowExceptions collects the rows for which a plan's base predicate disagrees with Check.
type rowExceptions struct {
	b    *filterBuilder
	plan *filterPlan
	// These are the IDs of the rows that the base wrongly omits and wrongly matches, respectively.
	granted, banned []string
	// size is len(granted) + len(banned).
	size int
	err  error
}

// complete turns a plan into a filter. It checks the rows that the base may get wrong, and lists the
// exceptions by ID. The resulting predicate is
//
//	within AND (granted OR (NOT banned AND base))
func (b *filterBuilder) complete(plan *filterPlan) (RowFilter, error) {
	// The exceptions of a failed attempt are discarded, so restore the memory count on return.
	defer func(bytes int) { b.reader.memory.kept = bytes }(b.reader.memory.kept)

	x := rowExceptions{b: b, plan: plan}
	b.listed.reset()
	x.visitNamedRows()
	if x.canContinue() {
		b.eachRow(plan.suspects, x.visit)
	}
	if err := cmp.Or(b.reader.err, x.err); err != nil {
		return RowFilter{}, err
	}

	p := b.single.Conjoin(b.within, predicate.Join(predicate.Or,
		predicate.Leaf(predicate.In, predicate.IDColumn, predicate.SortedSet(x.granted)),
		predicate.Join(predicate.And, predicate.Leaf(predicate.NotIn, predicate.IDColumn, predicate.SortedSet(x.banned)), plan.base),
	))
	if x.size > b.limit || p.Size() > b.limit {
		return RowFilter{}, &FilterSizeError{Column: p.LargestColumn(), Limit: b.limit, hasTooManyIDs: x.size > b.limit}
	}
	return RowFilter{Predicate: p, Fallback: plan.fallback, Missing: b.missing}, nil
}

func (x *rowExceptions) canContinue() bool {
	return x.err == nil && x.size <= x.b.limit && !x.b.reader.hasEnded()
}

// visitNamedRows handles the rows that are subjects of the query or objects of its contextual tuples. The
// formula is not valid for those rows.
func (x *rowExceptions) visitNamedRows() {
	b := x.b
	var named []store.ObjectID
	for _, s := range b.r.Subjects() {
		named = append(named, s.ID)
	}
	if b.r.contextual != nil {
		for _, key := range b.r.contextual.order {
			named = append(named, key.object)
		}
	}

	typ := b.g.types[b.g.programs[b.r.Program].typ].name
	for _, n := range named {
		if !x.canContinue() || b.reader.object(n).Type != typ || !b.listed.add(n) {
			continue
		}

		isContextual := func(c *filterColumn) bool {
			return b.r.contextual != nil && len(b.r.contextual.tupleSet(n, b.g.shapes[c.shape].id)) > 0
		}
		// If a contextual tuple affects one of the row's columns, we cannot know what the table holds for it.
		// List the row by ID.
		isUnknown := slices.ContainsFunc(b.columns, isContextual) && !x.plan.base.IsFalse()
		matches := b.matchesRow(x.plan.base, n)
		x.check(n, isUnknown || !matches, isUnknown || matches)
	}
}

// visit checks a row that the base may get wrong, and reports whether to continue.
func (x *rowExceptions) visit(object store.ObjectID) bool {
	if b := x.b; b.listed.add(object) && b.matchesRow(b.within, object) {
		matches := b.matchesRow(x.plan.base, object)
		x.check(object, !matches, matches && x.plan.hasBans)
	}
	return x.canContinue()
}

// check checks the row and records it as an exception if necessary. If mayGrant is true, an allowed row is
// added to x.granted. If mayBan is true, any other row is added to x.banned.
func (x *rowExceptions) check(object store.ObjectID, mayGrant, mayBan bool) {
	if !mayGrant && !mayBan {
		return
	}
	b := x.b
	a, err := b.decide(&b.rowDecider, b.r.Program, object, 0)
	switch isAllowed := b.counts(a.Decision, a.Missing, false); {
	case err != nil:
		x.err = err
	case isAllowed && mayGrant:
		x.granted = append(x.granted, x.keep(b.reader.object(object).ID))
	case !isAllowed && mayBan:
		x.banned = append(x.banned, x.keep(b.reader.object(object).ID))
	}
}

func (x *rowExceptions) keep(id string) string {
	x.size++
	x.b.keep(id)
	return id
}

// matchesRow reports whether the object satisfies p, judging by its stored tuples. The predicate must not test
// predicate.IDColumn.
func (b *filterBuilder) matchesRow(p predicate.Predicate, object store.ObjectID) bool {
	return p.Evaluate(func(leaf predicate.Predicate) bool {
		return b.hasValue(object, b.columnNamed(leaf.Column), leaf.IDs) == (leaf.Op == predicate.In)
	})
}

// hasValue reports whether the object has one of the given IDs in column c, judging by its visible stored
// tuples. The IDs must be sorted.
func (b *filterBuilder) hasValue(object store.ObjectID, c *filterColumn, ids []string) bool {
	w := b.reader
	sh := &b.g.shapes[c.shape]
	if isLocal(object) || !b.view.MayHave(object, sh.id) {
		return false
	}
	for tuples := b.view.Forward(object, sh.id); w.step(&tuples) && w.chargeRead(); {
		version := tuples.Version()
		if _, isVisible := w.evalTuple(sh, &version); !isVisible {
			continue
		}
		_, id := b.view.ObjectName(version.Subject)
		if _, isListed := slices.BinarySearch(ids, id); isListed {
			return true
		}
	}
	return false
}
