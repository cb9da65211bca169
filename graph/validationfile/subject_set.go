package validationfile

import (
	"maps"
	"slices"

	"github.com/pemba-authz/pemba/tuple"
)

// A subjectSet holds the subjects that have a permission, as SpiceDB's validation files define them.
// Caveats are not evaluated, so a set can contain subjects that a check would deny. A userset is an
// element like any other subject.
type subjectSet map[tuple.Subject]entry

// An entry records why a subject is in a subjectSet. Its slice and map are shared between entries and must
// not be modified.
type entry struct {
	// isCaveated is set if the subject's membership depends on a caveat.
	isCaveated bool

	// via is the sorted list of relations whose tuples put the subject into the set. Each has the form
	// "<object#relation>".
	via []string

	// except is set only for a wildcard. It holds the subjects that the wildcard does not cover.
	except subjectSet
}

// subjectText formats s as it appears in the "validation" section. A caveated subject gets the suffix
// "[...]".
func (e entry) subjectText(s tuple.Subject) string {
	if e.isCaveated {
		return s.String() + "[...]"
	}
	return s.String()
}

func (e entry) equal(other entry) bool {
	return e.isCaveated == other.isCaveated && slices.Equal(e.via, other.via) && maps.EqualFunc(e.except, other.except, entry.equal)
}

// combine returns the conjunction of two entries, for a subject whose membership depends on both.
func (e entry) combine(other entry) entry {
	e.isCaveated = e.isCaveated || other.isCaveated
	if len(other.via) > 0 {
		e.via = slices.Concat(e.via, other.via)
		slices.Sort(e.via)
		e.via = slices.Compact(e.via)
	}
	return e
}

// caveat is a marker entry. Combining another entry with it marks that entry as caveated, and changes nothing
// else.
var caveat = entry{isCaveated: true}

func wildcardOf(s tuple.Subject) tuple.Subject {
	return tuple.Subject{Type: s.Type, ID: tuple.Wildcard, Relation: s.Relation}
}

// add puts s into the set. If s is already there, e is merged in as another way to be a member.
func (a subjectSet) add(s tuple.Subject, e entry) {
	if old, ok := a[s]; ok {
		// The subject needs only one of the two entries. So the result is caveated only if both entries are,
		// and a wildcard keeps only their common exceptions.
		isCaveated := old.isCaveated && e.isCaveated
		except := old.except.intersect(e.except)
		e = old.combine(e)
		e.isCaveated = isCaveated
		e.except = except
	}
	a[s] = e
}

// union returns the subjects that are in any of the sets.
func union(sets ...subjectSet) subjectSet {
	out := subjectSet{}
	for _, set := range sets {
		for s, e := range set {
			out.add(s, e)
		}
	}
	// A subject that one of the sets names is no longer an exception to a wildcard.
	for wildcard, w := range out {
		if len(w.except) == 0 {
			continue
		}
		w.except = w.except.subtractNamed(out)
		out[wildcard] = w
	}
	return out
}

// intersect returns the subjects that are in both sets, by name or by a wildcard.
func (a subjectSet) intersect(b subjectSet) subjectSet {
	if len(a) == 0 || len(b) == 0 {
		return nil
	}
	out := subjectSet{}
	for s, e := range a {
		if other, ok := b[s]; ok {
			e = e.combine(other)
			if s.IsWildcard() {
				e.except = union(e.except, other.except)
			}
			out[s] = e
		}
	}
	out.addCovered(a, b)
	out.addCovered(b, a)
	return out
}

// addCovered adds the subjects in the first set that are covered by a wildcard in the second set. Wildcards
// in the first set are ignored.
func (a subjectSet) addCovered(named, wild subjectSet) {
	for s, e := range named {
		w, ok := wild[wildcardOf(s)]
		exception, isException := w.except[s]
		switch {
		case !ok || s.IsWildcard():
			// No wildcard covers s, or s is itself a wildcard.
		case exception.isCaveated:
			// The exception depends on a caveat, so the wildcard may still cover s.
			a.add(s, e.combine(w).combine(exception))
		case isException:
			// The wildcard never covers s.
		case w.isCaveated:
			a.add(s, e.combine(w))
		default:
			a.add(s, e)
		}
	}
}

// subtractNamed returns a copy of the receiver without the subjects that b names explicitly. A subject that
// is in b only under a caveat is kept, but becomes caveated. Wildcards in b are ignored.
func (a subjectSet) subtractNamed(b subjectSet) subjectSet {
	out := subjectSet{}
	for s, e := range a {
		if other, ok := b[s]; !ok || s.IsWildcard() {
			out[s] = e
		} else if other.isCaveated {
			out[s] = e.combine(other)
		}
	}
	return out
}

// subtract returns the set difference a - b.
func (a subjectSet) subtract(b subjectSet) subjectSet {
	out := subjectSet{}
	// spared holds the subjects that remain because they are exceptions to a wildcard of b.
	spared := subjectSet{}
	for s, e := range a.subtractNamed(b) {
		if s.IsWildcard() {
			// The subjects of this type that b names become exceptions to the wildcard.
			named := maps.Clone(b)
			maps.DeleteFunc(named, func(n tuple.Subject, _ entry) bool { return n == s || wildcardOf(n) != s })
			e.except = union(e.except, named)
		}

		w, hasWildcard := b[wildcardOf(s)]
		exception, isException := w.except[s]
		switch {
		case !hasWildcard || (isException && !exception.isCaveated):
			// No wildcard of b covers s.
			out[s] = e
		case s.IsWildcard():
			// Both sets have the wildcard, so the two cancel out, unless b's is caveated. The subjects that
			// b's wildcard does not cover survive, provided that the receiver's wildcard covers them.
			for named, exception := range w.except.subtractNamed(e.except) {
				spared[named] = exception.combine(entry{isCaveated: e.isCaveated || w.isCaveated})
			}
			if w.isCaveated {
				out[s] = e.combine(w)
			}
		case isException || w.isCaveated:
			// A caveat decides whether b's wildcard covers s.
			out[s] = e.combine(caveat)
		}
	}

	maps.Copy(out, spared)
	return out
}

// reachedThrough returns the set as seen through the tuple t. If t has a caveat, all subjects become
// caveated.
func (a subjectSet) reachedThrough(t tuple.Tuple) subjectSet {
	if t.Caveat == "" {
		return a
	}
	out := make(subjectSet, len(a))
	for s, e := range a {
		out[s] = e.combine(caveat)
	}
	return out
}
