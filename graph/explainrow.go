package graph

import (
	"slices"

	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/store"
)

type rowKey struct {
	node  store.ObjectID
	shape int32 // index of graph.shapes
}

// edge is a tuple of an explanation and where it leads.
type edge struct {
	rowTuple *rowTuple
	shape    int32 // index of graph.shapes
	to       atom  // where it leads; program -1 = nowhere
	depth    int   // of to
	isHop    bool  // an arrow follows it
	bounds   bounds
}

// eachDirect yields the tuples of a that could allow a subject: those that name one, even if
// they do not count, and those that name usersets.
func (x *explainer) eachDirect(a atom, depth int, yield func(f edge)) {
	w := x.w
	shapes := w.g.programs[a.program].shapes
	for i := shapes.from; i < shapes.to && x.canContinue(); i++ {
		sh := &w.g.shapes[i]
		if sh.form != userset {
			x.eachNamed(a, i, yield)
			continue
		}
		if !w.canGrant(sh.program) {
			continue
		}
		row := x.row(a.node, i)
		for j := range row {
			yield(x.follow(&row[j], i, sh.program, x.deeper(sh.program, depth)))
		}
	}
}

// eachNamed yields the tuples of one shape of a that name a subject, or the wildcard of its
// type.
func (x *explainer) eachNamed(a atom, shape int32, yield func(f edge)) {
	sh := &x.w.g.shapes[shape]
	asked := map[store.ObjectID]bool{}
	for i := range x.w.subjects {
		s := &x.w.subjects[i]
		node := s.named(sh)
		if s.Type != sh.typ || s.Program >= 0 || asked[node] {
			continue
		}
		asked[node] = true
		if f, ok := x.w.rowTupleOf(a.node, sh, node); ok {
			yield(edge{rowTuple: &f, shape: shape, to: atom{program: -1}, bounds: exactly(f.value)})
		}
	}
}

// eachArrow yields the tuples that an arrow of a follows. For .all() every tuple counts, for
// other arrows those that can lead to a subject.
func (x *explainer) eachArrow(a atom, e *schema.Arrow, depth int, yield func(f edge)) {
	for _, h := range x.w.g.hopsOf(a.program, e) {
		leads := h.target >= 0 && x.w.canGrant(h.target)
		if !leads && !e.All || !x.canContinue() {
			continue
		}
		row := x.row(a.node, h.shape)
		for i := range row {
			if row[i].isVisible() || !e.All {
				f := x.follow(&row[i], h.shape, h.target, depth+1)
				f.isHop = true
				yield(f)
			}
		}
	}
}

// row returns the tuples of one shape of an object.
func (x *explainer) row(n store.ObjectID, shape int32) []rowTuple {
	key := rowKey{n, shape}
	if row, known := x.rows[key]; known {
		return row
	}
	var row []rowTuple
	for s := range x.w.rowTuples(n, &x.w.g.shapes[shape]) {
		row = append(row, s)
	}
	x.canContinue()
	x.rows[key] = row
	return row
}

// follow evaluates a tuple together with the program behind it.
func (x *explainer) follow(s *rowTuple, shape, program int32, depth int) edge {
	f := x.edgeOf(s, shape, program, depth)
	switch {
	case s.value.truth == denied:
	case program < 0:
		f.bounds = exactly(value{truth: denied})
	default:
		f.bounds = f.bounds.and(x.decide(f.to, depth))
	}
	return f
}

// deeper returns the depth of a userset. Groups that are found from the subject do not count
// towards the limit.
func (x *explainer) deeper(program int32, depth int) int {
	if _, ok := x.w.groupsOf(program); ok {
		return depth
	}
	return depth + 1
}

// maxShown is the number of tuples that are shown of a row.
const maxShown = 20

// topEdges has the most important tuples of a part: those that decide, or nearly do. It counts the
// others by outcome.
type topEdges struct {
	edges []edge
	note  string // which tuples are missing
	rest  string // note about tuples that are left out, "" = none are
}

func (x *explainer) topEdges(a atom, e schema.Expr, depth int) *topEdges {
	if t, known := x.tops[part{a, e}]; known {
		return t
	}
	t := &topEdges{}
	arrow, isArrow := e.(*schema.Arrow)
	c := chooser{x: x, isMin: isArrow && arrow.All}
	if isArrow {
		if x.eachArrow(a, arrow, depth, c.add); c.n == 0 {
			t.note = "no tuple of " + x.w.object(a.node).String() + "#" + arrow.Tupleset
		}
	} else {
		x.eachDirect(a, depth, c.add)
		t.note = x.absent(a, &c)
	}
	t.edges, t.rest = c.choose()
	if !x.canContinue() {
		t.rest = noteReadLimit
	}
	x.tops[part{a, e}] = t
	return t
}

// chooser selects tuples in one pass and keeps few of them in memory.
type chooser struct {
	x      *explainer
	isMin  bool // the least value decides, not the greatest
	n      int
	best   [aborted + 1][]edge // by the level of their values, up to maxShown each
	counts [OutcomeAllowed + 1]int
	shapes []int32          // of the tuples
	named  []store.ObjectID // by plain tuples
}

func (c *chooser) add(f edge) {
	c.n++
	if l := f.bounds.high.truth; len(c.best[l]) < maxShown {
		c.best[l] = append(c.best[l], f)
	}
	c.counts[c.x.outcome(f.bounds)]++
	if n := len(c.shapes); n == 0 || c.shapes[n-1] != f.shape {
		c.shapes = append(c.shapes, f.shape)
	}
	if c.x.w.g.shapes[f.shape].form == plain {
		c.named = append(c.named, f.rowTuple.subject)
	}
}

// choose returns the tuples to show and a note about the others.
func (c *chooser) choose() (shown []edge, rest string) {
	order := c.best[:]
	if !c.isMin {
		slices.Reverse(order)
	}
	for _, fs := range order {
		shown = append(shown, fs[:min(len(fs), maxShown-len(shown))]...)
	}
	if len(shown) == c.n {
		return shown, ""
	}
	for _, f := range shown {
		c.counts[c.x.outcome(f.bounds)]--
	}
	return shown, omittedText(c.counts[:])
}
