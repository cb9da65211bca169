package graph

import (
	"context"
	"maps"
	"slices"

	"github.com/pemba-authz/pemba/internal/numfmt"
	"github.com/pemba-authz/pemba/internal/system/pace"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// localBit is set in the IDs of local objects. An object is local if a query names it but the store does not
// know it. It gets a temporary ID that is valid only within that query, so queries never add names to the
// store. The other bits of the ID are an index into the query's locals.
const localBit store.ObjectID = 1 << 31

func isLocal(object store.ObjectID) bool { return object&localBit != 0 }

// locals holds the names of a query's local objects, which are the objects that the store does not know. The
// first two names need no allocation.
type locals struct {
	inline   [2]tuple.Object
	n        int
	overflow []tuple.Object
	// index speeds up lookups by name. It covers only the first len(index) names. Several queries may share
	// the map, so only addToIndex may modify it.
	index map[tuple.Object]store.ObjectID
}

// addToIndex indexes all names added so far, which speeds up find. It does nothing if there are only a few
// names. It must be called before l is copied, because copies share the index.
func (l *locals) addToIndex() {
	const maxScanned = 8
	if l.n <= maxScanned {
		return
	}
	if l.index == nil {
		l.index = map[tuple.Object]store.ObjectID{}
	}
	for i := len(l.index); i < l.n; i++ {
		l.index[l.get(i)] = localBit | store.ObjectID(i)
	}
}

func (l *locals) get(i int) tuple.Object {
	if i < len(l.inline) {
		return l.inline[i]
	}
	return l.overflow[i-len(l.inline)]
}

// find returns the local ID of o, or 0 if o has none.
func (l *locals) find(o tuple.Object) store.ObjectID {
	if n, ok := l.index[o]; ok {
		return n
	}
	for i := len(l.index); i < l.n; i++ {
		if l.get(i) == o {
			return localBit | store.ObjectID(i)
		}
	}
	return 0
}

// add returns the local ID of o, and assigns one if o has none yet.
func (l *locals) add(o tuple.Object) store.ObjectID {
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

// contextual indexes the contextual tuples and the overrides of a query. Each of them replaces
// the stored tuple with the same key.
type contextual struct {
	byKey map[contextualKey]*contextualTuple
	sets  map[tupleSetID][]contextualTuple
	// order lists the tuple keys in query order.
	order []contextualKey
	// bySubject indexes the tuples by subject and shape. It is built on first use.
	bySubject map[tupleSetID][]*contextualTuple
	// shapes contains the shapes of all the tuples.
	shapes store.ShapeMask
	// decoded caches parsed caveat contexts by their JSON text. decodedBytes is the total length of the keys.
	decoded      map[string]map[string]any
	decodedBytes int
}

// maxDecodedBytes limits the total JSON size of the cached caveat contexts. A decoded context takes far more
// memory than its JSON.
const maxDecodedBytes = 2 * tuple.MaxContextLen

// decode parses a tuple's JSON context into a map that the caller may modify. The queries of a batch read the
// same tuples, so results are cached, up to a size limit. c may be nil.
func (c *contextual) decode(text string) (map[string]any, error) {
	if c == nil {
		return tuple.DecodeContext([]byte(text))
	}
	if values, ok := c.decoded[text]; ok {
		return maps.Clone(values), nil
	}
	values, err := tuple.DecodeContext([]byte(text))
	if err != nil || c.decodedBytes+len(text) > maxDecodedBytes {
		return values, err
	}
	if c.decoded == nil {
		c.decoded = map[string]map[string]any{}
	}
	c.decoded[text] = values
	c.decodedBytes += len(text)
	return maps.Clone(values), nil
}

// tupleSetID identifies a tuple set: the tuples of one object that have one shape.
type tupleSetID struct {
	object store.ObjectID
	shape  store.ShapeID
}

// contextualKey identifies a tuple.
type contextualKey struct {
	tupleSetID
	subject store.ObjectID
}

// contextualTuple is a contextual tuple or an override whose names have been resolved to IDs.
type contextualTuple struct {
	object, subject store.ObjectID
	// trait is the tuple's caveat. It is nil if the tuple has none.
	trait   *trait
	context string
	expires int64
	// isHidden marks an override that hides the stored tuple with the same key and grants nothing itself.
	isHidden bool
}

func (c *contextual) find(object store.ObjectID, shape store.ShapeID, subject store.ObjectID) *contextualTuple {
	return c.byKey[contextualKey{tupleSetID{object, shape}, subject}]
}

func (c *contextual) tupleSet(object store.ObjectID, shape store.ShapeID) []contextualTuple {
	return c.sets[tupleSetID{object, shape}]
}

// naming returns the tuples with the given subject and shape. c may be nil.
func (c *contextual) naming(subject store.ObjectID, shape store.ShapeID) []*contextualTuple {
	if c == nil || !c.shapes.Has(shape) {
		return nil
	}
	if c.bySubject == nil {
		c.bySubject = map[tupleSetID][]*contextualTuple{}
		for _, k := range c.order {
			set := tupleSetID{k.subject, k.shape}
			c.bySubject[set] = append(c.bySubject[set], c.byKey[k])
		}
	}
	return c.bySubject[tupleSetID{subject, shape}]
}

// hasContextual reports whether q has contextual tuples or overrides.
func (q *Query) hasContextual() bool { return len(q.Contextual) > 0 || len(q.Overrides) > 0 }

// SharedContextual holds contextual tuples that have been validated and resolved once for use in many
// queries. Those queries must not run concurrently.
type SharedContextual struct {
	contextual *contextual
	locals     locals
	// err is set if the tuples are invalid. A query that uses the tuples fails with err, unless the query
	// itself is invalid.
	err error
}

// ShareContextual resolves the contextual tuples of q, for use as Query.Shared. If the tuples are invalid,
// each query that uses the result returns the error.
func (g *Graph) ShareContextual(ctx context.Context, v store.View, q *Query) *SharedContextual {
	r := Resolved{Scheduler: q.Scheduler, limits: q.Limits.withDefaults()}
	err := g.resolveContextual(ctx, v, q, &r)
	// Clip the slice, so that a query that appends a local object gets its own copy.
	r.locals.overflow = slices.Clip(r.locals.overflow)
	return &SharedContextual{contextual: r.contextual, locals: r.locals, err: err}
}

// resolveObject adds the shared contextual tuples to r, and resolves the query's object. sym is the symbol of
// the object's type.
func (s *SharedContextual) resolveObject(v store.View, sym store.Sym, object tuple.Object, r *Resolved) error {
	r.isSpilled = true
	r.contextual = s.contextual
	r.locals = s.locals
	r.Object = r.idOf(v, sym, object)
	if isLocal(r.Object) || object.ID == tuple.Wildcard {
		if err := object.Validate("object"); err != nil {
			return err
		}
	}
	return s.err
}

// Validating a large caveat context is slow. If the context of a contextual tuple is longer than
// maxUnpausedContext bytes, the query yields to the scheduler before validating it.
const maxUnpausedContext = 256

// contextualPerPause is the number of contextual tuples and overrides that are resolved between two pauses.
const contextualPerPause = 256

// resolveContextual validates the contextual tuples and the overrides of q, and adds them to resolved.
func (g *Graph) resolveContextual(ctx context.Context, v store.View, q *Query, resolved *Resolved) error {
	if limit := resolved.limits.Contextual; len(q.Contextual) > limit {
		return &LimitError{Limit: LimitContextual, Max: limit, Used: len(q.Contextual)}
	}

	resolved.isSpilled = true
	resolved.contextual = &contextual{byKey: map[contextualKey]*contextualTuple{}, sets: map[tupleSetID][]contextualTuple{}}
	seen := map[tuple.Key]bool{}
	for i := range len(q.Contextual) + len(q.Overrides) {
		var o Override
		if i < len(q.Contextual) {
			o = Override{Tuple: q.Contextual[i], Effect: EffectWrite}
		} else {
			o = q.Overrides[i-len(q.Contextual)]
		}

		if seen[o.Key()] {
			err := &schema.NotAllowedError{Kind: schema.DuplicateTuple, Field: "tuple", Value: o.Key().String(), Message: "is a duplicate contextual tuple"}
			return &ContextualError{Index: i, Tuple: o.Tuple, Err: err}
		}
		seen[o.Key()] = true

		needsPause := len(o.Context) > maxUnpausedContext || (i+1)%contextualPerPause == 0
		if needsPause && resolved.Scheduler != nil {
			if err := resolved.Scheduler.Pause(ctx); err != nil {
				return err
			}
		}

		if err := g.addContextual(v, o, resolved); err != nil {
			return &ContextualError{Index: i, Tuple: o.Tuple, Err: err}
		}
		resolved.locals.addToIndex()
	}

	if err := checkContextual(ctx, v, q.Contextual, resolved.Scheduler); err != nil {
		return err
	}

	// The slices have stopped growing, so pointers into them stay valid.
	for set, tuples := range resolved.contextual.sets {
		for i := range tuples {
			resolved.contextual.byKey[contextualKey{set, tuples[i].subject}] = &tuples[i]
		}
	}
	return nil
}

// checkContextual returns an error if the contextual tuples would violate a "single" or "acyclic" constraint
// in v. Schema proofs assume that these constraints always hold. The scheduler may be nil.
func checkContextual(ctx context.Context, v store.View, tuples []tuple.Tuple, scheduler Scheduler) error {
	if len(v.SingleRelations()) == 0 {
		return nil
	}
	i, code, err := CheckConstraints(ctx, v, Writes(tuples...), scheduler)
	if err != nil || code == store.OK {
		return err
	}
	return &ContextualError{Index: i, Err: ConstraintError(code, tuples[i])}
}

// CheckConstraints tests whether writing the changes would violate a "single" or "acyclic" constraint. It
// returns the same results as store.View.CheckConstraints. The scheduler may be nil.
func CheckConstraints(ctx context.Context, v store.View, changes []Override, scheduler Scheduler) (index int, code store.Code, err error) {
	updates := make([]store.Update, len(changes))
	for i, o := range changes {
		updates[i] = store.Update{Op: store.OpTouch, Tuple: o.Tuple}
		if o.Effect == EffectHide {
			updates[i].Op = store.OpDelete
		}
	}
	pause := pace.Never
	if scheduler != nil {
		pause = func() error { return scheduler.Pause(ctx) }
	}
	return v.CheckConstraints(updates, pause)
}

// ConstraintError returns the user-facing error for a tuple that violates a "single" or "acyclic" constraint.
// The code identifies the violation.
func ConstraintError(code store.Code, t tuple.Tuple) *schema.NotAllowedError {
	e := &schema.NotAllowedError{Kind: schema.NotAcyclic, Field: "relation", Value: t.Relation}
	switch {
	case code == store.CodeCycle:
		e.Message = "is acyclic, and " + t.Object.String() + " would lead back to itself"
		e.Hint = "choose a subject that is neither the object nor below it"
	case code == store.CodeTooDeep:
		e.Message = "is acyclic, and more than " + numfmt.Thousands(store.MaxFollowed) + " tuples would lead upwards from " + t.Object.String()
		e.Hint = `choose a subject that is nearer to the top; to copy a deeper hierarchy, write its tuples before you declare "acyclic"`
	case store.FitsSingle(t):
		e.Kind = schema.NotSingle
		e.Message = "is single, and " + t.Object.String() + " would have two tuples in it"
		e.Hint = "give the object only one"
	default:
		e.Kind = schema.NotSingle
		e.Message = "is single, so its tuple cannot have a userset, a wildcard or an expiry"
		e.Hint = "use a plain object without an expiry"
	}
	return e
}

// addContextual validates o and adds it to the contextual tuples of r. For EffectHide and EffectAssume, only
// the tuple's shape is validated, and its caveat and expiry are ignored.
func (g *Graph) addContextual(v store.View, o Override, r *Resolved) error {
	added := contextualTuple{isHidden: o.Effect == EffectHide}
	sh := g.shapeOf(o.Object.Type, o.Relation, o.Subject)
	if needsOnlyShape := o.Effect == EffectHide || o.Effect == EffectAssume; sh == nil || !needsOnlyShape {
		if err := o.Validate(); err != nil {
			return err
		}
		var err error
		sh, added.trait, err = g.matchTuple(o.Tuple)
		if err != nil {
			return err
		}
		added.context = o.Context
		added.expires = o.ExpireTime.UnixNano()
	}

	idOf := func(object tuple.Object) store.ObjectID {
		return r.idOf(v, g.types[g.typeIndex[object.Type]].sym, object)
	}
	added.object = idOf(o.Object)
	added.subject = idOf(o.Subject.Object())

	set := tupleSetID{added.object, sh.id}
	r.contextual.shapes |= sh.id.Mask()
	r.contextual.order = append(r.contextual.order, contextualKey{set, added.subject})
	r.contextual.sets[set] = append(r.contextual.sets[set], added)
	return nil
}
