package dbsync

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/pemba-authz/pemba/client"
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

// A trust says how much a comparison knows about why the tuples of a shape have lost their rows.
type trust uint8

const (
	// trustNothing is for a shape whose first comparison is not over. Its tuples may exist nowhere else.
	trustNothing trust = iota
	// trustRevocations is for a shape that may have changed without marks, as it does with TRUNCATE.
	trustRevocations
	// trustMarks says that a deletion with a mark comes from a committed DELETE or UPDATE.
	trustMarks
)

// mayGiveAccess reports whether d is a deletion that can give somebody access.
func (d *Difference) mayGiveAccess() bool {
	return d.Kind == Surplus && !d.isRevocation && !d.hasExpired
}

// guardDeletions makes the deletions of a shape wait if there are too many, which suggests a mistake. Up to maxDelete
// are always allowed. Only the deletions that the shape's trust does not cover count and wait, and a revocation with a
// mark never does. The result has an error for each shape whose deletions wait.
func (c *Comparison) guardDeletions(maxDelete int, trusts map[tuple.Shape]trust) map[tuple.Shape]error {
	isGuarded := func(d *Difference) bool {
		if d.mayGiveAccess() {
			return !d.isMarked || trusts[d.Tuple.Shape()] < trustMarks
		}
		return d.Kind == Surplus && !d.isMarked && trusts[d.Tuple.Shape()] == trustNothing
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

// trusts returns the trust of each shape. The marks do not excuse a deletion of all bans, if there are too many.
func (r *round) trusts(ctx context.Context, comparison *Comparison) (map[tuple.Shape]trust, error) {
	lifted := map[tuple.Shape]int{}
	for i := range comparison.Differences {
		if d := &comparison.Differences[i]; d.mayGiveAccess() {
			lifted[d.Tuple.Shape()]++
		}
	}
	trusts := map[tuple.Shape]trust{}
	for shape, isCompared := range r.compared {
		if !isCompared {
			continue
		}
		isTrusted := r.hasAllMarks[shape]
		if n := lifted[shape]; isTrusted && n > max(freeDeletions, r.follower.config.MaxDelete) {
			var err error
			isTrusted, err = r.hasMoreTuples(ctx, shape, n)
			if err != nil {
				return nil, fmt.Errorf("read %s: %w", shape, err)
			}
		}
		trusts[shape] = trustRevocations
		if isTrusted {
			trusts[shape] = trustMarks
		}
	}
	return trusts, nil
}

// hasMoreTuples reports whether pemba has more than n tuples of a shape that have not expired.
func (r *round) hasMoreTuples(ctx context.Context, shape tuple.Shape, n int) (hasMore bool, err error) {
	request := client.ReadRequest{Filter: shape.Filter(), Consistency: client.Latest()}
	err = outlastRateLimit(ctx, func() error {
		found := 0
		for t, err := range r.follower.client.ReadTuples(ctx, request) {
			if err != nil {
				return err
			}
			r.db.NoteProgress()
			if t.Shape() == shape {
				found++
			}
			if found > n {
				hasMore = true
				break
			}
		}
		return nil
	})
	return hasMore, err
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

// mayHeal returns the rows that can become good without a mark.
func (s badRowSet) mayHeal() []BadRow {
	var rows []BadRow
	for b := range s {
		if b.mayHeal {
			rows = append(rows, b)
		}
	}
	return rows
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
