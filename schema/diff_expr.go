package schema

import (
	"fmt"
	"slices"
)

// These limits bound the work of comparing two expressions. Beyond them, the comparison gives up and reports
// that access may change in either direction.
const (
	// maxFormParts limits the parts of an expression after permissions are inlined.
	maxFormParts = 20_000
	// maxFormSteps is the base limit on the steps in one proof. isSubset raises it for larger expressions.
	maxFormSteps = 20_000
	// maxFormInline limits the nesting depth of inlined permissions.
	maxFormInline = 20
)

// A direction describes how access can change. It is a bit set that can contain wider, narrower or both.
type direction uint8

const (
	wider    direction = 1
	narrower direction = 2
	either             = wider | narrower
)

// flip reverses the direction. For example, widening the right side of an exclusion narrows the result.
func (d direction) flip() direction { return d<<1&narrower | d>>1 }

// signed returns d, reversed if the dependency is negative (on the right side of an exclusion).
func (d direction) signed(negative bool) direction {
	if negative {
		return d.flip()
	}
	return d
}

type formKind uint8

const (
	formNil formKind = iota
	formAtom
	formUnion
	formIntersection
	formExclusion
)

// A formNode is an expression in normal form. In normal form, unions and intersections are flattened,
// sorted and free of duplicates, and nil is removed wherever possible.
type formNode struct {
	kind formKind
	// children holds the operands, as indexes into forms.nodes. An exclusion has two: the base and the
	// subtracted operand.
	children []int
	// arrow is "tupleset->target" if the node is an arrow. isAll is true if the arrow is written with .all().
	arrow string
	isAll bool
}

// contains reports whether a union or an intersection contains part.
func (n *formNode) contains(part int) bool {
	_, found := slices.BinarySearch(n.children, part)
	return found
}

// A claim states that one form is a subset of another. Its fields are the arguments of forms.isSubset.
type claim struct {
	a, b  int
	exact bool
}

// forms stores expressions in normal form and identifies each by a number. Expressions that differ
// only in order, duplicates and parentheses get the same number.
type forms struct {
	nodes []formNode
	byKey map[string]int
	// proven caches the results of prove during one comparison.
	proven map[claim]bool
	steps  int // remaining steps of the current comparison

	// isAcyclic reports whether an arrow is non-recursive, meaning that it never leads back to the member
	// being compared. If the function is nil, every arrow is assumed to be recursive.
	isAcyclic func(arrow string) bool
}

func newForms() *forms { return &forms{byKey: map[string]int{}} }

// intern returns the number of the form with the given key, and adds n under that key if it is new.
func (f *forms) intern(key string, n formNode) int {
	i, known := f.byKey[key]
	if !known {
		i = len(f.nodes)
		f.nodes = append(f.nodes, n)
		f.byKey[key] = i
	}
	return i
}

func (f *forms) empty() int { return f.intern("nil", formNode{kind: formNil}) }

// group returns the form of a union or an intersection.
func (f *forms) group(kind formKind, children []int) int {
	var flat []int
	for _, k := range children {
		n := f.nodes[k]
		switch {
		case n.kind == kind:
			flat = append(flat, n.children...)
		case n.kind != formNil:
			flat = append(flat, k)
		case kind == formIntersection:
			return k
		}
	}
	slices.Sort(flat)
	flat = slices.Compact(flat)
	switch len(flat) {
	case 0:
		return f.empty()
	case 1:
		return flat[0]
	}
	return f.intern(fmt.Sprint(kind, flat), formNode{kind: kind, children: flat})
}

// exclusion returns the form of "base - minus".
func (f *forms) exclusion(base, minus int) int {
	if f.nodes[base].kind == formNil || f.nodes[minus].kind == formNil {
		return base
	}
	children := []int{base, minus}
	return f.intern(fmt.Sprint(formExclusion, children), formNode{kind: formExclusion, children: children})
}

// compare returns the direction in which access changes from the old expression to the new one. It assumes
// that the operands keep their values. It also reports whether both expressions allow and deny the same
// subjects. Even then, conditional results and errors can differ.
func (f *forms) compare(old, new int) (d direction, same bool) {
	if old == new || (f.isSubset(old, new, true) && f.isSubset(new, old, true)) {
		return 0, true
	}
	up, down := f.isSubset(old, new, false), f.isSubset(new, old, false)
	switch {
	case up && !down:
		return wider, false
	case down && !up:
		return narrower, false
	}
	return either, up && down
}

// isSubset reports whether the first form implies the second, for all values of their operands. A true result
// is a proof. A false result may only mean that no proof was found.
//
// In exact mode, the proof must also preserve the order between "conditional" and "failed". Exclusions do not
// preserve that order.
func (f *forms) isSubset(a, b int, exact bool) bool {
	f.steps = maxFormSteps + 10*len(f.nodes)
	f.proven = map[claim]bool{}
	return f.prove(a, b, exact)
}

// prove is the recursive step of isSubset. It caches results and enforces the limit on steps.
func (f *forms) prove(a, b int, exact bool) bool {
	key := claim{a: a, b: b, exact: exact}
	if known, done := f.proven[key]; done {
		return known
	}
	f.steps--
	if f.steps < 0 {
		return false
	}
	f.proven[key] = f.rules(a, b, exact)
	return f.proven[key]
}

// rules tries to prove that the first form is a subset of the second, by applying inference rules to their
// operands.
//
// A union on the left or an intersection on the right is split first. That loses nothing, because the claim
// is true if and only if it holds for every operand. The remaining rules look for a single operand that is
// sufficient.
func (f *forms) rules(a, b int, exact bool) bool {
	x, y := &f.nodes[a], &f.nodes[b]
	switch {
	case a == b || x.kind == formNil || (x.kind == formIntersection && x.contains(b)) || (y.kind == formUnion && y.contains(a)):
		return true
	case x.kind == formUnion:
		return !slices.ContainsFunc(x.children, func(k int) bool { return !f.prove(k, b, exact) })
	case y.kind == formIntersection:
		return !slices.ContainsFunc(y.children, func(k int) bool { return !f.prove(a, k, exact) })
	case y.kind == formExclusion:
		return f.prove(a, y.children[0], exact) && f.disjoint(a, y.children[1], exact)
	case x.arrow != "" && x.arrow == y.arrow:
		// An .all() arrow requires at least one object, so it implies the corresponding "->" arrow. That is
		// not true for recursive arrows, where .all() may have no defined result.
		return x.isAll && f.isAcyclic != nil && f.isAcyclic(x.arrow)
	case x.kind == formIntersection && slices.ContainsFunc(x.children, func(k int) bool { return f.prove(k, b, exact) }):
		return true
	case x.kind == formExclusion && f.prove(x.children[0], b, exact):
		return true
	}
	return y.kind == formUnion && slices.ContainsFunc(y.children, func(k int) bool { return f.prove(a, k, exact) })
}

// disjoint reports whether two forms are provably disjoint, so that no subject is granted by both.
func (f *forms) disjoint(a, b int, exact bool) bool {
	f.steps--
	if f.steps < 0 {
		return false
	}
	x, y := f.nodes[a], f.nodes[b]
	isDisjoint := func(k int) bool { return f.disjoint(k, b, exact) }
	switch {
	case x.kind == formNil:
		return true
	case x.kind == formUnion:
		return !slices.ContainsFunc(x.children, func(k int) bool { return !isDisjoint(k) })
	case x.kind == formIntersection && slices.ContainsFunc(x.children, isDisjoint):
		return true
	case x.kind == formExclusion && (b == x.children[1] || (!exact && f.prove(b, x.children[1], false)) || isDisjoint(x.children[0])):
		return true
	}
	return !exact && y.kind == formUnion &&
		!slices.ContainsFunc(y.children, func(k int) bool { return !f.disjoint(a, k, exact) })
}

// A formBuilder converts the members of one definition to normal form. It inlines permissions that exist in
// only one schema, so that extracting a subexpression into a new permission does not count as a change.
type formBuilder struct {
	*forms
	typ    string
	arrows *arrowInliner
	// These maps hold the definition's members in the schema being converted and in the other schema,
	// respectively.
	relations, other map[string]*Relation
	// inlining is the stack of permissions that are being inlined.
	inlining []string
	// parts is the size of the current expression so far. The limit is maxFormParts.
	parts int
}

// body converts r's expression to normal form, and returns the form's number.
func (f *formBuilder) body(r *Relation) int {
	f.parts = 0
	return f.expr(r.Expr())
}

func (f *formBuilder) expr(e Expr) int {
	f.parts++
	switch e := e.(type) {
	case *Ref:
		if r := f.inlined(e); r != nil {
			f.inlining = append(f.inlining, e.Name)
			defer func() { f.inlining = f.inlining[:len(f.inlining)-1] }()
			return f.expr(r.Rewrite)
		}
		return f.intern("ref "+e.Name, formNode{kind: formAtom})
	case *Arrow:
		var arrows []int
		for _, a := range f.arrows.inline(f.typ, e) {
			key := a.Tupleset + "->" + a.Target
			arrows = append(arrows, f.intern(fmt.Sprint("arrow ", key, a.All), formNode{kind: formAtom, arrow: key, isAll: a.All}))
		}
		return f.group(formUnion, arrows)
	case *Self:
		return f.intern("self", formNode{kind: formAtom})
	case *This:
		return f.intern("this", formNode{kind: formAtom})
	case *Union:
		return f.group(formUnion, f.exprs(e.Children))
	case *Intersection:
		return f.group(formIntersection, f.exprs(e.Children))
	case *Exclusion:
		return f.exclusion(f.expr(e.Base), f.expr(e.Subtract))
	case *Nil:
		return f.empty()
	}
	panic(unhandled(e))
}

func (f *formBuilder) exprs(children []Expr) []int {
	var out []int
	for _, c := range children {
		out = append(out, f.expr(c))
	}
	return out
}

// inlined returns the permission that replaces e, or nil if e is not inlined.
func (f *formBuilder) inlined(e *Ref) *Relation {
	r := f.relations[e.Name]
	if f.other[e.Name] != nil || r == nil || !r.IsPermission() || slices.Contains(f.inlining, e.Name) ||
		len(f.inlining) >= maxFormInline || f.parts > maxFormParts {
		return nil
	}
	return r
}

// leaves calls the visit function for each operand of r. It inlines permissions in the same way as the body
// method. An operand is negative if it is subtracted an odd number of times.
func (f *formBuilder) leaves(r *Relation, visit func(e Expr, negative bool)) {
	var walk func(e Expr, negative bool)
	walk = func(e Expr, negative bool) {
		f.parts++
		switch e := e.(type) {
		case *Ref:
			if inlined := f.inlined(e); inlined != nil {
				f.inlining = append(f.inlining, e.Name)
				walk(inlined.Rewrite, negative)
				f.inlining = f.inlining[:len(f.inlining)-1]
				return
			}
			visit(e, negative)
		case *Arrow:
			for _, a := range f.arrows.inline(f.typ, e) {
				visit(a, negative)
			}
		case *Exclusion:
			walk(e.Base, negative)
			walk(e.Subtract, !negative)
		default:
			children := Children(e)
			for _, c := range children {
				walk(c, negative)
			}
			if children == nil {
				visit(e, negative)
			}
		}
	}

	// Reset the count, so that inlining stops at the same point as it does in f.body.
	f.parts = 0
	walk(r.Expr(), false)
}
