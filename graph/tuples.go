package graph

import "github.com/pemba-authz/pemba/store"

// find returns the value of the tuple (n, shape, subject), denied if there is none that the
// question can see.
func (w *walk) find(n store.ObjectID, sh *shape, subject store.ObjectID) value {
	if !w.chargeRead() {
		return value{truth: aborted}
	}
	if w.contextual != nil {
		if f := w.contextual.find(n, sh.id, subject); f != nil {
			v, _ := w.evalContextual(sh, f)
			return v
		}
	}
	if subject == 0 || isLocal(n) || isLocal(subject) {
		return value{truth: denied}
	}
	f, ok, passed := w.view.FindCounted(n, sh.id, subject)
	if passed > 0 && !w.skip(passed) {
		return value{truth: aborted}
	}
	if !ok {
		return value{truth: denied}
	}
	v, _ := w.evalTuple(sh, &f)
	return v
}

// every is the mask of all shapes.
const every = ^store.ShapeMask(0)

// shapesOf returns the shapes of tuples that may name subject s.
func (w *walk) shapesOf(s *ResolvedSubject) store.ShapeMask {
	if w.contextual != nil {
		return every
	}
	var mask store.ShapeMask
	if s.ID != 0 && !isLocal(s.ID) {
		mask = w.view.SubjectMask(s.ID)
	}
	if s.wildcardNode != 0 && !isLocal(s.wildcardNode) {
		mask |= w.view.SubjectMask(s.wildcardNode)
	}
	return mask
}

// isAbsent reports whether it is known without a read that object n has no tuple of shape sh.
func (w *walk) isAbsent(n store.ObjectID, sh *shape) bool {
	return w.contextual == nil && (isLocal(n) || !w.view.MayHave(n, sh.id))
}

// row iterates over the visible tuples of one object and shape, contextual ones first.
type row struct {
	subject store.ObjectID
	value   value // of the tuple itself; aborted = the question has ended

	shape      *shape
	object     store.ObjectID
	contextual []contextualTuple
	stored     store.Iter
}

func (w *walk) row(n store.ObjectID, sh *shape) row {
	r := row{shape: sh, object: n}
	if w.contextual != nil {
		r.contextual = w.contextual.row(n, sh.id)
	}
	if !isLocal(n) {
		r.stored = w.view.Forward(n, sh.id)
	}
	if !w.chargeRead() {
		r.contextual, r.stored = []contextualTuple{{}}, store.Iter{} // next returns the error
	}
	return r
}

// next moves to the next tuple and reports whether there is one.
func (w *walk) next(r *row) bool {
	for {
		var visible bool
		switch {
		case len(r.contextual) > 0:
			f := &r.contextual[0]
			r.contextual = r.contextual[1:]
			r.subject = f.subject
			r.value, visible = w.evalContextual(r.shape, f)
		case w.step(&r.stored):
			f := r.stored.Version()
			if w.contextual != nil && w.contextual.find(r.object, r.shape.id, f.Subject) != nil {
				continue
			}
			r.subject = f.Subject
			r.value, visible = w.evalTuple(r.shape, &f)
		case !w.hasEnded():
			return false
		}
		if w.hasEnded() || !w.chargeRead() {
			r.value, r.contextual, r.stored = value{truth: aborted}, nil, store.Iter{}
			return true
		}
		if visible {
			return true
		}
	}
}

// evalTuple returns the value of a stored tuple by itself, and whether the question can see
// it: the schema must allow its traits, and it must not have expired.
func (w *walk) evalTuple(sh *shape, f *store.TupleVersion) (v value, visible bool) {
	switch {
	case f.Caveat != 0:
		return w.evalTupleCaveat(sh, f)
	case f.Expires == 0:
		visible = sh.bare
	default:
		visible = sh.expiring && w.isUnexpired(f.Expires)
	}
	if visible {
		v.truth = allowed
	}
	return v, visible
}

func (w *walk) evalTupleCaveat(sh *shape, f *store.TupleVersion) (value, bool) {
	name, context := w.view.Caveat(f.Caveat)
	for i := range sh.caveats {
		t := &sh.caveats[i]
		if t.sym != name || t.expiring != (f.Expires != 0) {
			continue
		}
		if t.expiring && !w.isUnexpired(f.Expires) {
			return value{}, false
		}
		v, done := w.caveats.values[f.Caveat]
		if !done {
			if w.caveats.values == nil {
				w.caveats.values = map[store.CaveatRef]value{}
			}
			v = w.evalCaveat(t, context, sh, f.Object, f.Subject)
			w.caveats.values[f.Caveat] = v
		}
		if v == unfitContext {
			return value{}, false
		}
		return v, true
	}
	return value{}, false
}

func (w *walk) evalContextual(sh *shape, f *contextualTuple) (value, bool) {
	if f.isHidden || f.expires != 0 && !w.isUnexpired(f.expires) {
		return value{}, false
	}
	if f.trait == nil {
		return value{truth: allowed}, true
	}
	return w.evalCaveat(f.trait, f.context, sh, f.object, f.subject), true
}

// isUnexpired reports whether a tuple with that expiry still exists, and limits the time for
// which the answer holds.
func (w *walk) isUnexpired(expires int64) bool {
	if w.now >= expires {
		w.since = max(w.since, expires)
		return false
	}
	w.until = min(w.until, expires)
	return true
}
