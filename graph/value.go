package graph

// level is the kind of a value: denied < conditional < failed < allowed. Union is the maximum,
// intersection the minimum, and "not" swaps denied and allowed.
type level uint8

const (
	denied level = iota
	conditional
	failed
	allowed
	aborted // no value: the question has ended
)

// value is the result of evaluating a part of the graph for the subjects.
type value struct {
	level   level
	cause   uint16 // failed: index of walk.causes
	missing uint64 // conditional: the missing names, see walk.missing
	limit   bool   // failed: by a limit; conditional: beside a branch that a limit has failed
}

// or returns the union of two values. If both are conditional, it needs the missing names of
// both; of two errors the first counts.
func or(a, b value) value {
	if a.level == b.level {
		a.missing, a.limit = a.missing|b.missing, a.limit || b.limit
		return a
	}
	if b.level > a.level {
		return b
	}
	return a
}

// and returns the intersection of two values. Aborted counts more than all others.
func and(a, b value) value {
	switch {
	case a.level == aborted || b.level == aborted:
		return value{level: aborted}
	case a.level == b.level:
		a.missing |= b.missing
	case b.level < a.level:
		a, b = b, a
	}
	// Conditional is below failed, but the error of a limit must not get lost: without the
	// limit, the branch might have been denied.
	if a.level == conditional || a.level == failed {
		a.limit = a.limit || b.limit
	}
	return a
}

func not(a value) value {
	switch a.level {
	case denied:
		a.level = allowed
	case allowed:
		a.level = denied
	}
	return a
}

// exceeds reports whether b is more than a.
func (a value) exceeds(b value) bool {
	return b.level > a.level || b.level == conditional && a.level == conditional && (b.missing&^a.missing != 0 || b.limit && !a.limit)
}

// isSettled reports whether a union can stop at a.
func (a value) isSettled() bool { return a.level >= allowed }
