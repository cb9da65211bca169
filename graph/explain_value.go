package graph

import (
	"context"
	"errors"
	"fmt"

	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// explainer holds the state for explaining one check. The walk supplies the value of each relation and
// permission. The explainer itself computes the values of their subexpressions, and verifies that these are
// consistent with the walk's value.
type explainer struct {
	w        *walk
	subjects []tuple.Subject
	// values caches the bounds of each decided atom, as an index into the slice below. Most atoms share its
	// first two elements, which stand for denied and allowed.
	values map[atom]int32
	known  []bounds
	// solved holds the bounds that the solver has computed for atoms in negative cycles.
	solved map[atom]bounds
	// These maps cache the results of evaluate, tupleSet and topEdges, respectively.
	parts map[part]bounds
	sets  map[tupleSetKey][]inspectedTuple
	tops  map[part]*topEdges
	// nearMisses holds the near-miss searches by program. They are created on first use.
	nearMisses map[int32]*reverseSearch

	// derived caches the results of derive. Path searches also record here the first certain derivation that
	// they find for each subexpression.
	derived map[part]*derivation
	// links interns paths, and pathSteps interns the steps for the tuples on those paths.
	links     map[linkKey]*link
	pathSteps map[tupleKey]*Step
	// work is the total work done by all path searches. marks counts the calls to buildsOn.
	work, marks int

	// scanned counts the tuples that have been looked at.
	scanned int
	// stepCount counts the steps that have been built.
	stepCount int
	// levels limits how many relations and permissions may enclose a step.
	levels int
	// sideLevels limits how deeply a branch is shown if it is irrelevant to the subjects. See isSideBranch.
	sideLevels int
	// isTruncated is set if the steps omit tuples or levels.
	isTruncated bool
	// inProgress holds the atoms that are being explained, and shown holds the atoms that have been
	// explained.
	inProgress map[atom]bool
	shown      map[atom]bool
	// isOverBudget is set once the explanation has exceeded its read limit or time.
	isOverBudget bool
	// isDeep is set if the check has exceeded the depth limit.
	isDeep bool
	// err is set when the explanation has failed.
	err error
}

// These are the indexes of the two shared elements of explainer.known.
const (
	knownDenied = iota
	knownAllowed
)

// part identifies a subexpression in the definition of an atom. A nil expression stands for the atom's stored
// tuples.
type part struct {
	atom
	expr schema.Expr
}

// bounds holds the lowest and highest possible values of an expression. The two are equal unless the
// expression depends on a negative cycle that the solver could not decide.
type bounds struct {
	low, high value
	// cycle identifies the error that describes the negative cycle. It is an index into walk.causes, plus
	// one.
	cycle int
}

func exactly(v value) bounds { return bounds{low: v, high: v} }

func (b bounds) or(c bounds) bounds {
	return bounds{or(b.low, c.low), or(b.high, c.high), max(b.cycle, c.cycle)}
}

func (b bounds) and(c bounds) bounds {
	return bounds{and(b.low, c.low), and(b.high, c.high), max(b.cycle, c.cycle)}
}

// not returns the bounds of the negation of b. Swapping the two bounds would be wrong, because negation
// leaves conditional and failed values unchanged. Instead, it negates every value in the range.
func (b bounds) not() bounds {
	out := bounds{not(b.low), not(b.low), b.cycle}
	for t := b.low.truth + 1; t <= b.high.truth; t++ {
		v := b.high
		v.truth = t
		v = not(v)
		if v.truth < out.low.truth {
			out.low = v
		} else if v.truth > out.high.truth {
			out.high = v
		}
	}
	return out
}

func (b bounds) isUndecided() bool { return b.low.truth != b.high.truth }
func (b bounds) isAllowed() bool   { return b.low.truth == allowed }
func (b bounds) isDenied() bool    { return b.high.truth == denied }
func (b bounds) isKnown() bool     { return b.low.truth != aborted && b.high.truth != aborted }

func newExplainer(ctx context.Context, g *Graph, v store.View, r *Resolved, subjects []tuple.Subject) *explainer {
	w := walks.Get().(*walk)
	w.begin(ctx, g, &v, r)
	w.reusesMemo = true
	w.narrowing.isExplaining = true
	w.limits.Reads = min(w.limits.Reads, g.thresholds.MaxExplained)
	w.schedulePause()

	return &explainer{
		w:          w,
		subjects:   subjects,
		values:     map[atom]int32{},
		known:      []bounds{knownDenied: exactly(value{truth: denied}), knownAllowed: exactly(value{truth: allowed})},
		solved:     map[atom]bounds{},
		parts:      map[part]bounds{},
		sets:       map[tupleSetKey][]inspectedTuple{},
		tops:       map[part]*topEdges{},
		inProgress: map[atom]bool{},
		shown:      map[atom]bool{},
		derived:    map[part]*derivation{},
		links:      map[linkKey]*link{},
		pathSteps:  map[tupleKey]*Step{},
	}
}

func (x *explainer) end() {
	x.w.narrowing.isExplaining = false
	x.w.end()
	walks.Put(x.w)
}

// reads returns the cost of the explanation so far. Path searches use cached tuples and make no reads of
// their own, so their work is converted to reads.
func (x *explainer) reads() int { return x.w.totalReads() + x.work/grantWork }

// isPartial reports whether a limit has been reached. If so, the explanation's values may legitimately differ
// from the check's.
func (x *explainer) isPartial() bool { return x.isOverBudget || x.isDeep || x.w.deep.truth == failed }

// canContinue reports whether the explanation may evaluate more. If the walk has exceeded a limit, the rest
// of the explanation is left out. Any other error of the walk fails the explanation.
func (x *explainer) canContinue() bool {
	if x.w.err != nil && !x.isOverBudget && x.err == nil {
		var limit *LimitError
		x.isOverBudget = errors.As(x.w.err, &limit)
		if !x.isOverBudget {
			x.err = x.w.err
		}
	}
	return x.err == nil && !x.isOverBudget
}

// decide returns the value of an atom. The depth is the atom's distance from the query's object.
func (x *explainer) decide(a atom, depth int) bounds {
	if i, known := x.values[a]; known {
		return x.known[i]
	}
	if !x.canContinue() {
		return exactly(value{truth: aborted})
	}

	w := x.w
	w.depth = depth
	b := exactly(w.call(a.program, a.object))
	if b.low.truth == aborted && w.cycle.truth == failed && w.err == nil {
		b = x.solve(a, depth)
		w.solver = nil
		w.cycle = value{}
		w.memo.reset()
	}

	if b.low.truth == aborted {
		// canContinue records why the walk has stopped.
		x.canContinue()
		return exactly(value{truth: aborted})
	}
	x.remember(a, b)
	return b
}

// remember caches the value of an atom. To save memory, all denied atoms share one entry, and so do all
// allowed atoms.
func (x *explainer) remember(a atom, b bounds) {
	switch {
	case b.isDenied():
		x.values[a] = knownDenied
	case b.isAllowed():
		x.values[a] = knownAllowed
	default:
		x.values[a] = int32(len(x.known))
		x.known = append(x.known, b)
	}
}

// solve uses the solver to evaluate an atom and everything that it depends on.
func (x *explainer) solve(a atom, depth int) bounds {
	w := x.w
	if b, solved := x.solved[a]; solved {
		return b
	}

	w.depth = depth
	if v := w.solve(a.program, a.object); v.truth == aborted {
		return exactly(v)
	}

	for i, e := range w.memo.entries {
		low, high := w.solver.lows[i], w.solver.highs[i]
		if low.truth == high.truth {
			low.missing |= high.missing
			low.limit = low.limit || high.limit
			high = low
		}
		key := atom{e.program, e.object}
		if _, solved := x.solved[key]; !solved {
			x.solved[key] = bounds{low: low, high: high, cycle: 1 + int(w.cycle.cause)}
		}
	}
	return x.solved[a]
}

// evaluate returns the value of an expression in a's definition.
func (x *explainer) evaluate(a atom, e schema.Expr, depth int) bounds {
	if ref, ok := e.(*schema.Ref); ok {
		return x.decide(x.resolveRef(a, ref), depth)
	}
	if b, known := x.parts[part{a, e}]; known {
		return b
	}
	b := x.combine(a, e, depth)
	if b.isKnown() {
		x.parts[part{a, e}] = b
	}
	return b
}

// combine computes the value of e from the values of its operands or tuples.
func (x *explainer) combine(a atom, e schema.Expr, depth int) bounds {
	out := exactly(value{truth: denied})
	switch e := e.(type) {
	case *schema.Nil:
		// The value stays denied.
	case *schema.Self:
		out = exactly(x.w.self(x.w.g.programs[a.program].typ, a.object))
	case *schema.Union:
		for _, c := range e.Children {
			out = out.or(x.evaluate(a, c, depth))
			if out.isAllowed() {
				break
			}
		}
	case *schema.Intersection:
		out = exactly(value{truth: allowed})
		for _, c := range e.Children {
			out = out.and(x.evaluate(a, c, depth))
			if out.isDenied() {
				break
			}
		}
	case *schema.Exclusion:
		out = x.evaluate(a, e.Base, depth)
		if !out.isDenied() {
			out = out.and(x.evaluate(a, e.Subtract, depth).not())
		}
	case *schema.Arrow:
		out = x.evaluateArrow(a, e, depth)
	default: // *schema.This or nil
		x.eachDirect(a, depth, x.possibleTuples, func(ed edge) { out = out.or(ed.bounds) })
	}

	if !x.canContinue() {
		return exactly(value{truth: aborted})
	}
	return out
}

// evaluateArrow returns the value of the arrow e, which is the union over its tuples. For .all() it is the
// intersection, or denied if there are no tuples.
func (x *explainer) evaluateArrow(a atom, e *schema.Arrow, depth int) bounds {
	if !e.All {
		out := exactly(value{truth: denied})
		x.eachArrow(a, e, depth, x.possibleTuples, func(ed edge) { out = out.or(ed.bounds) })
		return out
	}
	out := exactly(value{truth: allowed})
	hasTuples := false
	x.eachArrow(a, e, depth, x.allTuples, func(f edge) {
		out = out.and(f.bounds)
		hasTuples = true
	})
	if !hasTuples {
		out = exactly(value{truth: denied})
	}
	return out
}

// resolveRef returns the atom that e refers to. The reference must occur in the given atom's definition.
func (x *explainer) resolveRef(a atom, e *schema.Ref) atom {
	g := x.w.g
	return atom{g.types[g.programs[a.program].typ].relations[e.Name], a.object}
}

// confirm checks that the explanation agrees with the walk, and fails the explanation if it does not. It
// compares the walk's value for the atom with sum, which the explainer computed from the atom's
// subexpressions.
func (x *explainer) confirm(a atom, sum bounds) {
	b := x.known[x.values[a]]
	if same := b.low.truth == sum.low.truth && b.high.truth == sum.high.truth; !same && x.err == nil && !x.isPartial() {
		x.err = fmt.Errorf("%s is %v..%v, its parts are %v..%v", x.w.nameOf(a), b.low.truth, b.high.truth, sum.low.truth, sum.high.truth)
	}
}
