package graph

import "maps"

// reverseIndex is the schema's dependency graph with its edges reversed. ListObjects and reverse searches use
// it to get from the subjects to a goal program. It contains only the programs that lead to the goal,
// numbered in the order in which they were found. The goal has the number 0.
type reverseIndex struct {
	// The index numbers its programs densely. These two fields translate between those numbers and indexes
	// into Graph.programs.
	programs []int32
	numbers  map[int32]int32
	// sameObject[n] holds the edges from program number n to the programs that use it on the same object.
	sameObject [][]reverseEdge
	// viaTuples[n] holds the edges from program number n to the programs that use it through a tuple.
	viaTuples [][]reverseEdge
	// subjects holds the edges that start at plain subjects, keyed by subject type.
	subjects map[int32][]reverseEdge
	// usersets holds the edges that start at the usersets of inlined programs. Its keys are indexes into
	// Graph.programs, not this index's program numbers.
	usersets map[int32][]reverseEdge
	// size is the total number of edges.
	size int
	// hasChoices is set if the index follows only one operand of some intersection.
	hasChoices bool
	// isCyclic is set if one of the programs can depend on its own negation.
	isCyclic bool
	// isForNearMisses is true for the index of a near-miss search (explain_search.go). Such an index follows
	// all operands of intersections, and omits wildcards because they match everybody. The search also
	// follows expired tuples.
	isForNearMisses bool
}

// reverseEdge is an edge of a reverseIndex. It leads to a program, either on the same object or across the
// tuples of one shape.
type reverseEdge struct {
	// target is the number of the program in the reverseIndex.
	target int32
	// shape is an index into Graph.shapes, or -1 if the edge stays on the same object.
	shape int32
	// hop is set if the edge counts as a step toward the depth limit.
	hop bool
	// guarded is set if the edge is part of an intersection, an exclusion or .all(). Following it does
	// not prove that the subject is allowed.
	guarded bool
}

// reverseIndexOf returns the default reverse index for a goal, and builds it if it is not cached. In each
// intersection, this index follows the first operand, which is the cheapest to evaluate.
func (g *Graph) reverseIndexOf(to goal) *reverseIndex {
	known := *g.reverseIndexes.Load()
	if index := known[to]; index != nil {
		return index
	}

	built := g.buildReverseIndex(to, func(i int32) int32 { return g.operandsOf(i)[0] })
	size := built.bytes()
	for _, index := range known {
		size += index.bytes()
	}

	// Update a copy of the cache, so that readers never wait.
	next := map[goal]*reverseIndex{to: built}
	if size <= g.allowance {
		maps.Copy(next, known)
	} else {
		size = built.bytes()
	}
	g.reverseIndexes.Store(&next)
	g.reverseBytes.Store(size)
	g.noteResize()
	return built
}

// buildReverseIndex builds a reverse index for a goal. The choose function selects which operand of each
// intersection to follow.
func (g *Graph) buildReverseIndex(to goal, choose func(i int32) int32) *reverseIndex {
	b := newReverseIndexBuilder(g, choose)
	if to >= 0 {
		b.number(int32(to))
		b.complete(0)
		return b.index
	}
	b.addGoal(-1)
	for _, p := range g.searches[^to].programs {
		b.add(source{opCall, b.number(p)}, reverseEdge{shape: -1})
	}
	b.complete(1)
	return b.index
}

// buildNearMissIndex builds the index of a near-miss search for a program.
func (g *Graph) buildNearMissIndex(program int32) *reverseIndex {
	b := newReverseIndexBuilder(g, nil)
	b.index.isForNearMisses = true
	b.number(program)
	b.complete(0)
	return b.index
}

// reverseIndexBuilder builds a reverseIndex.
type reverseIndexBuilder struct {
	g     *Graph
	index *reverseIndex
	// choose returns the operand to follow in an intersection.
	choose func(i int32) int32
	// seen detects duplicate edges. It maps each edge to its position in its source's edge list.
	seen map[reverseEdgeKey]int
}

func newReverseIndexBuilder(g *Graph, choose func(i int32) int32) reverseIndexBuilder {
	return reverseIndexBuilder{
		g:      g,
		choose: choose,
		seen:   map[reverseEdgeKey]int{},
		index: &reverseIndex{
			numbers:  map[int32]int32{},
			subjects: map[int32][]reverseEdge{},
			usersets: map[int32][]reverseEdge{},
		},
	}
}

// addGoal reserves number 0 for a goal that is not a whole program. The caller must add the edges into the
// goal.
//
// The argument is the program that a list will check on the objects it finds, or -1. If that program also
// occurs elsewhere in the index, it gets a second number.
func (b *reverseIndexBuilder) addGoal(program int32) {
	b.number(program)
	delete(b.index.numbers, program)
}

// complete adds the incoming edges for all programs from the given number onward. This includes programs that
// it discovers along the way.
func (b *reverseIndexBuilder) complete(first int) {
	for i := first; i < len(b.index.programs); i++ {
		p := &b.g.programs[b.index.programs[i]]
		b.index.isCyclic = b.index.isCyclic || p.isCyclic
		b.addRewrite(p.body, int32(i), false)
	}
}

// source is the start of a reverseEdge. The meaning of index depends on kind:
//
//   - With opProbe, index is a type, and the edge starts at its plain subjects.
//   - With opMember, index is a program, and the edge starts at its usersets.
//   - With opCall, index is the number of a program in the reverseIndex.
type source struct {
	kind  opcode
	index int32
}

type reverseEdgeKey struct {
	source
	to, shape int32
}

// number returns the number of program p in the index, and assigns one if p is new.
func (b *reverseIndexBuilder) number(p int32) int32 {
	n, ok := b.index.numbers[p]
	if !ok {
		n = int32(len(b.index.programs))
		b.index.numbers[p] = n
		b.index.programs = append(b.index.programs, p)
		b.index.sameObject = append(b.index.sameObject, nil)
		b.index.viaTuples = append(b.index.viaTuples, nil)
	}
	return n
}

// add adds an edge, unless the index already has it. If the edge is added both guarded and unguarded, it
// becomes unguarded.
func (b *reverseIndexBuilder) add(from source, edge reverseEdge) {
	edges := b.edges(from, edge.shape)
	key := reverseEdgeKey{from, edge.target, edge.shape}
	if i, ok := b.seen[key]; ok {
		edges[i].guarded = edges[i].guarded && edge.guarded
		return
	}

	b.seen[key] = len(edges)
	b.index.size++
	edges = append(edges, edge)
	switch {
	case from.kind == opProbe:
		b.index.subjects[from.index] = edges
	case from.kind == opMember:
		b.index.usersets[from.index] = edges
	case edge.shape < 0:
		b.index.sameObject[from.index] = edges
	default:
		b.index.viaTuples[from.index] = edges
	}
}

// edges returns the edge list where an edge with the given source and shape belongs.
func (b *reverseIndexBuilder) edges(from source, shape int32) []reverseEdge {
	switch {
	case from.kind == opProbe:
		return b.index.subjects[from.index]
	case from.kind == opMember:
		return b.index.usersets[from.index]
	case shape < 0:
		return b.index.sameObject[from.index]
	}
	return b.index.viaTuples[from.index]
}

// hasEdges reports whether there are edges from program number n.
func (index *reverseIndex) hasEdges(n int32) bool {
	return len(index.sameObject[n]) > 0 || len(index.viaTuples[n]) > 0
}

// addRewrite adds the edges that lead into rewrite i. The edges point to the program that contains the
// rewrite, whose number is the second argument.
//
// For an intersection, it normally follows just one operand, because an allowed subject must appear in all of
// them. It follows all operands if the program can depend on its own negation.
func (b *reverseIndexBuilder) addRewrite(i, to int32, guarded bool) {
	// Only the base of an exclusion leads to results. Descend with a loop to save stack space, because
	// exclusions may be nested thousands deep.
	for b.g.rewrites[i].op == opExclusion {
		i = b.g.rewrites[i].from
		guarded = true
	}

	g := b.g
	r := b.g.rewrites[i]
	switch r.op {
	case opSelf:
		b.add(source{opProbe, r.from}, reverseEdge{target: to, shape: -1, guarded: guarded})
	case opMember:
		b.add(source{opMember, r.from}, reverseEdge{target: to, shape: -1, guarded: guarded})
	case opProbe:
		for s := r.from; s < r.to; s++ {
			if g.shapes[s].form != wildcard || !b.index.isForNearMisses {
				b.add(source{opProbe, g.shapes[s].typ}, reverseEdge{target: to, shape: s, guarded: guarded})
			}
		}
	case opMembers:
		for s := r.from; s < r.to; s++ {
			b.add(source{opCall, b.number(g.shapes[s].program)}, reverseEdge{target: to, shape: s, hop: true, guarded: guarded})
		}
	case opCall:
		b.add(source{opCall, b.number(r.from)}, reverseEdge{target: to, shape: -1, guarded: guarded})
	case opUnion:
		for _, k := range g.children[r.from:r.to] {
			b.addRewrite(k, to, guarded)
		}
	case opIntersection:
		if !g.cyclic[i] && !b.index.isForNearMisses {
			b.index.hasChoices = true
			b.addRewrite(b.choose(i), to, true)
			return
		}
		for _, k := range g.operandsOf(i) {
			b.addRewrite(k, to, true)
		}
	case opArrow, opAll:
		for _, h := range g.hops[r.from:r.to] {
			if h.target >= 0 {
				b.add(source{opCall, b.number(h.target)}, reverseEdge{target: to, shape: h.shape, hop: true, guarded: guarded || r.op == opAll})
			}
		}
	}
}
