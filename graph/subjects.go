package graph

import "github.com/pemba-authz/pemba/store"

// subjectSet has the subjects of a question and what is derived from them.
type subjectSet struct {
	subjects []ResolvedSubject
	usersets bool              // some subject is a userset
	kinds    []int32           // of the subjects, to prune programs that cannot reach them
	masks    []store.ShapeMask // by subject: of the tuples that may name it; see readMasks
}

// setSubjects copies the subjects and derives their kinds.
func (w *walk) setSubjects(all []ResolvedSubject) {
	w.subjects = append(w.subjects[:0], all...)
	w.kinds, w.usersets, w.masks = w.kinds[:0], false, w.masks[:0]
	for i := range all {
		kind := w.g.plainKind(all[i].Type)
		if p := all[i].Program; p >= 0 {
			kind, w.usersets = w.g.usersetKind(p), true
		}
		if n := len(w.kinds); n == 0 || w.kinds[n-1] != kind {
			w.kinds = append(w.kinds, kind)
		}
	}
}

// readMasks reads the subjects' masks once.
func (w *walk) readMasks() {
	for i := len(w.masks); i < len(w.subjects); i++ {
		w.masks = append(w.masks, w.shapesOf(&w.subjects[i]))
	}
}

// reaches reports whether rewrite i can grant any of the subjects.
func (w *walk) reaches(i int32) bool { return w.anyKind(w.g.rewriteRow(i)) }

// canGrant reports whether a program can grant any of the subjects.
func (w *walk) canGrant(p int32) bool { return w.anyKind(w.g.programRow(p)) }

func (w *walk) anyKind(row []uint64) bool {
	for _, k := range w.kinds {
		if hasBit(row, k) {
			return true
		}
	}
	return false
}

// numberKinds numbers the kinds of subjects: types, their wildcards, and usersets by relation.
// A search looks for a subject only in rows of its kind. Otherwise a system group, which has
// tuples of nearly every relation, would make it read the rows of users.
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
		kinds[sh.id], numbers[sh.id] = *kind, kind
	}
	g.subjectKinds = store.NewKinds(kinds)
	for id, kind := range numbers { // several may share one, all of them if the shapes' ids lie far apart
		*kind = g.subjectKinds.Of(id)
	}
}

// targetSubjects adds the subjects to the targets, once.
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
		if s.wildcardNode != 0 && !isLocal(s.wildcardNode) {
			w.shortcut.targets.Add(t.wildcardKind, s.wildcardNode, w.view.SubjectMask(s.wildcardNode))
		}
	}
}
