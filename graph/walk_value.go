package graph

// truth is a truth value of the walk's logic, in the order denied < conditional < failed < allowed.
// A union takes the maximum, an intersection takes the minimum, and a negation swaps denied and allowed.
type truth uint8

const (
	denied truth = iota
	conditional
	failed
	allowed
	// aborted is not a truth value. It means that the walk has stopped.
	aborted
)

// value is the result of evaluating a part of the graph for the subjects.
type value struct {
	truth truth
	// cause identifies the error of a failed value. It is an index into walk.causes.
	cause uint16
	// missing has one bit for each caveat parameter that a conditional value lacks. walk.missing
	// converts the bits to names.
	missing uint64
	// limit is set if the depth limit has cut off a branch that could have changed this failed or
	// conditional value.
	limit bool
}

// or returns the union of two values. If both are conditional, the result combines their missing parameters.
// If both have failed, the result keeps the first value's error.
func or(a, b value) value {
	if a.truth == b.truth {
		a.missing |= b.missing
		a.limit = a.limit || b.limit
		return a
	}
	if b.truth > a.truth {
		return b
	}
	return a
}

// and returns the intersection of two values. If either is aborted, so is the result.
func and(a, b value) value {
	switch {
	case a.truth == aborted || b.truth == aborted:
		return value{truth: aborted}
	case a.truth == b.truth:
		a.missing |= b.missing
	case b.truth < a.truth:
		a, b = b, a
	}
	// Intersecting a conditional value with a depth error yields a conditional value, which would hide the
	// error. Keep the limit flag, because the branch that was cut off might have been denied.
	if a.truth == conditional || a.truth == failed {
		a.limit = a.limit || b.limit
	}
	return a
}

// not negates a value. It swaps denied and allowed, and leaves other values unchanged.
func not(a value) value {
	switch a.truth {
	case denied:
		a.truth = allowed
	case allowed:
		a.truth = denied
	}
	return a
}

// risesTo reports whether b is strictly higher than the receiver. Values are compared by truth. A conditional
// value also counts as higher if it adds a missing parameter or sets the limit flag.
func (a value) risesTo(b value) bool {
	if a.truth == conditional && b.truth == conditional {
		return b.missing&^a.missing != 0 || (b.limit && !a.limit)
	}
	return b.truth > a.truth
}

// isSettled reports whether a union that has reached this value can skip its remaining operands.
func (a value) isSettled() bool { return a.truth >= allowed }
