package graph

import (
	"cmp"
	"slices"

	"github.com/pemba-authz/pemba/store"
)

// A derivation is one way in which an expression allows the subjects, or might allow them. A path search
// builds derivations, and grantOf converts them to Grants. A derivation is immutable, except for its mark.
type derivation struct {
	// The expression that this derivation proves. It is zero for the intermediate results of an intersection.
	of     part
	branch branch
	// below holds the direct premises of this derivation. Unused elements are nil.
	below [2]*derivation
	// paths holds the tuple paths that must all exist for the derivation to hold. A nil path has no tuples.
	paths []*link
	bans  []*ban
	doubt doubt
	// isTruncated is true if some paths or bans were dropped because there are more than MaxGrantPaths.
	isTruncated bool
	// mark keeps buildsOn from visiting the derivation twice. It is the value of explainer.marks at the last
	// visit.
	mark int
}

// A branch records which alternative a derivation takes: an operand or a tuple.
type branch struct {
	// child is the index of an operand.
	child int
	// tuple is the chosen tuple of an arrow or a relation.
	tuple *pathTuple
}

// A pathTuple is one tuple on a path, together with the atom whose evaluation read it.
type pathTuple struct {
	atom atom
	edge edge
}

// tupleKey identifies a tuple.
type tupleKey struct {
	tupleSetKey
	subject store.ObjectID
}

func (t *pathTuple) key() tupleKey {
	return tupleKey{tupleSetKey{t.atom.object, t.edge.shape}, t.edge.tuple.subject}
}

// A link is a path of tuples, stored as a linked list that starts at the tuple nearest to the object. Links
// are interned, so equal paths have the same address.
type link struct {
	tuple  *pathTuple
	rest   *link
	length int
}

// linkKey identifies a link.
type linkKey struct {
	tupleKey
	rest *link
}

// A ban is an exclusion that may or may not apply to the subjects, because its right side is conditional or
// failed to evaluate.
type ban struct {
	part
	depth   int
	outcome Outcome
}

// doubt is a bit set of the reasons why a derivation may not hold. The bits are ordered so that a smaller
// doubt means an equal or higher truth value. An expression takes the highest value of its derivations, so
// the least doubtful derivation explains its outcome.
type doubt uint8

const (
	noDoubt doubt = 0
	// byFailure means that the derivation depends on a failed caveat, a negative cycle or the depth limit.
	byFailure doubt = 1
	// byContext means that the derivation depends on a caveat whose context is missing.
	byContext doubt = 2
)

// doubtOf returns the reasons why b is not definitely allowed. b must not be denied.
func (x *explainer) doubtOf(b bounds) (d doubt) {
	if x.outcome(b) == OutcomeFailed {
		d |= byFailure
	}
	if b.high.truth == conditional {
		d |= byContext
	}
	return d
}

// emptyDerivation returns a derivation with one empty path. It is the starting point at the subject's end of
// a path.
func emptyDerivation(d doubt) *derivation { return &derivation{paths: []*link{nil}, doubt: d} }

// isCertain reports whether d is non-nil and definitely allows the subjects.
func (d *derivation) isCertain() bool { return d != nil && d.doubt == noDoubt }

// extend returns a new derivation that adds the tuple or ban in u to d. The result proves the expression that
// uses d.
func (s *pathSearch) extend(d *derivation, u use) *derivation {
	out := &derivation{
		of:          u.by.part,
		branch:      u.branch,
		below:       [2]*derivation{d},
		paths:       d.paths,
		bans:        d.bans,
		doubt:       d.doubt | u.doubt,
		isTruncated: d.isTruncated,
	}

	if u.ban != nil {
		out.bans = appendNew(out.bans, []*ban{u.ban}, s.w.g.thresholds.MaxGrantPaths, &out.isTruncated)
	}
	if t := u.branch.tuple; t != nil {
		out.paths = make([]*link, len(d.paths))
		for i, rest := range d.paths {
			key := linkKey{t.key(), rest}
			if s.links[key] == nil {
				s.spend(1)
				s.links[key] = &link{tuple: t, rest: rest, length: 1 + rest.len()}
			}
			out.paths[i] = s.links[key]
		}
	}
	return out
}

// join returns a derivation for the conjunction of a and b.
func (s *pathSearch) join(a, b *derivation) *derivation {
	out := &derivation{below: [2]*derivation{a, b}, doubt: a.doubt | b.doubt, isTruncated: a.isTruncated || b.isTruncated}
	out.paths = appendNew(a.paths, b.paths, s.w.g.thresholds.MaxGrantPaths, &out.isTruncated)
	out.bans = appendNew(a.bans, b.bans, s.w.g.thresholds.MaxGrantPaths, &out.isTruncated)
	return out
}

// appendNew returns the union of two slices, in order, without modifying either. If the union has more than
// limit elements, appendNew drops the excess and sets *isTruncated.
func appendNew[T comparable](list, more []T, limit int, isTruncated *bool) []T {
	list = slices.Clip(list)
	for _, element := range more {
		switch {
		case slices.Contains(list, element):
			// The list already has it.
		case len(list) == limit:
			*isTruncated = true
		default:
			list = append(list, element)
		}
	}
	return list
}

// implies reports whether d is redundant, given the other derivation. It is redundant if it needs all the
// same paths, possibly more, and is neither more certain nor more complete.
func (d *derivation) implies(other *derivation) bool {
	isMissing := func(path *link) bool { return !slices.Contains(d.paths, path) }
	return other.doubt&^d.doubt == 0 && (d.isTruncated || !other.isTruncated) && !slices.ContainsFunc(other.paths, isMissing)
}

// compareDerivations sorts by doubt, and then by the number of tuples. Truncated derivations count as the longest.
func compareDerivations(a, b *derivation) int {
	switch {
	case a.doubt != b.doubt:
		return cmp.Compare(a.doubt, b.doubt)
	case a.isTruncated == b.isTruncated:
		return cmp.Compare(a.len(), b.len())
	case a.isTruncated:
		return 1
	}
	return -1
}

// len returns the number of tuples on the paths of d.
func (d *derivation) len() int {
	n := 0
	for _, path := range d.paths {
		n += path.len()
	}
	return n
}

func (l *link) len() int {
	if l == nil {
		return 0
	}
	return l.length
}
