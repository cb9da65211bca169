package graph

import (
	"cmp"
	"slices"

	"github.com/pemba-authz/pemba/graph/predicate"
)

// A literal is a leaf of a formula. It states that the row has a tuple of a given shape through which the
// query's subjects have access.
type literal struct {
	// shape is an index into Graph.shapes. If it is -1, there is no tuple, and the target program is
	// evaluated on the row itself.
	shape int32
	// target is the program to evaluate on the object that the tuple points to. It is -1 if the tuple must
	// name one of the query's subjects directly.
	target int32
	// column is the column that mirrors these tuples. If it is nil, they are the row's own grants or bans,
	// which the database cannot see.
	column    *filterColumn
	isNegated bool
}

// A formula expresses a permission on one row as a Boolean formula in negation normal form. The row is
// allowed if and only if the formula is true. A positive literal is true if it evaluates to allowed, and a
// negated literal is true if it evaluates to denied. An operator without operands is a constant.
type formula struct {
	// op is opUnion, opIntersection, or opNil for a literal.
	op       opcode
	operands []*formula
	literal
	// needsOwn is true if the formula can hold only through tuples that have no column.
	needsOwn bool
	// needsGrant is true if the formula requires at least one positive literal to be true.
	needsGrant bool
}

// joinFormulas returns the intersection or the union of parts. It folds constants, and drops repeated literals.
func joinFormulas(isIntersection bool, parts ...*formula) *formula {
	f := &formula{op: opUnion, needsOwn: true, needsGrant: true}
	if isIntersection {
		f = &formula{op: opIntersection}
	}

	for _, part := range parts {
		switch {
		case part.op == f.op:
			f.operands = append(f.operands, part.operands...)
		case part.op != opNil && len(part.operands) == 0:
			// This constant decides the result: true in a union, or false in an intersection.
			return part
		default:
			f.operands = append(f.operands, part)
		}

		if isIntersection {
			f.needsOwn = f.needsOwn || part.needsOwn
			f.needsGrant = f.needsGrant || part.needsGrant
		} else {
			f.needsOwn = f.needsOwn && part.needsOwn
			f.needsGrant = f.needsGrant && part.needsGrant
		}
	}

	seen := map[literal]bool{}
	f.operands = slices.DeleteFunc(f.operands, func(operand *formula) bool {
		if operand.op != opNil {
			return false
		}
		isRepeated := seen[operand.literal]
		seen[operand.literal] = true
		return isRepeated
	})

	if len(f.operands) == 1 {
		return f.operands[0]
	}
	return f
}

func constantFormula(value bool) *formula { return joinFormulas(value) }

// maxFormulaDepth limits the nesting of formulas. This bounds the recursion depth for both formulas and
// predicates.
const maxFormulaDepth = 200

// A formulaExpander inlines the programs of one type into a formula. The formula is not valid for rows that
// the query names as a subject or as the object of a contextual tuple.
type formulaExpander struct {
	b *filterBuilder
	// isActive holds the programs that are being expanded, and depth is the current nesting depth of
	// rewrites.
	isActive map[int32]bool
	depth    int
	// hasBans is set if a negated literal has no column.
	hasBans bool
	// err is the first error. If it is set, the formula is invalid.
	err error
}

func (e *formulaExpander) program(p int32, isNegated bool) *formula {
	program := &e.b.g.programs[p]
	switch {
	case program.isCyclic:
		e.err = cmp.Or[error](e.err, expansionError(program.name+" can depend on its own negation"))
	case e.isActive[p]:
		// A recursive reference on the same object cannot allow any additional subject.
		return constantFormula(isNegated)
	}
	e.isActive[p] = true
	defer delete(e.isActive, p)
	return e.rewrite(program.body, isNegated)
}

func (e *formulaExpander) rewrite(i int32, isNegated bool) *formula {
	g := e.b.g
	r := e.b.g.rewrites[i]
	if e.err == nil {
		e.err = e.b.chargeFormulaSteps(r.size())
	}
	if e.err == nil && e.depth == maxFormulaDepth {
		e.err = errTooComplex
	}
	if e.err != nil || !e.b.reader.reaches(i) {
		return constantFormula(isNegated)
	}

	const formulaBytes = 80
	e.b.reader.memory.kept += r.size() * formulaBytes
	e.depth++
	defer func() { e.depth-- }()

	var parts []*formula
	switch r.op {
	case opCall:
		return e.program(r.from, isNegated)
	case opExclusion:
		return joinFormulas(!isNegated, e.rewrite(r.from, isNegated), e.rewrite(r.to, !isNegated))
	case opUnion, opIntersection:
		for _, k := range g.operandsOf(i) {
			parts = append(parts, e.rewrite(k, isNegated))
		}
	case opProbe, opMembers:
		for s := r.from; s < r.to; s++ {
			parts = append(parts, e.tuples(s, g.shapes[s].program, isNegated))
		}
	case opArrow, opAll:
		for _, h := range g.hops[r.from:r.to] {
			if r.op == opAll {
				e.requireSingle(e.b.columnOf(h.shape))
			}
			if h.target >= 0 {
				parts = append(parts, e.tuples(h.shape, h.target, isNegated))
			}
		}
	}
	return joinFormulas((r.op == opIntersection) != isNegated, parts...)
}

// requireSingle checks that .all() over column c can be treated as an ordinary arrow, and sets e.err if not.
// The two are equivalent if the relation is declared "single".
//
// A nil column is always accepted. An arrow over tuples without a column may allow too much, but the affected
// rows are checked individually anyway.
func (e *formulaExpander) requireSingle(c *filterColumn) {
	if c != nil && e.err == nil && !slices.Contains(e.b.single, predicate.RelationOf(c.name)) {
		e.err = expansionError(".all() cannot be expressed with the column " + c.name + ", because its relation is not single")
	}
}

// tuples returns the formula for the tuples of one shape.
func (e *formulaExpander) tuples(shape, target int32, isNegated bool) *formula {
	if target >= 0 && !e.b.reader.canGrant(target) {
		return constantFormula(isNegated)
	}
	l := literal{shape: shape, target: target, column: e.b.columnOf(shape), isNegated: isNegated}
	e.hasBans = e.hasBans || (l.isNegated && l.column == nil)
	return &formula{literal: l, needsOwn: !l.isNegated && l.column == nil, needsGrant: !l.isNegated}
}

// chargeFormulaSteps accounts for work on a formula, which can be exponential in the size of the schema.
func (b *filterBuilder) chargeFormulaSteps(n int) error {
	b.formulaSteps += n
	if b.formulaSteps > b.g.thresholds.MaxFilterSteps {
		return errTooComplex
	}
	b.chargeWork(n)
	return b.reader.err
}

// chargeWork accounts for n small steps that read no tuple, and regularly lets other queries run.
func (b *filterBuilder) chargeWork(n int) {
	b.unpausedWork += n
	if b.unpausedWork >= 4*pauseEvery {
		b.unpausedWork = 0
		b.reader.checkLimits()
	}
}
