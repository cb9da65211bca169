package store

import (
	"fmt"
	"strings"

	"github.com/pemba-authz/pemba/tuple"
)

// These constants bound the work of a PreNoneWritten precondition. A command may scan freeScan tuple
// versions, plus scanPerUpdate for each of its updates. Any excess is deducted from the tenant's scan credit.
// The credit is a token bucket: each new version adds scanPerUpdate to it, up to maxScanCredit.
const (
	freeScan      = 256
	scanPerUpdate = 8
	maxScanCredit = 1 << 20
)

// addScanCredit adds the credit for n new tuple versions.
func (g *generation) addScanCredit(n uint32) {
	g.scanCredit = min(g.scanCredit+scanPerUpdate*int(n), maxScanCredit)
}

// lastWritten evaluates a PreNoneWritten precondition. It finds the newest live tuple that matches f, and
// returns the revision that wrote it. The result is 0 unless that revision is newer than the since argument,
// which must not be below the horizon. updates is the number of updates in the command.
//
// ok is false if the tenant has too little scan credit. This failure is deterministic: the credit depends
// only on live tuples and on versions above the horizon, which all nodes have.
func (g *generation) lastWritten(f *tuple.Filter, since uint64, updates int) (rev uint64, ok bool) {
	old, _ := g.limit(since) // cannot fail above the horizon
	excess := int(g.versions.len()-old) - freeScan - scanPerUpdate*updates

	newest, isKnown := uint32(0), false
	if excess > 0 {
		// A scan would need credit, so try the index first. That usually works for a deletion by filter: the
		// command has one update per matching tuple, so there are rarely many more matches than updates.
		newest, isKnown = g.newestAmongFew(f, freeScan+updates)
	}

	if !isKnown {
		if excess > g.scanCredit {
			return 0, false
		}
		g.scanCredit -= max(excess, 0)
		g.steps += int(g.versions.len() - old)
		newest = g.newestMatch(f, old, g.versions.len(), newestRevision)
	}

	if newest <= old {
		return 0, true
	}
	return g.log.createdAt(newest), true
}

// newestRevision is later than every revision that can be applied.
const newestRevision = ^uint64(0)

// newestAmongFew returns the reference of the newest live tuple that matches f, or 0 if there is none. ok
// is false if the index cannot list these tuples, or if there are more than maxCount of them.
func (g *generation) newestAmongFew(f *tuple.Filter, maxCount int) (newest uint32, ok bool) {
	if !isIndexed(f) || (f.ID == "" && f.SubjectID == "") {
		return 0, false
	}
	for ref := range g.liveRefs(f, 0) {
		maxCount--
		if maxCount < 0 {
			return 0, false
		}
		newest = max(newest, ref)
	}
	return newest, true
}

// newestMatch returns the newest tuple version in the range (after, until] that matches f and is live at rev.
// It returns 0 if there is none. Readers may call it.
func (g *generation) newestMatch(f *tuple.Filter, after, until uint32, rev uint64) uint32 {
	shapes, ok := g.shapeFilter(*f)
	// Cache the result for the last shape, because neighboring versions often have the same shape.
	shape, isSelected := ShapeID(0), false
	for ref := until; ok && ref > after; ref-- {
		ver := g.versions.at(ref)
		if ver.shape != shape {
			shape = ver.shape
			isSelected = shapes.selects(g.syms.Shape(shape))
		}
		if isSelected && !g.hasEndedBy(ver, rev) && g.matchesIDs(f, ver) {
			return ref
		}
	}
	return 0
}

// matchesIDs reports whether the IDs of ver's object and subject match f.
func (g *generation) matchesIDs(f *tuple.Filter, ver *storedVersion) bool {
	_, object := g.objectName(ver.object)
	if (f.ID != "" && f.ID != object) || !strings.HasPrefix(object, f.IDPrefix) {
		return false
	}
	_, subject := g.objectName(ver.subject)
	return f.SubjectID == "" || f.SubjectID == subject
}

// HasWritten reports whether v contains a tuple that matches f and is newer than the given revision. If there
// is none, a PreNoneWritten precondition only needs to cover the writes after v. That leaves less for Apply
// to read.
//
// HasWritten reads all newer tuple versions, and calls pause once every ScanStep versions. The error either
// comes from pause or wraps ErrHorizon.
func (v View) HasWritten(f tuple.Filter, since uint64, pause func() error) (bool, error) {
	old, ok := v.g.limit(since)
	if !ok || since < v.horizon {
		return false, fmt.Errorf("%w: %d", ErrHorizon, since)
	}
	for ; old < v.limit; old += ScanStep {
		if err := pause(); err != nil {
			return false, err
		}
		if v.g.newestMatch(&f, old, min(old+ScanStep, v.limit), v.rev) != 0 {
			return true, nil
		}
	}
	return false, nil
}
