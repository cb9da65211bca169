package graph

// truth is the kind of a value: denied < conditional < failed < allowed. Union is the maximum,
// intersection the minimum, and "not" swaps denied and allowed.
type truth uint8

const (
	denied truth = iota
	conditional
	failed
	allowed
	aborted // no value: the question has ended
)

// value is the result of evaluating a part of the graph for the subjects.
type value struct {
	truth   truth
	cause   uint16 // failed: index of walk.causes
	missing uint64 // conditional: the missing names, see walk.missing
	limit   bool   // failed: by a limit; conditional: beside a branch that a limit has failed
}

// or returns the union of two values. If both are conditional, it needs the missing names of
// both; of two errors the first counts.
func or(a, b value) value {
	if a.truth == b.truth {
		a.missing, a.limit = a.missing|b.missing, a.limit || b.limit
		return a
	}
	if b.truth > a.truth {
		return b
	}
	return a
}

// and returns the intersection of two values. Aborted counts more than all others.
func and(a, b value) value {
	switch {
	case a.truth == aborted || b.truth == aborted:
		return value{truth: aborted}
	case a.truth == b.truth:
		a.missing |= b.missing
	case b.truth < a.truth:
		a, b = b, a
	}
	// Conditional is below failed, but the error of a limit must not get lost: without the
	// limit, the branch might have been denied.
	if a.truth == conditional || a.truth == failed {
		a.limit = a.limit || b.limit
	}
	return a
}

func not(a value) value {
	switch a.truth {
	case denied:
		a.truth = allowed
	case allowed:
		a.truth = denied
	}
	return a
}

// exceeds reports whether b is more than a.
func (a value) exceeds(b value) bool {
	return b.truth > a.truth || b.truth == conditional && a.truth == conditional && (b.missing&^a.missing != 0 || b.limit && !a.limit)
}

// isSettled reports whether a union can stop at a.
func (a value) isSettled() bool { return a.truth >= allowed }
