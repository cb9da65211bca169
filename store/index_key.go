package store

import "slices"

// A part identifies a component of a tuple that a filter can match on.
type part uint8

const (
	partObject part = iota
	partSubject
	partType
	partRelation
	partSubjectType
	partSubjectRelation
	partCount
)

// A pattern is a tuple filter in numeric form. It holds the ID or symbol of each part of a tuple, or 0 to
// match any value. Plain subjects and wildcards both use SymWildcard as their subject relation, because
// filters do not distinguish them.
type pattern [partCount]uint32

// patternOf returns a pattern that matches the tuples with the given shape, object and subject.
func (g *generation) patternOf(id ShapeID, object, subject ObjectID) pattern {
	sh := g.syms.Shape(id)
	return pattern{
		partObject:          uint32(object),
		partSubject:         uint32(subject),
		partType:            uint32(sh.Type),
		partRelation:        uint32(sh.Relation),
		partSubjectType:     uint32(sh.SubjectType),
		partSubjectRelation: uint32(max(sh.SubjectRelation, SymWildcard)),
	}
}

// A keyKind is the first element of a key in generation.live. It determines what the other elements mean.
type keyKind uint32

const (
	// A keyLongTupleSet key has the form (kind, object, tupleSetKey, segment number).
	keyLongTupleSet keyKind = iota
	// A keyChanged key has the form (kind, object, relation). Its value is a revision instead of an expiry
	// time. It records the last change to the object's overflow tuple sets for that relation.
	keyChanged
	// The kinds from keyOrdered upward each identify one keyOrder.
	keyOrdered
)

// A keyOrder is one sort order of the live index, like the column order of a composite database index. Each
// key consists of the kind, four parts of a tuple, and a suffix that makes the key unique.
type keyOrder struct {
	kind  keyKind
	parts [4]part
}

// Each list below serves one family of filters. Whichever parts a filter specifies, one of the orders in its
// list begins with exactly those parts. The matching keys are then contiguous in that order.
var (
	// shapeOrders serves filters without IDs. The keys end with the result of shapeSuffix.
	shapeOrders = []keyOrder{
		{keyOrdered, [...]part{partType, partRelation, partSubjectType, partSubjectRelation}},
		{keyOrdered + 1, [...]part{partType, partSubjectType, partSubjectRelation, partRelation}},
	}
	// tupleSetOrders serves filters that have an object ID or a subject ID, but not both. There is one key
	// per segment of an overflow tuple set. The key's suffix is the segment's first version.
	tupleSetOrders = [...][]keyOrder{
		forward: {
			{keyOrdered + 2, [...]part{partObject, partRelation, partSubjectType, partSubjectRelation}},
			{keyOrdered + 3, [...]part{partObject, partSubjectType, partSubjectRelation, partRelation}},
		},
		reverse: {
			{keyOrdered + 4, [...]part{partSubject, partType, partRelation, partSubjectRelation}},
			{keyOrdered + 5, [...]part{partSubject, partRelation, partSubjectRelation, partType}},
			{keyOrdered + 6, [...]part{partSubject, partSubjectRelation, partType, partRelation}},
		},
	}
	// pairOrders serves filters with both an object ID and a subject ID. There is one key per version whose
	// forward and reverse tuple sets are both overflow sets. The key's suffix is that version.
	pairOrders = []keyOrder{
		{keyOrdered + 7, [...]part{partObject, partSubject, partRelation, partSubjectRelation}},
		{keyOrdered + 8, [...]part{partObject, partSubject, partSubjectRelation, partRelation}},
	}
)

// key returns the index key for p, with its parts arranged in this order.
func (o *keyOrder) key(p *pattern, suffix uint32) treeKey {
	return treeKey{uint32(o.kind), p[o.parts[0]], p[o.parts[1]], p[o.parts[2]], p[o.parts[3]], suffix}
}

// suffix returns the last element of k, which makes the key unique within its keyOrder.
func (k *treeKey) suffix() uint32 { return k[len(k)-1] }

// prefixOf returns the key prefix to search for p. It picks a sort order in which the matching keys are
// contiguous. If there is no such order, it panics; callers rule this out with isIndexed.
func prefixOf(orders []keyOrder, p *pattern) []uint32 {
	for i := range orders {
		key := orders[i].key(p, 0)
		n := slices.Index(key[:], 0)
		if slices.Max(key[n:]) == 0 {
			return key[:n]
		}
	}
	panic("store: no index serves the filter")
}
