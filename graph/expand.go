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

// ExpandQuestion asks for the tree behind a permission: its expression in the schema and the
// existing tuples.
type ExpandQuestion struct {
	Object     tuple.Object
	Permission string         // relation or permission
	Context    map[string]any // caveat context, as tuple.DecodeContext returns it
	Contextual []tuple.Tuple  // as in Question
	Now        int64          // Unix nanoseconds
	Limits     Limits         // except Depth
	Scheduler  Scheduler      // as in Question
	Depth      int            // how many tuples deep usersets and arrows are followed; 0 = only the object itself, negative = no limit
	MaxNodes   int            // default 10,000; more is a *LimitError
	Shallow    bool           // other relations and permissions of the object are leaves, too

	KeepUsersets bool // follow only arrows
}

// defaultNodes is the default of ExpandQuestion.MaxNodes.
const defaultNodes = 10_000

// MaxShownContexts limits the bytes of contexts in an expansion or explanation. Further ones are
// tuple.OmittedContext.
const MaxShownContexts = 2 << 20

// Expand returns the tree behind q's permission on q's object at v: all visible tuples, sorted
// by subject. Each relation or permission of an object is expanded once, where it is fewest
// tuples deep. Errors are those of Check, and a *LimitError for nodes.
func (g *Graph) Expand(ctx context.Context, v store.View, q *ExpandQuestion) (*Tree, Cost, error) {
	asked := Question{Object: q.Object, Permission: q.Permission, Context: q.Context,
		Contextual: q.Contextual, Now: q.Now, Limits: q.Limits}
	r := Resolved{Context: q.Context, Now: q.Now, Scheduler: q.Scheduler, limits: q.Limits.withDefaults()}
	if err := g.resolveObject(v, &asked, &r); err != nil {
		return nil, Cost{}, err
	}
	w := walks.Get().(*walk)
	w.begin(ctx, g, &v, &r)
	x := &expander{w: w, depth: q.Depth, isShallow: q.Shallow, keepUsersets: q.KeepUsersets, maxNodes: cmp.Or(q.MaxNodes, defaultNodes), seen: map[atom]bool{}}
	tree := x.run(atom{r.Program, r.Object})
	cost, err := Cost{x.steps, w.reads}, x.err
	w.end()
	walks.Put(w)
	if err != nil {
		return nil, cost, fmt.Errorf("expand: %w", err)
	}
	return tree, cost, nil
}

// expander is the state of one expansion. It works breadth first, so that everything is
// expanded where it is fewest tuples deep.
type expander struct {
	w             *walk
	depth         int
	isShallow     bool
	keepUsersets  bool
	maxNodes      int
	nodes         int
	steps         int
	contextBytes  int // of the tuples so far
	seen          map[atom]bool
	current, next []pending // on this level and one tuple deeper
	err           error     // why the expansion has ended
}

// pending is a node without children so far.
type pending struct {
	tree *Tree
	atom atom
}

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

func (x *expander) canContinue() bool {
	if x.err == nil {
		x.err = cmp.Or(x.w.err, x.w.ctx.Err())
	}
	return x.err == nil
}

// add counts a node.
func (x *expander) add(t *Tree) *Tree {
	if x.nodes++; x.nodes > x.maxNodes && x.err == nil {
		x.err = &LimitError{LimitNodes, x.maxNodes, x.nodes}
	}
	return t
}

func (x *expander) fill(p pending, follow bool) {
	t, a := p.tree, p.atom
	pr := &x.w.g.programs[a.program]
	t.Object, t.Relation = x.w.object(a.node), pr.name
	if x.seen[a] || x.isShallow && x.steps > 0 {
		t.Kind = TreeSeen
		return
	}
	x.seen[a] = true
	x.steps++
	t.Kind, t.Text = TreeRelation, pr.describe()
	if pr.source.IsPermission() {
		t.Kind = TreePermission
	}
	t.Children = []*Tree{x.rewrite(pr.source.Rewrite, a, follow)}
}

// rewrite expands a part of a's expression; nil means its tuples.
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
		of := &x.w.g.types[x.w.g.programs[a.program].typ]
		x.current = append(x.current, pending{t, atom{of.relations[e.Name], a.node}})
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
		x.children(t, []schema.Expr{e.Base, e.Minus}, a, follow)
	default: // *This, or no expression
		t.Kind = TreeDirect
		x.direct(t, a, follow && !x.keepUsersets)
	}
	return t
}

func (x *expander) children(t *Tree, of []schema.Expr, a atom, follow bool) {
	for _, e := range of {
		t.Children = append(t.Children, x.rewrite(e, a, follow))
	}
}

// leaf is a tuple of a row and the program that it leads to.
type leaf struct {
	tree *Tree
	to   atom // program -1 = none
}

func (x *expander) direct(t *Tree, a atom, follow bool) {
	var leaves []leaf
	shapes := x.w.g.programs[a.program].shapes
	for i := shapes.from; i < shapes.to; i++ {
		sh := &x.w.g.shapes[i]
		leaves = x.read(leaves, a.node, sh, sh.program)
	}
	x.attach(t, leaves, follow)
}

func (x *expander) arrow(t *Tree, e *schema.Arrow, a atom, follow bool) {
	var leaves []leaf
	for _, h := range x.w.g.hopsOf(a.program, e) {
		from := len(leaves)
		leaves = x.read(leaves, a.node, &x.w.g.shapes[h.shape], h.target)
		for _, l := range leaves[from:] {
			if h.target < 0 {
				l.tree.Kind = TreeNil
			}
		}
	}
	x.attach(t, leaves, follow)
}

// read appends the tuples of a row, which lead to a program of their subjects.
func (x *expander) read(leaves []leaf, n store.ObjectID, sh *shape, program int32) []leaf {
	if !x.canContinue() {
		return leaves
	}
	for s := range x.w.rowTuples(n, sh) {
		if !s.isVisible() {
			continue
		}
		t := x.add(&Tree{Kind: TreeSubject, Tuple: x.w.tupleOf(n, sh, &s)})
		if x.contextBytes += len(t.Tuple.Context); x.contextBytes > MaxShownContexts && t.Tuple.Context != "" {
			t.Tuple.Context = tuple.OmittedContext
		}
		x.setCaveat(t, s.value)
		to := atom{program, s.subject}
		if t.Caveat == CaveatFails {
			to.program = -1 // a false caveat: not followed
		}
		leaves = append(leaves, leaf{t, to})
		if x.err != nil {
			break
		}
	}
	x.canContinue()
	return leaves
}

// setCaveat adds the result of the tuple's caveat to the node.
func (x *expander) setCaveat(t *Tree, v value) {
	if t.Tuple.Caveat == "" {
		return
	}
	switch v.truth {
	case denied:
		t.Caveat = CaveatFails
	case conditional:
		t.Caveat, t.Missing = CaveatOpen, x.w.missing(v.missing)
	case failed:
		t.Caveat, t.Err = CaveatFailed, reasonOf(x.w.causes[v.cause])
	case allowed:
		t.Caveat = CaveatHolds
	}
}

// attach adds the leaves to t, sorted. Those that lead to a program are expanded later, if the
// depth allows.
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
