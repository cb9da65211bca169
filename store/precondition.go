package store

import (
	"bytes"
	"fmt"
	"slices"
	"strings"

	"github.com/pemba-authz/pemba/tuple"
)

// preconditions checks c's preconditions in order, and each distinct filter once.
func (a *applier) preconditions(g *generation, c *Command) Outcome {
	asked := map[tuple.Filter]bool{}
	for i := range c.Preconditions {
		p, broken := &c.Preconditions[i], ""
		switch p.Kind {
		case PreTuplesMatch, PreTuplesAbsent:
			matches, known := asked[p.Filter]
			if !known {
				matches = a.matches(g, p.Filter)
				asked[p.Filter] = matches
			}
			if matches && p.Kind == PreTuplesAbsent {
				broken = "a tuple matches the filter"
			} else if !matches && p.Kind == PreTuplesMatch {
				broken = "no tuple matches the filter"
			}
		case PreRecordUnchanged, PreRowUnchanged, PreParamsUnwritten, PreUpdatesUnchanged, PreNoneWritten:
			if p.Since < a.state.horizon {
				return a.fail(CodeHorizon, i, fmt.Sprintf("revision %d lies below the horizon %d", p.Since, a.state.horizon))
			}
			if p.Kind == PreUpdatesUnchanged {
				broken = g.changedUpdate(c.Updates, p.Since)
			} else if changed := g.lastChange(p); changed > p.Since {
				broken = fmt.Sprintf("changed at revision %d", changed)
			}
		case PreRecordEquals:
			broken = a.recordMismatch(g, p)
		}
		if broken != "" {
			return a.fail(CodePrecondition, i, broken)
		}
	}
	return Outcome{}
}

// recordMismatch describes how the record differs from p.Value, "" if it does
// not. It must not quote either, because records may hold secrets.
func (a *applier) recordMismatch(g *generation, p *Precondition) string {
	switch r := g.records.at(p.Record, a.rev); {
	case r == nil && p.Value == nil:
		return ""
	case r == nil:
		return "there is no such record"
	case p.Value == nil:
		return fmt.Sprintf("the record is there since revision %d", r.created)
	case !bytes.Equal(r.value, p.Value):
		return fmt.Sprintf("the record has another value since revision %d", r.created)
	}
	return ""
}

// changedUpdate describes the first update whose tuple was written or deleted after since, "" if there is none.
func (g *generation) changedUpdate(updates []Update, since uint64) string {
	for i := range updates {
		if ref := g.newestOf(updates[i].Tuple); ref != 0 {
			if changed := max(g.log.createdAt(ref), g.deleted(g.facts.at(ref))); changed > since {
				return fmt.Sprintf("%s changed at revision %d", updates[i].Tuple.Key(), changed)
			}
		}
	}
	return ""
}

// lastChange returns the revision at which p's record, row, parameters or filter last changed, 0 if
// it is not above the horizon.
func (g *generation) lastChange(p *Precondition) uint64 {
	switch p.Kind {
	case PreRecordUnchanged:
		return g.records.lastChange(p.Record)
	case PreParamsUnwritten:
		return g.lastWritten(p.Since, g.storesOneOf(p.Params))
	case PreNoneWritten:
		return g.lastWritten(p.Since, func(f *fact) bool { return p.Filter.Matches(View{g: g}.Tuple(g.value(f))) })
	}
	last := uint64(0)
	if obj := g.node(g.syms.Lookup(p.Object.Type), p.Object.ID); obj != 0 {
		for id := range g.rowsOf(obj, forward, tuple.Filter{Type: p.Object.Type, Relation: p.Relation}) {
			c, _ := g.countersOfRow(obj, keyOf(id, forward))
			last = max(last, c.changed)
		}
	}
	return last
}

// lastWritten returns the revision that created the newest live tuple that is wanted, 0 if it is
// not after since.
func (g *generation) lastWritten(since uint64, isWanted func(*fact) bool) uint64 {
	old, _ := g.limit(since) // since is not below the horizon
	for ref := g.facts.len(); ref > old; ref-- {
		if f := g.facts.at(ref); g.deleted(f) == 0 && isWanted(f) {
			return g.log.createdAt(ref)
		}
	}
	return 0
}

// storesOneOf returns a test for tuples with a value for one of params. Contexts are canonical
// JSON, so it finds keys without a decoder, which might differ between nodes.
func (g *generation) storesOneOf(params []Param) func(*fact) bool {
	keys := map[Sym][]string{}
	for _, p := range params {
		caveat := g.syms.Lookup(p.Caveat)
		keys[caveat] = append(keys[caveat], `"`+p.Name+`":`)
	}
	return func(f *fact) bool {
		caveat, context := g.caveat(g.extra(f).caveat)
		return context != "" && slices.ContainsFunc(keys[caveat], func(key string) bool { return strings.Contains(context, key) })
	}
}

// shapeFilter holds a filter's type and relation fields as symbols, 0 = any.
type shapeFilter struct {
	typ, relation, subjectType, subjectRelation Sym
	noUsersets                                  bool
}

// shapeFilter converts f. ok is false if f contains an unknown name and so
// matches nothing.
func (g *generation) shapeFilter(f tuple.Filter) (s shapeFilter, ok bool) {
	y := g.syms
	s = shapeFilter{y.Lookup(f.Type), y.Lookup(f.Relation), y.Lookup(f.SubjectType), y.Lookup(f.SubjectRelation), f.SubjectRelation == tuple.Plain}
	return s, (f.Type == "" || s.typ != 0) && (f.Relation == "" || s.relation != 0) && (f.SubjectType == "" || s.subjectType != 0) &&
		(f.SubjectRelation == "" || s.noUsersets || s.subjectRelation != 0)
}

func (s *shapeFilter) selects(sh Shape) bool {
	isUserset := sh.SubjectRelation != 0 && sh.SubjectRelation != SymWildcard
	return (s.typ == 0 || sh.Type == s.typ) && (s.relation == 0 || sh.Relation == s.relation) && (s.subjectType == 0 || sh.SubjectType == s.subjectType) &&
		!(s.noUsersets && isUserset) && (s.subjectRelation == 0 || sh.SubjectRelation == s.subjectRelation)
}

// shapesOf yields the shapes that f allows and that tuples have or had.
func (g *generation) shapesOf(f tuple.Filter) func(yield func(ShapeID) bool) {
	return func(yield func(ShapeID) bool) {
		s, ok := g.shapeFilter(f)
		if !ok {
			return
		}
		for i := uint32(1); i <= g.shapes.len(); i++ {
			if id := g.shapes.at(i).shape; s.selects(g.syms.Shape(id)) && !yield(id) {
				return
			}
		}
	}
}

// rowsOf yields the shapes that f allows and of which n has rows. Nodes have
// few rows, however many relations the schema has. Writer only.
func (g *generation) rowsOf(n ObjectID, dir direction, f tuple.Filter) func(yield func(ShapeID) bool) {
	return func(yield func(ShapeID) bool) {
		s, ok := g.shapeFilter(f)
		if !ok {
			return
		}
		p, at := g.nodes.at(n)
		more := true
		p.rows(at, func(key rowKey, _ *uint64) {
			if more && key.dir() == dir && s.selects(g.syms.Shape(key.shape())) {
				more = yield(key.shape())
			}
		})
	}
}

// matches reports whether f matches a live tuple that has not expired. It looks
// up a complete key, and otherwise checks the rows of the object or subject,
// or, without either, the counters of the shapes. It reads all tuples only if
// the remaining ones expire.
func (a *applier) matches(g *generation, f tuple.Filter) bool {
	obj, sub := ObjectID(0), ObjectID(0)
	if f.ID != "" {
		if obj = g.node(g.syms.Lookup(f.Type), f.ID); obj == 0 {
			return false
		}
	}
	if f.SubjectID != "" {
		if sub = g.node(g.syms.Lookup(f.SubjectType), f.SubjectID); sub == 0 {
			return false
		}
	}
	switch {
	case obj != 0 && sub != 0 && f.Relation != "" && f.SubjectRelation != "":
		id := g.shapeOfKey(f)
		return id != 0 && a.tupleMatches(g, obj, id, sub)
	case obj != 0:
		for id := range g.rowsOf(obj, forward, f) {
			if sub == 0 && a.anyLive(g, obj, keyOf(id, forward)) || sub != 0 && a.tupleMatches(g, obj, id, sub) {
				return true
			}
		}
	case sub != 0:
		for id := range g.rowsOf(sub, reverse, f) {
			if a.anyLive(g, sub, keyOf(id, reverse)) {
				return true
			}
		}
	default:
		for id := range g.shapesOf(f) {
			if a.shapeHasLive(g, id) {
				return true
			}
		}
	}
	return false
}

// shapeOfKey returns the only shape that can match f, which names a complete
// tuple key; 0 if there is none.
func (g *generation) shapeOfKey(f tuple.Filter) ShapeID {
	s, ok := g.shapeFilter(f)
	if !ok {
		return 0
	}
	sh := Shape{s.typ, s.relation, s.subjectType, s.subjectRelation}
	if s.noUsersets {
		if sh.SubjectRelation = 0; f.SubjectID == tuple.Wildcard {
			sh.SubjectRelation = SymWildcard
		}
	}
	return g.syms.LookupShape(sh)
}

func (a *applier) tupleMatches(g *generation, obj ObjectID, id ShapeID, sub ObjectID) bool {
	f := g.fact(g.newest(obj, id, sub))
	return f != nil && g.deleted(f) == 0 && !a.expired(g, f)
}

// anyLive uses the row's counters. It reads the row only if all live tuples in
// it expire, and not all of the shape's have expired.
func (a *applier) anyLive(g *generation, n ObjectID, key rowKey) bool {
	c, r := g.countersOfRow(n, key)
	if c.live > c.expiring {
		return true
	}
	if c.live == 0 || !a.mayHaveUnexpired(g, key.shape()) {
		return false
	}
	for i := range r.n {
		if f := g.facts.at(r.at(i).ref()); g.deleted(f) == 0 && !a.expired(g, f) {
			return true
		}
	}
	return false
}

// mayHaveUnexpired reports whether an expiring tuple of the shape may not have
// expired yet.
func (a *applier) mayHaveUnexpired(g *generation, id ShapeID) bool {
	for i := uint32(1); i <= g.traits.len(); i++ {
		if c := g.traits.at(i); c.traits.Shape == id && c.live.Load() > 0 && c.maxExpiry > a.state.time {
			return true
		}
	}
	return false
}

// shapeHasLive uses the counters. It reads all facts only if all live tuples of
// the shape expire, and some may not have expired yet.
func (a *applier) shapeHasLive(g *generation, id ShapeID) bool {
	for i := uint32(1); i <= g.traits.len(); i++ {
		if c := g.traits.at(i); c.traits.Shape == id && c.live.Load() > 0 && !c.traits.Expiring {
			return true
		}
	}
	if !a.mayHaveUnexpired(g, id) {
		return false
	}
	for ref := g.facts.len(); ref > 0; ref-- {
		f := g.facts.at(ref)
		if f.shape == id && g.deleted(f) == 0 && !a.expired(g, f) {
			return true
		}
	}
	return false
}

// class is an EmptyShape with interned names.
type class struct {
	EmptyShape
	shape  ShapeID // 0 = no tuple has ever had this shape
	caveat Sym
}

func (g *generation) class(e EmptyShape) class {
	y := g.syms
	if e.SubjectRelation != "" && y.Lookup(e.SubjectRelation) == 0 || !e.AnyCaveat && e.Caveat != "" && y.Lookup(e.Caveat) == 0 {
		return class{} // an unknown name must not be mistaken for "none"
	}
	sh := Shape{y.Lookup(e.Type), y.Lookup(e.Relation), y.Lookup(e.SubjectType), y.Lookup(e.SubjectRelation)}
	if e.Wildcard {
		sh.SubjectRelation = SymWildcard
	}
	return class{e, y.LookupShape(sh), y.Lookup(e.Caveat)}
}

func (c *class) has(t ShapeTraits) bool {
	return t.Shape == c.shape && (c.AnyCaveat || t.Caveat == c.caveat) && (c.AnyExpiring || t.Expiring == c.Expiring)
}

// countClass returns the number of live tuples of a class. It includes expired
// ones: they are still stored, so the schema must allow them.
func (g *generation) countClass(c class) int64 {
	n := int64(0)
	for i := uint32(1); c.shape != 0 && i <= g.traits.len(); i++ {
		if t := g.traits.at(i); c.has(t.traits) {
			n += t.live.Load()
		}
	}
	return n
}
