package graph

import (
	"maps"
	"slices"

	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/store"
)

// dependsKey is the key of the dependency cache. Queries with the same program and the same kinds of subjects
// depend on the same shapes.
type dependsKey struct {
	program int32
	// kinds holds the kinds of the query's subjects, padded with -1. It is everyKind if there are more than
	// two kinds.
	kinds [2]int32
}

// dependsOn describes what a query's result may depend on.
type dependsOn struct {
	shapes []dependency
	// memberships holds the shapes that determine who is in the groups that these shapes name. See search_groups.go.
	memberships []dependency
	// params holds the sorted names of the parameters of all caveats that these shapes allow.
	params []string
}

// A dependency is a shape whose tuples can affect a query.
type dependency struct {
	*shape
	objectType int32
	// mattersToAll is true if a tuple can affect the query even though it names neither a subject nor one of the
	// subjects' groups. That applies to arrows, and to usersets that are not groups.
	mattersToAll bool
	// leadsTo holds the types that the query can reach through a tuple of this shape, directly or indirectly. It
	// is empty if the query never follows such a tuple, and only compares its subject.
	leadsTo typeMask
}

// A typeMask is an approximate set of types. It may appear to contain a type that was never added.
type typeMask uint64

func maskOf(typ int32) typeMask { return 1 << (typ & 63) }

// everyKind is the value of dependsKey.kinds that stands for subjects of all kinds.
var everyKind = [2]int32{-2, -2}

// Params returns the sorted names of the caveat parameters that the schema lets a check of the program use. In a
// very large schema, it may return those of all caveats. Do not modify the slice.
func (g *Graph) Params(program int32, subjects []ResolvedSubject) []string {
	if d, ok := g.dependencies(program, subjects); ok {
		return d.params
	}
	return g.params
}

// dependencies returns the dependencies for a program and the kinds of the subjects. ok is false if the
// dependency cache has no room for them.
func (g *Graph) dependencies(program int32, subjects []ResolvedSubject) (d dependsOn, ok bool) {
	key := dependsKey{program, [2]int32{-1, -1}}
	n := 0
	for _, s := range subjects {
		kind := g.plainKind(s.Type)
		if s.Program >= 0 {
			kind = g.usersetKind(s.Program)
		}
		switch {
		case n > 0 && key.kinds[n-1] == kind:
			// This kind is already in the key. The subjects are sorted, so equal kinds are adjacent.
		case n == len(key.kinds):
			key.kinds = everyKind
		default:
			key.kinds[n] = kind
			n++
		}
	}

	// Computing dependencies can cost far more than a check. To prevent thrashing, a full cache is replaced only
	// after enough misses to pay for that.
	const missesPerEntry = 256
	known := *g.depends.Load()
	d, ok = known[key]
	if ok || (g.isDependsFull(known) && g.dependsMisses.Add(1) < missesPerEntry*int64(len(known))) {
		return d, ok
	}
	g.dependsMisses.Store(0)
	return g.dependsOn(key), true
}

func (g *Graph) isDependsFull(known map[dependsKey]dependsOn) bool {
	return len(known) >= g.thresholds.MaxDepends || g.dependsBytes.Load() > g.allowance
}

// dependsOn returns the dependencies for key, and computes them if they are not cached. It updates a
// copy of the cache, so that readers never wait. If two updates collide, one entry is lost and is
// computed again later.
func (g *Graph) dependsOn(key dependsKey) dependsOn {
	known := *g.depends.Load()
	if found, ok := known[key]; ok {
		return found
	}

	f := &dependsFinder{g: g, kinds: key.kinds, seen: map[int32]bool{}, shapes: map[store.ShapeID]dependency{}, groups: map[int32]bool{}}
	f.enqueue(key.program)
	for i := 0; i < len(f.queue); i++ {
		f.objectType = g.programs[f.queue[i]].typ
		f.visitRewrite(g.programs[f.queue[i]].body)
	}
	found := f.result()

	next := map[dependsKey]dependsOn{}
	if !g.isDependsFull(known) {
		next = maps.Clone(known)
	}
	next[key] = found

	var size int64
	for _, entry := range next {
		size += entry.bytes()
	}
	g.depends.Store(&next)
	g.dependsBytes.Store(size)
	g.noteResize()
	return found
}

// dependsFinder collects the shapes that a walk could read. It follows the programs as the walk does,
// but looks only at the schema.
type dependsFinder struct {
	g     *Graph
	kinds [2]int32
	// queue lists the programs to visit, and seen is the set of its elements.
	queue  []int32
	seen   map[int32]bool
	shapes map[store.ShapeID]dependency
	// groups is the set of group relations whose members can matter.
	groups map[int32]bool
	// objectType is the type of the program that is being visited.
	objectType int32
}

// result returns the dependencies that f has collected.
func (f *dependsFinder) result() dependsOn {
	shapes := slices.AppendSeq(make([]dependency, 0, len(f.shapes)), maps.Values(f.shapes))
	caveats := map[string]*schema.CompiledCaveat{}
	// reachable holds the types that can be reached from each bit of a typeMask.
	var reachable [64]typeMask
	for _, d := range shapes {
		reachable[d.objectType&63] |= d.leadsTo
		for _, t := range d.caveats {
			caveats[t.name] = t.caveat
		}
	}

	// Warshall's algorithm computes the transitive closure.
	for via := range int32(len(reachable)) {
		for from := range reachable {
			if reachable[from]&maskOf(via) != 0 {
				reachable[from] |= reachable[via]
			}
		}
	}
	for i, d := range shapes {
		if d.leadsTo != 0 {
			shapes[i].leadsTo |= reachable[d.typ&63]
		}
	}

	var memberships []dependency
	for p := range f.groups {
		for i := range f.g.shapesOf(p) {
			memberships = append(memberships, dependency{shape: &f.g.shapesOf(p)[i], objectType: f.g.programs[p].typ})
		}
	}
	return dependsOn{shapes, memberships, paramsOf(caveats)}
}

// paramsOf returns the sorted names of the parameters of the caveats.
func paramsOf(caveats map[string]*schema.CompiledCaveat) []string {
	params := map[string]bool{}
	for _, c := range caveats {
		for _, param := range c.Params() {
			params[param] = true
		}
	}
	return slices.Sorted(maps.Keys(params))
}

// hasKind reports whether the query has subjects of the given kind.
func (f *dependsFinder) hasKind(kind int32) bool {
	return f.kinds == everyKind || f.kinds[0] == kind || f.kinds[1] == kind
}

// hasAnyKind reports whether any of the query's subject kinds is in the given bit set.
func (f *dependsFinder) hasAnyKind(kinds []uint64) bool {
	if f.kinds == everyKind {
		return true
	}
	return hasBit(kinds, f.kinds[0]) || (f.kinds[1] >= 0 && hasBit(kinds, f.kinds[1]))
}

func (f *dependsFinder) enqueue(p int32) {
	if !f.seen[p] {
		f.seen[p] = true
		f.queue = append(f.queue, p)
	}
}

// add records a shape. If the query both compares and follows its tuples, the shape counts as followed.
func (f *dependsFinder) add(sh *shape, leadsTo typeMask, mattersToAll bool) {
	known := f.shapes[sh.id]
	f.shapes[sh.id] = dependency{sh, f.objectType, known.mattersToAll || mattersToAll, known.leadsTo | leadsTo}
}

// visitRewrite adds the shapes that evaluating rewrite i could read.
func (f *dependsFinder) visitRewrite(i int32) {
	g := f.g
	r := f.g.rewrites[i]
	if !f.hasAnyKind(g.rewriteKinds(i)) {
		return
	}

	switch r.op {
	case opProbe:
		for s := r.from; s < r.to; s++ {
			if f.hasKind(g.plainKind(g.shapes[s].typ)) {
				f.add(&g.shapes[s], 0, false)
			}
		}
	case opMembers:
		for s := r.from; s < r.to; s++ {
			if sh := &g.shapes[s]; f.hasAnyKind(g.programKinds(sh.program)) {
				family := g.programs[sh.program].family
				for _, p := range family {
					f.groups[p] = true
				}
				f.add(sh, maskOf(sh.typ), family == nil)
				f.enqueue(sh.program)
			}
		}
	case opCall:
		f.enqueue(r.from)
	case opUnion, opIntersection:
		for _, k := range g.children[r.from:r.to] {
			f.visitRewrite(k)
		}
	case opExclusion:
		f.visitRewrite(r.from)
		f.visitRewrite(r.to)
	case opArrow, opAll:
		f.visitHops(r)
	}
}

// visitHops adds the shapes that the arrow r follows. An ordinary arrow depends only on shapes that can lead
// to a subject. An .all() depends on the other shapes too, because a tuple that leads nowhere makes it deny
// access.
func (f *dependsFinder) visitHops(r rewrite) {
	for _, h := range f.g.hops[r.from:r.to] {
		leads := h.target >= 0 && f.hasAnyKind(f.g.programKinds(h.target))
		if leads || r.op == opAll {
			sh := &f.g.shapes[h.shape]
			f.add(sh, maskOf(sh.typ), true)
		}
		if leads {
			f.enqueue(h.target)
		}
	}
}

// DependsOnTypes returns the object types whose tuples can affect a check of the permission, for any kind of
// subject.
func (g *Graph) DependsOnTypes(typ, permission string) ([]string, error) {
	var r Resolved
	if _, err := g.resolvePermission(typ, permission, &r); err != nil {
		return nil, err
	}
	types := map[string]bool{}
	for _, d := range g.dependsOn(dependsKey{r.Program, everyKind}).shapes {
		types[g.types[d.objectType].name] = true
	}
	return slices.Sorted(maps.Keys(types)), nil
}

// DependsOnAny reports whether the permission depends on any relation that satisfies the matches function. It
// considers all kinds of subjects. It returns false for an unknown permission.
func (g *Graph) DependsOnAny(typ, permission string, matches func(typ, relation string) bool) bool {
	var r Resolved
	if _, err := g.resolvePermission(typ, permission, &r); err != nil {
		return false
	}
	return slices.ContainsFunc(g.dependsOn(dependsKey{r.Program, everyKind}).shapes, func(d dependency) bool {
		shape := g.syms.Shape(d.id)
		return matches(g.syms.Name(shape.Type), g.syms.Name(shape.Relation))
	})
}

// Dependencies returns the schema's dependency analysis, which tells which tuples can grant access and which
// can revoke it. It is computed on first use.
func (g *Graph) Dependencies() *schema.Dependencies {
	d := g.polarities.Load()
	if d == nil {
		d = schema.NewDependencies(g.schema)
		g.keepDependencies(d)
	}
	return d
}

// keepDependencies caches d.
func (g *Graph) keepDependencies(d *schema.Dependencies) {
	g.polarities.Store(d)
	g.polarityBytes.Store(d.Bytes())
	g.noteResize()
}

// HasDependencies reports whether the result of Dependencies has been computed.
func (g *Graph) HasDependencies() bool { return g.polarities.Load() != nil }

// PrepareDependencies computes and caches the result of Dependencies. Unlike Dependencies, it can be
// canceled: it stops at the first error from pause and returns that error.
func (g *Graph) PrepareDependencies(pause schema.Pauser) error {
	d, err := pause.Dependencies(g.schema)
	if err != nil {
		return err
	}
	g.keepDependencies(d)
	return nil
}
