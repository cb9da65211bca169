package graph

import "github.com/pemba-authz/pemba/store"

// decider runs many checks for the same subjects on one walk, so that the checks can share its memo. A
// memoized value is never reused at a greater depth than it was computed at, because its evaluation might
// exceed the depth limit there.
type decider struct {
	// walk is nil until the first decision.
	walk *walk
	// warm is set if the memo holds values of earlier decisions.
	warm bool
}

// decide checks a program on the object, starting at the given depth. Each decision has the read limit of a
// single check, and its reads also count toward the list's limit.
func (l *list) decide(d *decider, program int32, object store.ObjectID, depth int) (r Result, err error) {
	w := l.walkFor(d)
	for {
		w.nextDecision(depth)
		err = w.evalQuery(program, object, &r)
		// Earlier decisions may have used up the bits for missing parameters. Several names then share one
		// bit, which would make r.Missing imprecise. In that case finishDecision resets the walk, and the
		// loop retries the decision.
		sharesBits := d.warm && len(w.caveats.missing) > sharedMissingBit
		l.finishDecision(d)
		if !sharesBits {
			return r, err
		}
	}
}

// walkFor returns d's walk, and creates it if necessary.
func (l *list) walkFor(d *decider) *walk {
	if d.walk == nil {
		d.walk = walks.Get().(*walk)
		d.walk.begin(l.ctx, l.g, &l.view, &l.r)
		d.walk.reusesMemo = true
	}
	return d.walk
}

// finishDecision adds the cost of d's last decision to the list, and resets d's walk if its memo
// must not be reused.
func (l *list) finishDecision(d *decider) {
	w := d.walk
	l.steps += w.steps
	l.reader.searchReads += w.searchReads
	l.reader.skipped += w.skipped
	l.reader.caveats.time += w.caveats.time
	l.reader.chargeReads(w.reads)

	if l.reader.err == nil {
		l.reader.err = l.reader.checkCaveatTime()
	}
	if l.reader.err == nil {
		// Memory is normally reserved when a walk pauses. Cheap decisions never pause but still grow the
		// shared memo, so reserve it here.
		l.reader.err = w.leaseMemory()
	}
	if l.reader.err == nil && w.reusesMemo && w.deep.truth == failed {
		// The decision hit the depth limit, which a reverse search might have avoided. If the searches were
		// dropped for lack of memory, this page could disagree with other pages about positions, so fail the
		// list.
		l.reader.err = w.narrowing.memoryErr
	}
	if w.err != nil && l.reader.err == nil {
		// The decision failed. If it only exceeded a limit, the list continues. If the context or the scheduler
		// stopped it, the list must end too, and pause returns that error.
		l.reader.err = l.reader.pause()
	}

	d.warm = w.isReusable()
	if !d.warm {
		w.reset()
	}
}

// nextDecision prepares a walk for another decision.
func (w *walk) nextDecision(depth int) {
	w.steps = 0
	w.reads = 0
	w.searchReads = 0
	w.skipped = 0
	w.caveats.time = 0
	w.narrowing.nextDecision(w.g.thresholds.IdleTuples)
	w.depth = depth
	w.err = nil
	w.schedulePause()
	w.memo.decision++
}

// isReusable reports whether the next decision may reuse the memo of w. The memo is not reusable
// after an error, because an error belongs to one decision. It is also not reusable if it has grown
// too large, or if the bits for missing parameters are used up.
func (w *walk) isReusable() bool {
	return w.err == nil && len(w.causes) == 0 && len(w.caveats.missing) <= sharedMissingBit &&
		len(w.memo.entries) < w.g.thresholds.MaxReusedEntries && len(w.caveats.values) < w.g.thresholds.MaxReusedEntries
}

// reset discards all memoized values and errors of w, but keeps its query and its reverse searches.
func (w *walk) reset() {
	w.memo.reset()
	w.groups.closures = w.groups.closures[:0]
	w.groups.all = w.groups.all[:0]
	w.cycle = value{}
	w.deep = value{}
	w.solver = nil
	w.err = nil
	w.caveats.values = nil
	clear(w.causes)
	w.causes = w.causes[:0]
	w.caveats.missing = w.caveats.missing[:0]
}
