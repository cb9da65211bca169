package store

import (
	"bytes"
	"fmt"
	"slices"
	"strings"

	"github.com/pemba-authz/pemba/tuple"
)

// preconditions checks c's preconditions in order. It returns the failed outcome for the first one
// that does not hold, or an outcome with the code OK.
func (a *applier) preconditions(g *generation, c *Command) Outcome {
	// Filters can be expensive, so each distinct filter is evaluated only once.
	asked := map[tuple.Filter]bool{}
	for i := range c.Preconditions {
		p := &c.Preconditions[i]
		violation := ""
		switch p.Kind {
		case PreTuplesMatch, PreTuplesAbsent:
			matches, known := asked[p.Filter]
			if !known {
				matches = a.matches(g, p.Filter)
				asked[p.Filter] = matches
			}
			if matches && p.Kind == PreTuplesAbsent {
				violation = "a tuple matches the filter"
			} else if !matches && p.Kind == PreTuplesMatch {
				violation = "no tuple matches the filter"
			}
		case PreRecordUnchanged, PreRowUnchanged, PreParamsUnwritten, PreUpdatesUnchanged, PreNoneWritten:
			if p.Since < a.state.horizon {
				return a.fail(CodeHorizon, i, fmt.Sprintf("revision %d lies below the horizon %d", p.Since, a.state.horizon))
			}
			if p.Kind == PreUpdatesUnchanged {
				violation = g.changedUpdate(c.Updates, p.Since)
			} else if changed := g.lastChange(p); changed > p.Since {
				violation = fmt.Sprintf("changed at revision %d", changed)
			}
		case PreRecordEquals:
			violation = a.recordMismatch(g, p)
		}
		if violation != "" {
			return a.fail(CodePrecondition, i, violation)
		}
	}
	return Outcome{}
}

// recordMismatch describes how the stored record differs from p.Value, or returns "" if they are
// equal. The description must not quote either value, because records may hold secrets.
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

// changedUpdate describes the first update whose tuple was written or deleted after the revision
// since. It returns "" if there is no such update.
func (g *generation) changedUpdate(updates []Update, since uint64) string {
	for i := range updates {
		if ref := g.newestOf(updates[i].Tuple); ref != 0 {
			if changed := max(g.log.createdAt(ref), g.deleted(g.versions.at(ref))); changed > since {
				return fmt.Sprintf("%s changed at revision %d", updates[i].Tuple.Key(), changed)
			}
		}
	}
	return ""
}

// lastChange returns the revision of the newest change to the data that p guards: a record, a row,
// or the tuples that match p's parameters or filter. It may return 0 if that change is not after p.Since.
func (g *generation) lastChange(p *Precondition) uint64 {
	switch p.Kind {
	case PreRecordUnchanged:
		return g.records.lastChange(p.Record)
	case PreParamsUnwritten:
		return g.lastWritten(p.Since, g.storesOneOf(p.Params))
	case PreNoneWritten:
		return g.lastWritten(p.Since, func(ver *storedVersion) bool { return p.Filter.Matches(View{g: g}.Tuple(g.value(ver))) })
	}
	last := uint64(0)
	if obj := g.lookupObject(g.syms.Lookup(p.Object.Type), p.Object.ID); obj != 0 {
		for id := range g.rowsOf(obj, forward, tuple.Filter{Type: p.Object.Type, Relation: p.Relation}) {
			c, _ := g.countersOfRow(obj, keyOf(id, forward))
			last = max(last, c.changed)
		}
	}
	return last
}

// lastWritten finds the newest live tuple version that was created after the revision since and that
// satisfies isWanted. It returns the revision that created the version, or 0 if there is none.
func (g *generation) lastWritten(since uint64, isWanted func(*storedVersion) bool) uint64 {
	// limit cannot fail here, because the caller has checked that since is not below the horizon.
	old, _ := g.limit(since)
	for ref := g.versions.len(); ref > old; ref-- {
		if ver := g.versions.at(ref); g.deleted(ver) == 0 && isWanted(ver) {
			return g.log.createdAt(ref)
		}
	}
	return 0
}

// storesOneOf returns a function that reports whether a tuple version's caveat context has a value
// for one of params. Contexts are canonical JSON, so a substring search finds the keys. A JSON
// decoder is avoided because it might behave differently on different nodes.
func (g *generation) storesOneOf(params []Param) func(*storedVersion) bool {
	keys := map[Sym][]string{}
	for _, p := range params {
		caveat := g.syms.Lookup(p.Caveat)
		keys[caveat] = append(keys[caveat], `"`+p.Name+`":`)
	}
	return func(ver *storedVersion) bool {
		caveat, context := g.caveat(g.meta(ver).caveat)
		return context != "" && slices.ContainsFunc(keys[caveat], func(key string) bool { return strings.Contains(context, key) })
	}
}

// A shapeFilter is the part of a tuple.Filter that selects shapes, with the names converted to
// symbols. A symbol of 0 matches anything.
type shapeFilter struct {
	typ, relation, subjectType, subjectRelation Sym
	// noUsersets excludes subjects that have a relation, such as group:eng#member.
	noUsersets bool
}

// shapeFilter converts f to a shapeFilter. ok is false if f contains an unknown name and therefore
// matches nothing.
func (g *generation) shapeFilter(f tuple.Filter) (s shapeFilter, ok bool) {
	syms := g.syms
	s = shapeFilter{
		typ:             syms.Lookup(f.Type),
		relation:        syms.Lookup(f.Relation),
		subjectType:     syms.Lookup(f.SubjectType),
		subjectRelation: syms.Lookup(f.SubjectRelation),
		noUsersets:      f.SubjectRelation == tuple.Plain,
	}
	ok = (f.Type == "" || s.typ != 0) &&
		(f.Relation == "" || s.relation != 0) &&
		(f.SubjectType == "" || s.subjectType != 0) &&
		(f.SubjectRelation == "" || s.noUsersets || s.subjectRelation != 0)
	return s, ok
}

func (s *shapeFilter) selects(sh Shape) bool {
	isUserset := sh.SubjectRelation != 0 && sh.SubjectRelation != SymWildcard
	return (s.typ == 0 || sh.Type == s.typ) &&
		(s.relation == 0 || sh.Relation == s.relation) &&
		(s.subjectType == 0 || sh.SubjectType == s.subjectType) &&
		!(s.noUsersets && isUserset) &&
		(s.subjectRelation == 0 || sh.SubjectRelation == s.subjectRelation)
}

// shapesOf yields each shape that matches f and that the tenant's tuples have or once had.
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

// rowsOf yields the shapes of obj's rows in the direction dir that match f. It visits only the rows
// that obj has, so its cost does not depend on the size of the schema. Only the writer may call it.
func (g *generation) rowsOf(obj ObjectID, dir direction, f tuple.Filter) func(yield func(ShapeID) bool) {
	return func(yield func(ShapeID) bool) {
		s, ok := g.shapeFilter(f)
		if !ok {
			return
		}
		p, at := g.objects.at(obj)
		more := true
		p.rows(at, func(key rowKey, _ *uint64) {
			if more && key.dir() == dir && s.selects(g.syms.Shape(key.shape())) {
				more = yield(key.shape())
			}
		})
	}
}

// matches reports whether f matches a live tuple that has not expired. If f is a complete tuple key,
// matches looks the tuple up. If f names an object or a subject, it checks their rows. Otherwise it
// uses the counters of the shapes, and reads tuples only if all candidates have an expiry.
func (a *applier) matches(g *generation, f tuple.Filter) bool {
	obj, sub := ObjectID(0), ObjectID(0)
	if f.ID != "" {
		obj = g.lookupObject(g.syms.Lookup(f.Type), f.ID)
		if obj == 0 {
			return false
		}
	}
	if f.SubjectID != "" {
		sub = g.lookupObject(g.syms.Lookup(f.SubjectType), f.SubjectID)
		if sub == 0 {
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

// shapeOfKey returns the only shape that can match f, or 0 if that shape is unknown. f must name a
// complete tuple key.
func (g *generation) shapeOfKey(f tuple.Filter) ShapeID {
	s, ok := g.shapeFilter(f)
	if !ok {
		return 0
	}
	sh := Shape{Type: s.typ, Relation: s.relation, SubjectType: s.subjectType, SubjectRelation: s.subjectRelation}
	if s.noUsersets {
		sh.SubjectRelation = 0
		if f.SubjectID == tuple.Wildcard {
			sh.SubjectRelation = SymWildcard
		}
	}
	return g.syms.LookupShape(sh)
}

// tupleMatches reports whether the tuple with this object, shape and subject is live and has not expired.
func (a *applier) tupleMatches(g *generation, obj ObjectID, id ShapeID, sub ObjectID) bool {
	ver := g.versionOrNil(g.newest(obj, id, sub))
	return ver != nil && g.deleted(ver) == 0 && !a.isExpired(g, ver)
}

// anyLive reports whether one of obj's rows contains a live tuple that has not expired. The row's
// counters usually give the answer. The row is read only if all of its live tuples have an expiry.
func (a *applier) anyLive(g *generation, obj ObjectID, key rowKey) bool {
	c, r := g.countersOfRow(obj, key)
	if c.live > c.expiring {
		return true
	}
	if c.live == 0 || !a.mayHaveUnexpired(g, key.shape()) {
		return false
	}
	for i := range r.n {
		if ver := g.versions.at(r.at(i).ref()); g.deleted(ver) == 0 && !a.isExpired(g, ver) {
			return true
		}
	}
	return false
}

// mayHaveUnexpired reports whether the shape may have a live tuple whose expiry is still in the future.
func (a *applier) mayHaveUnexpired(g *generation, id ShapeID) bool {
	for i := uint32(1); i <= g.traits.len(); i++ {
		if c := g.traits.at(i); c.traits.Shape == id && c.live.Load() > 0 && c.maxExpiry > a.state.time {
			return true
		}
	}
	return false
}

// shapeHasLive reports whether any live tuple of the shape has not expired. The counters usually give
// the answer. If all live tuples of the shape have an expiry, it may have to read all tuple versions.
func (a *applier) shapeHasLive(g *generation, id ShapeID) bool {
	for i := uint32(1); i <= g.traits.len(); i++ {
		if c := g.traits.at(i); c.traits.Shape == id && c.live.Load() > 0 && !c.traits.Expiring {
			return true
		}
	}
	if !a.mayHaveUnexpired(g, id) {
		return false
	}
	for ref := g.versions.len(); ref > 0; ref-- {
		ver := g.versions.at(ref)
		if ver.shape == id && g.deleted(ver) == 0 && !a.isExpired(g, ver) {
			return true
		}
	}
	return false
}

// A class is the set of tuples that an EmptyShape selects, with the names converted to IDs.
type class struct {
	EmptyShape
	// shape is 0 if the shape is unknown, in which case the class has no tuples.
	shape  ShapeID
	caveat Sym
}

// class looks up the names in e.
func (g *generation) class(e EmptyShape) class {
	syms := g.syms
	if e.SubjectRelation != "" && syms.Lookup(e.SubjectRelation) == 0 || !e.AnyCaveat && e.Caveat != "" && syms.Lookup(e.Caveat) == 0 {
		// An unknown name has the symbol 0, which would be taken to mean "no relation" or "no caveat".
		return class{}
	}
	sh := Shape{
		Type: syms.Lookup(e.Type), Relation: syms.Lookup(e.Relation),
		SubjectType: syms.Lookup(e.SubjectType), SubjectRelation: syms.Lookup(e.SubjectRelation),
	}
	if e.Wildcard {
		sh.SubjectRelation = SymWildcard
	}
	return class{EmptyShape: e, shape: syms.LookupShape(sh), caveat: syms.Lookup(e.Caveat)}
}

// contains reports whether tuples with the traits t belong to c.
func (c *class) contains(t ShapeTraits) bool {
	return t.Shape == c.shape && (c.AnyCaveat || t.Caveat == c.caveat) && (c.AnyExpiring || t.Expiring == c.Expiring)
}

// countClass returns the number of live tuples in c. Expired tuples count, because they are still
// stored and the schema must therefore allow them.
func (g *generation) countClass(c class) int64 {
	n := int64(0)
	for i := uint32(1); c.shape != 0 && i <= g.traits.len(); i++ {
		if t := g.traits.at(i); c.contains(t.traits) {
			n += t.live.Load()
		}
	}
	return n
}
