package graph

import (
	"math"

	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// localBit marks local nodes: names in a question that no stored tuple has. They are never
// interned.
const localBit store.ObjectID = 1 << 31

func isLocal(n store.ObjectID) bool { return n&localBit != 0 }

// locals are the names of a question's local nodes. Up to two need no allocation.
type locals struct {
	inline   [2]tuple.Object
	n        int
	overflow []tuple.Object
}

func (l *locals) at(i int) tuple.Object {
	if i < len(l.inline) {
		return l.inline[i]
	}
	return l.overflow[i-len(l.inline)]
}

// find returns the local node of o, 0 if it has none.
func (l *locals) find(o tuple.Object) store.ObjectID {
	for i := range l.n {
		if l.at(i) == o {
			return localBit | store.ObjectID(i)
		}
	}
	return 0
}

// node returns the local node of o, a new one if o is new.
func (l *locals) node(o tuple.Object) store.ObjectID {
	if n := l.find(o); n != 0 {
		return n
	}
	if l.n < len(l.inline) {
		l.inline[l.n] = o
	} else {
		l.overflow = append(l.overflow, o)
	}
	l.n++
	return localBit | store.ObjectID(l.n-1)
}

// contextual are a question's contextual tuples by key and by row. They replace stored tuples
// with the same key.
type contextual struct {
	facts  map[contextualKey]*contextualTuple
	rows   map[contextualRow][]contextualTuple
	order  []contextualKey // as the question gives them
	shapes store.ShapeMask
}

type contextualRow struct {
	object store.ObjectID
	shape  store.ShapeID
}

type contextualKey struct {
	contextualRow
	subject store.ObjectID
}

type contextualTuple struct {
	object, subject store.ObjectID
	trait           *trait // nil = no caveat
	context         string
	expires         int64
}

func (g *contextual) find(object store.ObjectID, shape store.ShapeID, subject store.ObjectID) *contextualTuple {
	return g.facts[contextualKey{contextualRow{object, shape}, subject}]
}

func (g *contextual) row(object store.ObjectID, shape store.ShapeID) []contextualTuple {
	return g.rows[contextualRow{object, shape}]
}

// Values of Expires in hypothetical questions. Such a tuple needs neither the caveat nor the expiry
// that the schema requires.
const (
	Hidden  = math.MinInt64     // the tuple grants nothing, and hides the stored one
	Assumed = math.MinInt64 + 1 // the tuple grants access
)

// resolveContextual validates and resolves the question's contextual tuples.
func (g *Graph) resolveContextual(v store.View, q *Question, r *Resolved) error {
	if limit := r.limits.Contextual; len(q.Contextual) > limit {
		return &LimitError{LimitContextual, limit, len(q.Contextual)}
	}
	r.isSpilled = true
	r.contextual = &contextual{facts: map[contextualKey]*contextualTuple{}, rows: map[contextualRow][]contextualTuple{}}
	seen := map[tuple.Key]bool{}
	for i, t := range q.Contextual {
		if seen[t.Key()] {
			err := &schema.NotAllowedError{Kind: schema.DuplicateTuple, Field: "tuple", Value: t.Key().String(), Message: "is a duplicate contextual tuple"}
			return &ContextualError{i, err}
		}
		seen[t.Key()] = true
		if err := g.addContextual(v, t, q.Hypothetical, r); err != nil {
			return &ContextualError{i, err}
		}
	}
	for row, facts := range r.contextual.rows {
		for i := range facts {
			r.contextual.facts[contextualKey{row, facts[i].subject}] = &facts[i]
		}
	}
	return nil
}

func (g *Graph) addContextual(v store.View, t tuple.Tuple, hypothetical bool, r *Resolved) error {
	sh, tr := g.shapeOf(t.Object.Type, t.Relation, t.Subject), (*trait)(nil)
	if sh == nil || !hypothetical || t.Expires != Hidden && t.Expires != Assumed {
		err := t.Validate()
		if err == nil {
			sh, tr, err = g.allows(t)
		}
		if err != nil {
			return err
		}
	}
	if t.Expires == Assumed {
		t.Expires = 0
	}
	node := func(o tuple.Object) store.ObjectID { return r.node(v, g.types[g.typeIndex[o.Type]].sym, o) }
	row := contextualRow{node(t.Object), sh.id}
	subject := node(t.Subject.Object())
	r.contextual.shapes |= sh.id.Mask()
	r.contextual.order = append(r.contextual.order, contextualKey{row, subject})
	r.contextual.rows[row] = append(r.contextual.rows[row], contextualTuple{row.object, subject, tr, t.Context, t.Expires})
	return nil
}
