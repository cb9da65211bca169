package store

import (
	"bytes"
	"fmt"
	"iter"
	"slices"
	"sort"
	"strings"

	"github.com/pemba-authz/pemba/internal/system/pace"
	"github.com/pemba-authz/pemba/tuple"
)

// SingleRecord is the key of the record that holds a tenant's SingleRelations. A command that adds a relation
// to the record must have a PreSingle precondition, unless the tenant has no tuples.
const SingleRecord = "single"

// SingleRelations is the set of a tenant's single relations. In a single relation, an object may have only
// one tuple, and that tuple must satisfy FitsSingle.
//
// The encoding is a sorted list of lines: "TYPE#RELATION" for each single relation, and an extra
// "^TYPE#RELATION" for each acyclic relation. Every write consults the set, so it is searched without being
// decoded. The zero value is the empty set.
type SingleRelations []byte

// NewSingleRelations returns a set of the given relations, each of the form TYPE#RELATION. The optional
// arguments name the relations in the set that are also acyclic.
func NewSingleRelations(relations []string, acyclic ...string) SingleRelations {
	lines := slices.Clone(relations)
	for _, relation := range acyclic {
		lines = append(lines, acyclicMark+relation)
	}
	if len(lines) == 0 {
		return nil
	}
	slices.Sort(lines)
	return SingleRelations(strings.Join(lines, "\n") + "\n")
}

// Has reports whether a relation of a type is single.
func (s SingleRelations) Has(typ, relation string) bool {
	var buffer [128]byte
	line := append(buffer[:0], typ...)
	line = append(line, '#')
	line = append(line, relation...)
	line = append(line, '\n')
	return bytes.HasPrefix(s[s.search(line):], line)
}

// search returns the offset of the first line in s that sorts at or after the given text.
func (s SingleRelations) search(line []byte) int {
	return sort.Search(len(s), func(i int) bool {
		lineStart := bytes.LastIndexByte(s[:i], '\n') + 1
		return bytes.Compare(s[lineStart:], line) >= 0
	})
}

// SingleRelations returns the relations that are single in v.
func (v View) SingleRelations() SingleRelations {
	value, _, _ := v.Record(SingleRecord)
	return value
}

// FitsSingle reports whether a single relation can hold t. The subject must be a plain object, and the tuple
// must have no expiry.
func FitsSingle(t tuple.Tuple) bool {
	return t.Subject.Relation == "" && !t.Subject.IsWildcard() && t.ExpireTime.IsZero()
}

// relationFilter returns the filter for all tuples with the object and the relation of t.
func relationFilter(t tuple.Tuple) tuple.Filter {
	return tuple.Filter{Type: t.Object.Type, ID: t.Object.ID, Relation: t.Relation}
}

// singleAfter returns the relations that are single once c has been applied.
func (a *applier) singleAfter(g *generation, c *Command) SingleRelations {
	for _, r := range c.Records {
		if r.Key == SingleRecord && r.Delete {
			return nil
		}
		if r.Key == SingleRecord {
			return r.Value
		}
	}
	if r := g.records.at(SingleRecord, a.rev); r != nil {
		return r.value
	}
	return nil
}

// checkSingle returns a failed outcome if one of c's updates would violate a single relation. The outcome
// identifies the update but not the conflicting stored tuple. Different nodes could find different conflicts
// first, and outcomes must be deterministic.
func (a *applier) checkSingle(g *generation, c *Command) Outcome {
	single := a.singleAfter(g, c)
	if len(single) == 0 {
		return Outcome{}
	}

	// A deletion makes room in a single relation, wherever it appears among the updates.
	deleted := map[uint32]bool{}
	for i := range c.Updates {
		if u := &c.Updates[i]; u.Op == OpDelete && single.Has(u.Tuple.Object.Type, u.Tuple.Relation) {
			deleted[g.newestOf(u.Tuple)] = true
		}
	}

	isWritten := map[tuple.Key]bool{}
	for i := range c.Updates {
		u := &c.Updates[i]
		if u.Op == OpDelete || !single.Has(u.Tuple.Object.Type, u.Tuple.Relation) {
			continue
		}

		// The key omits the subject, so that two writes to the same relation of an object collide.
		key := tuple.Key{Object: u.Tuple.Object, Relation: u.Tuple.Relation}
		if !FitsSingle(u.Tuple) || isWritten[key] {
			return a.fail(CodeNotSingle, i, u.Tuple.Key().String())
		}
		isWritten[key] = true

		if u.Op == OpReplace {
			continue
		}
		filter := relationFilter(u.Tuple)
		for ref := range g.liveRefs(&filter, 0) {
			if ref != g.newestOf(u.Tuple) && !deleted[ref] {
				return a.fail(CodeNotSingle, i, u.Tuple.Key().String())
			}
		}
	}
	return Outcome{}
}

// singleSince evaluates a PreSingle precondition. It checks the live tuples that are newer than the given
// revision, which must not be below the horizon. It returns a description of the oldest tuple that violates a
// single or acyclic relation, or "" if there is none.
//
// The check is charged to the tenant's scan credit, at scanPerUpdate for each version. ok is false if there
// is not enough credit.
func (g *generation) singleSince(single SingleRelations, since uint64) (violation string, ok bool) {
	old, _ := g.limit(since) // cannot fail above the horizon
	excess := scanPerUpdate*int(g.versions.len()-old) - freeScan
	if excess > g.scanCredit {
		return "", false
	}
	g.scanCredit -= max(excess, 0)
	g.steps += int(g.versions.len() - old)

	newest := View{g: g, rev: newestRevision, limit: g.versions.len()}
	for t := range newest.inRelations(single.Has, old, pace.Never) { //nolint:errcheck // a scan that never pauses has no error
		isAllowed := FitsSingle(t)
		filter := relationFilter(t)
		own := g.newestOf(t)
		for ref := range g.liveRefs(&filter, 0) {
			if ref != own {
				isAllowed = false
				break
			}
		}
		if !isAllowed {
			return fmt.Sprintf("%s was written after revision %d", t.Key(), since), true
		}
	}
	return g.acyclicSince(single, old, since)
}

// inRelations yields the tuples in the relations for which selects returns true, oldest first. It starts
// after the given version reference. If pause returns an error, inRelations yields that error and stops.
func (v View) inRelations(selects func(typ, relation string) bool, after uint32, pause func() error) iter.Seq2[tuple.Tuple, error] {
	return func(yield func(tuple.Tuple, error) bool) {
		syms := v.g.syms
		isSelected := map[ShapeID]bool{}
		for ref := after + 1; ref <= v.limit; ref++ {
			if err := pauseAt(ref, pause); err != nil {
				yield(tuple.Tuple{}, err)
				return
			}

			ver := v.g.versions.at(ref)
			isWanted, isKnown := isSelected[ver.shape]
			if !isKnown {
				shape := syms.Shape(ver.shape)
				isWanted = selects(syms.Name(shape.Type), syms.Name(shape.Relation))
				isSelected[ver.shape] = isWanted
			}

			if isWanted && !v.g.hasEndedBy(ver, v.rev) && !yield(v.Tuple(v.g.value(ver)), nil) {
				return
			}
		}
	}
}

// rival returns a stored tuple that has the same object and relation as t but a different subject. The tuple
// may have expired. An error from pause stops the search and is returned.
func (v View) rival(t tuple.Tuple, pause func() error) (rival tuple.Tuple, isFound bool, err error) {
	err = v.Scan(relationFilter(t), nil, pause, func(stored tuple.Tuple) bool {
		rival = stored
		isFound = stored.Subject != t.Subject
		return !isFound
	})
	return rival, isFound, err
}

// NotSingle returns up to limit tuples in v that violate the given single relations, including expired
// tuples. It calls pause regularly, and stops if pause returns an error.
//
// The since argument makes the check incremental: only tuples written after that revision are examined. If it
// is 0 or below the horizon, all tuples are examined. Once all of v's tuples are known to be valid, the
// caller can use v's revision in a PreSingle precondition.
func (v View) NotSingle(single SingleRelations, since uint64, limit int, pause func() error) (found []tuple.Tuple, err error) {
	for t, err := range v.inRelations(single.Has, v.lastRefAt(since), pause) {
		if err != nil {
			return nil, err
		}

		_, hasRival, err := v.rival(t, pause)
		if err != nil {
			return nil, err
		}
		if hasRival || !FitsSingle(t) {
			found = append(found, t)
		}
		if len(found) == limit {
			break
		}

		if err := pause(); err != nil {
			return nil, err
		}
	}
	return found, nil
}

// lastRefAt returns the reference of the newest tuple version at rev, or 0 if rev is below the horizon.
func (v View) lastRefAt(rev uint64) uint32 {
	ref, ok := v.g.limit(rev)
	if !ok || rev < v.horizon {
		return 0
	}
	return ref
}

// CheckConstraints finds the first update that Apply would reject at v because of a single or acyclic
// relation. It returns the update's index and CodeNotSingle, CodeCycle or CodeTooDeep. If all updates are
// valid, code is OK. It calls pause regularly, and stops if pause returns an error.
func (v View) CheckConstraints(updates []Update, pause func() error) (index int, code Code, err error) {
	// A deletion makes room in a single relation, wherever it appears among the updates.
	isDeleted := map[tuple.Key]bool{}
	for i := range updates {
		if u := &updates[i]; u.Op == OpDelete {
			isDeleted[u.Tuple.Key()] = true
		}
	}

	single := v.SingleRelations()
	isWritten := map[tuple.Key]bool{}
	for i := range updates {
		u := &updates[i]
		if u.Op == OpDelete || !single.Has(u.Tuple.Object.Type, u.Tuple.Relation) {
			continue
		}

		rival, hasRival, err := v.rival(u.Tuple, pause)
		if err != nil {
			return 0, OK, err
		}
		keepsRival := hasRival && u.Op != OpReplace && !isDeleted[rival.Key()]

		// The key omits the subject, so that two writes to the same relation of an object collide.
		key := tuple.Key{Object: u.Tuple.Object, Relation: u.Tuple.Relation}
		if keepsRival || isWritten[key] || !FitsSingle(u.Tuple) {
			return i, CodeNotSingle, nil
		}
		isWritten[key] = true
	}

	if len(isWritten) == 0 || !single.HasAcyclic() {
		return 0, OK, nil
	}
	return v.checkAcyclic(updates, pause)
}
