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
// to it needs a PreSingle, unless the tenant has no tuples.
const SingleRecord = "single"

// SingleRelations is a set of relations in which an object may have only one tuple, for which FitsSingle must be
// true. It has a sorted line "TYPE#RELATION" for each. Every write consults it, so it is searched without being
// decoded. The zero value is the empty set.
type SingleRelations []byte

// NewSingleRelations returns the set of the relations, each of which has the form TYPE#RELATION.
func NewSingleRelations(relations []string) SingleRelations {
	if len(relations) == 0 {
		return nil
	}
	return SingleRelations(strings.Join(slices.Sorted(slices.Values(relations)), "\n") + "\n")
}

// Has reports whether a relation of a type is single.
func (s SingleRelations) Has(typ, relation string) bool {
	var buffer [128]byte
	line := append(buffer[:0], typ...)
	line = append(line, '#')
	line = append(line, relation...)
	line = append(line, '\n')
	start := sort.Search(len(s), func(i int) bool {
		lineStart := bytes.LastIndexByte(s[:i], '\n') + 1
		return bytes.Compare(s[lineStart:], line) >= 0
	})
	return bytes.HasPrefix(s[start:], line)
}

// SingleRelations returns the relations that are single in v.
func (v View) SingleRelations() SingleRelations {
	value, _, _ := v.Record(SingleRecord)
	return value
}

// FitsSingle reports whether t may be the tuple of a single relation: its subject is a plain object, and it has no expiry.
func FitsSingle(t tuple.Tuple) bool {
	return t.Subject.Relation == "" && !t.Subject.IsWildcard() && t.Expires == 0
}

// rowFilter returns the filter for all tuples with the object and the relation of t.
func rowFilter(t tuple.Tuple) tuple.Filter {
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

// checkSingle returns a failed outcome if an update of c would break a single relation. The outcome names
// only the update, because nodes find stored tuples in different orders.
func (a *applier) checkSingle(g *generation, c *Command) Outcome {
	single := a.singleAfter(g, c)
	if len(single) == 0 {
		return Outcome{}
	}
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
		row := tuple.Key{Object: u.Tuple.Object, Relation: u.Tuple.Relation}
		if !FitsSingle(u.Tuple) || isWritten[row] {
			return a.fail(CodeNotSingle, i, u.Tuple.Key().String())
		}
		isWritten[row] = true
		if u.Op == OpReplace {
			continue
		}
		filter := rowFilter(u.Tuple)
		for ref := range g.liveRefs(&filter, 0) {
			if ref != g.newestOf(u.Tuple) && !deleted[ref] {
				return a.fail(CodeNotSingle, i, u.Tuple.Key().String())
			}
		}
	}
	return Outcome{}
}

// singleSince evaluates a PreSingle. It describes the oldest live tuple that was written after the revision since
// and breaks one of the single relations, or returns "" if there is none. since must not be below the horizon.
//
// Each version takes as much scan credit as it has added. ok is false if the tenant lacks that credit.
func (g *generation) singleSince(single SingleRelations, since uint64) (violation string, ok bool) {
	old, _ := g.limit(since) // cannot fail above the horizon
	excess := scanPerUpdate*int(g.versions.len()-old) - freeScan
	if excess > g.scanCredit {
		return "", false
	}
	g.scanCredit -= max(excess, 0)
	g.steps += int(g.versions.len() - old)
	newest := View{g: g, rev: newestRevision, limit: g.versions.len()}
	for t := range newest.inSingle(single, old, pace.Never) { //nolint:errcheck // a scan that never pauses has no error
		isAllowed := FitsSingle(t)
		filter := rowFilter(t)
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
	return "", true
}

// inSingle yields the tuples of the single relations whose references are above after, oldest first. If pause fails,
// the last pair has its error.
func (v View) inSingle(single SingleRelations, after uint32, pause func() error) iter.Seq2[tuple.Tuple, error] {
	return func(yield func(tuple.Tuple, error) bool) {
		syms := v.g.syms
		isSingle := map[ShapeID]bool{}
		for ref := after + 1; ref <= v.limit; ref++ {
			if err := pauseAt(ref, pause); err != nil {
				yield(tuple.Tuple{}, err)
				return
			}
			ver := v.g.versions.at(ref)
			isWanted, isKnown := isSingle[ver.shape]
			if !isKnown {
				shape := syms.Shape(ver.shape)
				isWanted = single.Has(syms.Name(shape.Type), syms.Name(shape.Relation))
				isSingle[ver.shape] = isWanted
			}
			if isWanted && !v.g.hasEndedBy(ver, v.rev) && !yield(v.Tuple(v.g.value(ver)), nil) {
				return
			}
		}
	}
}

// HasRival reports whether a tuple, expired or not, has the object and the relation of t and another subject. pause and
// the error are as for Scan.
func (v View) HasRival(t tuple.Tuple, pause func() error) (hasRival bool, err error) {
	err = v.Scan(rowFilter(t), nil, pause, func(stored tuple.Tuple) bool {
		hasRival = stored.Subject != t.Subject
		return !hasRival
	})
	return hasRival, err
}

// NotSingle returns up to limit tuples of v, expired or not, that keep the relations from being single. It looks only
// at the tuples that were written after the revision since, or at all tuples if since is 0 or below the horizon.
// If there are none, and there were none at since, a PreSingle can name the revision of v.
//
// NotSingle calls pause regularly, and stops at its first error.
func (v View) NotSingle(single SingleRelations, since uint64, limit int, pause func() error) (found []tuple.Tuple, err error) {
	after, ok := v.g.limit(since)
	if !ok || since < v.horizon {
		after = 0
	}
	for t, err := range v.inSingle(single, after, pause) {
		if err != nil {
			return nil, err
		}
		hasRival, err := v.HasRival(t, pause)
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
