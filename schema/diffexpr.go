package schema

import (
	"fmt"
	"slices"
)

// Limits on comparing two expressions. Beyond them, the comparison claims nothing.
const (
	maxFormParts  = 20_000 // parts of an expression after inlining permissions
	maxFormSteps  = 20_000 // steps per comparison; each part adds some
	maxFormInline = 20     // nesting depth of inlined permissions
)

// direction is a set of two bits: answers can become wider, narrower, or both.
type direction uint8

const (
	wider    direction = 1
	narrower direction = 2
	either             = wider | narrower
)

// flip returns the direction on the right side of an exclusion.
func (d direction) flip() direction { return d<<1&narrower | d>>1 }

// signed flips d if negative, for changes on the right side of an exclusion.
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

// formNode is an expression in normal form: unions and intersections are flat,
// sorted and without duplicates, and nil is eliminated where possible.
type formNode struct {
	kind     formKind
	children []int  // base and minus of an exclusion
	arrow    string // for an arrow: its text without .all()
	all      bool
}

// has reports whether a union or an intersection contains part.
func (n *formNode) has(part int) bool {
	_, found := slices.BinarySearch(n.children, part)
	return found
}

// forms stores expressions in normal form by number. Equal forms have equal numbers,
// so expressions that differ only in order, duplicates and parentheses are equal.
type forms struct {
	nodes  []formNode
	byKey  map[string]int
	proven map[[3]int]bool
	steps  int // remaining steps of the current comparison

	// isAcyclic reports whether no target of an arrow depends on the member that is
	// compared; nil = unknown for all arrows.
	isAcyclic func(arrow string) bool
}

func newForms() *forms { return &forms{byKey: map[string]int{}} }

func (f *forms) intern(key string, n formNode) int {
	i, known := f.byKey[key]
	if !known {
		i = len(f.nodes)
		f.nodes = append(f.nodes, n)
		f.byKey[key] = i
	}
	return i
}

func (f *forms) none() int { return f.intern("nil", formNode{kind: formNil}) }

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
		return f.none()
	case 1:
		return flat[0]
	}
	return f.intern(fmt.Sprint(kind, flat), formNode{kind: kind, children: flat})
}

func (f *forms) exclusion(base, minus int) int {
	if f.nodes[base].kind == formNil || f.nodes[minus].kind == formNil {
		return base
	}
	children := []int{base, minus}
	return f.intern(fmt.Sprint(formExclusion, children), formNode{kind: formExclusion, children: children})
}

// compare returns how answers change from old to new, two forms of one permission,
// if their operands do not change. same is true if both allow and deny the same
// subjects, and only conditional results and errors can differ.
func (f *forms) compare(old, new int) (d direction, same bool) {
	if old == new || f.isSubset(old, new, true) && f.isSubset(new, old, true) {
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

// isSubset reports whether every subject that a grants is also granted by b, for all
// values of the operands. It is sound but incomplete. If exact, the order also holds
// for "conditional" and "failed", which exclusions do not preserve.
func (f *forms) isSubset(a, b int, exact bool) bool {
	f.steps, f.proven = maxFormSteps+10*len(f.nodes), map[[3]int]bool{}
	return f.prove(a, b, exact)
}

func (f *forms) prove(a, b int, exact bool) bool {
	key := [3]int{a, b, 0}
	if exact {
		key[2] = 1
	}
	if known, done := f.proven[key]; done {
		return known
	}
	if f.steps--; f.steps < 0 {
		return false
	}
	f.proven[key] = f.rules(a, b, exact)
	return f.proven[key]
}

// rules decomposes a and b. It is lossless to require the claim for every part of a
// union on the left and of an intersection on the right. After that, a single part
// must suffice.
func (f *forms) rules(a, b int, exact bool) bool {
	x, y := &f.nodes[a], &f.nodes[b]
	switch {
	case a == b || x.kind == formNil || x.kind == formIntersection && x.has(b) || y.kind == formUnion && y.has(a):
		return true
	case x.kind == formUnion:
		return !slices.ContainsFunc(x.children, func(k int) bool { return !f.prove(k, b, exact) })
	case y.kind == formIntersection:
		return !slices.ContainsFunc(y.children, func(k int) bool { return !f.prove(a, k, exact) })
	case y.kind == formExclusion:
		return f.prove(a, y.children[0], exact) && f.disjoint(a, y.children[1], exact)
	case x.arrow != "" && x.arrow == y.arrow:
		// "All, and at least one" implies "any". With recursion, "->" has a least
		// fixpoint but .all() may have no answer.
		return x.all && f.isAcyclic != nil && f.isAcyclic(x.arrow)
	case x.kind == formIntersection && slices.ContainsFunc(x.children, func(k int) bool { return f.prove(k, b, exact) }):
		return true
	case x.kind == formExclusion && f.prove(x.children[0], b, exact):
		return true
	}
	return y.kind == formUnion && slices.ContainsFunc(y.children, func(k int) bool { return f.prove(a, k, exact) })
}

// disjoint reports whether a and m grant no common subject.
func (f *forms) disjoint(a, m int, exact bool) bool {
	if f.steps--; f.steps < 0 {
		return false
	}
	x, y := f.nodes[a], f.nodes[m]
	some := func(k int) bool { return f.disjoint(k, m, exact) }
	switch {
	case x.kind == formNil:
		return true
	case x.kind == formUnion:
		return !slices.ContainsFunc(x.children, func(k int) bool { return !some(k) })
	case x.kind == formIntersection && slices.ContainsFunc(x.children, some):
		return true
	case x.kind == formExclusion && (m == x.children[1] || !exact && f.prove(m, x.children[1], false) || some(x.children[0])):
		return true
	}
	return !exact && y.kind == formUnion &&
		!slices.ContainsFunc(y.children, func(k int) bool { return !f.disjoint(a, k, exact) })
}

// formBuilder converts the members of one definition on one side to forms. It inlines
// permissions that the other side does not have, so that giving a name to a part of
// an expression is not a change.
type formBuilder struct {
	*forms
	own, other map[string]*Relation
	inlining   []string
	parts      int
}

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
		key := e.Tupleset + "->" + e.Target
		return f.intern(fmt.Sprint("arrow ", key, e.All), formNode{kind: formAtom, arrow: key, all: e.All})
	case *Self:
		return f.intern("self", formNode{kind: formAtom})
	case *This:
		return f.intern("this", formNode{kind: formAtom})
	case *Union:
		return f.group(formUnion, f.exprs(e.Children))
	case *Intersection:
		return f.group(formIntersection, f.exprs(e.Children))
	case *Exclusion:
		return f.exclusion(f.expr(e.Base), f.expr(e.Minus))
	case *Nil:
		return f.none()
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
	r := f.own[e.Name]
	if f.other[e.Name] != nil || r == nil || !r.IsPermission() || slices.Contains(f.inlining, e.Name) ||
		len(f.inlining) >= maxFormInline || f.parts > maxFormParts {
		return nil
	}
	return r
}

// leaves calls visit for each operand of r, inlined as in body, and tells whether it
// is on the right side of an exclusion.
func (f *formBuilder) leaves(r *Relation, visit func(e Expr, negative bool)) {
	var walk func(e Expr, negative bool)
	walk = func(e Expr, negative bool) {
		f.parts++
		switch e := e.(type) {
		case *Ref:
			if in := f.inlined(e); in != nil {
				f.inlining = append(f.inlining, e.Name)
				walk(in.Rewrite, negative)
				f.inlining = f.inlining[:len(f.inlining)-1]
				return
			}
			visit(e, negative)
		case *Exclusion:
			walk(e.Base, negative)
			walk(e.Minus, !negative)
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
	f.parts = 0 // reset, so that this stops inlining at the same point as body
	walk(r.Expr(), false)
}
