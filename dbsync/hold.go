package dbsync

import (
	"fmt"
	"maps"
	"slices"

	"github.com/pemba-authz/pemba/dbsync/postgres"
	"github.com/pemba-authz/pemba/tuple"
)

// A hold says which differences must wait. Each one allows less than the one before it.
type hold uint8

const (
	holdNothing hold = iota
	// holdGrants allows only revocations, which are safe in any state.
	holdGrants
	// holdWrites allows only the revocations that delete a tuple, for a pemba that has no room even for bans.
	holdWrites
)

// allows reports whether d may be repaired in spite of h.
func (h hold) allows(d *Difference) bool {
	switch {
	case d.needsConsent:
		return false
	case h == holdWrites:
		return d.isRevocation && d.Kind == Surplus
	}
	return h == holdNothing || d.isRevocation
}

// writable returns the differences that may be repaired in spite of h.
func (c *Comparison) writable(h hold) []Difference {
	isHeld := func(d Difference) bool { return !h.allows(&d) }
	if !slices.ContainsFunc(c.Differences, isHeld) {
		return c.Differences // avoids a copy, which may be large
	}
	return slices.DeleteFunc(slices.Clone(c.Differences), isHeld)
}

// remainder says how a later round finds the differences that h holds back. keep has the marks of those that
// have one. unmarked has the shapes of the others, which only a comparison in full finds again.
func (c *Comparison) remainder(h hold, marks scope) (keep map[tuple.Shape]postgres.Keys, unmarked map[tuple.Shape]bool) {
	marked, unmarked := map[tuple.Shape][]pair{}, map[tuple.Shape]bool{}
	for i := range c.Differences {
		switch d := &c.Differences[i]; {
		case h.allows(d):
		case d.isMarked:
			marked[d.Tuple.Shape()] = append(marked[d.Tuple.Shape()], pairOf(&d.Tuple))
		default:
			unmarked[d.Tuple.Shape()] = true
		}
	}
	keep = map[tuple.Shape]postgres.Keys{}
	for shape, pairs := range marked {
		keep[shape] = marks[shape].narrowTo(pairs)
	}
	return keep, unmarked
}

// A comparison may always delete freeDeletions tuples of a shape, and freePercent percent of them.
const (
	freeDeletions = 100
	freePercent   = 5
)

// guardDeletions makes the deletions of a shape wait if there are too many, which suggests a mistake. Up to maxDelete
// are always allowed. Deletions that cannot give access count and wait only if they have no mark, and their shape is
// not in compared. The result has an error for each shape whose deletions wait.
func (c *Comparison) guardDeletions(maxDelete int, compared map[tuple.Shape]bool) map[tuple.Shape]error {
	isGuarded := func(d *Difference) bool {
		mayGiveAccess := !d.isRevocation && !d.hasExpired
		mayExistNowhereElse := !d.isMarked && !compared[d.Tuple.Shape()]
		return d.Kind == Surplus && (mayGiveAccess || mayExistNowhereElse)
	}
	deletions := map[tuple.Shape]int{}
	for i := range c.Differences {
		if d := &c.Differences[i]; isGuarded(d) {
			deletions[d.Tuple.Shape()]++
		}
	}
	waiting := map[tuple.Shape]error{}
	for shape, n := range deletions {
		if n > max(freeDeletions, maxDelete) && n*100 > c.stored[shape]*freePercent {
			waiting[shape] = fmt.Errorf("the comparison would delete %d of the %d tuples of %s; check the source and, if that is intended, add --max-delete %[1]d",
				n, c.stored[shape], shape)
		}
	}
	for i := range c.Differences {
		d := &c.Differences[i]
		d.needsConsent = isGuarded(d) && waiting[d.Tuple.Shape()] != nil
	}
	return waiting
}

// holdOf returns holdGrants if one of the rows holds back grants.
func holdOf(rows []BadRow) hold {
	if slices.ContainsFunc(rows, func(b BadRow) bool { return b.HoldsBackGrants }) {
		return holdGrants
	}
	return holdNothing
}

// A badRowSet holds the bad rows that a follower knows of. A round sees only the rows of its keys.
type badRowSet map[BadRow]struct{}

// update replaces the rows in a scope by those that a comparison of this scope has found. It returns the
// rows that are new.
func (s badRowSet) update(compared scope, found []BadRow) (added []BadRow) {
	for _, b := range found {
		if _, isKnown := s[b]; !isKnown {
			added = append(added, b)
		}
	}
	maps.DeleteFunc(s, func(b BadRow, _ struct{}) bool { return compared[b.Shape].covers(pair{b.Object, b.Subject}) })
	for _, b := range found {
		s[b] = struct{}{}
	}
	return added
}

// faults returns a fault for each shape with a row that holds back grants.
func (s badRowSet) faults() []Fault {
	shapes := map[string]bool{}
	for b := range s {
		if b.HoldsBackGrants {
			shapes[b.Shape.String()] = true
		}
	}
	var faults []Fault
	for _, shape := range slices.Sorted(maps.Keys(shapes)) {
		faults = append(faults, Fault{FaultBadRows, shape + `: a row that may take access away cannot be a tuple; "pemba sync diff" lists it`})
	}
	return faults
}
