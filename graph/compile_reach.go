package graph

import (
	"github.com/pemba-authz/pemba/internal/system/pace"
)

// This file computes which kinds of subjects each program and rewrite can allow according to the
// schema. The kind of a subject is its type, together with its relation if it is a userset. Queries
// use these bit sets to skip branches without reading tuples.

// kindMask returns the mask that maps a subject kind to its position in a bit set. In a large schema, several
// kinds share a bit.
func (g *Graph) kindMask() int32 { return 1<<uint(g.thresholds.KindBits) - 1 }

// plainKind returns the bit index that represents plain subjects of the given type.
func (g *Graph) plainKind(typ int32) int32 { return typ & g.kindMask() }

// usersetKind returns the bit index that represents usersets of the given program.
func (g *Graph) usersetKind(program int32) int32 {
	return (int32(len(g.types)) + program) & g.kindMask()
}

// SubjectTypes returns the subject types that can have the given permission. It may over-approximate. The
// result is empty if the permission does not exist.
func (g *Graph) SubjectTypes(typ, permission string) []string {
	t, ok := g.typeIndex[typ]
	if !ok {
		return nil
	}
	p, ok := g.types[t].relations[permission]
	if !ok {
		return nil
	}
	var names []string
	for i := range g.types {
		if hasBit(g.programKinds(p), g.plainKind(int32(i))) {
			names = append(names, g.types[i].name)
		}
	}
	return names
}

func hasBit(kinds []uint64, i int32) bool { return kinds[i>>6]&(1<<(uint(i)&63)) != 0 }

// rewriteKinds returns the set of subject kinds that rewrite i can allow.
func (g *Graph) rewriteKinds(i int32) []uint64 {
	return g.reach[int(i)*g.words : (int(i)+1)*g.words]
}

// programKinds returns the set of subject kinds that program p can allow.
func (g *Graph) programKinds(p int32) []uint64 {
	return g.programReach[int(p)*g.words : (int(p)+1)*g.words]
}

// dependents returns, for each program, the programs that use it directly. Uses on the right side of an
// exclusion do not count.
func (g *Graph) dependents(pacer *pace.Pacer) [][]int32 {
	users := make([][]int32, len(g.programs))
	// lastUser avoids duplicate entries. lastUser[q] is 1 plus the last program that was found to use q.
	lastUser := make([]int32, len(g.programs))
	for p := range g.programs {
		g.eachPart(g.programs[p].body, false, func(_ int32, r rewrite) {
			pacer.Step(r.size())
			g.eachTarget(r, func(q int32) {
				if lastUser[q] != int32(p)+1 {
					lastUser[q] = int32(p) + 1
					users[q] = append(users[q], int32(p))
				}
			})
		})
	}
	return users
}

// spreadFalse propagates false flags through the dependency graph: it clears the flag of every program that
// depends, directly or indirectly, on a program whose flag is false. users[p] lists the programs that use p.
func spreadFalse(flags []bool, users [][]int32) {
	var todo []int32
	for p := range flags {
		if !flags[p] {
			todo = append(todo, int32(p))
		}
	}
	for ; len(todo) > 0; todo = todo[1:] {
		for _, p := range users[todo[0]] {
			if flags[p] {
				flags[p] = false
				todo = append(todo, p)
			}
		}
	}
}

// eachTarget calls yield for the programs that a rewrite leads to directly.
func (g *Graph) eachTarget(r rewrite, yield func(q int32)) {
	switch r.op {
	case opCall:
		yield(r.from)
	case opMembers:
		for i := r.from; i < r.to; i++ {
			yield(g.shapes[i].program)
		}
	case opArrow, opAll:
		for _, h := range g.hops[r.from:r.to] {
			if h.target >= 0 {
				yield(h.target)
			}
		}
	}
}

// computeReach computes which subject kinds each program and rewrite can allow. It propagates each program's
// kinds to the programs that use it, until nothing changes. An intersection is treated like a union, because
// a query may have several subjects, each satisfying a different operand.
func (g *Graph) computeReach(pacer *pace.Pacer, users [][]int32) {
	g.words = (min(len(g.types)+len(g.programs), 1<<g.thresholds.KindBits) + 63) / 64
	g.reach = make([]uint64, len(g.rewrites)*g.words)
	g.programReach = make([]uint64, len(g.programs)*g.words)

	// Start each program with the kinds that it allows by itself.
	todo := make([]int32, len(g.programs))
	waiting := make([]bool, len(g.programs))
	for p := range g.programs {
		kinds := g.programKinds(int32(p))
		setBit(kinds, g.usersetKind(int32(p)))
		g.eachPart(g.programs[p].body, false, func(_ int32, r rewrite) {
			pacer.Step(r.size())
			g.reachDirectly(kinds, r)
		})
		todo[p] = int32(p)
		waiting[p] = true
	}

	// Propagate each program's set to the programs that use it.
	for len(todo) > 0 {
		p := todo[len(todo)-1]
		todo = todo[:len(todo)-1]
		waiting[p] = false
		pacer.Step(1 + len(users[p]))
		for _, q := range users[p] {
			if merge(g.programKinds(q), g.programKinds(p)) && !waiting[q] {
				todo = append(todo, q)
				waiting[q] = true
			}
		}
	}

	// Derive the sets of the rewrites. Children come before their parents.
	for i, r := range g.rewrites {
		pacer.Step(r.size())
		kinds := g.rewriteKinds(int32(i))
		g.reachDirectly(kinds, r)
		g.eachTarget(r, func(q int32) { merge(kinds, g.programKinds(q)) })
		switch r.op {
		case opUnion, opIntersection:
			for _, k := range g.children[r.from:r.to] {
				merge(kinds, g.rewriteKinds(k))
			}
		case opExclusion:
			merge(kinds, g.rewriteKinds(r.from))
		}
	}
}

// reachDirectly adds to the bit set the subject kinds that r allows without calling another program.
func (g *Graph) reachDirectly(kinds []uint64, r rewrite) {
	switch r.op {
	case opSelf:
		setBit(kinds, g.plainKind(r.from))
	case opMember:
		setBit(kinds, g.usersetKind(r.from))
	case opProbe:
		for i := r.from; i < r.to; i++ {
			setBit(kinds, g.plainKind(g.shapes[i].typ))
		}
	}
}

func setBit(kinds []uint64, i int32) { kinds[i>>6] |= 1 << (uint(i) & 63) }

// merge ORs the second bit set into the first, and reports whether the first has changed.
func merge(kinds, from []uint64) bool {
	changed := false
	for i, w := range from {
		if w&^kinds[i] != 0 {
			kinds[i] |= w
			changed = true
		}
	}
	return changed
}
