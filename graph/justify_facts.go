package graph

import (
	"math"

	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// A factCollector converts the reads that a proof depends on into store.Facts.
type factCollector struct {
	w     *walk
	facts store.Facts
	seen  map[tupleRead]bool
}

// collectFacts returns the facts that a proof depends on. The facts are incomplete if the walk ends during
// the call, so the caller must check for that.
func collectFacts(w *walk, proof []tupleRead) (store.Facts, error) {
	c := factCollector{w: w, facts: store.Facts{Since: math.MinInt64, Until: math.MaxInt64}, seen: map[tupleRead]bool{}}
	for _, r := range proof {
		c.add(r)
	}
	c.addConstraints()
	if c.isOverLimit() {
		return store.Facts{}, ErrTooManyFacts
	}
	return c.facts, nil
}

func (c *factCollector) isOverLimit() bool { return len(c.facts.Tuples) > store.MaxFacts }

// add adds facts which guarantee that the read r would return the same result again.
func (c *factCollector) add(r tupleRead) {
	if r.isTupleSet {
		c.addTupleSet(r)
		return
	}
	if c.w.contextual != nil {
		if t := c.w.contextual.find(r.object, r.shape.id, r.subject); t != nil {
			// A contextual tuple overrides the stored tuple, so changes to the stored tuple do not matter.
			c.addExpiry(t.expires)
			return
		}
	}
	c.addTuple(r)
}

// begin marks r as handled, and reports whether the caller should add its facts. It returns false if r was
// already handled, there are too many facts, or the walk has ended.
func (c *factCollector) begin(r tupleRead) bool {
	if c.seen[r] || c.isOverLimit() {
		return false
	}
	c.seen[r] = true
	return c.w.chargeRead()
}

// addTuple adds a fact that records the current state of the tuple r: either its stored form or its absence.
func (c *factCollector) addTuple(r tupleRead) {
	if !c.begin(r) {
		return
	}
	if !isLocal(r.object) && !isLocal(r.subject) {
		if stored, ok := c.w.view.Find(r.object, r.shape.id, r.subject); ok {
			c.addExpiry(stored.Expires)
			c.facts.Tuples = append(c.facts.Tuples, store.Fact{Kind: store.FactStored, Tuple: c.w.view.Tuple(stored)})
			return
		}
	}
	c.facts.Tuples = append(c.facts.Tuples, store.Fact{Kind: store.FactAbsent, Tuple: c.nameOf(r)})
}

// addTupleSet adds a fact for each stored tuple of a tuple set, and a fact for their count. Expired and
// hidden tuples get facts too. Otherwise a write could replace one of them with a live tuple, and no fact
// would change.
func (c *factCollector) addTupleSet(r tupleRead) {
	if !c.begin(r) {
		return
	}
	set := c.w.tupleSet(r.object, r.shape)
	for _, t := range set.contextual {
		c.addExpiry(t.expires)
	}
	count := 0
	for ; !c.isOverLimit() && c.w.step(&set.stored); count++ {
		c.addTuple(tupleRead{shape: r.shape, object: r.object, subject: set.stored.Version().Subject})
	}
	c.facts.Tuples = append(c.facts.Tuples, store.Fact{Kind: store.FactCount, Tuple: c.nameOf(r), Count: count})
}

// addExpiry narrows the facts' validity interval so that it does not cross the expiry time. A tuple then
// stays expired, or unexpired, as it was at the time of the query.
func (c *factCollector) addExpiry(expires int64) {
	switch {
	case expires == 0:
		// The tuple never expires.
	case expires <= c.w.now:
		c.facts.Since = max(c.facts.Since, expires)
	default:
		c.facts.Until = min(c.facts.Until, expires)
	}
}

// addConstraints adds facts which guarantee that the contextual tuples still satisfy the schema's
// constraints. A contextual tuple would become invalid if its "single" relation gained another tuple, or if
// it closed a cycle of "acyclic" relations.
func (c *factCollector) addConstraints() {
	w := c.w
	if w.contextual == nil {
		return
	}

	single := w.view.SingleRelations()
	symbols := w.view.Symbols()
	var ancestors []store.ObjectID
	for _, k := range w.contextual.order {
		typ := w.object(k.object).Type
		relation := symbols.Name(symbols.Shape(k.shape).Relation)
		if single.Has(typ, relation) {
			c.addRelation(k.object, typ, relation)
		}
		if single.IsAcyclic(typ, relation) {
			ancestors = append(ancestors, k.subject)
		}
	}

	for visited := map[store.ObjectID]bool{}; len(ancestors) > 0; ancestors = ancestors[1:] {
		n := ancestors[0]
		if visited[n] {
			continue
		}
		visited[n] = true
		typ := w.object(n).Type
		for _, relation := range single.AcyclicOf(typ) {
			ancestors = append(ancestors, c.addRelation(n, typ, relation)...)
		}
	}
}

// addRelation adds facts for all tuple sets of a relation on the object. It returns the subjects of the
// relation's stored tuples.
func (c *factCollector) addRelation(object store.ObjectID, typ, relation string) (subjects []store.ObjectID) {
	g := c.w.g
	program, ok := g.types[g.typeIndex[typ]].relations[relation]
	if !ok {
		return nil
	}
	shapes := g.shapesOf(program)
	for i := range shapes {
		c.addTupleSet(tupleRead{shape: &shapes[i], object: object, isTupleSet: true})
		for set := c.w.tupleSet(object, &shapes[i]); c.w.step(&set.stored); {
			subjects = append(subjects, set.stored.Version().Subject)
		}
	}
	return subjects
}

// nameOf converts r from IDs to a tuple with names. If r is a whole tuple set, the subject ID is empty, or
// "*" for a wildcard shape.
func (c *factCollector) nameOf(r tupleRead) tuple.Tuple {
	symbols := c.w.view.Symbols()
	sh := symbols.Shape(r.shape.id)
	t := tuple.Tuple{Object: c.w.object(r.object), Relation: symbols.Name(sh.Relation), Subject: tuple.Subject{Type: symbols.Name(sh.SubjectType)}}
	if r.shape.form == wildcard {
		t.Subject.ID = tuple.Wildcard
		return t
	}
	t.Subject.Relation = symbols.Name(sh.SubjectRelation)
	if !r.isTupleSet {
		t.Subject.ID = c.w.object(r.subject).ID
	}
	return t
}
