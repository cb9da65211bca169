package graph

import (
	"iter"
	"slices"

	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// rowTuple is a tuple of a row, with what the question sees of it.
type rowTuple struct {
	subject    store.ObjectID
	caveat     store.CaveatRef
	contextual *contextualTuple // nil = the tuple is stored
	expires    int64
	value      value // of the tuple itself; aborted = the question has ended
	notAllowed bool  // the schema does not allow it, so it is invisible
	expired    bool
}

// rowTuples yields the tuples of object n and shape sh, contextual ones first, including
// those that the question does not see. It ends early if the question has ended; then w.err is
// set.
func (w *walk) rowTuples(n store.ObjectID, sh *shape) iter.Seq[rowTuple] {
	return func(yield func(rowTuple) bool) {
		if w.contextual != nil {
			facts := w.contextual.row(n, sh.id)
			for i := range facts {
				if s := w.contextualRowTuple(sh, &facts[i]); !w.chargeRead() || !yield(s) {
					return
				}
			}
		}
		if isLocal(n) {
			return
		}
		it := w.view.Forward(n, sh.id)
		for w.step(&it) {
			f := it.Version()
			if w.contextual != nil && w.contextual.find(n, sh.id, f.Subject) != nil {
				continue
			}
			if s := w.storedRowTuple(sh, &f); !w.chargeRead() || !yield(s) {
				return
			}
		}
	}
}

// rowTupleOf returns the tuple (n, shape, subject), if it exists.
func (w *walk) rowTupleOf(n store.ObjectID, sh *shape, subject store.ObjectID) (rowTuple, bool) {
	if !w.chargeRead() {
		return rowTuple{}, false
	}
	if w.contextual != nil {
		if f := w.contextual.find(n, sh.id, subject); f != nil {
			return w.contextualRowTuple(sh, f), true
		}
	}
	if subject == 0 || isLocal(n) || isLocal(subject) {
		return rowTuple{}, false
	}
	f, ok, passed := w.view.FindCounted(n, sh.id, subject)
	if passed > 0 && !w.skip(passed) || !ok {
		return rowTuple{}, false
	}
	return w.storedRowTuple(sh, &f), true
}

func (w *walk) storedRowTuple(sh *shape, f *store.TupleVersion) rowTuple {
	v, visible := w.evalTuple(sh, f)
	return w.rowTuple(rowTuple{subject: f.Subject, caveat: f.Caveat, expires: f.Expires, value: v}, visible)
}

func (w *walk) contextualRowTuple(sh *shape, f *contextualTuple) rowTuple {
	v, visible := w.evalContextual(sh, f)
	return w.rowTuple(rowTuple{subject: f.subject, contextual: f, expires: f.expires, value: v}, visible)
}

func (w *walk) rowTuple(s rowTuple, visible bool) rowTuple {
	s.expired = s.expires != 0 && w.now >= s.expires || s.contextual != nil && s.contextual.isHidden
	s.notAllowed = !visible && !s.expired
	return s
}

// isVisible reports whether the question sees the tuple.
func (s *rowTuple) isVisible() bool { return !s.notAllowed && !s.expired }

// tupleOf returns the tuple of object n and shape sh.
func (w *walk) tupleOf(n store.ObjectID, sh *shape, s *rowTuple) *tuple.Tuple {
	y, subject := w.view.Symbols(), w.object(s.subject)
	key := y.Shape(sh.id)
	t := &tuple.Tuple{
		Object:   w.object(n),
		Relation: y.Name(key.Relation),
		Subject:  tuple.Subject{Type: subject.Type, ID: subject.ID},
		Expires:  s.expires,
	}
	if sh.form == userset {
		t.Subject.Relation = y.Name(key.SubjectRelation)
	}
	switch {
	case s.contextual == nil && s.caveat != 0:
		name, context := w.view.Caveat(s.caveat)
		t.Caveat, t.Context = y.Name(name), context
	case s.contextual != nil && s.contextual.trait != nil:
		t.Caveat, t.Context = s.contextual.trait.name, s.contextual.context
	}
	return t
}

// caveatOf returns the tuple's caveat, nil if the schema does not allow it.
func (sh *shape) caveatOf(t *tuple.Tuple) *schema.CompiledCaveat {
	i := slices.IndexFunc(sh.caveats, func(tr trait) bool { return tr.name == t.Caveat })
	if i < 0 {
		return nil
	}
	return sh.caveats[i].caveat
}

// nameOf returns "type:id#relation" of a.
func (w *walk) nameOf(a atom) string {
	return w.object(a.node).String() + "#" + w.g.programs[a.program].name
}

// atom is one relation or permission of one object.
type atom struct {
	program int32
	node    store.ObjectID
}

// describe returns the definition of a program as written: the kinds of subjects of a
// relation, or the expression of a permission.
func (p *program) describe() string {
	r := p.source
	if r.IsPermission() {
		return clip(schema.PrintExpr(r.Rewrite))
	}
	var b []byte
	for i, t := range r.Types {
		if i > 0 {
			b = append(b, " | "...)
		}
		b = append(b, t.String()...)
	}
	if r.Rewrite != nil {
		b = append(b, " = "+schema.PrintExpr(r.Rewrite)...)
	}
	return clip(string(b))
}

// maxText is the largest size of a quoted part of the schema in bytes; it may be repeated
// thousands of times.
const maxText = 1000

func clip(s string) string {
	if len(s) <= maxText {
		return s
	}
	end := maxText
	for end > 0 && s[end]&0xc0 == 0x80 {
		end-- // not within a character
	}
	return s[:end] + "..."
}
