package dbsync

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/pemba-authz/pemba/dbsync/postgres"
	"github.com/pemba-authz/pemba/tuple"
)

// A Hold is a set of reasons to write only revocations. It is zero if everything may be written.
type Hold uint8

const (
	// HoldBadRows means that a row that may take access away cannot be a tuple.
	HoldBadRows Hold = 1 << iota
	// HoldMaxDelete means that a whole comparison would delete too many tuples. Revocations then need a mark.
	HoldMaxDelete
	// HoldRefusedGrants means that pemba has no room for more tuples.
	HoldRefusedGrants
	// HoldSetup means that a trigger is missing or wrong, or that a query fails. A ban may then go unnoticed.
	HoldSetup
	// HoldRefusedBans means that pemba has also used up its reserve for bans, so that only deletions are left.
	// It is always set together with HoldRefusedGrants.
	HoldRefusedBans
)

// afterRefusal returns the hold for the next attempt, after pemba had no room for what h allows.
func (h Hold) afterRefusal() Hold {
	if h == 0 {
		return HoldRefusedGrants
	}
	return h | HoldRefusedGrants | HoldRefusedBans
}

// String explains the reasons. It contains no data of the application.
func (h Hold) String() string {
	var reasons []string
	for i, reason := range []string{
		"a row that may take access away, such as a ban, cannot be written",
		"a comparison would delete too many tuples",
		"pemba refuses grants",
		"a trigger is missing or wrong, or a query fails",
		"pemba refuses bans",
	} {
		if h&(1<<i) != 0 {
			reasons = append(reasons, reason)
		}
	}
	return strings.Join(reasons, "; ")
}

// allows reports whether d may be repaired in spite of h.
func (h Hold) allows(d *Difference) bool {
	if h&HoldMaxDelete != 0 && !d.isMarked || h&HoldRefusedBans != 0 && d.Kind != Surplus {
		return false
	}
	return h == 0 || d.isRevocation
}

// writable returns the differences that may be repaired in spite of h.
func (c *Comparison) writable(h Hold) []Difference {
	if h == 0 {
		return c.Differences
	}
	var allowed []Difference
	for i := range c.Differences {
		if h.allows(&c.Differences[i]) {
			allowed = append(allowed, c.Differences[i])
		}
	}
	return allowed
}

// marksToKeep returns the marks of the differences that h holds back, and of the bad rows that cause a hold.
func (c *Comparison) marksToKeep(h Hold, marks scope) map[tuple.Shape]postgres.Keys {
	unfinished := map[tuple.Shape][]pair{}
	for i := range c.Differences {
		if d := &c.Differences[i]; d.isMarked && !h.allows(d) {
			unfinished[d.Tuple.Shape()] = append(unfinished[d.Tuple.Shape()], pairOf(&d.Tuple))
		}
	}
	for _, b := range c.BadRows {
		if p := (pair{b.Object, b.Subject}); b.HoldsBackGrants && marks[b.Shape].covers(p) {
			unfinished[b.Shape] = append(unfinished[b.Shape], p)
		}
	}
	keep := map[tuple.Shape]postgres.Keys{}
	for shape, pairs := range unfinished {
		keep[shape] = marks[shape].narrowTo(pairs)
	}
	return keep
}

// A whole comparison may always delete freeDeletions tuples of a shape, and freePercent percent of them.
const (
	freeDeletions = 100
	freePercent   = 5
)

// requireFewDeletions returns an error if a whole comparison would delete too many unmarked tuples of one
// shape. Such a deletion suggests a wrong source. Up to maxDelete deletions per shape are always allowed.
func (c *Comparison) requireFewDeletions(maxDelete int) error {
	deletions := map[tuple.Shape]int{}
	var worst tuple.Shape
	for i := range c.Differences {
		d := &c.Differences[i]
		if d.Kind != Surplus || d.isMarked {
			continue
		}
		shape := d.Tuple.Shape()
		deletions[shape]++
		if n := deletions[shape]; n > max(freeDeletions, maxDelete, deletions[worst]) && n*100 > c.stored[shape]*freePercent {
			worst = shape
		}
	}
	if deletions[worst] == 0 {
		return nil
	}
	return fmt.Errorf("the comparison would delete %d of the %d tuples of %s; check the source and, if that is intended, add --max-delete %[1]d",
		deletions[worst], c.stored[worst], worst)
}

// distrustWholeMarks lets the mark of a whole relation count only for revocations. Call it while deletions wait
// for a confirmation. Such a mark does not say what has changed, so any later change of a table that is listed
// as "all" would otherwise confirm the deletion of all bans.
func (c *Comparison) distrustWholeMarks(marks scope) {
	for i := range c.Differences {
		d := &c.Differences[i]
		if !d.isRevocation && marks[d.Tuple.Shape()].IsAll {
			d.isMarked = false
		}
	}
}

// holdOf returns HoldBadRows if one of the rows holds back grants, and otherwise zero.
func holdOf(rows []BadRow) Hold {
	if slices.ContainsFunc(rows, func(b BadRow) bool { return b.HoldsBackGrants }) {
		return HoldBadRows
	}
	return 0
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

// holdsBackGrants reports whether one of the rows holds back grants.
func (s badRowSet) holdsBackGrants() bool {
	for b := range s {
		if b.HoldsBackGrants {
			return true
		}
	}
	return false
}
