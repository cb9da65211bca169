package graph

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// ExpandQuery is a request to expand a permission into a tree of its subexpressions and their tuples.
// Undocumented fields have the same meaning as in Query.
type ExpandQuery struct {
	Object     tuple.Object
	Permission string
	Context    map[string]any
	Contextual []tuple.Tuple
	Now        int64
	// Limits apply as in a check, except that Limits.Depth is ignored.
	Limits    Limits
	Scheduler Scheduler
	// Depth is the number of tuples to follow along a path, through usersets and arrows. Zero expands
	// only the object itself, and a negative value means no limit.
	Depth int
	// MaxNodes limits the size of the tree. Beyond it, Expand returns a *LimitError. The default is 10,000.
	MaxNodes int
	// Shallow expands only the requested permission. Other relations and permissions become leaves.
	Shallow bool
	// KeepUsersets makes usersets leaves of the tree, so that only arrows are followed.
	KeepUsersets bool
}

// defaultNodes is the default of ExpandQuery.MaxNodes.
const defaultNodes = 10_000

// MaxShownContexts limits the total size of the caveat contexts in an expansion or explanation, in bytes.
// Contexts beyond it are replaced by tuple.OmittedContext.
const MaxShownContexts = 2 << 20

// Expand expands q.Permission on q.Object into a tree. The tree contains the valid, unexpired tuples, sorted
// by subject. If a relation or permission of an object occurs several times, only the occurrence closest to
// the root is expanded.
//
// Expand returns the same errors as Check, and a *LimitError if the tree is too large.
func (g *Graph) Expand(ctx context.Context, v store.View, q *ExpandQuery) (*Tree, Cost, error) {
	query := Query{
		Object:     q.Object,
		Permission: q.Permission,
		Context:    q.Context,
		Contextual: q.Contextual,
		Now:        q.Now,
		Limits:     q.Limits,
	}
	r := Resolved{Context: q.Context, Now: q.Now, Scheduler: q.Scheduler, limits: q.Limits.withDefaults()}
	if err := g.resolveObject(ctx, v, &query, &r); err != nil {
		return nil, Cost{}, err
	}

	w := walks.Get().(*walk)
	w.begin(ctx, g, &v, &r)
	x := &expander{
		w:            w,
		depth:        q.Depth,
		isShallow:    q.Shallow,
		keepUsersets: q.KeepUsersets,
		maxNodes:     cmp.Or(q.MaxNodes, defaultNodes),
		seen:         map[atom]bool{},
	}

	tree := x.run(atom{r.Program, r.Object})
	cost := Cost{Steps: x.steps, Reads: w.reads}
	err := x.err
	w.end()
	walks.Put(w)

	if err != nil {
		return nil, cost, fmt.Errorf("expand: %w", err)
	}
	return tree, cost, nil
}

// expander builds the tree of one expansion. It works breadth first, so that a repeated relation or
// permission is expanded at its shallowest occurrence.
type expander struct {
	w            *walk
	depth        int
	isShallow    bool
	keepUsersets bool
	maxNodes     int
	nodes        int
	steps        int
	// contextBytes is the total size of the caveat contexts read so far.
	contextBytes int
	seen         map[atom]bool
	// current and next queue the unexpanded nodes at the current depth and at the next depth.
	current, next []pending
	// err is set when the expansion has failed.
	err error
}

// pending is a tree node whose atom has not been expanded yet.
type pending struct {
	tree *Tree
	atom atom
}

// run builds the tree of root, one level of tuples at a time.
func (x *expander) run(root atom) *Tree {
	tree := x.add(&Tree{})
	x.current = append(x.current, pending{tree, root})
	for level := 0; len(x.current) > 0; level++ {
		for i := 0; i < len(x.current) && x.canContinue(); i++ {
			x.fill(x.current[i], x.depth < 0 || level < x.depth)
		}
		x.current, x.next = x.next, x.current[:0]
	}
	return tree
}

// canContinue reports whether the expansion may continue. If the walk has failed or the context is done, it
// records the error in x.err.
func (x *expander) canContinue() bool {
	if x.err == nil {
		x.err = cmp.Or(x.w.err, x.w.ctx.Err())
	}
	return x.err == nil
}

// The memory of a tree node is estimated as nodeBytes + nodeCopies*n, where n is the length of the IDs in its
// tuple. The estimate includes the text and the response that the caller builds from the tree.
const (
	nodeBytes  = 640
	nodeCopies = 4
)

// add charges t against the node and memory limits, and returns t.
func (x *expander) add(t *Tree) *Tree {
	x.w.memory.kept += nodeBytes
	if t.Tuple != nil {
		x.w.memory.kept += nodeCopies * (len(t.Tuple.Object.ID) + len(t.Tuple.Subject.ID))
	}
	if x.err == nil {
		x.err = x.w.leaseMemory()
	}
	x.nodes++
	if x.nodes > x.maxNodes && x.err == nil {
		x.err = &LimitError{Limit: LimitNodes, Max: x.maxNodes, Used: x.nodes}
	}
	return t
}

// fill expands a pending tree node. follow is true if the depth limit allows following the node's tuples.
func (x *expander) fill(p pending, follow bool) {
	t := p.tree
	a := p.atom
	pr := &x.w.g.programs[a.program]
	if pr.source.IsHelper() {
		// A helper program stands for the rest of a chained arrow. It has no name that a TreeSeen node could
		// refer to, so expand it every time.
		rest := pr.source.Rewrite.(*schema.Arrow) // schema.Lower gives helpers no other expression
		t.Kind = TreeArrow
		t.Text = pr.describe()
		x.arrow(t, rest, a, follow)
		return
	}

	t.Object = x.w.object(a.object)
	t.Relation = pr.name
	if x.seen[a] || (x.isShallow && x.steps > 0) {
		t.Kind = TreeSeen
		return
	}
	x.seen[a] = true
	x.steps++

	t.Kind = TreeRelation
	t.Text = pr.describe()
	if pr.source.IsPermission() {
		t.Kind = TreePermission
	}
	t.Children = []*Tree{x.rewrite(pr.source.Rewrite, a, follow)}
}

// rewrite returns the tree for the expression e in the definition of the atom a. A nil e stands for the
// stored tuples of a.
func (x *expander) rewrite(e schema.Expr, a atom, follow bool) *Tree {
	if !x.canContinue() {
		return nil
	}
	t := x.add(&Tree{})
	if e != nil {
		t.Text = clip(schema.PrintExpr(e))
	}

	switch e := e.(type) {
	case *schema.Ref:
		t.Text = ""
		typ := &x.w.g.types[x.w.g.programs[a.program].typ]
		x.current = append(x.current, pending{t, atom{typ.relations[e.Name], a.object}})
	case *schema.Arrow:
		t.Kind = TreeArrow
		if e.All {
			t.Kind = TreeAll
		}
		x.arrow(t, e, a, follow)
	case *schema.Nil:
		t.Kind = TreeNil
	case *schema.Self:
		t.Kind = TreeSelf
	case *schema.Union:
		t.Kind = TreeUnion
		x.children(t, e.Children, a, follow)
	case *schema.Intersection:
		t.Kind = TreeIntersection
		x.children(t, e.Children, a, follow)
	case *schema.Exclusion:
		t.Kind = TreeExclusion
		x.children(t, []schema.Expr{e.Base, e.Subtract}, a, follow)
	default: // *schema.This or nil
		t.Kind = TreeDirect
		x.direct(t, a, follow && !x.keepUsersets)
	}
	return t
}

func (x *expander) children(t *Tree, operands []schema.Expr, a atom, follow bool) {
	for _, e := range operands {
		t.Children = append(t.Children, x.rewrite(e, a, follow))
	}
}

// leaf is the tree node of a tuple, together with the atom that the tuple leads to.
type leaf struct {
	tree *Tree
	// to is the atom that the tuple leads to. Its program is -1 if the tuple leads nowhere.
	to atom
}

// direct gives t one child for each tuple of the atom's relation.
func (x *expander) direct(t *Tree, a atom, follow bool) {
	var leaves []leaf
	shapes := x.w.g.programs[a.program].shapes
	for i := shapes.from; i < shapes.to; i++ {
		sh := &x.w.g.shapes[i]
		leaves = x.read(leaves, a.object, sh, sh.program)
	}
	x.attach(t, leaves, follow)
}

// arrow gives t one child for each tuple that the arrow e follows from the atom's object.
func (x *expander) arrow(t *Tree, e *schema.Arrow, a atom, follow bool) {
	var leaves []leaf
	for _, h := range x.w.g.hopsOf(a.program, e) {
		from := len(leaves)
		leaves = x.read(leaves, a.object, &x.w.g.shapes[h.shape], h.target)
		for _, l := range leaves[from:] {
			if h.target < 0 {
				l.tree.Kind = TreeNil
			}
		}
	}
	x.attach(t, leaves, follow)
}

// read appends a leaf for each visible tuple of the object with shape sh. Each leaf leads to the given program
// on the tuple's subject.
func (x *expander) read(leaves []leaf, object store.ObjectID, sh *shape, program int32) []leaf {
	if !x.canContinue() {
		return leaves
	}

	for s := range x.w.inspectTupleSet(object, sh) {
		if !s.isVisible() {
			continue
		}

		t := x.add(&Tree{Kind: TreeSubject, Tuple: x.w.tupleOf(object, sh, &s)})
		x.contextBytes += len(t.Tuple.Context)
		if x.contextBytes > MaxShownContexts && t.Tuple.Context != "" {
			t.Tuple.Context = tuple.OmittedContext
		}
		x.setCaveat(t, s.value)

		to := atom{program, s.subject}
		if t.Caveat == CaveatFails {
			// A tuple with a false caveat is shown but not followed.
			to.program = -1
		}
		leaves = append(leaves, leaf{t, to})
		if x.err != nil {
			break
		}
	}

	// The loop ends early if the walk fails. canContinue records that error.
	x.canContinue()
	return leaves
}

// setCaveat records the caveat result v in t. It does nothing if t's tuple has no caveat.
func (x *expander) setCaveat(t *Tree, v value) {
	if t.Tuple.Caveat == "" {
		return
	}
	switch v.truth {
	case denied:
		t.Caveat = CaveatFails
	case conditional:
		t.Caveat = CaveatOpen
		t.Missing = x.w.missing(v.missing)
	case failed:
		t.Caveat = CaveatFailed
		t.Err = reasonOf(x.w.causes[v.cause])
	case allowed:
		t.Caveat = CaveatHolds
	}
}

// attach sorts the leaves and makes them the children of t. If follow is true, it queues the leaves that lead
// to another atom for expansion.
func (x *expander) attach(t *Tree, leaves []leaf, follow bool) {
	slices.SortFunc(leaves, func(a, b leaf) int { return compareSubjectNames(&a.tree.Tuple.Subject, &b.tree.Tuple.Subject) })
	for _, l := range leaves {
		t.Children = append(t.Children, l.tree)
		if follow && l.to.program >= 0 {
			x.next = append(x.next, pending{l.tree, l.to})
		}
	}
}

func compareSubjectNames(a, b *tuple.Subject) int {
	return cmp.Or(cmp.Compare(a.Type, b.Type), cmp.Compare(a.Relation, b.Relation), cmp.Compare(a.ID, b.ID))
}
