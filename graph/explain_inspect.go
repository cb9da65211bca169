package graph

import (
	"iter"
	"slices"
	"unicode/utf8"

	"github.com/pemba-authz/pemba/internal/unixnano"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// inspectedTuple is a tuple as Expand and Explain see it. Unlike Check, they also look at tuples that have
// expired or that the schema does not allow.
type inspectedTuple struct {
	subject store.ObjectID
	caveat  store.CaveatRef
	// contextual is nil if the tuple is a stored one.
	contextual *contextualTuple
	expires    int64
	// value is the result of the tuple's caveat. It is "allowed" for a visible tuple without a caveat.
	value value
	// notAllowed is set if the schema does not allow the tuple.
	notAllowed bool
	// expired is set if the tuple has expired, or if an override hides it.
	expired bool
}

// inspectTupleSet yields all tuples of the object with shape sh, including expired tuples and tuples that the
// schema does not allow. Contextual tuples come first. If the query fails, the sequence ends early and w.err
// is set.
func (w *walk) inspectTupleSet(object store.ObjectID, sh *shape) iter.Seq[inspectedTuple] {
	return func(yield func(inspectedTuple) bool) {
		if w.contextual != nil {
			tuples := w.contextual.tupleSet(object, sh.id)
			for i := range tuples {
				if s := w.inspectContextual(sh, &tuples[i]); !w.chargeRead() || !yield(s) {
					return
				}
			}
		}

		if isLocal(object) {
			return
		}
		it := w.view.Forward(object, sh.id)
		for w.step(&it) {
			f := it.Version()
			if w.contextual != nil && w.contextual.find(object, sh.id, f.Subject) != nil {
				continue
			}
			if s := w.inspectStored(sh, &f); !w.chargeRead() || !yield(s) {
				return
			}
		}
	}
}

// inspectTuple returns the tuple with the given object, shape and subject, and whether it exists.
func (w *walk) inspectTuple(object store.ObjectID, sh *shape, subject store.ObjectID) (inspectedTuple, bool) {
	if !w.chargeRead() {
		return inspectedTuple{}, false
	}
	if w.contextual != nil {
		if f := w.contextual.find(object, sh.id, subject); f != nil {
			return w.inspectContextual(sh, f), true
		}
	}
	if subject == 0 || isLocal(object) || isLocal(subject) {
		return inspectedTuple{}, false
	}
	f, ok, passed := w.view.FindCounted(object, sh.id, subject)
	if (passed > 0 && !w.skip(passed)) || !ok {
		return inspectedTuple{}, false
	}
	return w.inspectStored(sh, &f), true
}

func (w *walk) inspectStored(sh *shape, version *store.TupleVersion) inspectedTuple {
	v, visible := w.evalTuple(sh, version)
	return w.withVisibility(inspectedTuple{subject: version.Subject, caveat: version.Caveat, expires: version.Expires, value: v}, visible)
}

func (w *walk) inspectContextual(sh *shape, t *contextualTuple) inspectedTuple {
	v, visible := w.evalContextual(sh, t)
	return w.withVisibility(inspectedTuple{subject: t.subject, contextual: t, expires: t.expires, value: v}, visible)
}

// withVisibility records in t why the tuple is invisible, if it is, and returns t.
func (w *walk) withVisibility(t inspectedTuple, visible bool) inspectedTuple {
	isHidden := t.contextual != nil && t.contextual.isHidden
	t.expired = isHidden || (t.expires != 0 && w.now >= t.expires)
	t.notAllowed = !visible && !t.expired
	return t
}

// isVisible reports whether a check would use the tuple: it has not expired, and the schema allows it.
func (t *inspectedTuple) isVisible() bool { return !t.notAllowed && !t.expired }

// tupleOf converts a tuple of the object with shape sh from IDs back to names.
func (w *walk) tupleOf(object store.ObjectID, sh *shape, inspected *inspectedTuple) *tuple.Tuple {
	symbols := w.view.Symbols()
	subject := w.object(inspected.subject)
	key := symbols.Shape(sh.id)
	t := &tuple.Tuple{
		Object:     w.object(object),
		Relation:   symbols.Name(key.Relation),
		Subject:    tuple.Subject{Type: subject.Type, ID: subject.ID},
		ExpireTime: unixnano.Expiry(inspected.expires),
	}
	if sh.form == userset {
		t.Subject.Relation = symbols.Name(key.SubjectRelation)
	}

	switch {
	case inspected.contextual == nil && inspected.caveat != 0:
		name, context := w.view.Caveat(inspected.caveat)
		t.Caveat, t.Context = symbols.Name(name), context
	case inspected.contextual != nil && inspected.contextual.trait != nil:
		t.Caveat, t.Context = inspected.contextual.trait.name, inspected.contextual.context
	}
	return t
}

// caveatOf returns the compiled caveat of t, or nil if sh does not allow that caveat.
func (sh *shape) caveatOf(t *tuple.Tuple) *schema.CompiledCaveat {
	i := slices.IndexFunc(sh.caveats, func(tr trait) bool { return tr.name == t.Caveat })
	if i < 0 {
		return nil
	}
	return sh.caveats[i].caveat
}

// nameOf formats an atom as "type:id#relation".
func (w *walk) nameOf(a atom) string {
	return w.object(a.object).String() + "#" + w.g.programs[a.program].name
}

// atom is one relation or permission of one object, such as doc:readme#view. It is the smallest unit for
// which the walk computes a value.
type atom struct {
	program int32
	object  store.ObjectID
}

// describe returns the definition of a program in schema syntax: the subject types of a relation, or the
// expression of a permission.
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

// maxText limits the length of an expression that is quoted from the schema, in bytes. One tree may repeat
// the expression thousands of times.
const maxText = 1000

// clip shortens s to at most maxText bytes, followed by "...". It does not split a UTF-8 character.
func clip(s string) string {
	if len(s) <= maxText {
		return s
	}
	end := maxText
	for end > 0 && !utf8.RuneStart(s[end]) {
		end--
	}
	return s[:end] + "..."
}
