package prove

import (
	"cmp"
	"encoding/binary"
	"slices"
)

// A condition says that an object does or does not grant the subject a relation or permission.
type condition struct {
	member    *member
	isGranted bool
}

// key is unique within a problem.
func (c condition) key() int {
	if c.isGranted {
		return 2*c.member.id + 1
	}
	return 2 * c.member.id
}

func compareConditions(a, b condition) int { return cmp.Compare(a.key(), b.key()) }

// A demand asks for an object of a type that meets all of some conditions.
type demand struct {
	typ string
	// conditions is sorted and has no duplicates.
	conditions []condition
	// focus is a granted member whose shortest derivation the search follows. It may be the member nobody.
	focus *member
}

func newDemand(typ string, focus *member, conditions []condition) demand {
	conditions = slices.Clone(conditions)
	slices.SortFunc(conditions, compareConditions)
	return demand{typ: typ, conditions: slices.Compact(conditions), focus: focus}
}

// key is equal for equal demands.
func (d demand) key() string {
	key := binary.AppendUvarint(nil, uint64(d.focus.id))
	for _, c := range d.conditions {
		key = binary.AppendUvarint(key, uint64(c.key()))
	}
	return d.typ + "#" + string(key)
}

// implies reports whether d has the type, the focus and all conditions of other.
func (d demand) implies(other demand) bool {
	isMissing := func(c condition) bool {
		_, isFound := slices.BinarySearchFunc(d.conditions, c, compareConditions)
		return !isFound
	}
	return d.typ == other.typ && d.focus == other.focus && !slices.ContainsFunc(other.conditions, isMissing)
}
