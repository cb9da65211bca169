package store

import (
	"bytes"
	"fmt"

	"github.com/pemba-authz/pemba/tuple"
)

// preconditions checks the command's preconditions in order. It returns the failed outcome for the first one
// that does not hold, or an outcome with the code OK.
func (a *applier) preconditions(gen *generation, command *Command) Outcome {
	// Verify the permission checks first, so that an unauthorized caller learns nothing from the other
	// preconditions.
	if out := a.verifyFacts(gen, command); out.Code != OK {
		return out
	}

	updates := updateChanges{g: gen, updates: command.Updates}
	for i := range command.Preconditions {
		p := &command.Preconditions[i]
		violation := ""
		if p.hasSince() && p.Since < a.state.horizon {
			return a.fail(CodeHorizon, i, fmt.Sprintf("revision %d lies below the horizon %d", p.Since, a.state.horizon))
		}

		switch p.Kind {
		case PreTuplesMatch:
			if !gen.hasLive(&p.Filter, a.state.time) {
				violation = "no tuple matches the filter"
			}
		case PreTuplesAbsent:
			if gen.hasLive(&p.Filter, a.state.time) {
				violation = "a tuple matches the filter"
			}
		case PreRecordEquals:
			violation = a.recordMismatch(gen, p)
		case PreRecordUnchanged:
			violation = p.changedSince(gen.records.lastChange(p.Record))
		case PreRelationUnchanged:
			violation = p.changedSince(gen.lastRelationChange(p.Object, p.Relation))
		case PreParamsUnwritten:
			violation = p.changedSince(gen.lastParamWrite(p.Params))
		case PreUpdatesUnchanged:
			violation = updates.changedSince(p.Since)
		case PreNoneWritten:
			written, ok := gen.lastWritten(&p.Filter, p.Since, len(command.Updates))
			if !ok {
				return a.fail(CodeHorizon, i, fmt.Sprintf("too many tuples were written after revision %d", p.Since))
			}
			violation = p.changedSince(written)
		case PreSingle:
			var ok bool
			violation, ok = gen.singleSince(a.singleAfter(gen, command), p.Since)
			if !ok {
				return a.fail(CodeHorizon, i, fmt.Sprintf("too many tuples were written after revision %d", p.Since))
			}
		}

		if violation != "" {
			return a.fail(CodePrecondition, i, violation)
		}
	}
	return Outcome{}
}

// hasSince reports whether p's kind uses the field Since.
func (p *Precondition) hasSince() bool {
	return p.Kind != PreTuplesMatch && p.Kind != PreTuplesAbsent && p.Kind != PreRecordEquals && p.Kind != PreAllowed
}

// readsNewTuples reports whether evaluating p scans the tuple versions that were written after p.Since.
func (p *Precondition) readsNewTuples() bool { return p.Kind == PreNoneWritten || p.Kind == PreSingle }

// changedSince returns an error message if the given revision is newer than p.Since, and "" otherwise.
func (p *Precondition) changedSince(changed uint64) string {
	if changed <= p.Since {
		return ""
	}
	return fmt.Sprintf("changed at revision %d", changed)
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

// updateChanges evaluates the PreUpdatesUnchanged preconditions of one command. It caches its result, so it
// reads the tuples at most twice, no matter how many such preconditions there are.
type updateChanges struct {
	g       *generation
	updates []Update
	// last is the revision of the newest change to any of the tuples. It is valid if hasLast is set.
	last    uint64
	hasLast bool
}

// changedSince describes the first update whose tuple was written or deleted after the given revision. It
// returns "" if there is no such update.
func (u *updateChanges) changedSince(since uint64) string {
	if u.hasLast && u.last <= since {
		return ""
	}
	g := u.g
	for i := range u.updates {
		ref := g.newestOf(u.updates[i].Tuple)
		if ref == 0 {
			continue
		}
		changed := max(g.log.createdAt(ref), g.deleted(g.versions.at(ref)))
		if changed > since {
			return fmt.Sprintf("%s changed at revision %d", u.updates[i].Tuple.Key(), changed)
		}
		u.last = max(u.last, changed)
	}
	u.hasLast = true
	return ""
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
		noUsersets:      f.SubjectRelation == tuple.NonUserset,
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

// shapeOfKey returns the shape of the single tuple that s matches. s must come from a filter that specifies a
// complete tuple key, and subjectID is that filter's subject ID.
func (s *shapeFilter) shapeOfKey(subjectID string) Shape {
	sh := Shape{Type: s.typ, Relation: s.relation, SubjectType: s.subjectType, SubjectRelation: s.subjectRelation}
	if s.noUsersets {
		sh.SubjectRelation = 0
		if subjectID == tuple.Wildcard {
			sh.SubjectRelation = SymWildcard
		}
	}
	return sh
}

// shapesOf yields each of the tenant's shapes that matches f, including shapes that no longer have any
// tuples.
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

// tupleSetsOf returns the shapes of obj's tuple sets that match f in the given direction. The result may
// include shapes that are newer than the caller's view. It visits all of obj's tuple sets, which is too slow
// for use in Apply.
func (g *generation) tupleSetsOf(obj ObjectID, dir direction, f tuple.Filter) (shapes []ShapeID) {
	s, ok := g.shapeFilter(f)
	if !ok || obj == 0 {
		return nil
	}
	p, at := g.objects.at(obj)
	for i := range p.tupleSetCount(at) {
		key := p.keyAt(at, i)
		if key.dir() == dir && s.selects(g.syms.Shape(key.shape())) {
			shapes = append(shapes, key.shape())
		}
	}
	return shapes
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
	if (e.SubjectRelation != "" && syms.Lookup(e.SubjectRelation) == 0) || (!e.AnyCaveat && e.Caveat != "" && syms.Lookup(e.Caveat) == 0) {
		// No tuple uses an unknown name, so the class is empty. Return early, because the lookups below would
		// mistake the symbol 0 for "no relation" or "no caveat".
		return class{}
	}
	sh := Shape{
		Type:            syms.Lookup(e.Type),
		Relation:        syms.Lookup(e.Relation),
		SubjectType:     syms.Lookup(e.SubjectType),
		SubjectRelation: syms.Lookup(e.SubjectRelation),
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
func (g *generation) countClass(c class) (n int64) {
	stat := g.stat(c.shape)
	if stat == nil {
		return 0
	}

	for _, expiring := range [...]bool{false, true} {
		switch {
		case !c.AnyExpiring && c.Expiring != expiring:
		case c.AnyCaveat && expiring:
			n += stat.expiring.Load()
		case c.AnyCaveat:
			n += stat.permanent.Load()
		default:
			if t := g.findTraits(ShapeTraits{Shape: c.shape, Caveat: c.caveat, Expiring: expiring}); t != nil {
				n += t.live.Load()
			}
		}
	}
	return n
}
