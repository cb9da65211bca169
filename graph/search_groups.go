package graph

import (
	"slices"

	"github.com/pemba-authz/pemba/internal/system/pace"
	"github.com/pemba-authz/pemba/store"
)

// A subject is usually in few groups, whereas an object may be shared with many. So the walk first
// collects the groups of the subject, once per query, and then looks for them in the object's tuples.
//
// This works for group relations. A group relation is a stored relation that allows neither caveats
// nor expiries, and whose usersets are all of group relations too. Its family consists of the relation
// itself and the relations from which it takes members, directly or indirectly.

// group is an object together with a group relation, such as group:eng#member.
type group struct {
	program int32
	object  store.ObjectID
}

// A closure is the set of groups that contain the subjects, directly or indirectly. It covers one family of
// group relations.
type closure struct {
	// program is the group relation whose family the closure covers.
	program int32
	// The closure's groups are membership.all[from:to].
	from, to int
	// usable is false if the groups are incomplete, because there are too many or the walk has stopped.
	usable bool
	// isTarget is set once the groups have been added to unionSearch.targets.
	isTarget bool

	// masks[i] holds the shapes of the tuples whose subject is group i. The mask field is their union.
	// groupMasks computes both fields.
	masks []store.ShapeMask
	mask  store.ShapeMask
}

// membership holds the groups that contain the subjects of a query.
type membership struct {
	closures []closure
	// all holds the groups of all closures, one closure after the other.
	all []group
	// found is a reusable buffer for addParents.
	found []store.ObjectID
}

// findFamilies finds the group relations and computes their families. It starts with all stored relations
// that allow no caveats or expiries. It then eliminates every relation that takes members from a relation
// outside this set.
func (g *Graph) findFamilies(pacer *pace.Pacer, users [][]int32) {
	allowsTraits := func(s shape) bool { return !s.bare || s.expiring || len(s.caveats) > 0 }
	isGroup := make([]bool, len(g.programs))
	for p := range g.programs {
		isGroup[p] = g.programs[p].source.Rewrite == nil && !slices.ContainsFunc(g.shapesOf(int32(p)), allowsTraits)
	}
	spreadFalse(isGroup, users)

	for p := range g.programs {
		if isGroup[p] {
			for i := g.programs[p].shapes.from; i < g.programs[p].shapes.to; i++ {
				if g.shapes[i].form == userset {
					g.programs[p].nesting = append(g.programs[p].nesting, i)
				}
			}
		}
	}

	for p := range g.programs {
		if isGroup[p] {
			family := g.familyOf(pacer, int32(p))
			g.programs[p].family = family
			g.programs[p].nests = slices.ContainsFunc(family, func(q int32) bool { return len(g.programs[q].nesting) > 0 })
		}
	}
}

// familyOf returns the family of the group relation p, or nil if it is larger than MaxFamily.
func (g *Graph) familyOf(pacer *pace.Pacer, p int32) []int32 {
	family := []int32{p}
	for i := 0; i < len(family); i++ {
		pacer.Step(1 + len(g.shapesOf(family[i])))
		for _, s := range g.shapesOf(family[i]) {
			if s.form == userset && !slices.Contains(family, s.program) {
				if len(family) == g.thresholds.MaxFamily {
					return nil
				}
				family = append(family, s.program)
			}
		}
	}
	return family
}

func (g *Graph) shapesOf(p int32) []shape {
	shapes := g.programs[p].shapes
	return g.shapes[shapes.from:shapes.to]
}

// groupsOf returns the groups in p's family that contain a subject. It returns false in any of these cases:
//
//   - p is not a group relation.
//   - There are too many groups.
//   - The query may have contextual tuples in the family.
func (w *walk) groupsOf(p int32) (*closure, bool) {
	if c := w.closureOf(p); c != nil {
		return c, c.usable
	}
	return w.collect(p)
}

// closureOf returns the closure for the family of p, or nil if it has not been computed yet.
func (w *walk) closureOf(p int32) *closure {
	for i := range w.groups.closures {
		if c := &w.groups.closures[i]; c.program == p {
			return c
		}
	}
	return nil
}

// collect computes the closure of the family of p.
func (w *walk) collect(p int32) (*closure, bool) {
	if family := w.g.programs[p].family; family == nil || (w.contextual != nil && slices.ContainsFunc(family, w.hasContextual)) {
		return nil, false
	}
	c := w.newClosure(p)
	c.usable = w.findGroups(c.from, p)
	c.to = len(w.groups.all)
	return c, c.usable
}

// hasContextual reports whether relation p may have contextual tuples.
func (w *walk) hasContextual(p int32) bool {
	return slices.ContainsFunc(w.g.shapesOf(p), func(s shape) bool { return w.contextual.shapes.Has(s.id) })
}

// newClosure appends an empty closure for the family of p, reusing pooled memory if possible.
func (w *walk) newClosure(p int32) *closure {
	n := len(w.groups.closures)
	if n == cap(w.groups.closures) {
		w.groups.closures = append(w.groups.closures, closure{})
	}
	w.groups.closures = w.groups.closures[:n+1]
	c := &w.groups.closures[n]
	*c = closure{program: p, from: len(w.groups.all), masks: c.masks[:0]}
	return c
}

// groupMasks returns one mask for each group in c. The mask holds the shapes of the tuples that may name the
// group.
func (w *walk) groupMasks(c *closure) []store.ShapeMask {
	for _, m := range w.groups.all[c.from+len(c.masks) : c.to] {
		mask := w.view.SubjectMask(m.object)
		if w.contextual != nil {
			mask |= w.contextual.shapes
		}
		c.masks = append(c.masks, mask)
		c.mask |= mask
	}
	return c.masks
}

// anyGroup evaluates whether the object has a tuple of shape sh that names any group in c.
func (w *walk) anyGroup(c *closure, object store.ObjectID, sh *shape) value {
	out := value{truth: denied}
	masks := w.groupMasks(c)
	if !c.mask.Has(sh.id) {
		return out
	}
	for i, m := range w.groups.all[c.from:c.to] {
		if m.program != sh.program || !masks[i].Has(sh.id) {
			continue
		}
		out = or(out, w.find(object, sh, m.object))
		if out.isSettled() {
			return out
		}
	}
	return out
}

// findGroups collects the subjects' groups in p's family, and appends them to the closure that starts at
// w.groups.all[from]. It returns false if there are too many.
func (w *walk) findGroups(from int, p int32) bool {
	family := w.g.programs[p].family
	for i := range w.subjects {
		s := &w.subjects[i]
		if s.Program < 0 && !hasBit(w.g.programKinds(p), w.g.plainKind(s.Type)) {
			continue
		}
		for _, q := range family {
			if !w.addSubjectParents(from, q, s) {
				return false
			}
		}
	}
	return !w.g.programs[p].nests || w.addAncestors(from, family)
}

// addAncestors extends the closure that starts at w.groups.all[from] with all ancestors of its groups. It
// returns false if there are too many.
func (w *walk) addAncestors(from int, family []int32) bool {
	for _, m := range w.groups.all[from:] {
		w.view.PrefetchTupleSets(m.object)
	}
	for i := from; i < len(w.groups.all); i++ {
		m := w.groups.all[i]
		for _, p := range family {
			shapes := w.g.programs[p].shapes
			for sh := shapes.from; sh < shapes.to; sh++ {
				if w.g.shapes[sh].program == m.program && !w.addParents(from, p, &w.g.shapes[sh], m.object) {
					return false
				}
			}
		}
	}
	return true
}

// addSubjectParents adds the groups of relation p that directly contain the subject s. It returns false if
// there are too many groups, or if the walk has stopped.
func (w *walk) addSubjectParents(from int, p int32, s *ResolvedSubject) bool {
	shapes := w.g.programs[p].shapes
	for i := shapes.from; i < shapes.to; i++ {
		sh := &w.g.shapes[i]
		if s.Program != sh.program || (sh.form != userset && s.Type != sh.typ) {
			continue
		}
		if !w.addParents(from, p, sh, s.idForShape(sh)) {
			return false
		}
	}
	return true
}

// addParents finds the groups of relation p that contain the subject through a tuple of shape sh. It appends
// them to the closure that starts at w.groups.all[from]. It returns false if the closure is full or the walk
// has stopped.
func (w *walk) addParents(from int, p int32, sh *shape, subject store.ObjectID) bool {
	if subject == 0 || isLocal(subject) {
		return true
	}
	if !w.chargeRead() {
		return false
	}

	plain, ok := w.view.PlainObjects(subject, sh.id, w.g.thresholds.MaxGroups+1, w.groups.found[:0])
	w.groups.found = plain
	if !ok {
		return w.addAllParents(from, p, sh, subject)
	}

	if !w.chargeReads(len(plain)) {
		return false
	}
	for _, object := range plain {
		w.view.Prefetch(object)
		if !w.closureContains(from, p, object) && !w.addGroup(from, group{p, object}) {
			return false
		}
	}
	return true
}

// addAllParents is the slow path of addParents. It handles subjects that have many tuples, or tuples
// with a caveat or an expiry.
func (w *walk) addAllParents(from int, p int32, sh *shape, subject store.ObjectID) bool {
	it := w.view.Reverse(subject, sh.id)
	for read := 0; w.step(&it); read++ {
		f := it.Version()
		if read > w.g.thresholds.MaxGroups || !w.chargeRead() {
			return false
		}
		// A group relation allows neither caveats nor expiries, so tuples that have one are ignored.
		if f.Caveat != 0 || f.Expires != 0 || w.closureContains(from, p, f.Object) {
			continue
		}
		if !w.addGroup(from, group{p, f.Object}) {
			return false
		}
	}
	return !w.hasEnded()
}

// addGroup appends a group to the closure that starts at w.groups.all[from]. It returns false if the closure
// is full.
func (w *walk) addGroup(from int, g group) bool {
	if len(w.groups.all)-from == w.g.thresholds.MaxGroups {
		return false
	}
	w.groups.all = append(w.groups.all, g)
	return true
}

// closureContains reports whether the closure that starts at w.groups.all[from] contains the given group.
func (w *walk) closureContains(from int, program int32, object store.ObjectID) bool {
	return slices.Contains(w.groups.all[from:], group{program, object})
}
