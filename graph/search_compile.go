package graph

import (
	"encoding/binary"
	"maps"
	"slices"

	"github.com/pemba-authz/pemba/internal/system/pace"
	"github.com/pemba-authz/pemba/store"
)

// findSearches compiles a union search for each program that depends only on unions. If the searches would
// exceed the graph's memory allowance or a threshold, it compiles none, and the graph always uses the walk.
func (g *Graph) findSearches(pacer *pace.Pacer, users [][]int32) {
	isUnion := g.unions(pacer, users)
	outlines, ok := g.outlines(pacer, isUnion)
	if !ok {
		return
	}

	f := searchFinder{
		g:          g,
		pacer:      pacer,
		outlines:   outlines,
		equivalent: g.equivalent(pacer, outlines, isUnion),
		known:      map[string]int32{},
		visited:    make([]int32, len(g.rewrites)),
		named:      make([]int32, len(g.shapes)),
	}
	for p := range g.programs {
		if isUnion[p] && f.steps <= g.thresholds.MaxSearchSteps {
			g.programs[p].search = f.search([]int32{int32(p)})
		}
	}

	// computeRoles may append more searches during this loop.
	for i := 0; i < len(g.searches); i++ {
		s := g.searches[i]
		f.computeRoles(&s)
		pacer.Step(1 + int(s.bytes())/16)
		f.size += s.bytes()

		hasTooManySearches := len(g.searches) > g.thresholds.MaxSearches*len(g.programs)+g.thresholds.SpareSearches
		if f.size > g.allowance || f.steps > g.thresholds.MaxSearchSteps || hasTooManySearches {
			f.removeAll()
			return
		}
		g.searches[i] = s
	}
}

// unions reports, for each program, whether a union search can evaluate it and everything that it depends on.
// As a side effect, it sets program.search to -1 for all programs.
func (g *Graph) unions(pacer *pace.Pacer, users [][]int32) []bool {
	isSearchable := make([]bool, len(g.rewrites))
	for i, r := range g.rewrites {
		pacer.Step(r.size())
		isSearchable[i] = g.canSearch(r)
	}
	isUnion := make([]bool, len(g.programs))
	for p := range g.programs {
		g.programs[p].search = -1
		isUnion[p] = true
		g.eachPart(g.programs[p].body, true, func(i int32, _ rewrite) {
			pacer.Step(1)
			isUnion[p] = isUnion[p] && isSearchable[i]
		})
	}
	spreadFalse(isUnion, users)
	return isUnion
}

// canSearch reports whether a rewrite can be part of a search. A search can evaluate the caveat of a
// tuple that names a subject or a group, but not the caveat of a tuple that it must follow.
func (g *Graph) canSearch(r rewrite) bool {
	switch r.op {
	case opNil, opMember, opCall, opUnion, opProbe:
		return true
	case opMembers:
		return !slices.ContainsFunc(g.shapes[r.from:r.to], func(s shape) bool { return len(s.caveats) > 0 && !g.namesGroups(&s) })
	case opArrow:
		return !slices.ContainsFunc(g.hops[r.from:r.to], func(h hop) bool { return len(g.shapes[h.shape].caveats) > 0 })
	}
	return false
}

// namesGroups reports whether tuples of shape s have a group as their subject.
func (g *Graph) namesGroups(s *shape) bool {
	return s.form == userset && g.programs[s.program].family != nil
}

// searchFinder holds the temporary state for compiling the searches of a graph.
type searchFinder struct {
	pacer *pace.Pacer
	g     *Graph
	// outlines holds the outline of each program.
	outlines []outline
	// equivalent maps each program to a representative. Programs with the same representative share a search.
	equivalent []int32
	// known deduplicates searches. It maps a sorted and encoded list of programs to an index into
	// Graph.searches.
	known map[string]int32

	// These fields let computeRoles skip duplicates without clearing a set on each call. Each call is one
	// round, and the two slices record the last round that handled each rewrite and each shape.
	visited, named []int32
	round          int32

	// These fields measure the memory and work used so far. They are limited by Graph.allowance and
	// MaxSearchSteps.
	size  int64
	steps int
}

// search returns the index of the search that evaluates the given programs, creating it if necessary. The
// programs must belong to one type, and the slice is overwritten. The roles of a new search are computed
// later.
func (f *searchFinder) search(programs []int32) int32 {
	for i, p := range programs {
		programs[i] = f.equivalent[p]
	}

	// Include the programs that these programs call on the same object.
	for i := 0; i < len(programs) && f.steps <= f.g.thresholds.MaxSearchSteps; i++ {
		for _, l := range f.outlines[programs[i]].edges {
			f.steps++
			f.pacer.Step(1)
			if l.shape < 0 {
				programs = f.appendNew(programs, f.equivalent[l.target])
			}
		}
	}
	slices.Sort(programs)
	programs = slices.Compact(programs)

	key := make([]byte, 0, 64)
	for _, p := range programs {
		key = binary.LittleEndian.AppendUint32(key, uint32(p))
	}
	if i, known := f.known[string(key)]; known {
		return i
	}

	s := search{programs: programs, reach: f.g.programKinds(programs[0])}
	if len(programs) > 1 {
		s.reach = slices.Clone(s.reach)
		for _, p := range programs[1:] {
			merge(s.reach, f.g.programKinds(p))
		}
	}

	i := int32(len(f.g.searches))
	f.g.searches = append(f.g.searches, s)
	f.known[string(key)] = i
	return i
}

// appendNew appends p to programs, unless it is already there or MaxSearchSteps has been exceeded.
func (f *searchFinder) appendNew(programs []int32, p int32) []int32 {
	f.steps += 1 + len(programs)/8
	f.pacer.Step(1 + len(programs)/8)
	if f.steps > f.g.thresholds.MaxSearchSteps || slices.Contains(programs, p) {
		return programs
	}
	return append(programs, p)
}

// computeRoles determines which shapes matter to s, and what to do with their tuples. It may add more
// searches, for the objects that these tuples lead to.
func (f *searchFinder) computeRoles(s *search) {
	g := f.g
	f.round++
	var roleList []shapeRole
	targets := map[int32][]int32{} // the programs that each shape leads to
	addTarget := func(shape, target int32) {
		if all := f.appendNew(targets[shape], f.equivalent[target]); all != nil {
			targets[shape] = all
		}
	}

	// If a shape names subjects or groups, give it a role now. If it leads to other programs, collect those
	// as its targets.
	for _, p := range s.programs {
		o := &f.outlines[p]
		f.steps += 1 + len(o.named)
		f.pacer.Step(1 + len(o.named))
		for _, i := range o.named {
			if f.visited[i] == f.round {
				continue
			}
			f.visited[i] = f.round
			for j := g.rewrites[i].from; j < g.rewrites[i].to; j++ {
				if sh := &g.shapes[j]; sh.form == userset && !g.namesGroups(sh) {
					addTarget(j, sh.program)
				} else if f.named[j] != f.round {
					f.named[j] = f.round
					roleList = append(roleList, shapeRole{id: sh.id, shape: j, next: -1, names: true})
				}
			}
		}

		for _, l := range o.edges {
			if l.shape >= 0 {
				addTarget(l.shape, l.target)
			}
		}
	}

	// Link each shape to the search that evaluates its targets. Some of these shapes already have a role from
	// the loop above.
	for i := range roleList {
		if t := targets[roleList[i].shape]; t != nil {
			roleList[i].next = f.search(t)
			delete(targets, roleList[i].shape)
		}
	}
	for _, shape := range slices.Sorted(maps.Keys(targets)) {
		roleList = append(roleList, shapeRole{id: g.shapes[shape].id, shape: shape, next: f.search(targets[shape])})
	}

	// Build the lookup table and the masks.
	s.roles = g.newRoles(roleList)
	ids := make([]store.ShapeID, len(roleList))
	for i, r := range roleList {
		ids[i] = r.id
	}
	s.masks = g.subjectKinds.Masks(ids)
	for _, r := range roleList {
		f.addRole(s, r)
	}
}

// addRole adds a role to the masks of the search.
func (f *searchFinder) addRole(s *search, r shapeRole) {
	sh := &f.g.shapes[r.shape]
	switch {
	case r.names && sh.form == userset:
		s.groups |= r.id.Mask()
		s.families = f.appendNew(s.families, sh.program)
	case r.names:
		s.names |= r.id.Mask()
	}
	if r.next >= 0 {
		s.arrows |= r.id.Mask()
	}
}

// removeAll removes all searches.
func (f *searchFinder) removeAll() {
	f.g.searches = nil
	for p := range f.g.programs {
		f.g.programs[p].search = -1
	}
}
