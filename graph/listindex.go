package graph

import "maps"

// reverseIndex says how to reach a program from its subjects, against the direction of the walk.
// It contains only programs that lead to it, and numbers them: 0 is the program itself.
type reverseIndex struct {
	programs   []int32 // by number
	numbers    map[int32]int32
	sameObject [][]reverseEdge         // by number: from the program to others on the same object
	viaTuples  [][]reverseEdge         // by number: over the tuples that lead to the object
	subjects   map[int32][]reverseEdge // by type: from a plain subject
	usersets   map[int32][]reverseEdge // by program (not number): from a userset of it, where the program is inlined
	size       int                     // edges
}

// reverseEdge leads to a program, over the tuples of a shape or on the same object.
type reverseEdge struct {
	to      int32 // number
	shape   int32 // index of g.shapes; -1 = on the same object
	hop     bool  // the object of the tuple is one step deeper
	guarded bool  // below an intersection, exclusion or .all(): the subject may be denied
}

// maxReverseIndexes is the largest number of edges that a graph caches.
const maxReverseIndexes = 1 << 18

// reverseIndexOf returns the edges to program p.
func (g *Graph) reverseIndexOf(p int32) *reverseIndex {
	known := *g.reverseIndexes.Load()
	if b := known[p]; b != nil {
		return b
	}
	f := newReverseIndexBuilder(g)
	f.number(p)
	f.complete(0)
	size := f.b.size
	for _, b := range known {
		size += b.size
	}
	next := map[int32]*reverseIndex{p: f.b} // a copy, so that readers never wait
	if size <= maxReverseIndexes {
		maps.Copy(next, known)
	}
	g.reverseIndexes.Store(&next)
	return f.b
}

type reverseIndexBuilder struct {
	g    *Graph
	b    *reverseIndex
	seen map[reverseEdgeKey]int // position among its source's edges
}

func newReverseIndexBuilder(g *Graph) reverseIndexBuilder {
	return reverseIndexBuilder{g: g, seen: map[reverseEdgeKey]int{}, b: &reverseIndex{
		numbers: map[int32]int32{}, subjects: map[int32][]reverseEdge{}, usersets: map[int32][]reverseEdge{},
	}}
}

// complete adds the edges into the programs from number first on, and into all that lead to them.
func (f *reverseIndexBuilder) complete(first int) {
	for i := first; i < len(f.b.programs); i++ {
		f.rewrite(f.g.programs[f.b.programs[i]].body, int32(i), false)
	}
}

// source is the start of an edge: a program, or subjects of a type or program.
type source struct {
	kind opcode
	of   int32
}

type reverseEdgeKey struct {
	source
	to, shape int32
}

func (f *reverseIndexBuilder) number(p int32) int32 {
	n, ok := f.b.numbers[p]
	if !ok {
		n = int32(len(f.b.programs))
		f.b.numbers[p] = n
		f.b.programs = append(f.b.programs, p)
		f.b.sameObject, f.b.viaTuples = append(f.b.sameObject, nil), append(f.b.viaTuples, nil)
	}
	return n
}

// add adds an edge, unless there is an equal one. An edge without a guard replaces one with a
// guard.
func (f *reverseIndexBuilder) add(from source, w reverseEdge) {
	ways := f.edges(from, w.shape)
	key := reverseEdgeKey{from, w.to, w.shape}
	if at, ok := f.seen[key]; ok {
		ways[at].guarded = ways[at].guarded && w.guarded
		return
	}
	f.seen[key] = len(ways)
	f.b.size++
	switch ways = append(ways, w); {
	case from.kind == opProbe:
		f.b.subjects[from.of] = ways
	case from.kind == opMember:
		f.b.usersets[from.of] = ways
	case w.shape < 0:
		f.b.sameObject[from.of] = ways
	default:
		f.b.viaTuples[from.of] = ways
	}
}

func (f *reverseIndexBuilder) edges(from source, shape int32) []reverseEdge {
	switch {
	case from.kind == opProbe:
		return f.b.subjects[from.of]
	case from.kind == opMember:
		return f.b.usersets[from.of]
	case shape < 0:
		return f.b.sameObject[from.of]
	}
	return f.b.viaTuples[from.of]
}

// hasEdges reports whether there are edges from program number n.
func (b *reverseIndex) hasEdges(n int32) bool {
	return len(b.sameObject[n]) > 0 || len(b.viaTuples[n]) > 0
}

// rewrite adds the edges into rewrite i of program number to. A subject in an intersection is
// in each of its sides, so one side is enough, unless a side may be in a cycle that nothing
// leads to.
func (f *reverseIndexBuilder) rewrite(i, to int32, guarded bool) {
	g, r := f.g, f.g.rewrites[i]
	switch r.op {
	case opSelf:
		f.add(source{opProbe, r.from}, reverseEdge{to, -1, false, guarded})
	case opMember:
		f.add(source{opMember, r.from}, reverseEdge{to, -1, false, guarded})
	case opProbe:
		for s := r.from; s < r.to; s++ {
			f.add(source{opProbe, g.shapes[s].typ}, reverseEdge{to, s, false, guarded})
		}
	case opMembers:
		for s := r.from; s < r.to; s++ {
			f.add(source{opCall, f.number(g.shapes[s].program)}, reverseEdge{to, s, true, guarded})
		}
	case opCall:
		f.add(source{opCall, f.number(r.from)}, reverseEdge{to, -1, false, guarded})
	case opUnion:
		for _, k := range g.children[r.from:r.to] {
			f.rewrite(k, to, guarded)
		}
	case opIntersection:
		children := g.children[r.from:r.to]
		if !g.cyclic[i] {
			children = children[:1] // the cheapest
		}
		for _, k := range children {
			f.rewrite(k, to, true)
		}
	case opExclusion:
		f.rewrite(r.from, to, true)
	case opArrow, opAll:
		for _, h := range g.hops[r.from:r.to] {
			if h.target >= 0 {
				f.add(source{opCall, f.number(h.target)}, reverseEdge{to, h.shape, true, guarded || r.op == opAll})
			}
		}
	}
}
