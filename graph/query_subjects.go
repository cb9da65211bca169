package graph

import "github.com/pemba-authz/pemba/store"

// subjectSet is the part of a walk that describes the subjects of the query.
type subjectSet struct {
	subjects []ResolvedSubject
	// usersets is set if some subject is a userset.
	usersets bool
	// kinds holds the kinds of the subjects. The walk skips programs that can allow none of them.
	kinds []int32
	// masks[i] holds the shapes of the tuples that may name subject i. readMasks computes it.
	masks []store.ShapeMask
}

// setSubjects copies the subjects and derives their kinds.
func (w *walk) setSubjects(subjects []ResolvedSubject) {
	w.subjects = append(w.subjects[:0], subjects...)
	w.kinds, w.masks = w.kinds[:0], w.masks[:0]
	w.usersets = false
	for i := range subjects {
		kind := w.g.plainKind(subjects[i].Type)
		if p := subjects[i].Program; p >= 0 {
			kind = w.g.usersetKind(p)
			w.usersets = true
		}
		if n := len(w.kinds); n == 0 || w.kinds[n-1] != kind {
			w.kinds = append(w.kinds, kind)
		}
	}
}

// readMasks fills w.masks, unless an earlier call has done so.
func (w *walk) readMasks() {
	for i := len(w.masks); i < len(w.subjects); i++ {
		w.masks = append(w.masks, w.shapesOf(&w.subjects[i]))
	}
}

// reaches reports whether the schema lets rewrite i allow any of the subjects.
func (w *walk) reaches(i int32) bool { return w.anyKind(w.g.rewriteKinds(i)) }

// canGrant reports whether the schema lets program p allow any of the subjects.
func (w *walk) canGrant(p int32) bool { return w.anyKind(w.g.programKinds(p)) }

// anyKind reports whether any of the query's subject kinds is in the given bit set.
func (w *walk) anyKind(kinds []uint64) bool {
	for _, k := range w.kinds {
		if hasBit(kinds, k) {
			return true
		}
	}
	return false
}

// numberKinds assigns a number to each kind of subject that some relation accepts. Each type, each wildcard
// and each userset relation is a separate kind.
//
// The numbers let a union search skip tuple sets that hold the wrong kind of subject. For example, it need
// not look for a group in a tuple set that holds only users.
func (g *Graph) numberKinds() {
	for i := range g.types {
		g.types[i].kind, g.types[i].wildcardKind = -1, -1
	}
	for p := range g.programs {
		g.programs[p].kind = -1
	}

	n := 0
	numbers := make(map[store.ShapeID]*int, len(g.shapes))
	kinds := make(map[store.ShapeID]int, len(g.shapes))
	for i := range g.shapes {
		sh := &g.shapes[i]
		kind := &g.types[sh.typ].kind
		switch sh.form {
		case wildcard:
			kind = &g.types[sh.typ].wildcardKind
		case userset:
			kind = &g.programs[sh.program].kind
		}

		if *kind < 0 {
			*kind = n
			n++
		}
		kinds[sh.id] = *kind
		numbers[sh.id] = kind
	}

	g.subjectKinds = store.NewKinds(kinds)
	// The store may give several kinds the same number, so use its numbers from here on.
	for id, kind := range numbers {
		*kind = g.subjectKinds.Of(id)
	}
}

// targetSubjects adds the subjects and their wildcards to the IDs that searches look for. Only the
// first call in a query has an effect.
func (w *walk) targetSubjects() {
	if w.shortcut.hasTargets {
		return
	}
	w.shortcut.hasTargets = true
	for i := range w.subjects {
		s := &w.subjects[i]
		t := &w.g.types[s.Type]
		if t.kind >= 0 && s.ID != 0 && !isLocal(s.ID) {
			w.shortcut.targets.Add(t.kind, s.ID, w.view.SubjectMask(s.ID))
		}
		if s.wildcardID != 0 && !isLocal(s.wildcardID) {
			w.shortcut.targets.Add(t.wildcardKind, s.wildcardID, w.view.SubjectMask(s.wildcardID))
		}
	}
}
