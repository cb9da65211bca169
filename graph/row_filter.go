package graph

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/pemba-authz/pemba/graph/predicate"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// The row_filter*.go files build row filters by partial evaluation (Jones, Gomard and Sestoft, 1993). The schema,
// the subjects and most tuples are known, and only the row is unknown. Evaluating everything that is known
// leaves a residual predicate over the row's columns, which the application's database can run.
//
// For example, a table of documents has the column folder@folder, and the permission is
//
//	view = (viewer + folder->view) - banned
//
// ann can view the folders f1 and f2. She is a viewer of d1 in f1 and of d7 in f9, and is banned from d3 in
// f1. The viewer and banned tuples have no column, so we call them a row's own grants and bans.
//
//  1. Expand (row_filter_formula.go). Inline the permission into a formula with one literal for each shape:
//     (viewer OR folder->view) AND NOT banned.
//  2. Solve (row_filter_solve.go). Assume that the row has no tuples of its own, so that viewer and banned
//     are false. Replace folder->view with the list of folders that ann can view. The result is the base:
//     folder IN (f1, f2).
//  3. Find the suspects (row_filter_suspects.go). The assumption can be wrong only for rows whose own tuples
//     lead to ann. A list from the subject finds them: d1, d3 and d7.
//  4. Check the suspects (row_filter_exceptions.go). Compare the base with an ordinary check of each suspect.
//     The base is right about d1, wrongly matches d3, and misses d7.
//
// Only the differences are listed by ID:
//
//	id IN (d7) OR (id NOT IN (d3) AND folder IN (f1, f2))
//
// So the filter grows with ann's folders and exceptions, not with the number of documents that she can view.
// If the permission cannot be expressed with the columns, the base is false, and steps 3 and 4 produce a
// plain list of IDs. ROWFILTER.md describes the fallbacks and pitfalls.

// FilterOptions describes the database table that a row filter is for. Each row of the table is one object.
// See ROWFILTER.md.
type FilterOptions struct {
	// Columns names the kinds of tuples that the table also stores as columns, such as "folder@folder",
	// "viewer@team#member" or "private@user:*".
	Columns []string
	// Single holds the relations in which no object has more than one stored tuple.
	Single store.SingleRelations
	// Within, if not nil, restricts the filter to rows that have one of the given values in a column. The
	// column's relation must be listed in Single.
	Within *ColumnValues
	// Limit is the maximum number of values in the filter. It must be positive.
	Limit int
}

// ColumnValues is a list of values of one column.
type ColumnValues struct {
	Column string
	IDs    []string
}

// A RowFilter selects the rows on which the subjects have a permission.
type RowFilter struct {
	// Predicate is the condition to add to the SQL query. It has at most maxFilterHeight levels. Each
	// operator has at least two operands. Each test has at least one ID, except for "id in []", which means
	// that no row is accessible.
	Predicate predicate.Predicate
	// Fallback is the reason why the filter is a plain list of object IDs, or empty if it uses the columns.
	// It never quotes a tuple.
	Fallback string
	// Missing lists the caveat parameters that were needed to build the filter but were not supplied, sorted
	// by name. If any row's decision is conditional, Missing is not empty.
	Missing []string
}

// maxFilterHeight keeps a filter below the nesting limits of protobuf decoders and SQL parsers.
const maxFilterHeight = 32

// FilterSizeError means that a row filter has too many values.
type FilterSizeError struct {
	// Column is the column with the most values.
	Column string
	Limit  int
	// Fallback explains why the filter could not use the columns. It is empty if the only problem was the
	// number of values.
	Fallback string
	// WithinColumns suggests columns to restrict with FilterOptions.Within in order to shrink the filter.
	WithinColumns []string
	// hasTooManyIDs is true if the individually listed row IDs alone exceed the limit.
	hasTooManyIDs bool
}

func (e *FilterSizeError) Error() string {
	if e.Fallback != "" {
		return fmt.Sprintf("%s, and a plain list in the column %s would exceed the size limit of %d", e.Fallback, e.Column, e.Limit)
	}
	return fmt.Sprintf("the filter would exceed the size limit of %d, mainly because of the column %s", e.Limit, e.Column)
}

// An expansionError means that a permission cannot be expressed with the columns.
type expansionError string

func (e expansionError) Error() string { return string(e) }

const errTooComplex expansionError = "the permission is too complex to be expressed with columns"

// RowFilter returns a database predicate that matches exactly the rows whose objects Check allows. It assumes
// that each row's columns agree with its stored tuples. It ignores the pagination and prefix fields of q. All
// its reads count against Limits.List.
//
// RowFilter can return the same errors as ListObjects. It also fails if a row cannot be decided, and returns
// a *FilterSizeError if the filter is too large. Invalid options cause a *tuple.FieldError or a
// *schema.UnknownNameError. The cost is valid even after an error.
func (g *Graph) RowFilter(ctx context.Context, v store.View, q *ObjectsQuery, o FilterOptions) (RowFilter, Cost, error) {
	r, err := g.resolveObjects(ctx, v, q)
	if err != nil {
		return RowFilter{}, Cost{}, err
	}
	columns, err := g.resolveColumns(g.programs[r.Program].typ, &o)
	if err != nil {
		return RowFilter{}, Cost{}, err
	}

	b := &filterBuilder{list: list{r: r}, filterColumns: columns, limit: o.Limit}
	b.begin(ctx, g, v, nil, selection{})
	filter, err := b.build()
	a, aborted := b.end(&b.valueDecider, &b.rowDecider)
	cost := Cost{Steps: a.Steps, Reads: a.Reads}

	if tooLarge, ok := errors.AsType[*FilterSizeError](err); ok {
		// Report the size as the cause, even if the search for a smaller filter later reached another limit.
		tooLarge.WithinColumns = g.withinColumns(&columns, tooLarge.Column)
		aborted = nil
	}
	if err := cmp.Or(aborted, err); err != nil {
		return RowFilter{}, cost, fmt.Errorf("build row filter: %w", err)
	}

	if filter.Predicate.IsFalse() {
		filter.Predicate = predicate.Predicate{Op: predicate.In, Column: predicate.IDColumn}
	}
	return filter, cost, nil
}

// filterBuilder holds the state of one call of RowFilter.
type filterBuilder struct {
	// list accounts for all reads and memory. Once reader.err is set, every result of the builder is invalid.
	list
	filterColumns
	limit int

	// valueDecider checks the values of columns, and rowDecider checks rows.
	valueDecider, rowDecider decider
	// values caches the results of listValues.
	values map[literal]literalValues
	// missing lists the missing caveat parameters found while building the current plan, sorted by name.
	missing []string
	// formulaSteps counts toward MaxFilterSteps.
	formulaSteps int
	// unpausedWork is the amount of work charged since the builder last yielded.
	unpausedWork int
}

// A filterPlan is one way to build a filter. It consists of a base predicate over the columns, and a way to
// find the rows that the base may get wrong.
type filterPlan struct {
	base predicate.Predicate
	// suspects enumerates the rows that the base predicate may get wrong. It need not include rows that the
	// query itself names.
	suspects rowSource
	// hasBans is true if the base predicate may match rows that must be excluded.
	hasBans  bool
	fallback string
}

// build returns a filter that fits the size limit. It first tries to use all columns, then a plain list of
// IDs, and finally a subset of the columns.
func (b *filterBuilder) build() (RowFilter, error) {
	if b.within.IsFalse() {
		return RowFilter{Predicate: b.within}, nil
	}

	plan, cause := b.planWithColumns()
	if cause == nil {
		filter, err := b.complete(plan)
		if !isTooLarge(err) || plan.base.IsFalse() {
			// Either there is no size problem, or the fallback cannot help: with a false base, this attempt
			// was already a plain list of IDs.
			return filter, err
		}
		cause = err
	}
	if b.reader.hasEnded() {
		return RowFilter{}, b.reader.err
	}

	// Fall back to a plain list of IDs. This is worth trying even if a column value could not be decided,
	// because perhaps no row has that value. If one does, the plain list fails too.
	plain := &filterPlan{base: predicate.Constant(false), fallback: "a value of a column could not be decided"}
	if isTooLarge(cause) || errors.As(cause, new(expansionError)) {
		plain.fallback = cause.Error()
	}
	plain.suspects = b.suspectsOf(&formula{literal: literal{shape: -1, target: b.r.Program}})
	b.missing = nil
	filter, err := b.complete(plain)
	tooLarge, ok := errors.AsType[*FilterSizeError](err)
	if !ok {
		return filter, err
	}

	tooLarge.Fallback = plain.fallback
	if first, ok := errors.AsType[*FilterSizeError](cause); ok {
		if first.hasTooManyIDs {
			return RowFilter{}, first
		}
		tooLarge = first
	}

	if filter, ok := b.buildWithFewerColumns(); ok {
		return filter, nil
	}
	return RowFilter{}, tooLarge
}

func isTooLarge(err error) bool { return errors.As(err, new(*FilterSizeError)) }

// buildWithFewerColumns tries to shrink the filter by ignoring redundant columns. For example, a user who can
// read a whole project may also have been granted its root folder. The folder column then lists every folder.
// Without that column, the project's ID alone covers the same rows.
//
// It tries dropping each column in turn. If another column then makes the filter too large, it drops that
// column as well.
func (b *filterBuilder) buildWithFewerColumns() (_ RowFilter, ok bool) {
	all := b.columns
	kept := b.reader.memory.kept
	for _, dropped := range all {
		b.columns = slices.Clone(all)
		for dropped != nil && dropped.name != b.within.Column && len(b.columns) > 1 && !b.reader.hasEnded() {
			b.columns = slices.DeleteFunc(b.columns, func(c *filterColumn) bool { return c == dropped })
			b.reader.memory.kept = kept

			var filter RowFilter
			plan, err := b.planWithColumns()
			if err == nil {
				filter, err = b.complete(plan)
			}
			if err == nil {
				return filter, true
			}

			dropped = nil
			if tooLarge, ok := errors.AsType[*FilterSizeError](err); ok {
				dropped = b.columnNamed(tooLarge.Column)
			}
		}
	}
	return RowFilter{}, false
}

// planWithColumns expands the permission into a formula, and solves it under the assumption that a row has no
// tuples besides its columns.
func (b *filterBuilder) planWithColumns() (*filterPlan, error) {
	b.values = map[literal]literalValues{}
	b.missing = nil
	b.formulaSteps = 0

	e := formulaExpander{b: b, isActive: map[int32]bool{}}
	root := e.program(b.r.Program, false)
	if e.err != nil {
		return nil, e.err
	}

	// Give each list at most an eighth of the read limit, so that one expensive column cannot starve the
	// fallback.
	base, err := b.solve(root, b.single.Narrow(nil, b.within), max(b.r.limits.List/8, 1))
	if err != nil {
		return nil, err
	}

	// Leave room for three more levels, which the finished filter needs for the ID tests and
	// FilterOptions.Within.
	if _, height := base.Leaves(); height+3 > maxFilterHeight {
		return nil, errTooComplex
	}
	return &filterPlan{base: base, suspects: b.suspectsOf(root), hasBans: e.hasBans}, nil
}

// counts reports whether an ID with decision d belongs in a list of IDs. isBan tells whether that list
// revokes or grants access. A conditional decision must never give access, so it counts as a ban but not as a
// grant. As a side effect, counts records the missing parameters.
func (b *filterBuilder) counts(d Decision, missing []string, isBan bool) bool {
	if slices.ContainsFunc(missing, func(name string) bool { return !slices.Contains(b.missing, name) }) {
		b.missing = predicate.SortedSet(slices.Concat(b.missing, missing))
	}
	return d == Allowed || (d == Conditional && isBan)
}

// keep accounts for the memory of an ID, including its copies in predicates.
func (b *filterBuilder) keep(id string) {
	const overhead = 96
	b.reader.memory.kept += len(id) + overhead
	if !b.reader.hasEnded() {
		b.reader.err = b.reader.leaseMemory()
	}
}

// runList runs a list of objects, and adds the list's cost to the filter's cost.
func (b *filterBuilder) runList(r Resolved, s selection, yield func(Listed) bool) error {
	a, err := b.g.listObjects(b.ctx, b.view, r, s, yield)
	b.steps += a.Steps
	b.reader.chargeReads(a.Reads)
	return err
}

// findObject returns the object ID for a column value, or 0 if neither the store nor the query knows the
// object.
func (b *filterBuilder) findObject(c *filterColumn, id string) store.ObjectID {
	typ := &b.g.types[b.g.shapes[c.shape].typ]
	if n := b.r.locals.find(tuple.Object{Type: typ.name, ID: id}); n != 0 {
		return n
	}
	return b.view.FindObject(typ.sym, id)
}
