package graph

import (
	"slices"

	"github.com/pemba-authz/pemba/store"
)

// The groups that contain a subject are few, and those that an object names may be many. So
// groups are searched for from the subject, once per question. This is exact for group
// relations: relations whose tuples have neither caveat nor expiry, and whose usersets are of
// group relations again. The relations from which a group relation takes members, directly or
// indirectly, are its family.

// maxGroups is the largest number of groups of a closure. For subjects in more groups, the
// walk enters the groups that the object names.
const maxGroups = 64

// group is an object with a relation.
type group struct {
	program int32
	node    store.ObjectID
}

// closure has the groups of one family that contain a subject.
type closure struct {
	program  int32 // whose family
	from, to int   // of walk.groups
	usable   bool
	isTarget bool // they are part of unionSearch.targets

	// Shapes of the tuples that name the groups, for each group and for all of them. Only the
	// walk uses these.
	masks []store.ShapeMask
	mask  store.ShapeMask
}

// membership has the groups that contain the subjects of a question.
type membership struct {
	closures []closure
	all      []group          // of all closures
	found    []store.ObjectID // scratch of addParents
}

// findFamilies marks the group relations. It starts with all candidates and removes those that
// take members from others, until nothing changes.
func (g *Graph) findFamilies(users [][]int32) {
	isGroup := make([]bool, len(g.programs))
	for p := range g.programs {
		isGroup[p] = g.programs[p].source.Rewrite == nil && !slices.ContainsFunc(g.shapesOf(int32(p)), func(s shape) bool {
			return !s.bare || s.expiring || len(s.caveats) > 0
		})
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
			family := g.familyOf(int32(p))
			g.programs[p].family = family
			g.programs[p].nests = slices.ContainsFunc(family, func(q int32) bool { return len(g.programs[q].nesting) > 0 })
		}
	}
}

// maxFamily is the largest number of relations in a family. For larger ones, the walk enters
// the groups.
const maxFamily = 16

func (g *Graph) familyOf(p int32) []int32 {
	family := []int32{p}
	for i := 0; i < len(family); i++ {
		for _, s := range g.shapesOf(family[i]) {
			if s.form == userset && !slices.Contains(family, s.program) {
				if len(family) == maxFamily {
					return nil
				}
				family = append(family, s.program)
			}
		}
	}
	return family
}

func (g *Graph) shapesOf(p int32) []shape {
	all := g.programs[p].shapes
	return g.shapes[all.from:all.to]
}

// groupsOf returns the groups of the family of p that contain a subject. It reports false if
// they are incomplete. That is always so if contextual tuples may belong to the family.
func (w *walk) groupsOf(p int32) (*closure, bool) {
	if c := w.closureOf(p); c != nil {
		return c, c.usable
	}
	return w.collect(p)
}

// closureOf returns the closure of the family of p, nil if it was not computed yet.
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
	if family := w.g.programs[p].family; family == nil || w.contextual != nil && slices.ContainsFunc(family, w.hasContextual) {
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

// newClosure returns an empty closure and reuses the memory of an earlier one.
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

// groupMasks returns the masks of c's groups.
func (w *walk) groupMasks(c *closure) []store.ShapeMask {
	for _, m := range w.groups.all[c.from+len(c.masks) : c.to] {
		mask := w.view.SubjectMask(m.node)
		if w.contextual != nil {
			mask |= w.contextual.shapes
		}
		c.masks, c.mask = append(c.masks, mask), c.mask|mask
	}
	return c.masks
}

// anyGroup allows if a tuple of n names one of the groups.
func (w *walk) anyGroup(c *closure, n store.ObjectID, sh *shape) value {
	out, masks := value{truth: denied}, w.groupMasks(c)
	if !c.mask.Has(sh.id) {
		return out
	}
	for i, m := range w.groups.all[c.from:c.to] {
		if m.program != sh.program || !masks[i].Has(sh.id) {
			continue
		}
		if out = or(out, w.find(n, sh, m.node)); out.isSettled() {
			return out
		}
	}
	return out
}

// findGroups appends the groups of p's family that contain a subject to w.groups.all[from:]. It
// reports false if there are too many.
func (w *walk) findGroups(from int, p int32) bool {
	family := w.g.programs[p].family
	for i := range w.subjects {
		s := &w.subjects[i]
		if s.Program < 0 && !hasBit(w.g.programRow(p), w.g.plainKind(s.Type)) {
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

// addAncestors appends the groups that contain those of w.groups.all[from:]. It reports false if there
// are too many.
func (w *walk) addAncestors(from int, family []int32) bool {
	for _, m := range w.groups.all[from:] {
		w.view.PrefetchRows(m.node)
	}
	for i := from; i < len(w.groups.all); i++ {
		m := w.groups.all[i]
		for _, p := range family {
			all := w.g.programs[p].shapes
			for sh := all.from; sh < all.to; sh++ {
				if w.g.shapes[sh].program == m.program && !w.addParents(from, p, &w.g.shapes[sh], m.node) {
					return false
				}
			}
		}
	}
	return true
}

// addSubjectParents adds the groups of relation p that name the subject itself.
func (w *walk) addSubjectParents(from int, p int32, s *ResolvedSubject) bool {
	all := w.g.programs[p].shapes
	for i := all.from; i < all.to; i++ {
		sh := &w.g.shapes[i]
		if s.Program != sh.program || sh.form != userset && s.Type != sh.typ {
			continue
		}
		if !w.addParents(from, p, sh, s.named(sh)) {
			return false
		}
	}
	return true
}

// addParents adds the groups of relation p that have a tuple of shape sh about subject.
func (w *walk) addParents(from int, p int32, sh *shape, subject store.ObjectID) bool {
	if subject == 0 || isLocal(subject) {
		return true
	}
	if !w.chargeRead() {
		return false
	}
	plain, ok := w.view.PlainObjects(subject, sh.id, maxGroups+1, w.groups.found[:0])
	if w.groups.found = plain; !ok {
		return w.addAllParents(from, p, sh, subject)
	}
	if !w.chargeReads(len(plain)) {
		return false
	}
	for _, object := range plain {
		w.view.Prefetch(object)
		if !w.isIn(from, p, object) && !w.addGroup(from, group{p, object}) {
			return false
		}
	}
	return true
}

// addAllParents is join for rows that are long or contain tuples with traits.
func (w *walk) addAllParents(from int, p int32, sh *shape, subject store.ObjectID) bool {
	it := w.view.Reverse(subject, sh.id)
	for w.step(&it) {
		f := it.Version()
		if !w.chargeRead() {
			return false
		}
		if f.Caveat != 0 || f.Expires != 0 || w.isIn(from, p, f.Object) {
			continue // a tuple with traits that the schema does not allow is invisible
		}
		if !w.addGroup(from, group{p, f.Object}) {
			return false
		}
	}
	return !w.hasEnded()
}

// addGroup appends a group to the closure that begins at from. It reports false if it is full.
func (w *walk) addGroup(from int, m group) bool {
	if len(w.groups.all)-from == maxGroups {
		return false
	}
	w.groups.all = append(w.groups.all, m)
	return true
}

// isIn reports whether the closure that begins at from contains a group.
func (w *walk) isIn(from int, program int32, n store.ObjectID) bool {
	return slices.Contains(w.groups.all[from:], group{program, n})
}
