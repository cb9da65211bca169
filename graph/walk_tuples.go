package graph

import "github.com/pemba-authz/pemba/store"

// find looks up the tuple with the given object, shape and subject, and returns its value. The
// value is denied if the tuple does not exist, has expired or is not allowed by the schema.
func (w *walk) find(object store.ObjectID, sh *shape, subject store.ObjectID) value {
	if !w.chargeRead() {
		return value{truth: aborted}
	}

	if w.contextual != nil {
		if f := w.contextual.find(object, sh.id, subject); f != nil {
			v, _ := w.evalContextual(sh, f)
			return v
		}
	}

	// Local objects exist only in this query, so no stored tuple names them.
	if subject == 0 || isLocal(object) || isLocal(subject) {
		return value{truth: denied}
	}
	f, ok, skipped := w.view.FindCounted(object, sh.id, subject)
	if skipped > 0 && !w.skip(skipped) {
		return value{truth: aborted}
	}
	if !ok {
		return value{truth: denied}
	}

	v, _ := w.evalTuple(sh, &f)
	return v
}

// everyShape is the mask of all shapes.
const everyShape = ^store.ShapeMask(0)

// shapesOf returns a mask that contains the shape of every tuple that names s or its wildcard.
func (w *walk) shapesOf(s *ResolvedSubject) store.ShapeMask {
	if w.contextual != nil {
		return everyShape
	}
	var mask store.ShapeMask
	if s.ID != 0 && !isLocal(s.ID) {
		mask = w.view.SubjectMask(s.ID)
	}
	if s.wildcardID != 0 && !isLocal(s.wildcardID) {
		mask |= w.view.SubjectMask(s.wildcardID)
	}
	return mask
}

// isAbsent reports whether the object certainly has no tuple of shape sh. It costs no read.
func (w *walk) isAbsent(object store.ObjectID, sh *shape) bool {
	return w.contextual == nil && (isLocal(object) || !w.view.MayHave(object, sh.id))
}

// tupleSetIter iterates over a tuple set: the tuples of one object that have one shape. It yields contextual
// tuples first, and skips tuples that have expired or that the schema does not allow. walk.next advances it.
type tupleSetIter struct {
	// subject is the subject of the current tuple.
	subject store.ObjectID
	// value is the result of the current tuple's caveat. It is "allowed" if there is no caveat, and "aborted"
	// if the walk has stopped.
	value value
	// isVisible is false if the current tuple has expired, or if the schema does not allow it.
	isVisible bool

	shape      *shape
	object     store.ObjectID
	contextual []contextualTuple
	stored     store.Iter
}

func (w *walk) tupleSet(object store.ObjectID, sh *shape) tupleSetIter {
	it := tupleSetIter{shape: sh, object: object}
	if w.contextual != nil {
		it.contextual = w.contextual.tupleSet(object, sh.id)
	}
	if !isLocal(object) {
		it.stored = w.view.Forward(object, sh.id)
	}
	if !w.chargeRead() {
		// The walk has stopped. Insert a dummy tuple, so that the iterator yields one aborted value.
		it.contextual, it.stored = []contextualTuple{{}}, store.Iter{}
	}
	return it
}

// next moves to the next visible tuple and reports whether there is one.
func (w *walk) next(it *tupleSetIter) bool {
	for w.nextOrInvisible(it) {
		if it.isVisible {
			return true
		}
	}
	return false
}

// nextOrInvisible is like next, but also stops at tuples that have expired or that the schema does not allow.
// Their value is denied.
func (w *walk) nextOrInvisible(it *tupleSetIter) bool {
	for {
		switch {
		case len(it.contextual) > 0:
			f := &it.contextual[0]
			it.contextual = it.contextual[1:]
			it.subject = f.subject
			it.value, it.isVisible = w.evalContextual(it.shape, f)
		case w.step(&it.stored):
			f := it.stored.Version()
			if w.contextual != nil && w.contextual.find(it.object, it.shape.id, f.Subject) != nil {
				continue
			}
			it.subject = f.Subject
			it.value, it.isVisible = w.evalTuple(it.shape, &f)
		case !w.hasEnded():
			return false
		}

		if w.hasEnded() || !w.chargeRead() {
			it.value = value{truth: aborted}
			it.isVisible = true
			it.contextual, it.stored = nil, store.Iter{}
		}
		return true
	}
}

// evalTuple returns the value of a stored tuple, and whether the tuple is visible. The value is the result of
// the tuple's caveat, or "allowed" if it has none. A tuple is invisible if it has expired, or if the schema
// does not allow its caveat or expiry. The value is then "denied".
func (w *walk) evalTuple(sh *shape, version *store.TupleVersion) (v value, visible bool) {
	switch {
	case version.Caveat != 0:
		return w.evalTupleCaveat(sh, version)
	case version.Expires == 0:
		visible = sh.bare
	default:
		visible = sh.expiring && w.isUnexpired(version.Expires)
	}
	if visible {
		v.truth = allowed
	}
	return v, visible
}

// evalTupleCaveat returns the value of a stored tuple that has a caveat, and whether the tuple is
// visible. Tuples with the same caveat and the same stored context share one evaluation.
func (w *walk) evalTupleCaveat(sh *shape, version *store.TupleVersion) (value, bool) {
	name, context := w.view.Caveat(version.Caveat)
	for i := range sh.caveats {
		t := &sh.caveats[i]
		if t.sym != name || t.expiring != (version.Expires != 0) {
			continue
		}
		if t.expiring && !w.isUnexpired(version.Expires) {
			return value{}, false
		}

		v, done := w.caveats.values[version.Caveat]
		if !done {
			if w.caveats.values == nil {
				w.caveats.values = map[store.CaveatRef]value{}
			}
			v = w.evalCaveat(t, context, sh, version.Object, version.Subject)
			w.caveats.values[version.Caveat] = v
		}

		if v == unfitContext {
			return value{}, false
		}
		return v, true
	}
	return value{}, false
}

// evalContextual returns the value of a contextual tuple or an override, and whether it is visible.
func (w *walk) evalContextual(sh *shape, t *contextualTuple) (value, bool) {
	if t.isHidden || (t.expires != 0 && !w.isUnexpired(t.expires)) {
		return value{}, false
	}
	if t.trait == nil {
		return value{truth: allowed}, true
	}
	return w.evalCaveat(t.trait, t.context, sh, t.object, t.subject), true
}

// isUnexpired reports whether an expiry lies after the time of the query. It also narrows w.since or w.until,
// because the decision may be different on the other side of the expiry.
func (w *walk) isUnexpired(expires int64) bool {
	if w.now >= expires {
		w.since = max(w.since, expires)
		return false
	}
	w.until = min(w.until, expires)
	return true
}
